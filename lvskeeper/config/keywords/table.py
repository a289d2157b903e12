"""The keyword table: the source for the parser, hints, documentation and schema.

``BLOCKS`` has each block by its name: the block of ``real_server`` is ``BLOCKS["real_server"]``.
"""

from functools import lru_cache
from typing import Final
lazy from difflib import get_close_matches

from msgspec.structs import replace

from lvskeeper.config.diagnostics.suppressed import codes_off
from lvskeeper.config.keywords import (
    access,
    checks,
    cluster,
    fullnat,
    own_names,
    snmp,
    state_sync,
    vrrp,
)
from lvskeeper.config.keywords import keyword as define
from lvskeeper.config.keywords import unsupported as unserved
from lvskeeper.config.keywords.control import KEYWORDS as CONTROL_KEYWORDS
from lvskeeper.config.keywords.keyword import Keyword
from lvskeeper.config.keywords.origin import dated
from lvskeeper.config.values import checks as check_values
from lvskeeper.config.values import readers
from lvskeeper.config.values.access import group_entry
from lvskeeper.config.values.include_check import include_check
from lvskeeper.config.values.unsupported import name
from lvskeeper.config.values.value_type import Kind
from lvskeeper.core.ipvs.types import SCHEDULERS

ROOT: Final = ""
"""Name of the top level in :data:`BLOCKS`."""


_ROOT: Final = (
    define.block("global_defs", "", "Settings for the whole director."),
    define.block(
        "local_address_group",
        "NAME",
        "A pool of local addresses (LIPs) for FNAT; one `ADDRESS[-LAST] [DEVICE]` per line. LAST "
        "is the last byte, decimal for IPv4 and hexadecimal for IPv6. If DEVICE is set, lvskeeper "
        "adds the addresses to it. Otherwise a LIP in a connected network moves with the VIP of "
        "its service, unless something else places it.",
        "TD",
        read=readers.name,
        min_words=2,
        max_words=2,
        key="local_address_groups",
    ),
    define.block(
        "virtual_server_group",
        "NAME",
        "Services that share their real servers; one `ADDRESS[-LAST] PORT`, "
        "`NETWORK PORT` or `fwmark N [inet|inet6]` per line. LAST is the last byte in decimal for "
        "IPv4, or the last 16 bits in hexadecimal for IPv6.",
        read=readers.name,
        min_words=2,
        max_words=2,
        key="virtual_server_groups",
    ),
    define.block(
        "virtual_server",
        "ADDRESS [PORT] | fwmark N | group NAME",
        "A service that clients connect to, and whose connections IPVS spreads over real "
        "servers. Without a port, or with port 0, it accepts all ports. With `fwmark`, it "
        "accepts the packets to which your firewall gives the mark N.",
        read=readers.virtual_server,
        min_words=2,
        max_words=3,
        key="virtual_servers",
    ),
    *access.ROOT_BLOCKS,
    checks.ROOT_BLOCK,
    state_sync.ROOT_BLOCK,
    cluster.ROOT_BLOCK,
    *vrrp.ROOT_BLOCKS,
    define.value(
        "net_namespace",
        "NAME",
        "Network namespace for the whole daemon, as `ip netns` names it. A change needs a restart.",
        readers.text,
        default="the one in which the daemon starts",
    ),
    Keyword(
        "net_namespace_ipvs",
        "[NAME]",
        "Network namespace for IPVS, nftables and the addresses "
        "that the director adds. Health checks, scripts and VRRP stay outside. Without NAME: the "
        "namespace of the machine's first process. A change needs a restart.",
        name,
        default="that of the daemon",
    ),
    *own_names.ROOT,
)

_NO_FLUSH_ON_STOP: Final = (
    "remove the line, because a clean stop removes only lvskeeper's own services"
)

