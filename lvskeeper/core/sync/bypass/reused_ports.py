"""Lets a client behind SYN cookies use a port again whose earlier connection is a copy.

Conntrack does not see the client's SYN, and a copy accepts any ACK, so the answer to the cookie
would go to the old server. This table notes who got a cookie, and gives such an ACK to the SYN
proxy. The proxy's SYN then replaces the copy.

To delete the ended copies instead would free local ports that the servers still have in TIME_WAIT.
"""

from collections.abc import Iterator
from typing import Final

from lvskeeper.core.fullnat.timed_sets import (
    COLLECTED_OFTEN,
    ENDED,
    chain_lines,
    table_text,
    timed_set,
)

TABLE: Final = "lvskeeper_ports"
ANSWER_TIMEOUT: Final = 10.0
"""Seconds in which a client must answer its cookie."""

_FLAGS: Final = "tcp flags & (fin | syn | rst | ack)"
_PRIORITY: Final = -160
"""After conntrack, and before NAT and IPVS."""
_IS_CLOSING: Final = "ct expiration < 125s"
"""With this, a forged SYN does not stall an open connection."""


def render() -> str:
    """Return the table."""
    return table_text(TABLE, _lines())


def _lines() -> Iterator[str]:
    syns: list[str] = []
    answers: list[str] = []
    for ip, address, name in (("ip", "ipv4_addr", "asked4"), ("ip6", "ipv6_addr", "asked6")):
        kind = f"type {address} . {address} . inet_service . inet_service"
        yield timed_set(name, kind, ANSWER_TIMEOUT, COLLECTED_OFTEN)
        to_client = f"{ip} daddr . {ip} saddr . tcp dport . tcp sport"
        vip, port = f"ct original {ip} daddr", "ct original proto-dst"
        key = f"{ip} saddr . {vip} . tcp sport . {port}"
        syns += [
            f"{_FLAGS} == syn | ack tcp window <= 1 update @{name} {{ {to_client} }} accept",
            # The daemon has not freed this port yet. The client's data will try again.
            f"{_FLAGS} == syn ct status dnat ct state established {key} @{name} drop",
            f"{_FLAGS} == syn {key} @{name} update @{name} {{ {key} {ENDED} }}",
        ]
        # The cookie has the TCP options, so `synproxy` needs none.
        restore = f"{ip} daddr set {vip} tcp dport set {port}"
        answers.append(f"{_FLAGS} == ack {key} @{name} {restore} synproxy")
    yield from chain_lines("syns", syns)
    yield from chain_lines("answers", answers)
    leaving = "tcp flags & syn == syn goto syns"
    yield from chain_lines("leaving", [leaving], f"output priority {_PRIORITY}")
    copied = f"ct status dnat {_IS_CLOSING} goto answers"
    yield from chain_lines("copied", [copied], f"forward priority {_PRIORITY}")
