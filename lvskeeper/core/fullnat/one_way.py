"""Keeps services whose replies do not pass the director (DR, TUN) out of connection tracking.

With ``net.ipv4.vs.conntrack`` 1, which FULLNAT needs, conntrack remembers the SYN of their clients.
It never sees a reply, so it marks the rest of the connection as invalid. Most firewalls drop
invalid packets.

Services with a firewall mark are left out: packets get their mark after conntrack has seen them.
"""

from collections.abc import Collection
from typing import Final, Self, final

from msgspec import Struct

from lvskeeper.core.fullnat.nft_parts import (
    CONTAINERS,
    MEMBER,
    Chain,
    Container,
    Rule,
    Slot,
    every_port,
    family_digit,
)
from lvskeeper.core.ipvs.types import ServiceKey


@final
class OneWay(Struct, frozen=True):
    """The services whose packets conntrack must skip."""

    services: frozenset[ServiceKey] = frozenset()

    @classmethod
    def of(cls, one_way: Collection[ServiceKey], others: Collection[ServiceKey]) -> Self:
        """Return the exemptions for *one_way*; conntrack must still see packets of *others*."""
        needed = {every_port(key) for key in others}
        return cls(
            frozenset(
                key
                for key in one_way
                if not key.fwmark and (key.port or every_port(key) not in needed)
            )
        )

    @property
    def used(self) -> bool:
        """Whether there is any such service."""
        return bool(self.services)

    def containers(self) -> tuple[Container, ...]:
        """Return the sets."""
        names = (f"one_way_{kind}{digit}" for digit in "46" for kind in ("port", "any"))
        return tuple(CONTAINERS[name] for name in names) if self.used else ()

    def chains(self) -> tuple[Chain, ...]:
        """Return the chain."""
        return (_CHAIN,) if self.used else ()

    def elements(self) -> dict[Slot, str]:
        """Return the elements of the sets."""
        return {
            Slot(f"one_way_{'port' if key.port else 'any'}{family_digit(key.family)}", key): MEMBER
            for key in self.services
        }


def _skip(family: str, digit: str) -> tuple[Rule, Rule]:
    destination = f"meta l4proto {{ tcp, udp, sctp }} meta l4proto . {family} daddr"
    port, every = f"@one_way_port{digit}", f"@one_way_any{digit}"
    return (
        Rule(f"{destination} . th dport {port} notrack", (port, "notrack")),
        Rule(f"{destination} {every} notrack", (every, "notrack")),
    )


_CHAIN: Final = Chain("one_way", (*_skip("ip", "4"), *_skip("ip6", "6")), "filter prerouting -300")
