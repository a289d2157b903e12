"""Says why a rule of lvskeeper itself drops a client's packets, and how to change that."""

from typing import Final

from lvskeeper.core.trace.steps import RuleDrop
from lvskeeper.sysctl_command import sysctl_command

_HOLD: Final = "connections of before a take-over wait for the state of the other director"
_SPARE: Final = "(raise the limit, or add the client to `no_track`)"
_REASONS: Final = (
    ("refused_allow", "`allow` does not list this client", "(add the client to the list)"),
    ("refused_deny", "`deny` lists this client", "(remove the client from the list)"),
    ("refused_command", "`lvskeeper deny` refuses this client",
     "(`lvskeeper status denials` shows the order, and `lvskeeper undeny` ends it)"),
    ("refused_client_connections", "this client has reached `client_connections`", _SPARE),
    ("refused_client_rate", "this client connects faster than `client_rate`", _SPARE),
    ("dropped_unserved", "`defence_tcp_drop vip` closes all ports without a service",
     "(remove `vip` from defence_tcp_drop, or add a virtual server for this port)"),
    ("dropped_stray", "`defence_tcp_drop` drops packets that belong to no connection",
     "(let the client connect again; if it lasts, look at `lvskeeper status sync`)"),
    ("dropped_udp", "a defence drops datagrams to ports without a service",
     "(add a virtual server for this port)"),
    ("dropped_fragment", "`defence_frag_drop` drops fragments",
     "(remove defence_frag_drop, or lower the client's MTU)"),
    ("held_", _HOLD, "(wait some seconds)"),
    ("synproxy", "`syn_proxy` accepts only the answer to its SYN cookie",
     sysctl_command({"net.netfilter.nf_conntrack_tcp_loose": 1})),
    ("_resets ", "lvskeeper disconnects the clients of a real server that has failed or left",
     "(let the client connect again; `lvskeeper status rs` shows why the server is down)"),
    ("_handshakes ", "`redispatch` hides the first refusal of a real server from its client",
     "(the client's next SYN reaches another server; `lvskeeper status rs` shows suspects)"),
    ("_vrrp", "`no_accept` or `vrrp_strict` closes all ports without a service",
     "(remove the keyword, or add a virtual server for this port)"),
)  # fmt: skip
"""A part of the rule or of the name of its table, the reason, and the remedy."""


def explain_own_rule(verdict: RuleDrop) -> tuple[str, str]:
    """Return why the rule dropped the packet, and the remedy; empty if it is unknown."""
    text = f"{verdict.table} {verdict.rule}"
    for sign, reason, remedy in _REASONS:
        if sign in text:
            return reason, remedy
    return "", "lvskeeper doctor"
