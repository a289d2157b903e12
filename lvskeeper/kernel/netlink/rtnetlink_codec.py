"""Decodes rtnetlink messages about links, addresses, routes and rules.

The numbers are from ``linux/rtnetlink.h``, ``linux/if_link.h``, ``linux/if_addr.h`` and
``linux/fib_rules.h``. Numbers are in host byte order, addresses are packed.
"""

from struct import Struct
from typing import Final, final

import msgspec
from msgspec.structs import replace

from lvskeeper.core.vrrp.virtual_resources import TO_TABLE, UNICAST, Route, Rule
from lvskeeper.netlink import HEADER_SIZE, CodecError, walk
from lvskeeper.units import NO_ADDRESS, Address, format_address

AF_INET: Final = 2
AF_INET6: Final = 10
_VERSION: Final = {AF_INET: 4, AF_INET6: 6}
_SIZE: Final = {AF_INET: 4, AF_INET6: 16}

IFF_UP: Final = 0x1
IFF_RUNNING: Final = 0x40
IFINFO: Final = Struct("=BxHiII")
"""``struct ifinfomsg``: family, type, index, flags, changed flags."""
IFLA_ADDRESS: Final = 1
IFLA_IFNAME: Final = 3
IFLA_MTU: Final = 4
IFLA_LINK: Final = 5
IFLA_MASTER: Final = 10
IFLA_LINKINFO: Final = 18
IFLA_GROUP: Final = 27
IFLA_INFO_KIND: Final = 1
IFLA_INFO_DATA: Final = 2
IFLA_INFO_SLAVE_KIND: Final = 4

IFADDR: Final = Struct("=BBBBI")
"""``struct ifaddrmsg``: family, prefix, flags, scope, index."""
IFA_ADDRESS: Final = 1
IFA_LOCAL: Final = 2
IFA_LABEL: Final = 3
IFA_BROADCAST: Final = 4
IFA_CACHEINFO: Final = 6
IFA_FLAGS: Final = 8
IFA_PROTO: Final = 11
"""Since Linux 5.18; older kernels ignore it."""
CACHEINFO: Final = Struct("=IIII")
"""``struct ifa_cacheinfo``: preferred and valid lifetime in seconds, two timestamps."""
FOREVER: Final = 0xFFFFFFFF
IFA_F_NODAD: Final = 0x02
IFA_F_DADFAILED: Final = 0x08
IFA_F_DEPRECATED: Final = 0x20
IFA_F_TENTATIVE: Final = 0x40

RTMSG: Final = Struct("=BBBBBBBBI")
"""``struct rtmsg``: family, prefix, source prefix, TOS, table, protocol, scope, kind, flags."""
RTA_DST: Final = 1
RTA_OIF: Final = 4
RTA_GATEWAY: Final = 5
RTA_PRIORITY: Final = 6
RTA_PREFSRC: Final = 7
RTA_METRICS: Final = 8
RTA_TABLE: Final = 15
RTAX_MTU: Final = 2
RTAX_ADVMSS: Final = 8
NO_WAY: Final = frozenset({6, 7, 8, 9})
"""``RTN_BLACKHOLE``, ``RTN_UNREACHABLE``, ``RTN_PROHIBIT`` and ``RTN_THROW``."""
RTNH_F_ONLINK: Final = 4
RTM_F_CLONED: Final = 0x200
"""Marks a cached path, which is not a route."""
METRIC6: Final = 1024
"""Metric that the kernel gives to an IPv6 route without one."""
METRIC6_BEFORE: Final = METRIC6 - 1
"""Metric of lvskeeper's route if another program has a route to the same destination."""

