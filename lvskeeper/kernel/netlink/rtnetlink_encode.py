"""Encodes :mod:`changes <.rtnetlink_changes>` as rtnetlink requests."""

import math
import sys
from collections.abc import Collection
from enum import Enum
from typing import Final, assert_never, final

from lvskeeper.core.vrrp.virtual_resources import (
    PROTOCOL,
    TO_TABLE,
    UNICAST,
    HeldAddress,
    Route,
    Rule,
)
from lvskeeper.kernel.netlink import rtnetlink_codec as codec
from lvskeeper.kernel.netlink.rtnetlink_changes import (
    IPVLAN_MODES,
    AddAddress,
    AddIpvlan,
    AddMacvlan,
    AddRoute,
    AddRule,
    Change,
    DeleteAddress,
    DeleteGroup,
    DeleteLink,
    DeleteRoute,
    DeleteRule,
    SetGroup,
    SetLink,
)
from lvskeeper.kernel.netlink.rtnetlink_codec import AF_INET, AF_INET6, FOREVER, NUMBER
from lvskeeper.netlink import NLM_F_ACK, NLM_F_CREATE, NLM_F_EXCL, NLM_F_REQUEST, attribute, message
from lvskeeper.units import Address

RTM_NEWLINK: Final = 16
RTM_DELLINK: Final = 17
RTM_NEWADDR: Final = 20
RTM_DELADDR: Final = 21
_RTM_GETADDR: Final = 22
RTM_NEWROUTE: Final = 24
RTM_DELROUTE: Final = 25
RTM_NEWRULE: Final = 32
RTM_DELRULE: Final = 33
_RTM_GETRULE: Final = 34

NLM_F_REPLACE: Final = 0x100

_MACVLAN_MODE: Final = 1
_MACVLAN_PRIVATE: Final = NUMBER.pack(1)
_IPVLAN_MODE: Final = 1
_IPVLAN_L2: Final = b"\0\0"
_IPVLAN_FLAGS: Final = 2

_LINK: Final = 253
_HOST: Final = 254
_NOWHERE: Final = 255
"""``RT_SCOPE_*``."""
_SCOPES: Final = {UNICAST: _LINK, 2: _HOST, 3: _LINK, 4: _LINK, 5: _LINK}
"""Default scope of an IPv4 route without a gateway, by its kind, as in ``ip route``."""
_IFA_RT_PRIORITY: Final = 9
_SMALL_TABLES: Final = 256


def _number(kind: int, value: int) -> bytes:
    return attribute(kind, NUMBER.pack(value))


@final
class Extra(Enum):
    """Optional attributes, each with a harmless request that tests whether the kernel knows it.

    Kernels before 3.10 refuse every request with an attribute that they do not know.
    """

    ADDRESS_FLAGS = _RTM_GETADDR, codec.IFADDR.pack(0, 0, 0, 0, 0) + _number(codec.IFA_FLAGS, 0)
    """Linux 3.14. Before, there were only the flags in the header."""
    RULE_PROTOCOL = (
        _RTM_GETRULE,
        codec.RULE.pack(0, 0, 0, 0, 0, 0, 0) + attribute(codec.FRA_PROTOCOL, b"\0"),
    )
    """Linux 4.17."""

    def request(self, sequence: int) -> bytes:
        """Return a request with this attribute: the kernel reports ``EINVAL`` if it is unknown."""
        kind, payload = self.value
        return message(kind, NLM_F_REQUEST | NLM_F_ACK, sequence, payload)