_GLOBAL: Final = (
    define.text(
        "router_id",
        "NAME",
        "Name of this director in logs and in the subject of mails.",
        readers.name,
        default="host name",
    ),
    Keyword(
        "script_user",
        "USER [GROUP]",
        "User that runs scripts without a user of their own.",
        readers.user,
        min_words=2,
        max_words=3,
        default="the daemon's user; under the name `keepalived`, `keepalived_script` if it exists",
    ),
    define.value(
        "notify_timeout",
        "SECONDS",
        "Time limit of each notify and quorum script; 0: none. Then its process group gets "
        "SIGTERM, and 2 seconds later SIGKILL. See docs/guides/notify.md.",
        readers.seconds(zero=True),
        default="60; under the name `keepalived`, none",
    ),
    define.flag(
        "lvs_manage_sysctls",
        "Set the sysctls that forwarding needs, the size of conntrack's table, and the timeouts of "
        "FULLNAT's connections; `no` only reports wrong values.",
        default="yes",
    ),
    define.flag("lvs_keep_on_stop", "Keep services and rules in the kernel when the daemon stops."),
    define.value(
        "announce_stop_delay",
        "SECONDS",
        "At a stop, time between the withdrawal of the addresses "
        "with `announce` and the end of the services. The routers need it to change their routes.",
        readers.seconds(zero=True, high=30),
        default="5",
    ),
    define.command(
        "startup_script",
        "Run once when the daemon starts, before it serves anything. The daemon "
        "waits until the script ends, and starts even if it fails.",
    ),
    define.value(
        "startup_script_timeout",
        "SECONDS",
        "Time limit of `startup_script`.",
        readers.integer(1, 1000, "s"),
        default="10",
    ),
    define.command("shutdown_script", "Run once when the daemon stops, after everything else."),
    define.value(
        "shutdown_script_timeout",
        "SECONDS",
        "Time limit of `shutdown_script`.",
        readers.integer(1, 1000, "s"),
        default="10",
    ),
    Keyword(
        "lvs_timeouts",
        "[tcp N] [tcpfin N] [udp N]",
        "Seconds after which IPVS forgets a connection without packets: of TCP, of TCP after a "
        "FIN, and of UDP. A reload without the line leaves the kernel's values as they are.",
        readers.timeouts,
        min_words=3,
        max_words=7,
        default="the kernel's: 900, 120 and 300; 7440 for TCP if all services have NAT or FNAT",
    ),
    Keyword(
        "include_check",
        "[[+|-]CHECK ...]",
        "Checks for each following `include`. `wildcard_match`: a pattern must match a file. "
        "`brace_match`: each choice in braces must match a file. `read` and `match` are always on. "
        "Without a value, all are on; `+` and `-` add and remove one.",
        include_check,
        max_words=9,
        many=True,
        key="include_checks",
    ),
    define.value(
        "compat",
        "keepalived",
        "Report errors as warnings if keepalived only logs them and continues; the same as "
        "`--compat keepalived`.",
        readers.choice("keepalived"),
        default="errors reject the file",
    ),
    Keyword(
        "warnings_off",
        "CODE ...",
        "Warnings to suppress, for example LK0324. Errors are always shown.",
        codes_off,
        min_words=2,
        max_words=99,
        many=True,
    ),
    *CONTROL_KEYWORDS,
    *own_names.GLOBALS,
    *snmp.GLOBALS,
    *fullnat.GLOBALS,
    *vrrp.GLOBALS,
    define.refused(
        "lvs_flush",
        "Empty the IPVS table at start.",
        "remove the line, because lvskeeper changes only its own services, so that connections "
        "survive a restart",
    ),
    define.refused("lvs_flush_on_stop", "Empty the IPVS table at stop.", _NO_FLUSH_ON_STOP),
    define.old(define.refused("lvs_flush_on_stop", "", _NO_FLUSH_ON_STOP), "lvs_flush_onstop"),
)

_INHIBIT: Final = (
    "Keep a failed real server in IPVS's table with weight 0 instead of removing it, so that its "
    "open connections can finish. The same holds for a server that the sorry server replaces. See "
    "docs/guides/sorry-server.md."
)