RULE: Final = Struct("=BBBBBxxBI")
"""``struct fib_rule_hdr``: family, prefix to, prefix from, TOS, table, action, flags."""
FRA_DST: Final = 1
FRA_SRC: Final = 2
FRA_IIFNAME: Final = 3
FRA_PRIORITY: Final = 6
FRA_FWMARK: Final = 10
FRA_SUPPRESS_PREFIXLEN: Final = 14
FRA_TABLE: Final = 15
FRA_FWMASK: Final = 16
FRA_OIFNAME: Final = 17
FRA_PAD: Final = 18
FRA_PROTOCOL: Final = 21
FIB_RULE_INVERT: Final = 2
_SAID_BY_RULE: Final = frozenset(
    {FRA_DST, FRA_SRC, FRA_IIFNAME, FRA_PRIORITY, FRA_FWMARK, FRA_SUPPRESS_PREFIXLEN, FRA_TABLE}
    | {FRA_FWMASK, FRA_OIFNAME, FRA_PAD, FRA_PROTOCOL}
)

NUMBER: Final = Struct("=I")

LOOPBACK: Final = 1
"""Index of ``lo`` in each network namespace."""
_RTN_LOCAL, _RTA_MULTIPATH = 2, 9
_NEXT_HOP: Final = Struct("=H2xi")
"""``struct rtnexthop``: its length, and its interface."""


@final
class Link(msgspec.Struct, frozen=True):
    """A network interface."""

    index: int
    name: str
    up: bool = False
    """Switched on (``IFF_UP``)."""
    running: bool = False
    """On, and with a carrier (``IFF_UP`` and ``IFF_RUNNING``): the state that VRRP uses."""
    mac: bytes = b""
    kind: str = ""
    """``veth``, ``macvlan``, …; empty for hardware."""
    lower: int = 0
    """Index of the interface below it."""
    mtu: int = 0
    vrf: int = 0
    """Index of the VRF of which it is a member."""
    group: int = 0
    bridge: int = 0
    """Index of the bridge of which it is a port."""
    is_port: bool = False
    """Whether it is a port of a bridge, a bond or the like, which gets all that arrives on it."""


@final
class PresentAddress(msgspec.Struct, frozen=True):
    """An address that an interface has."""

    index: int
    address: Address
    prefix: int
    scope: int = 0
    flags: int = 0
    """``IFA_F_*``."""
    label: str = ""
    peer: Address = NO_ADDRESS
    broadcast: Address = NO_ADDRESS
    valid: int | None = None
    """Seconds until the kernel removes it; None means never."""
    preferred: int | None = None

    @property
    def usable(self) -> bool:
        """Whether duplicate address detection has ended without finding a duplicate."""
        return not self.flags & (IFA_F_TENTATIVE | IFA_F_DADFAILED)

    def __str__(self) -> str:
        return f"{format_address(self.address)}/{self.prefix} on interface {self.index}"


@final
class PresentRoute(msgspec.Struct, frozen=True):
    """A route of the kernel; gateway and interface are unknown if it has several next hops.

    The kernel reports nothing when it removes IPv4 routes together with their interface or their
    source address. So read the routes again after changes of these.
    """

    destination: Address
    prefix: int
    kind: int = UNICAST
    gateway: Address = NO_ADDRESS
    index: int = 0
    source: Address = NO_ADDRESS
    table: int = 0
    metric: int = 0
    scope: int = 0
    protocol: int = 0
    tos: int = 0
    onlink: bool = False
    mtu: int = 0
    advmss: int = 0

    def takes_place_of(self, route: Route) -> bool:
        """Return whether it has the destination, table, metric and TOS of *route*."""
        metrics = {route.metric}
        if len(route.destination) == 16 and not route.metric:
            metrics = {METRIC6, METRIC6_BEFORE}
        return (
            self.destination == route.destination
            and self.prefix == route.prefix
            and self.table == route.table
            and self.metric in metrics
            and self.tos == route.tos
        )

    def is_like(self, route: Route, index: int) -> bool:
        """Return whether it is *route*, whose device has *index* (0 for a route without one)."""
        return (
            self.takes_place_of(route)
            and self.kind == route.kind
            and self.protocol == route.protocol
            and self.gateway == route.gateway
            and (not index or self.index == index)
            and (not route.source or self.source == route.source)
        )


