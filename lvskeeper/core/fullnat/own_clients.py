"""Lets the programs of a backup use the virtual servers.

The backup's own IPVS takes their connections, but the replies would go to the master: to a LIP, or
with NAT past the programs of ``proxy_protocol``. So they get the backup's address in the servers'
network. Only a rule before IPVS still sees whether the virtual address is here; it leaves that in a
set for the rule after IPVS.

If IPVS chooses a server on this machine, it keeps the packet's route to the master. A new mark
makes the kernel route the packet again.
"""

from collections.abc import Iterator
from typing import Final, final

from msgspec import Struct

from lvskeeper.core.fullnat.nft_parts import (
    CONTAINERS,
    MEMBER,
    Chain,
    Container,
    Rule,
    Slot,
    address_slot,
    family_digit,
)
from lvskeeper.core.ipvs.types import Family
from lvskeeper.units import Address, format_address

REROUTE_MARK: Final = 0x4C530002

_IP: Final = {"4": "ip", "6": "ip6"}
_SOURCE: Final = Chain(
    "own_source",
    (
        # On lo, masquerade could choose a virtual address for DR.
        Rule("oif lo accept", ("accept",)),
        Rule("ct status & dnat == 0 masquerade"),
    ),
)


@final
class OwnClients(Struct, frozen=True):
    """The virtual addresses whose replies would go to the master, and their servers here."""

    vips: frozenset[Address] = frozenset()
    servers: frozenset[Address] = frozenset()

    def __or__(self, other: OwnClients) -> OwnClients:
        return OwnClients(self.vips | other.vips, self.servers | other.servers)

    def containers(self) -> tuple[Container, ...]:
        """Return the sets."""
        names = (kind + digit for digit in _IP for kind in ("moving", "away"))
        return tuple(CONTAINERS[name] for name in names) if self.vips else ()

    def chains(self) -> Iterator[Chain]:
        """Yield the chains. A nat chain sees only the first packet of a connection."""
        if self.vips:
            yield _SOURCE
            yield Chain("own_clients", tuple(map(_noting, _IP)), "nat output -100")
        if self.servers:
            rules = tuple(map(_rerouting, sorted(self.servers)))
            yield Chain("own_servers", rules, "route output -90")

    def before_lips(self) -> Iterator[Rule]:
        """Yield the rules for the connections that must get no LIP."""
        for digit, ip in _IP.items() if self.vips else ():
            moving, away = f"@moving{digit}", f"@away{digit}"
            # IPVS has not seen this packet. A backup only routes it, as for its containers.
            yield Rule(f"{ip} daddr {moving} accept", (moving, "accept"))
            text = f"ct original {ip} daddr {away} fib saddr type local goto {_SOURCE.name}"
            yield Rule(text, (away,))

    def elements(self) -> dict[Slot, str]:
        """Return the elements of the sets."""
        return {address_slot("moving", vip): MEMBER for vip in self.vips}


def _noting(digit: str) -> Rule:
    vip, moving, away = f"{_IP[digit]} daddr", f"@moving{digit}", f"@away{digit}"
    return Rule(f"{vip} {moving} fib daddr type != local update {away} {{ {vip} }}", (moving, away))


def _rerouting(server: Address) -> Rule:
    ip, text = _IP[family_digit(Family.of(server))], format_address(server)
    return Rule(f"{ip} daddr {text} oif != lo meta mark set {REROUTE_MARK:#x}", (text,))