_VIRTUAL: Final = (
    define.value(
        "protocol",
        "TCP|UDP|SCTP",
        "Transport protocol of the clients; required, except for a firewall mark (`fwmark`).",
        readers.choice("TCP", "UDP", "SCTP", fold=True),
        key="given_protocol",
    ),
    Keyword(
        "lb_algo",
        "SCHEDULER",
        "The scheduler, which chooses a real server for each new connection: "
        f"{', '.join(SCHEDULERS)}. `rr` is round robin, `wlc` weighted least connection. See "
        "docs/guides/schedulers.md.",
        readers.scheduler,
        min_words=2,
        default="wlc",
    ),
    Keyword(
        "lvs_sched",
        "SCHEDULER",
        "The same as `lb_algo`.",
        readers.scheduler,
        min_words=2,
        key="lb_algo",
    ),
    Keyword(
        "lb_kind",
        "NAT | DR | FNAT | TUN [type ipip|gue|gre] [port N] [nocsum|csum|remcsum]",
        "Forwarding method: how packets reach the real servers, and replies the clients. FNAT "
        "(FULLNAT) also translates the client's address to a local address. See "
        "docs/concepts/forwarding.md.",
        readers.forwarding,
        min_words=2,
        max_words=7,
        default="NAT",
    ),
    Keyword(
        "lvs_method",
        "METHOD",
        "The same as `lb_kind`.",
        readers.forwarding,
        min_words=2,
        max_words=7,
        key="lb_kind",
    ),
    Keyword(
        "laddr_group_name",
        "NAME",
        "FNAT: the `local_address_group` whose addresses the real servers see in place of the "
        "clients'.",
        readers.name,
        min_words=2,
        origin="TD",
    ),
    *fullnat.VIRTUAL,
    *access.VIRTUAL,
    define.bare(
        "ops",
        "One-packet scheduling, for UDP: choose a real server for each datagram, instead of "
        "once for each address and port of a client. With NAT, only for traffic without "
        "replies. See docs/guides/udp.md.",
    ),
    define.bare(
        "sh-port",
        "Scheduler sh: also hash the client's port, so that the connections of one address reach "
        "different servers. See docs/guides/schedulers.md.",
    ),
    define.bare(
        "sh-fallback",
        "Scheduler sh: use another server if the selected one has weight 0 or has reached its "
        "`uthreshold`. See docs/guides/schedulers.md.",
    ),
    define.bare(
        "mh-port",
        "Scheduler mh: also hash the client's port, so that the connections of one address reach "
        "different servers. See docs/guides/schedulers.md.",
    ),
    define.bare(
        "mh-fallback",
        "Scheduler mh: use another server if the selected one has weight 0 or has reached its "
        "`uthreshold`. See docs/guides/schedulers.md.",
    ),
    define.bare("flag-1", "The same as `sh-fallback` or `mh-fallback`."),
    define.bare("flag-2", "The same as `sh-port` or `mh-port`."),
    define.value(
        "ip_family",
        "inet|inet6",
        "Address family of a fwmark service.",
        readers.choice("inet", "inet6"),
        default="the real servers' family",
    ),
    Keyword(
        "persistence_timeout",
        "[SECONDS]",
        "Sticky sessions: all connections from one client address go to the same real server. "
        "Each new connection restarts this time, and the client also keeps its server while IPVS "
        "knows one of its connections. See docs/guides/sticky-sessions.md.",
        readers.persistence_timeout,
        default="off; 360 without a number",
    ),
    define.value(
        "persistence_granularity",
        "NETMASK|PREFIX",
        "Clients in the same network of this size use the same server: a netmask such as "
        "255.255.255.0 for IPv4, a prefix length for IPv6. Turns persistence on. See "
        "docs/guides/sticky-sessions.md.",
        readers.granularity,
        default="one client",
    ),
    define.value(
        "persistence_engine",
        "sip",
        "Persistence by SIP call (UDP); turns persistence on.",
        readers.choice("sip"),
    ),
    Keyword(
        "est_timeout",
        "SECONDS",
        "Timeout of established connections (FULLNAT kernels v3); 0 uses the kernel's default.",
        readers.established,
        min_words=2,
        default="the kernel's",
        origin="T",
    ),
    Keyword(
        "establish_timeout",
        "SECONDS",
        "The same as `est_timeout`.",
        readers.established,
        min_words=2,
        key="est_timeout",
        origin="D",
    ),
    *checks.TIMING,
    define.bare("inhibit_on_failure", _INHIBIT),
    checks.VIRTUALHOST,
    snmp.NAME,
    define.bare("alpha", checks.ALPHA),
    define.bare("omega", "Run `notify_down` and `quorum_down` at a clean stop."),
    define.value(
        "quorum",
        "N",
        "The sum of the weights that the real servers that are up must have. Below it, the "
        "quorum is lost: the `sorry_server` gets all new clients. Without one, the remaining "
        "servers still get them. See docs/guides/sorry-server.md.",
        readers.integer(1, 2**31 - 1),
        default="1",
    ),
    define.value(
        "hysteresis",
        "N",
        "A margin that keeps an unsteady server from switching the service back and forth: the "
        "quorum is reached at `quorum` plus this weight, and lost below `quorum` minus it. See "
        "docs/guides/sorry-server.md.",
        readers.integer(0, 2**31 - 1),
        default="0",
    ),
    define.command(
        "quorum_up",
        "Run when enough real servers are up again for the `quorum`, and at a start with enough "
        "of them. See docs/guides/sorry-server.md.",
    ),
    define.command(
        "quorum_down",
        "Run when too few real servers are up for the `quorum`. See docs/guides/sorry-server.md.",
    ),
    define.value(
        "weight",
        "N",
        "Weight of real servers without a weight of their own.",
        readers.integer(0, 2**31 - 1),
        default="1",
    ),
    Keyword(
        "sorry_server",
        "ADDRESS [PORT]",
        "A server that gets all new clients while the `quorum` is lost, by default when no real "
        "server is up. It usually shows a page of apology. It is not checked. See "
        "docs/guides/sorry-server.md.",
        readers.endpoint,
        min_words=2,
        max_words=3,
    ),
    define.bare(
        "sorry_server_inhibit",
        "Keep the sorry server in IPVS's table with weight 0 while it does not serve, so that "
        "its open connections can finish. See docs/guides/sorry-server.md.",
    ),
    Keyword(
        "sorry_server_lvs_method",
        "METHOD",
        "Forwarding method of the sorry server, if different from the virtual server's. See "
        "docs/guides/sorry-server.md.",
        readers.forwarding,
        min_words=2,
        max_words=7,
        default="lb_kind",
    ),
    define.flag(
        "check_vip",
        "DR and TUN. Without the keyword, probes go to the virtual address, and a server that "
        "does not answer there gets no new clients while another one does; `no` ends that. With "
        "`yes`, the checks themselves go there, so that such a server is down, except those with "
        "`connect_ip`, `connect_port` or `fwmark`. A group is checked at its first 16 addresses.",
        default="only probes",
    ),
    define.flag(
        "redispatch",
        "TCP without persistence: a client whose SYN is refused or not answered reaches another "
        "real server with its next SYN. The server has weight 0 until it answers again, or its "
        "checks take it down. Works best with a `delay_loop` up to 6. Needs Linux 5.12. See "
        "docs/guides/redispatch.md.",
        default="yes, where it can work",
    ),
    define.value(
        "slow_start",
        "SECONDS",
        "Raise the weight of a real server that comes up in ten steps "
        "over this time, so that it is not flooded. For the schedulers wrr, wlc, sed and nq. "
        "Weights in the IPVS table may be 10 times the configured ones meanwhile, with wlc 1,000 "
        "times. wlc also counts closed connections, so the weight then stays lower until the "
        "server has as many of them as the others: for two to ten minutes.",
        readers.seconds(),
        default="all at once",
    ),
    Keyword(
        "on_server_down",
        "keep|reset [SECONDS]",
        "What happens to the connections of a failed real server. `reset` ends them after SECONDS "
        "(0 without a number), so that its clients reach another server; `keep` leaves them until "
        "their timeout, as keepalived does. Resets need Linux 5.12.",
        readers.on_server_down,
        min_words=2,
        max_words=3,
        default="reset, after 30 s with TCP",
    ),
    Keyword(
        "drain_timeout",
        "SECONDS",
        "How long a healthy server keeps its open connections after a reload has removed it, or "
        "after it has given way to others. It has weight 0 meanwhile. With 0, it leaves at once.",
        readers.seconds(zero=True),
        default="3600",
    ),
    define.bare(
        "ha_suspend",
        "Check real servers only while an address of the virtual server is on this host.",
    ),
    define.flag(
        "smtp_alert",
        "Send a mail when the quorum is reached or lost.",
        default="smtp_alert_checker",
    ),
    Keyword(
        "vip_bind_dev",
        "DEVICE",
        "Add the addresses of the virtual server to this device when the "
        "quorum is reached, and remove them when it is lost, so that a routing daemon announces "
        "them only if they work.",
        check_values.device,
        min_words=2,
        origin="TD",
    ),
    define.bare(
        "announce",
        "Let a routing daemon announce the addresses. They are on `vip_bind_dev`, or "
        "on `lo`, from the time when successful checks have reached the quorum until it is lost. "
        "Before a stop, lvskeeper removes them first (`announce_stop_delay`).",
    ),
    define.block(
        "real_server",
        "ADDRESS [PORT]",
        "A machine that does the work of the service, with the checks that decide whether it "
        "gets clients. Without a port, it uses the port of the service.",
        read=readers.endpoint,
        min_words=2,
        max_words=3,
        key="real_servers",
    ),
    define.block(
        "backup_real_server",
        "ADDRESS [PORT]",
        "A real server that serves only in place of the "
        "others: while their quorum is lost, or `failover_threshold` of them are down. It has the "
        "keywords of `real_server`, and does not count for the quorum. This keyword and "
        "`failover_*` follow a proposal for keepalived, and may change with it.",
        read=readers.endpoint,
        min_words=2,
        max_words=3,
        key="real_servers",
    ),
    define.value(
        "failover_threshold",
        "PERCENT",
        "Part of the real servers that must be down before the backup servers serve.",
        readers.integer(1, 100),
        default="100",
    ),
    replace(define.command("failover_up", "Run when the backup servers begin to serve.")),
    replace(define.command("failover_down", "Run when they no longer serve.")),
)