def attributes(data: bytes, start: int, end: int) -> dict[int, bytes]:
    """Return the attributes in a range by type. Raises :class:`CodecError` if they are invalid."""
    return {kind: data[first:last] for kind, first, last in walk(data, start, end)}


def decode_link(data: bytes, start: int, end: int) -> Link | None:
    """Return the link in the message at *start*; None for a bridge's message about its port."""
    family, _, index, flags, _ = _header(IFINFO, data, start, end)
    if family:
        return None
    found = attributes(data, start + HEADER_SIZE + IFINFO.size, end)
    info = found.get(IFLA_LINKINFO, b"")
    kinds = attributes(info, 0, len(info))
    member_of = _text(kinds.get(IFLA_INFO_SLAVE_KIND, b""))
    up = bool(flags & IFF_UP)
    return Link(
        index,
        _text(found.get(IFLA_IFNAME, b"")),
        up,
        up and bool(flags & IFF_RUNNING),
        found.get(IFLA_ADDRESS, b""),
        _text(kinds.get(IFLA_INFO_KIND, b"")),
        _number(found, IFLA_LINK),
        _number(found, IFLA_MTU),
        _number(found, IFLA_MASTER) if member_of == "vrf" else 0,
        _number(found, IFLA_GROUP),
        _number(found, IFLA_MASTER) if member_of == "bridge" else 0,
        member_of not in {"", "vrf"},
    )


def decode_address(data: bytes, start: int, end: int) -> PresentAddress | None:
    """Return the address in the message at *start*; None if it is neither IPv4 nor IPv6."""
    family, prefix, flags, scope, index = _header(IFADDR, data, start, end)
    if family not in _VERSION:
        return None
    found = attributes(data, start + HEADER_SIZE + IFADDR.size, end)
    # On a point-to-point link IFA_LOCAL is this host's address and IFA_ADDRESS the peer's. IPv6
    # addresses without a peer have only IFA_ADDRESS.
    there = found.get(IFA_ADDRESS, b"")
    own = found.get(IFA_LOCAL, there)
    preferred, valid = FOREVER, FOREVER
    if len(times := found.get(IFA_CACHEINFO, b"")) >= CACHEINFO.size:
        preferred, valid, _, _ = CACHEINFO.unpack_from(times)
    flags = _number(found, IFA_FLAGS, flags)
    if flags & IFA_F_DEPRECATED:
        preferred = 0  # the kernel omits this for permanent IPv4 addresses
    return PresentAddress(
        index,
        _address(own, family),
        prefix,
        scope,
        flags,
        _text(found.get(IFA_LABEL, b"")),
        _address(there, family) if there != own else NO_ADDRESS,
        _address(found.get(IFA_BROADCAST, b""), family),
        None if valid == FOREVER else valid,
        None if preferred == FOREVER else preferred,
    )


def decode_route(data: bytes, start: int, end: int) -> PresentRoute | None:
    """Return the route in the message at *start*; None for cached paths and other families."""
    family, prefix, _, tos, table, protocol, scope, kind, flags = _header(RTMSG, data, start, end)
    if family not in _VERSION or flags & RTM_F_CLONED:
        return None
    found = attributes(data, start + HEADER_SIZE + RTMSG.size, end)
    metrics = attributes(inner := found.get(RTA_METRICS, b""), 0, len(inner))
    return PresentRoute(
        _address(found.get(RTA_DST, bytes(_SIZE[family])), family),
        prefix,
        kind,
        _address(found.get(RTA_GATEWAY, b""), family),
        _number(found, RTA_OIF),
        _address(found.get(RTA_PREFSRC, b""), family),
        _number(found, RTA_TABLE, table),
        _number(found, RTA_PRIORITY),
        scope,
        protocol,
        tos,
        bool(flags & RTNH_F_ONLINK),
        _number(metrics, RTAX_MTU),
        _number(metrics, RTAX_ADVMSS),
    )


