"""Turns address, route and rule entries into kernel objects of the router role.

The defaults are keepalived's.
"""

from typing import Final, final

from lvskeeper.config.model.vrrp_entries import AddressEntry, RouteEntry, RuleEntry
from lvskeeper.core.vrrp.virtual_resources import (
    MAIN_TABLE,
    PROTOCOL,
    TO_TABLE,
    HeldAddress,
    Route,
    Rule,
)

FIRST_PRIORITY: Final = 16_384
"""Priority of the first rule without one. Each further rule of the same family gets one less."""

IFA_F_HOMEADDRESS: Final = 0x10
IFA_F_MANAGETEMPADDR: Final = 0x100
IFA_F_NOPREFIXROUTE: Final = 0x200
IFA_F_MCAUTOJOIN: Final = 0x400
_KINDS: Final = {
    "unicast": 1,
    "local": 2,
    "broadcast": 3,
    "multicast": 5,
    "blackhole": 6,
    "unreachable": 7,
    "prohibit": 8,
    "throw": 9,
}
"""``RTN_*``."""
_ACTIONS: Final = {"table": TO_TABLE, "blackhole": 6, "unreachable": 7, "prohibit": 8}
"""``FR_ACT_*``."""


@final
class Priorities:
    """Gives priorities to rules that have none, in the order of the file, as keepalived does."""

    def __init__(self) -> None:
        self._next = {4: FIRST_PRIORITY, 6: FIRST_PRIORITY}

    def take(self, family: int) -> int:
        """Return the priority of the next such rule of *family*."""
        priority = self._next[family]
        self._next[family] -= 1
        return priority


def held_address(entry: AddressEntry, *, device: str) -> HeldAddress:
    """Return the address of *entry*, on *device* unless the entry names another one.

    A single IPv6 address without a preferred lifetime is deprecated, so that the machine does not
    use it as the source of its own connections. keepalived does the same.
    """
    preferred: int | None = None
    if entry.preferred_lft is None:
        preferred = 0 if len(entry.address) == 16 and entry.prefix == 128 else None
    elif entry.preferred_lft != "forever":
        preferred = entry.preferred_lft
    flags = 0
    if entry.home:
        flags |= IFA_F_HOMEADDRESS
    if entry.mngtmpaddr:
        flags |= IFA_F_MANAGETEMPADDR
    if entry.noprefixroute:
        flags |= IFA_F_NOPREFIXROUTE
    if entry.autojoin:
        flags |= IFA_F_MCAUTOJOIN
    return HeldAddress(
        address=entry.address,
        prefix=entry.prefix,
        device=entry.dev or device,
        scope=entry.scope,
        broadcast=entry.brd,
        label=entry.label,
        peer=entry.peer,
        flags=flags,
        preferred=preferred,
        watched=not entry.no_track,
    )


def route(entry: RouteEntry) -> Route:
    """Return the route of *entry*.

    A watched route always has lvskeeper's protocol number, whatever the entry says, as in
    keepalived.
    """
    protocol = PROTOCOL if entry.protocol is None or not entry.no_track else entry.protocol
    return Route(
        destination=entry.destination,
        prefix=entry.prefix,
        kind=_KINDS[entry.type],
        gateway=entry.via,
        device=entry.dev,
        source=entry.src,
        table=MAIN_TABLE if entry.table is None else entry.table,
        metric=entry.metric,
        scope=entry.scope,
        protocol=protocol,
        tos=entry.tos,
        onlink=entry.onlink,
        mtu=entry.mtu,
        advmss=entry.advmss,
        watched=not entry.no_track,
    )


def rule(entry: RuleEntry, priorities: Priorities) -> Rule:
    """Return the rule of *entry*; if it has no priority, take one of *priorities*."""
    return Rule(
        family=entry.family,
        priority=priorities.take(entry.family) if entry.priority is None else entry.priority,
        source=entry.source,
        source_prefix=entry.source_prefix,
        destination=entry.destination,
        destination_prefix=entry.destination_prefix,
        iif=entry.iif,
        oif=entry.oif,
        fwmark=entry.fwmark,
        fwmask=entry.fwmask,
        tos=entry.tos,
        action=_ACTIONS[entry.type],
        table=MAIN_TABLE if entry.table is None else entry.table,
        watched=not entry.no_track,
    )