_REAL: Final = (
    snmp.NAME,
    define.value(
        "weight",
        "N",
        "Its share of the clients, relative to the others: with `wlc` or `wrr`, weight 2 gets "
        "twice as many as weight 1. With 0, it gets no new ones. The weight also counts for the "
        "`quorum`. See docs/guides/schedulers.md.",
        readers.integer(0, 2**31 - 1),
        default="1",
    ),
    Keyword(
        "lvs_method",
        "METHOD",
        "Forwarding method, if different from the virtual server's.",
        readers.forwarding,
        min_words=2,
        max_words=7,
        default="lb_kind",
    ),
    define.value(
        "uthreshold",
        "N",
        "Number of connections above which the server gets no new ones.",
        readers.integer(0, 2**31 - 1),
        default="0: no limit",
    ),
    define.value(
        "lthreshold",
        "N",
        "Number of connections below which it gets new ones again.",
        readers.integer(0, 2**31 - 1),
        default="0: three quarters of uthreshold",
    ),
    define.command(
        "notify_up",
        "Command to run when its checks bring the server up, on each director that checks it. "
        "See docs/guides/notify.md.",
    ),
    define.command(
        "notify_down",
        "Command to run when its checks take the server down, on each director that checks it. "
        "See docs/guides/notify.md.",
    ),
    *checks.TIMING,
    define.flag("inhibit_on_failure", _INHIBIT),
    Keyword(
        "on_server_down",
        "keep|reset [SECONDS]",
        "What happens to its connections when it fails.",
        readers.on_server_down,
        min_words=2,
        max_words=3,
        default="that of the virtual server",
    ),
    checks.VIRTUALHOST,
    define.flag("alpha", checks.ALPHA),
    *fullnat.REAL,
    define.flag(
        "smtp_alert",
        "Send a mail when it comes up or goes down.",
        default="smtp_alert_checker, else yes",
    ),
    *checks.BLOCKS,
)