def encode(
    change: Change,
    index: int,
    sequence: int,
    *,
    acknowledge: bool,
    without: Collection[Extra] = (),
) -> bytes:
    """Return the request for *change*; *index* is the index of its ``device_of``, or 0."""
    match change:
        case AddAddress():
            # With `new`, NLM_F_EXCL makes the kernel report an address that already exists.
            kind, flags = RTM_NEWADDR, NLM_F_CREATE | (NLM_F_EXCL if change.new else NLM_F_REPLACE)
            payload = _address(change.held, index, change.lifetime, without)
            if change.metric and Extra.ADDRESS_FLAGS not in without:
                payload += _number(_IFA_RT_PRIORITY, change.metric)
        case DeleteAddress():
            kind, flags, payload = RTM_DELADDR, 0, _address_name(change.held, change.index or index)
        case AddRoute():
            # Without EXCL and REPLACE the kernel keeps another program's route to the same
            # destination. With IPv6 it would merge the two routes, so only a route that merges goes
            # without EXCL.
            alone = len(change.route.destination) == 16 and not change.merges
            kind, flags = RTM_NEWROUTE, NLM_F_CREATE | (NLM_F_EXCL if alone else 0)
            payload = _route(change.route, index)
        case DeleteRoute():
            kind, flags, payload = RTM_DELROUTE, 0, _route(change.route, index, deleted=True)
        case AddRule():
            kind, flags, payload = (
                RTM_NEWRULE,
                NLM_F_CREATE | NLM_F_EXCL,
                _rule(change.rule, without),
            )
        case DeleteRule():
            kind, flags, payload = RTM_DELRULE, 0, _rule(change.rule, without)
        case AddMacvlan() | AddIpvlan():
            kind, flags, payload = RTM_NEWLINK, NLM_F_CREATE | NLM_F_EXCL, _link(change, index)
        case DeleteLink() | SetLink() | SetGroup() | DeleteGroup():
            (kind, payload), flags = _of_link(change), 0
        case _:
            assert_never(change)
    return message(
        kind, NLM_F_REQUEST | flags | (NLM_F_ACK if acknowledge else 0), sequence, payload
    )


def _family(address: Address) -> int:
    return AF_INET6 if len(address) == 16 else AF_INET


def _name(kind: int, text: str) -> bytes:
    return attribute(kind, text.encode() + b"\0")


def _address_name(held: HeldAddress, index: int, flags: int = 0) -> bytes:
    """Return the header and the attributes that identify an address.

    The header has room for *flags* up to 255.
    """
    own = held.address
    return (
        codec.IFADDR.pack(_family(own), held.prefix, flags, held.scope, index)
        + attribute(codec.IFA_LOCAL, own)
        + attribute(codec.IFA_ADDRESS, held.peer or own)
    )


def _address(
    held: HeldAddress, index: int, lifetime: float | None, without: Collection[Extra]
) -> bytes:
    own = held.address
    flags = held.flags
    if len(own) == 16:
        flags |= codec.IFA_F_NODAD
    valid = FOREVER if lifetime is None else min(max(math.ceil(lifetime), 1), FOREVER - 1)
    preferred = valid if held.preferred is None else min(held.preferred, valid)
    parts = [
        # Kernels before 3.14 read only the flags of the header, later ones the attribute below.
        _address_name(held, index, flags & 0xFF),
        attribute(codec.IFA_CACHEINFO, codec.CACHEINFO.pack(preferred, valid, 0, 0)),
    ]
    if Extra.ADDRESS_FLAGS not in without:
        parts += [_number(codec.IFA_FLAGS, flags), attribute(codec.IFA_PROTO, bytes((PROTOCOL,)))]
    if held.broadcast:
        parts.append(attribute(codec.IFA_BROADCAST, held.broadcast))
    if held.label:
        parts.append(_name(codec.IFA_LABEL, held.label))
    return b"".join(parts)


def _scope(route: Route, *, deleted: bool) -> int:
    if route.scope is not None:
        return route.scope
    if len(route.destination) == 16:
        return 0
    if deleted and route.kind == UNICAST:
        return _NOWHERE  # matches any scope
    return 0 if route.gateway else _SCOPES.get(route.kind, 0)