def protocol_of_route(data: bytes, start: int, end: int) -> int:
    """Return the ``RTPROT_*`` of the route message at *start*, without decoding the rest."""
    protocol: int = _header(RTMSG, data, start, end)[5]
    return protocol


def route_interface(data: bytes, start: int, end: int) -> int:
    """Return the interface in the route message at *start*, 0 if none; accepts cached paths."""
    if _header(RTMSG, data, start, end)[7] in NO_WAY:
        return 0  # old kernels report the route instead of an error
    return _number(attributes(data, start + HEADER_SIZE + RTMSG.size, end), RTA_OIF)


def route_gateway(data: bytes, start: int, end: int) -> Address:
    """Return the gateway in the route message at *start*; empty for an on-link destination."""
    return Address(attributes(data, start + HEADER_SIZE + RTMSG.size, end).get(RTA_GATEWAY, b""))


def route_interfaces(data: bytes, start: int, end: int) -> set[int]:
    """Return the interfaces of all next hops in the route message at *start*."""
    if _header(RTMSG, data, start, end)[7] == _RTN_LOCAL:
        return {LOOPBACK}
    found = {route_interface(data, start, end)}
    hops = attributes(data, start + HEADER_SIZE + RTMSG.size, end).get(_RTA_MULTIPATH, b"")
    while len(hops) >= _NEXT_HOP.size:
        length, index = _NEXT_HOP.unpack_from(hops)
        found.add(index)
        hops = hops[max(length, _NEXT_HOP.size) :]
    return found - {0}


def decode_rule(data: bytes, start: int, end: int) -> Rule | None:
    """Return the rule in the message at *start*.

    None if it has properties that :class:`Rule` lacks (ports, inversion, …): lvskeeper creates no
    such rules.
    """
    family, to, source, tos, table, action, flags = _header(RULE, data, start, end)
    found = attributes(data, start + HEADER_SIZE + RULE.size, end)
    if family not in _VERSION or flags & FIB_RULE_INVERT or not found.keys() <= _SAID_BY_RULE:
        return None
    if _number(found, FRA_SUPPRESS_PREFIXLEN, FOREVER) != FOREVER:
        return None
    marked = FRA_FWMARK in found or FRA_FWMASK in found
    return comparable(
        Rule(
            _VERSION[family],
            _number(found, FRA_PRIORITY),
            _address(found.get(FRA_SRC, b""), family),
            source,
            _address(found.get(FRA_DST, b""), family),
            to,
            _text(found.get(FRA_IIFNAME, b"")),
            _text(found.get(FRA_OIFNAME, b"")),
            _number(found, FRA_FWMARK) if marked else None,
            _number(found, FRA_FWMASK, FOREVER),
            tos,
            action,
            _number(found, FRA_TABLE, table),
        )
    )


def comparable(rule: Rule) -> Rule:
    """Return *rule* in the form the kernel reports it; equal results mean the same rule."""
    return replace(
        rule,
        source=rule.source if rule.source_prefix else NO_ADDRESS,
        destination=rule.destination if rule.destination_prefix else NO_ADDRESS,
        fwmask=FOREVER if rule.fwmark is None else rule.fwmask,
        table=rule.table if rule.action == TO_TABLE else 0,
        watched=True,
    )


def _header(shape: Struct, data: bytes, start: int, end: int) -> tuple[int, ...]:
    if end - start < HEADER_SIZE + shape.size:
        raise CodecError(f"an rtnetlink message of {end - start} bytes")
    return shape.unpack_from(data, start + HEADER_SIZE)


def _number(found: dict[int, bytes], kind: int, default: int = 0) -> int:
    if len(value := found.get(kind, b"")) != NUMBER.size:
        return default
    number: int = NUMBER.unpack(value)[0]
    return number


def _address(value: bytes, family: int) -> Address:
    return Address(value) if len(value) == _SIZE[family] else NO_ADDRESS


def _text(value: bytes) -> str:
    return value.rstrip(b"\0").decode(errors="replace")
