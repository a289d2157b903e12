"""The nftables table that limits forwarding to the real servers, where lvskeeper switched it on.

IPVS's requests do not pass the forward hook; replies do, and so do the connections that servers
open themselves. The table needs no conntrack. So TCP passes to a server unless it opens a
connection, and other flows are noted in a set.
"""

from collections.abc import Iterable, Iterator
from typing import Final, final

from msgspec import Struct

from lvskeeper.core.fullnat.nft_parts import FAMILY
from lvskeeper.core.fullnat.timed_sets import chain_lines, table_text, timed_set
from lvskeeper.core.ipvs.types import DestKey, Family
from lvskeeper.core.redispatch.paths import ADDRESS_TYPE, DIGIT, IP
from lvskeeper.kernel_names import numbered
from lvskeeper.units import Address, format_address

TABLE: Final = "lvskeeper_forward"
FLOW_TIMEOUT: Final = 300.0
"""Seconds after a server's last datagram in which answers reach it."""

_DATAGRAMS: Final = "meta l4proto { udp, sctp }"
_ERRORS: Final = (
    "icmp type { destination-unreachable, time-exceeded, parameter-problem } accept",
    "icmpv6 type < 128 accept",
)
_ANSWERS: Final = {
    4: ("icmp type echo-reply accept", "ip frag-off & 0x1fff != 0 accept"),
    16: ("icmpv6 type echo-reply accept", "frag frag-off != 0 accept"),
}
"""Packets to a server that have no ports: later fragments are useless without the first."""


@final
class Forwarded(Struct, frozen=True):
    """What may pass."""

    families: frozenset[Family] = frozenset()
    """The families that are limited."""
    servers: frozenset[Address] = frozenset()
    replying: frozenset[DestKey] = frozenset()
    """The ports from which servers answer datagrams of clients. These flows need no note."""
    tracks: bool = False
    """Whether the machine uses conntrack anyway. Then its own NAT rules work, too."""
    bridges: frozenset[int] = frozenset()
    """The bridges whose switched packets pass the hook, because ``br_netfilter`` is loaded."""


def filter_text(wanted: Forwarded) -> str:
    """Return the commands that create or change the table; none if nothing is limited.

    They remove no element: a server that has left the file may still have connections.
    """
    if not wanted.families:
        return ""
    sizes = sorted(family.host_prefix // 8 for family in wanted.families)
    chains = {"forward": [*_first_rules(wanted, sizes)]}
    lines: list[str] = []
    for size in sizes:
        lines += _sets(wanted, size)
        chains |= _chains_of_servers(size)
    table = f"{FAMILY} {numbered(TABLE)}"
    empty = (
        line
        for name in chains
        for line in chain_lines(name, (), "forward priority 0" if name == "forward" else "")
    )
    return table_text(TABLE, (*lines, *empty)) + "".join(
        f"flush chain {table} {name}\n"
        + "".join(f"add rule {table} {name} {rule}\n" for rule in rules)
        for name, rules in chains.items()
    )


def _first_rules(wanted: Forwarded, sizes: Iterable[int]) -> Iterator[str]:
    digits = {IP[size]: DIGIT[size] for size in sizes}
    for ip, digit in digits.items():
        yield f"{ip} saddr @servers{digit} goto from{digit}"
        yield f"{ip} daddr @servers{digit} jump to{digit}"
    yield from _ERRORS
    if wanted.tracks:
        yield from ("ct state established,related accept", "ct status dnat accept")
    yield from (f"iif {index} oif {index} accept" for index in sorted(wanted.bridges))
    yield from (f"meta nfproto ipv{digit} drop" for digit in digits.values())


def _sets(wanted: Forwarded, size: int) -> Iterator[str]:
    digit, kind = DIGIT[size], ADDRESS_TYPE[size]
    end = f"{kind} . inet_service"
    servers = (format_address(it) for it in sorted(wanted.servers) if len(it) == size)
    replying = (it for it in sorted(wanted.replying) if len(it.address) == size)
    ports = (f"{format_address(address)} . {port}" for address, port in replying)
    for name, key, elements in (("servers", kind, servers), ("replying", end, ports)):
        listed = ", ".join(elements)
        content = f" elements = {{ {listed} }};" if listed else ""
        yield f"set {name}{digit} {{ type {key};{content} }}"
    yield timed_set(f"flows{digit}", f"type {end} . {end}", FLOW_TIMEOUT)


def _chains_of_servers(size: int) -> dict[str, list[str]]:
    ip, digit = IP[size], DIGIT[size]
    source, target = f"{ip} saddr . th sport", f"{ip} daddr . th dport"
    # A forged source must not open the way to a server.
    is_own = f"{_DATAGRAMS} {source} != @replying{digit} fib saddr . iif oif exists"
    return {
        f"from{digit}": [f"{is_own} update @flows{digit} {{ {source} . {target} }}"],
        f"to{digit}": [
            "tcp flags & (ack | rst) != 0 accept",
            f"{_DATAGRAMS} {target} . {source} @flows{digit} accept",
            *_ANSWERS[size],
        ],
    }
