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
    SOURCE_NAT_PRIORITY,
    Chain,
    Container,
    Rule,
    Slot,
    family_digit,
)
from lvskeeper.core.ipvs.types import Family, ServiceKey
from lvskeeper.units import Address, format_address

REROUTE_MARK: Final = 0x4C530002

_IP: Final = {"4": "ip", "6": "ip6"}
_TRANSPORT: Final = "meta l4proto { tcp, udp, sctp } meta l4proto"


@final
class OwnClients(Struct, frozen=True):
    """The services whose replies would go to the master, and their servers on this machine."""

    services: frozenset[ServiceKey] = frozenset()
    servers: frozenset[Address] = frozenset()

    def __or__(self, other: "OwnClients") -> "OwnClients":
        return OwnClients(self.services | other.services, self.servers | other.servers)

    def containers(self) -> tuple[Container, ...]:
        """Return the sets."""
        names = (kind + digit for digit in _IP for kind in ("moving_port", "moving_any", "away"))
        return tuple(CONTAINERS[name] for name in names) if self.services else ()

    def chains(self) -> Iterator[Chain]:
        """Yield the chains. A nat chain sees only the first packet of a connection."""
        if self.services:
            yield Chain("own_clients", tuple(_noting()), "nat output -100")
            hook = f"nat postrouting {SOURCE_NAT_PRIORITY - 1}"
            yield Chain("own_source", tuple(_translating()), hook)
        if self.servers:
            rules = tuple(map(_rerouting, sorted(self.servers)))
            yield Chain("own_servers", rules, "route output -90")

    def elements(self) -> dict[Slot, str]:
        """Return the elements of the sets."""
        return {
            Slot(f"moving_{'port' if key.port else 'any'}{family_digit(key.family)}", key): MEMBER
            for key in self.services
        }


def _noting() -> Iterator[Rule]:
    for digit, ip in _IP.items():
        away = f"@away{digit}"
        note = f"fib daddr type != local update {away} {{ meta l4proto . {ip} daddr . th dport }}"
        for port, name in ((" . th dport", f"@moving_port{digit}"), ("", f"@moving_any{digit}")):
            yield Rule(f"{_TRANSPORT} . {ip} daddr{port} {name} {note}", (name, away))


def _translating() -> Iterator[Rule]:
    for digit, ip in _IP.items():
        away = f"@away{digit}"
        service = f"{_TRANSPORT} . ct original {ip} daddr . ct original proto-dst {away}"
        # On lo, masquerade could choose a virtual address for DR.
        yield Rule(f"oif lo {service} snat {ip} to {ip} saddr", (away,))
        yield Rule(f"meta nfproto ipv{digit} {service} fib saddr type local masquerade", (away,))


def _rerouting(server: Address) -> Rule:
    ip, text = _IP[family_digit(Family.of(server))], format_address(server)
    return Rule(f"{ip} daddr {text} oif != lo meta mark set {REROUTE_MARK:#x}", (text,))
