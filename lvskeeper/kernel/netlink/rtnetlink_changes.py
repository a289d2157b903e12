"""The changes of addresses, routes, rules and links that the kernel can be asked for."""

import errno
from typing import Final, assert_never, final

from msgspec import Struct

from lvskeeper.core.vrrp.virtual_resources import HeldAddress, Route, Rule

IPVLAN_MODES: Final = {"bridge": 0, "private": 1, "vepa": 2}
"""``IPVLAN_F_*`` by name."""


@final
class AddAddress(Struct, frozen=True):
    """Add an address, or renew the lifetimes of an existing one."""

    held: HeldAddress
    lifetime: float | None = None
    """Seconds, rounded up, after which the kernel removes it; None means never."""
    new: bool = False
    """Whether to leave an existing address as it is."""
    metric: int = 0
    """Of the route to its network; kernels before 4.18 ignore it."""

    def __str__(self) -> str:
        return f"add address {self.held}"


@final
class DeleteAddress(Struct, frozen=True):
    """Delete an address.

    Deleting the first address of a network makes the kernel delete the others of that network,
    unless ``promote_secondaries`` is set. The kernel finds the newest IPv6 addresses fastest.
    """

    held: HeldAddress
    index: int = 0
    """Index of the device, which survives a rename; with 0, the name in *held* is used."""

    def __str__(self) -> str:
        return f"delete address {self.held}"


@final
class AddRoute(Struct, frozen=True):
    """Add a route. IPv4: it precedes others with the same destination, metric and TOS."""

    route: Route
    merges: bool = False
    """IPv6: join the route with the one of the same destination and metric (several next hops)."""

    def __str__(self) -> str:
        return f"add route {self.route}"


@final
class DeleteRoute(Struct, frozen=True):
    """Delete a route."""

    route: Route

    def __str__(self) -> str:
        return f"delete route {self.route}"


@final
class AddRule(Struct, frozen=True):
    """Add a rule, unless it exists."""

    rule: Rule

    def __str__(self) -> str:
        return f"add rule {self.rule}"


@final
class DeleteRule(Struct, frozen=True):
    """Delete a rule."""

    rule: Rule

    def __str__(self) -> str:
        return f"delete rule {self.rule}"


@final
class AddMacvlan(Struct, frozen=True):
    """Create a macvlan in private mode; fails if any device has its name."""

    name: str
    lower: str
    mac: bytes

    def __str__(self) -> str:
        return f"make macvlan {self.name} on {self.lower}"


@final
class AddIpvlan(Struct, frozen=True):
    """Create an ipvlan in L2 mode; fails if any device has its name."""

    name: str
    lower: str
    mode: str = "private"
    """A key of :data:`IPVLAN_MODES`."""

    def __str__(self) -> str:
        return f"make ipvlan {self.name} on {self.lower}"


@final
class DeleteLink(Struct, frozen=True):
    """Delete a virtual device, and with it the devices and addresses on it."""

    name: str

    def __str__(self) -> str:
        return f"delete interface {self.name}"


@final
class SetLink(Struct, frozen=True):
    """Switch an interface on or off."""

    name: str
    up: bool
    mtu: int = 0
    """Bytes. The new MTU; 0 keeps the present one."""
    vrf: int = 0
    """Index of the VRF that it must join; 0 for no change."""

    def __str__(self) -> str:
        return f"set interface {self.name} {'up' if self.up else 'down'}"


@final
class SetGroup(Struct, frozen=True):
    """Put an interface into a group of interfaces; a group is only a number."""

    name: str
    group: int

    def __str__(self) -> str:
        return f"move interface {self.name} to group {self.group}"


@final
class DeleteGroup(Struct, frozen=True):
    """Delete all interfaces of a group at once; deletes none if one is not a virtual device."""

    group: int

    def __str__(self) -> str:
        return f"delete the interfaces of group {self.group}"


type Change = (
    AddAddress
    | DeleteAddress
    | AddRoute
    | DeleteRoute
    | AddRule
    | DeleteRule
    | AddMacvlan
    | AddIpvlan
    | DeleteLink
    | SetLink
    | SetGroup
    | DeleteGroup
)


def device_of(change: Change) -> str:
    """Return the name of the interface whose index the request needs, or an empty string."""
    match change:
        case AddAddress(held=held):
            return held.device
        case DeleteAddress(held=held):
            return "" if change.index else held.device
        case AddRoute(route=route) | DeleteRoute(route=route):
            return route.device
        case AddMacvlan() | AddIpvlan():
            return change.lower
        case AddRule() | DeleteRule() | DeleteLink() | SetLink() | SetGroup() | DeleteGroup():
            return ""  # these requests name the interface, if they need one
    assert_never(change)


def is_settled(change: Change, number: int) -> bool:
    """Return whether an error means that the wanted state exists already."""
    match change:
        case AddAddress() | AddRule():
            return number == errno.EEXIST
        case DeleteAddress():
            return number in {errno.EADDRNOTAVAIL, errno.ENODEV, errno.ENXIO}
        case DeleteRoute():
            return number in {errno.ESRCH, errno.ENODEV, errno.ENXIO}
        case DeleteRule():
            return number == errno.ENOENT
        case DeleteLink() | DeleteGroup():
            return number == errno.ENODEV
        case AddRoute() | AddMacvlan() | AddIpvlan() | SetLink() | SetGroup():
            return False
    assert_never(change)


_UNREACHABLE: Final = "the gateway has to be in a network of the interface, or the route onlink"
_IN_THE_WAY: Final = "another device on the same interface conflicts with it"
_HINTS: Final = {
    errno.EPERM: "run as root, or with CAP_NET_ADMIN",
    errno.ENODEV: "make the interface first, or correct its name",
    errno.EEXIST: "another interface has that name",
}
_ROUTE_HINTS: Final = {
    errno.ENETUNREACH: _UNREACHABLE,
    errno.EHOSTUNREACH: _UNREACHABLE,
    errno.ENETDOWN: "its interface is down",
    errno.EINVAL: "the gateway must be a host and no broadcast address, the source address must "
    "be on this machine, and the scope must fit",
    errno.EEXIST: "another route has its destination and metric: configure a different metric",
}
_LINK_HINTS: Final = {
    errno.EOPNOTSUPP: "this kernel has no such devices (CONFIG_MACVLAN, CONFIG_IPVLAN)",
    errno.EADDRINUSE: _IN_THE_WAY,
    errno.EBUSY: _IN_THE_WAY,
}


def hint_for(change: Change, number: int) -> str:
    """Return advice for an error number that the kernel returned for *change*, or nothing."""
    special: dict[int, str] = {}
    match change:
        case AddAddress():
            off = "IPv6 is switched off on the interface: see net.ipv6.conf.*.disable_ipv6"
            special = {errno.EACCES: off}
        case AddRoute():
            special = _ROUTE_HINTS
        case AddRule(rule=rule) if rule.oif:
            special = {errno.EINVAL: "rules with oif need Linux 2.6.33"}
        case AddMacvlan() | AddIpvlan() | SetLink():
            special = _LINK_HINTS
        case _:
            pass
    return special.get(number) or _HINTS.get(number, "")
