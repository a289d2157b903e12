"""Lets machines be directors and real servers at once, with DR.

The active director sends part of the packets to the other machine, at the virtual address. IPVS
there has the same service, and would distribute them again. So packets with the MAC address of
another real server get a mark, and IPVS has a service for this mark whose only server is this
machine.

Its own programs get that mark too. They connect from the virtual address, so every other server
would send the reply to itself.
"""

from collections.abc import Iterator
from typing import Final, final

from msgspec import Struct

from lvskeeper.core.fullnat.nft_parts import (
    CONTAINERS,
    FELLOW_MACS,
    MEMBER,
    Chain,
    Container,
    Rule,
    Slot,
    family_digit,
)
from lvskeeper.core.ipvs.types import Family, Protocol, ServiceKey
from lvskeeper.units import Address

FELLOW_MARK: Final = 0x4C530001
"""Firewall mark of packets that another real server has sent here, as the active director."""


@final
class SharedMachine(Struct, frozen=True):
    """The services that this machine serves itself as a real server with DR."""

    services: frozenset[ServiceKey] = frozenset()
    fellows: frozenset[Address] = frozenset()
    """The other real servers of these services; one of them may be the active director."""

    @property
    def used(self) -> bool:
        """Whether another machine may send packets here."""
        return bool(self.services and self.fellows)

    def containers(self) -> tuple[Container, ...]:
        """Return the sets."""
        names = (f"{kind}{digit}" for digit in "46" for kind in ("own_port", "own_any", "fellow"))
        return tuple(CONTAINERS[name] for name in (FELLOW_MACS, *names)) if self.used else ()

    def chains(self) -> tuple[Chain, ...]:
        """Return the chains."""
        return (_CHAIN, _OWN_CHAIN) if self.used else ()

    def elements(self) -> dict[Slot, str]:
        """Return the elements of the sets."""
        return dict.fromkeys(self._slots(), MEMBER) if self.used else {}

    def _slots(self) -> Iterator[Slot]:
        for key in self.services:
            yield Slot(f"own_{'port' if key.port else 'any'}{family_digit(key.family)}", key)
        for address in self.fellows:
            service = ServiceKey(Family.of(address), Protocol.TCP, address)
            yield Slot(f"fellow{family_digit(service.family)}", service)


def _learn(family: str, digit: str) -> Rule:
    # Answers to health checks, and adverts, refresh the MAC addresses before they expire.
    text = f"{family} saddr @fellow{digit} update @{FELLOW_MACS} {{ ether saddr }}"
    return Rule(text, (f"@fellow{digit}", f"@{FELLOW_MACS}"))


def _mark(family: str, digit: str) -> Iterator[Rule]:
    sender = f"ether saddr @{FELLOW_MACS}"
    target = f"meta l4proto {{ tcp, udp, sctp }} meta l4proto . {family} daddr"
    for match, name in ((f"{target} . th dport", "own_port"), (target, "own_any")):
        text = f"{sender} {match} @{name}{digit} meta mark set {FELLOW_MARK:#x}"
        yield Rule(text, (f"@{FELLOW_MACS}", f"@{name}{digit}"))


def _mark_own(family: str, digit: str) -> Iterator[Rule]:
    for port, name in ((" . th dport", f"@own_port{digit}"), ("", f"@own_any{digit}")):
        ends = " ".join(f"meta l4proto . {family} {end}{port} {name}" for end in ("saddr", "daddr"))
        text = f"oif lo meta l4proto {{ tcp, udp, sctp }} {ends} meta mark set {FELLOW_MARK:#x}"
        yield Rule(text, (name, name))


_OWN_CHAIN: Final = Chain(
    "own_programs", (*_mark_own("ip", "4"), *_mark_own("ip6", "6")), "filter output -150"
)
_CHAIN: Final = Chain(
    "fellows",
    (_learn("ip", "4"), _learn("ip6", "6"), *_mark("ip", "4"), *_mark("ip6", "6")),
    "filter prerouting -150",
)