def _table(block: str, served: tuple[Keyword, ...]) -> dict[str, Keyword]:
    known = (*served, *unserved.TABLES.get(block, ()))
    return {keyword.name: dated(block, keyword) for keyword in known}


_SERVED: Final = (
    (ROOT, _ROOT),
    ("global_defs", _GLOBAL),
    ("ipvs_sysctls", fullnat.SYSCTL_BLOCK),
    ("virtual_server", _VIRTUAL),
    ("real_server", _REAL),
    *checks.TABLES,
    (state_sync.BLOCK, state_sync.KEYWORDS),
    (cluster.BLOCK, cluster.KEYWORDS),
    *vrrp.TABLES,
)

SAME: Final = {"backup_real_server": "real_server"}
"""Blocks with the keywords of another one."""

BLOCKS: Final[dict[str, dict[str, Keyword]]] = {
    **{block: _table(block, served) for block, served in _SERVED},
    **{block: _table(block, ()) for block in unserved.BLOCKS},
}
"""The keywords of each block, including those without effect."""
BLOCKS.update({name: BLOCKS[same] for name, same in SAME.items()})

NESTED: Final[dict[str, frozenset[str]]] = {
    name: frozenset(keyword.name for keyword in table.values() if keyword.block)
    for name, table in BLOCKS.items()
}
"""The blocks that each block may contain."""

COMMANDS: Final = {
    name: keyword
    for table in BLOCKS.values()
    for name, keyword in table.items()
    if keyword.whole and keyword.type and keyword.type.kind is Kind.COMMAND
}
"""The keywords that take a command."""

ENTRY_BLOCKS: Final = {
    "local_address_group": readers.local_address,
    "virtual_server_group": readers.group_member,
    "deny_address_group": group_entry,
    "allow_address_group": group_entry,
}
"""Blocks with entries instead of keywords."""


def homes(name: str) -> list[str]:
    """Return the blocks that have the keyword *name*."""
    return [block for block, table in BLOCKS.items() if name in table and block not in SAME]


@lru_cache(maxsize=1024)
def suggest(name: str, block: str) -> str:
    """Return the keyword of *block* that is most similar to *name*; empty if there is none."""
    table = BLOCKS[block]
    folded = {known.lower(): known for known in table}
    exact = folded.get(name.lower().replace("-", "_")) or folded.get(name.lower())
    if exact:
        return exact
    close = get_close_matches(name.lower(), folded, n=1, cutoff=0.7)
    return folded[close[0]] if close else ""
