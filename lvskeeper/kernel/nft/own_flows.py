"""The table that records the daemon's own flows before conntrack can drop their packets.

The table can also let single flows pass untracked. Some firewalls refuse untracked packets, so only
flows that get no conntrack entry are treated that way.
"""

from collections.abc import Collection, Iterable, Iterator
from itertools import product
from struct import unpack
from typing import Final, NamedTuple

from lvskeeper.core.ipvs.types import Protocol
from lvskeeper.kernel.network.neighbour_table import Neighbour
from lvskeeper.kernel.nft.dumps import TableReader
from lvskeeper.kernel_names import numbered
from lvskeeper.units import Address, format_address

TABLE: Final = "lvskeeper_own"
UNTRACKED_TIMEOUT: Final = 60
"""Seconds. Untracked flows expire, so that a table left by a killed daemon does no lasting harm."""

_FAMILIES: Final = {4: ("ip", "ipv4_addr", "ttl"), 16: ("ip6", "ipv6_addr", "hoplimit")}
_NOTING: Final = "size 8192; flags dynamic,timeout; timeout 3s;"
_EXPIRING: Final = f"flags timeout; timeout {UNTRACKED_TIMEOUT}s;"

type Pattern = tuple[int, int, Address, bool]
"""Protocol, port or 0, the source or destination if that is known, and whether the TTL is 255."""


class Flow(NamedTuple):
    """One direction of an entry of connection tracking. VRRP and AH have no ports."""

    source: Address
    destination: Address
    protocol: int
    ports: tuple[int, ...] = ()

    @property
    def reply(self) -> Flow:
        """The other direction."""
        return Flow(self.destination, self.source, self.protocol, self.ports[::-1])


def table_text(patterns: Collection[Pattern], untracked: Iterable[Flow]) -> str:
    """Return the table, and the commands of :func:`untracking`."""
    lines = [line for size in _FAMILIES for line in _of_family(size)]
    for hook, chain in (("prerouting", "flow"), ("output", "hop")):
        rules = "".join(f"{match} goto {chain}{size}; " for size, match in _matches(patterns))
        lines.append(f"chain {hook} {{ type filter hook {hook} priority -300; {rules}}}")
    return "\n".join((f"table inet {numbered(TABLE)} {{", *lines, "}", untracking(untracked)))


def untracking(flows: Iterable[Flow]) -> str:
    """Return the commands after which only *flows* pass untracked, in both directions."""
    prefix = f"inet {numbered(TABLE)} untracked"
    lines = [f"flush set {prefix}{size}_{ports}\n" for size, ports in product(_FAMILIES, (0, 2))]
    for flow in {direction for own_flow in flows for direction in (own_flow, own_flow.reply)}:
        parts = (*map(format_address, flow[:2]), flow.protocol, *flow.ports)
        name = f"{prefix}{len(flow.source)}_{len(flow.ports)}"
        lines.append(f"add element {name} {{ {' . '.join(map(str, parts))} }}\n")
    return "".join(lines)


def read_flows(table: TableReader) -> Iterator[Flow]:
    """Yield the flows of the last seconds. Raises :class:`OperatorError`."""
    for size, ports in product(_FAMILIES, (0, 2)):
        for element in table.elements(f"seen{size}_{ports}"):
            source, target, protocol, *rest = unpack(
                f"!{size}s{size}sB3x{'H2x' * ports}", element.key
            )
            yield Flow(source, target, protocol, tuple(rest))


def read_next_hops(table: TableReader) -> Iterator[Neighbour]:
    """Yield the next hops of the last few seconds. Raises :class:`OperatorError`."""
    for size in _FAMILIES:
        for element in table.elements(f"hops{size}"):
            yield Neighbour(*unpack(f"={size}si", element.key))


def _of_family(size: int) -> Iterator[str]:
    family, kind, _ = _FAMILIES[size]
    rules = []
    for ports, protocols in ((0, "!= { tcp, udp }"), (2, "{ tcp, udp }")):
        key = f"{family} saddr . {family} daddr . meta l4proto"
        key += " . th sport . th dport" if ports else ""
        types, name = f"{kind} . {kind} . inet_proto{' . inet_service' * ports}", f"{size}_{ports}"
        yield f"set seen{name} {{ type {types}; {_NOTING} }}"
        yield f"set untracked{name} {{ type {types}; {_EXPIRING} }}"
        rules.append(f"meta l4proto {protocols} {key} @untracked{name} notrack;")
        rules.append(f"meta l4proto {protocols} update @seen{name} {{ {key} }};")
    # A host whose daemon is down refuses each call, which is no sign of a peer.
    rules.insert(-1, "tcp flags & rst == rst accept;")
    yield f"chain flow{size} {{ {' '.join(rules)} }}"
    yield f"set hops{size} {{ type {kind} . iface_index; {_NOTING} }}"
    noting = f"update @hops{size} {{ rt {family} nexthop . oif }}"
    yield f"chain hop{size} {{ {noting}; goto flow{size}; }}"


def _matches(patterns: Collection[Pattern]) -> Iterator[tuple[int, str]]:
    """Yield a few rules, however many peers there are, each with the size of its addresses."""
    kinds = sorted({(protocol, port, on_link) for protocol, port, _, on_link in patterns})
    for (protocol, port, on_link), (size, (family, _, ttl)) in product(kinds, _FAMILIES.items()):
        addresses = {
            pattern[2]
            for pattern in patterns
            if (*pattern[:2], pattern[3]) == (protocol, port, on_link)
        }
        listed = ", ".join(
            format_address(address) for address in sorted(addresses) if len(address) == size
        )
        if b"" in addresses:
            ends = [f"{family} {ttl} {255 if on_link else '> 0'}"]
        else:
            ends = [f"{family} {end} {{ {listed} }}" for end in ("saddr", "daddr") if listed]
        sides = ("dport", "sport") if protocol == Protocol.TCP else ("dport",)
        for end, ports in product(ends, [f" th {side} {port}" for side in sides] if port else [""]):
            yield size, f"meta l4proto {protocol:d}{ports} {end}"
