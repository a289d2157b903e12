"""Holds packets for the first seconds after a take-over, instead of answering them with a reset.

A connection from the peer director usually has an entry in this kernel before its packets arrive.
But the peer's latest messages may still be on their way. Without an entry the kernel would answer
with RST, which ends the connection. If the packet is dropped instead, the sender repeats it, and
then it finds its entry.

The rules exist beforehand, and match no packet of an open connection. They act while the set
``hold`` contains the packet's family. The kernel removes that element when its timeout expires,
even if lvskeeper has died.
"""

from typing import Final, final

from msgspec import Struct
from msgspec.structs import replace

from lvskeeper.core.fullnat.nft_parts import (
    CONTAINERS,
    INPUT_PRIORITY,
    MEMBER,
    SWITCH,
    Chain,
    Container,
    Rule,
    Slot,
    address_slot,
)
from lvskeeper.core.fullnat.synproxy import Cookies
from lvskeeper.core.ipvs.types import DestKey
from lvskeeper.units import Address

SERVERS_COUNTER, CLIENTS_COUNTER = "held_servers", "held_clients"
"""Named counters: packets of real servers, TCP segments of clients to VIPs."""

HELD: Final = "held"
HOOK_PRIORITY: Final = INPUT_PRIORITY + 3
"""After the SYN cookies and the defences.

The SYN cookies separate the ACK of a new client from stray ones, and drop the stray ones. IPVS
passes stray packets to the host's TCP stack.
"""


@final
class Hold(Struct, frozen=True):
    """The addresses whose packets without a connection are held; empty holds nothing."""

    vips: frozenset[Address] = frozenset()
    """TCP segments to these addresses are held, except SYN."""
    lips: frozenset[Address] = frozenset()
    """TCP, UDP and SCTP packets to these addresses are held, except SYN."""
    servers: frozenset[DestKey] = frozenset()
    """Forwarded TCP segments from these real servers are held, except SYN.

    With NAT, such a segment would get an entry of its own. The copy would clash with that entry,
    and the kernel would change the client's port.
    """
    has_cookies: bool = False
    """Whether a SYN is held too if it meets the copy of an old connection from the same port.

    The IPVS process frees these ports just after a take-over. Until then, the kernel's SYN proxy
    would take the server's answer, for any service, and the client would need several attempts.
    """
    is_hooked: bool = True
    """Whether packets pass the rules. A master of all instances has nothing to take over."""

    @property
    def used(self) -> bool:
        """Whether there is anything to hold."""
        return bool(self.vips or self.lips or self.servers)

    def beside(self, cookies: Cookies) -> Hold:
        """Return the hold for a table with *cookies*, whose hooks outlast their last service."""
        return replace(self, has_cookies=self.used and cookies.used)

    def counters(self) -> tuple[str, ...]:
        """Return the named counters."""
        return (SERVERS_COUNTER, CLIENTS_COUNTER) if self.used else ()

    def containers(self) -> tuple[Container, ...]:
        """Return the sets."""
        kinds = ("vip", "lip", "server") if self.servers else ("vip", "lip")
        names = (SWITCH, *(f"hold_{kind}{digit}" for digit in "46" for kind in kinds))
        return tuple(CONTAINERS[name] for name in names) if self.used else ()

    def chains(self) -> tuple[Chain, ...]:
        """Return the chains that drop packets, and the chains with the hooks."""
        replies = (_DROPPING_REPLIES, _FORWARD) if self.servers else ()
        ports = (_DROPPING_SYNS, _OLD_PORTS) if self.has_cookies else ()
        chains = (_DROPPING, _INPUT, *replies, *ports) if self.used else ()
        return tuple(chain for chain in chains if self.is_hooked or not chain.hook)

    def elements(self) -> dict[Slot, str]:
        """Return the elements of the sets of addresses."""
        slots = (
            *(address_slot("hold_vip", address) for address in self.vips),
            *(address_slot("hold_lip", address) for address in self.lips),
            *(address_slot("hold_server", *server) for server in self.servers),
        )
        return dict.fromkeys(slots, MEMBER)


def _drop(match: str, container: str, counter: str) -> Rule:
    references = (f"@{container}", counter, "drop")
    return Rule(f"{match} @{container} counter name {counter} drop", references)


def _hooked(name: str, hook: str, dropping: Chain, match: str = "ct state new,invalid") -> Chain:
    text = f"{match} meta nfproto @{SWITCH} goto {dropping.name}"
    return Chain(name, (Rule(text, (f"@{SWITCH}",)),), f"filter {hook} {HOOK_PRIORITY}")


_OF_SERVERS: Final = "meta l4proto { tcp, udp, sctp }"
_SYN: Final = "tcp flags & (fin | syn | rst | ack) == syn"
_UNLESS_SYN: Final = Rule(f"{_SYN} accept", ("accept",))
_DROPPING: Final = Chain(
    HELD,
    (
        _UNLESS_SYN,
        _drop(f"{_OF_SERVERS} ip daddr", "hold_lip4", SERVERS_COUNTER),
        _drop(f"{_OF_SERVERS} ip6 daddr", "hold_lip6", SERVERS_COUNTER),
        _drop("meta l4proto tcp ip daddr", "hold_vip4", CLIENTS_COUNTER),
        _drop("meta l4proto tcp ip6 daddr", "hold_vip6", CLIENTS_COUNTER),
    ),
)
_DROPPING_REPLIES: Final = Chain(
    f"{HELD}_replies",
    (
        _UNLESS_SYN,
        _drop("ip saddr . tcp sport", "hold_server4", SERVERS_COUNTER),
        _drop("ip6 saddr . tcp sport", "hold_server6", SERVERS_COUNTER),
    ),
)
_DROPPING_SYNS: Final = Chain(
    f"{HELD}_ports",
    (
        _drop(f"{_SYN} ct state established ct original ip daddr", "hold_vip4", CLIENTS_COUNTER),
        _drop(f"{_SYN} ct state established ct original ip6 daddr", "hold_vip6", CLIENTS_COUNTER),
    ),
)
_OLD_PORTS: Final = _hooked(f"{SWITCH}_ports", "forward", _DROPPING_SYNS, "ct status dnat")
_INPUT: Final = _hooked(SWITCH, "input", _DROPPING)
_FORWARD: Final = _hooked(f"{SWITCH}_replies", "forward", _DROPPING_REPLIES)