def _route(route: Route, index: int, *, deleted: bool = False) -> bytes:
    parts = [
        codec.RTMSG.pack(
            _family(route.destination),
            route.prefix,
            0,
            route.tos,
            route.table if route.table < _SMALL_TABLES else 0,
            route.protocol,
            _scope(route, deleted=deleted),
            route.kind,
            codec.RTNH_F_ONLINK if route.onlink else 0,
        ),
        attribute(codec.RTA_DST, route.destination),
        _number(codec.RTA_TABLE, route.table),
    ]
    if route.gateway:
        parts.append(attribute(codec.RTA_GATEWAY, route.gateway))
    if index:
        parts.append(_number(codec.RTA_OIF, index))
    if route.source:
        parts.append(attribute(codec.RTA_PREFSRC, route.source))
    if route.metric:
        parts.append(_number(codec.RTA_PRIORITY, route.metric))
    if not deleted and (route.mtu or route.advmss):
        metrics = _number(codec.RTAX_MTU, route.mtu) if route.mtu else b""
        metrics += _number(codec.RTAX_ADVMSS, route.advmss) if route.advmss else b""
        parts.append(attribute(codec.RTA_METRICS, metrics))
    return b"".join(parts)


def _rule(rule: Rule, without: Collection[Extra]) -> bytes:
    table = rule.table if rule.action == TO_TABLE else 0
    parts = [
        codec.RULE.pack(
            AF_INET6 if rule.family == 6 else AF_INET,
            rule.destination_prefix,
            rule.source_prefix,
            rule.tos,
            table if table < _SMALL_TABLES else 0,
            rule.action,
            0,
        ),
        _number(codec.FRA_PRIORITY, rule.priority),
        b"" if Extra.RULE_PROTOCOL in without else attribute(codec.FRA_PROTOCOL, bytes([PROTOCOL])),
    ]
    if table:
        parts.append(_number(codec.FRA_TABLE, table))
    if rule.source_prefix:
        parts.append(attribute(codec.FRA_SRC, rule.source))
    if rule.destination_prefix:
        parts.append(attribute(codec.FRA_DST, rule.destination))
    if rule.iif:
        parts.append(_name(codec.FRA_IIFNAME, rule.iif))
    if rule.oif:
        parts.append(_name(codec.FRA_OIFNAME, rule.oif))
    if rule.fwmark is not None:
        parts.append(_number(codec.FRA_FWMARK, rule.fwmark))
        parts.append(_number(codec.FRA_FWMASK, rule.fwmask))
    return b"".join(parts)


def _link(change: AddMacvlan | AddIpvlan, index: int) -> bytes:
    payload = codec.IFINFO.pack(0, 0, 0, 0, 0)
    payload += _name(codec.IFLA_IFNAME, change.name) + _number(codec.IFLA_LINK, index)
    if isinstance(change, AddMacvlan):
        payload += attribute(codec.IFLA_ADDRESS, change.mac)
        kind, data = "macvlan", attribute(_MACVLAN_MODE, _MACVLAN_PRIVATE)
    else:
        kind, data = "ipvlan", attribute(_IPVLAN_MODE, _IPVLAN_L2)
        mode = IPVLAN_MODES[change.mode].to_bytes(2, sys.byteorder)
        data += attribute(_IPVLAN_FLAGS, mode)
    info = attribute(codec.IFLA_INFO_KIND, kind.encode()) + attribute(codec.IFLA_INFO_DATA, data)
    return payload + attribute(codec.IFLA_LINKINFO, info)


def _of_link(change: DeleteLink | SetLink | SetGroup | DeleteGroup) -> tuple[int, bytes]:
    nothing = codec.IFINFO.pack(0, 0, 0, 0, 0)
    match change:
        case DeleteLink():
            return RTM_DELLINK, nothing + _name(codec.IFLA_IFNAME, change.name)
        case DeleteGroup():
            return RTM_DELLINK, nothing + _number(codec.IFLA_GROUP, change.group)
        case SetGroup():
            name = _name(codec.IFLA_IFNAME, change.name)
            return RTM_NEWLINK, nothing + name + _number(codec.IFLA_GROUP, change.group)
        case SetLink():
            state = codec.IFF_UP if change.up else 0
            header = codec.IFINFO.pack(0, 0, 0, state, codec.IFF_UP)
            mtu = _number(codec.IFLA_MTU, change.mtu) if change.mtu else b""
            vrf = _number(codec.IFLA_MASTER, change.vrf) if change.vrf else b""
            return RTM_NEWLINK, header + _name(codec.IFLA_IFNAME, change.name) + mtu + vrf
    assert_never(change)
