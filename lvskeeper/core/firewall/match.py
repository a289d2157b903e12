"""Decides whether a rule of nftables matches packets of which only some fields are known."""

from collections.abc import Iterable, Mapping
from functools import lru_cache
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network, ip_address, ip_network
from typing import Any, Final

type Packet = Mapping[str, frozenset[str | int]]
"""The possible values of each known field, such as ``ip daddr``, ``th dport`` or ``meta iifname``.

A field that is not in the mapping may have any value. ``headers`` are the headers that the packet
may have: a rule about another one does not match. Addresses are texts.
"""

type Elements = Mapping[str, Iterable[Any]]
"""The elements of the named sets and maps of a table."""

HEADERS: Final = frozenset({"ip", "ip6", "tcp", "udp", "sctp", "icmp", "icmpv6"})
_PORTED: Final = frozenset({"tcp", "udp", "sctp"})
_DEVICES: Final = {"iif": "iifname", "oif": "oifname"}
PROTOCOLS: Final = {
    1: "icmp", 4: "ipip", 6: "tcp", 17: "udp", 51: "ah", 58: "ipv6-icmp", 112: "vrrp", 132: "sctp",
}  # fmt: skip


def matches(expression: Mapping[str, Any], packet: Packet, elements: Elements) -> bool | None:
    """Return whether a ``match`` of nft's JSON is true for *packet*, ``None`` if it may be."""
    values = field_values(expression["left"], packet)
    if values is None:
        return None
    if not values:
        return False
    right, operator = expression["right"], expression["op"]
    found = {contains(right, value, elements) for value in values}
    if len(found) > 1 or operator not in {"==", "in", "!="}:
        return None
    (result,) = found
    return result if result is None or operator != "!=" else not result


def field_name(left: Any) -> str:
    """Return the name of the field *left* in a :data:`Packet`; empty for an unsupported field."""
    match left:
        case {"payload": {"protocol": str(header), "field": str(name)}}:
            ported = header in _PORTED and name in {"sport", "dport"}
            return f"{'th' if ported else header} {name}"
        case {"meta": {"key": str(key)}}:
            return f"meta {_DEVICES.get(key, key)}"
        case {"ct": {"key": str(key)}} if "dir" not in left["ct"]:
            return f"ct {key}"
        case {"fib": {"result": "type", "flags": flags}}:
            return f"fib {' . '.join([flags] if isinstance(flags, str) else flags)} type"
        case _:
            return ""


def field_values(left: Any, packet: Packet) -> frozenset[Any] | None:
    """Return the possible values of the left side of a match, ``None`` if they are unknown."""
    match left:
        case {"payload": {"protocol": str(header)}} if header in HEADERS - packet["headers"]:
            return frozenset()
        case {"&": [{"payload": {"protocol": "tcp", "field": "flags"}}, mask]}:
            flags = packet.get("tcp flags")
            return None if flags is None else frozenset(_masked(flag, mask) for flag in flags)
        case {"concat": [*parts]}:
            combined: frozenset[Any] = frozenset({()})
            for part in parts:
                values = field_values(part, packet)
                if values is None:
                    return None
                combined = frozenset((*operand, value) for operand in combined for value in values)
            return combined
        case _:
            return packet.get(field_name(left))


def _masked(flag: str | int, mask: Any) -> str | int:
    return flag if flag in _flag_names(mask) else 0


def _flag_names(mask: Any) -> list[Any]:
    """Return the flags of a mask, which versions of nft list in different forms."""
    match mask:
        case {"|": parts} | list(parts):
            return [word for part in parts for word in _flag_names(part)]
        case _:
            return [mask]


def contains(  # noqa: PLR0911 - one case a kind of value
    right: Any, value: Any, elements: Elements
) -> bool | None:
    """Return whether *value* is in the right side of a match, ``None`` if that is unknown."""
    match right:
        case str() if right.startswith("@"):
            named = elements.get(right[1:])
            return None if named is None else _any(named, value, elements)
        case {"set": members}:
            return _any([members] if isinstance(members, str) else members, value, elements)
        case list():
            return _any(right, value, elements)
        case {"elem": {"val": inner}}:
            return contains(inner, value, elements)
        case {"concat": [*parts]} if isinstance(value, tuple):
            return _all(parts, value, elements)
        case {"prefix": {"addr": str(address), "len": int(length)}}:
            return isinstance(value, str) and ip_address(value) in _network(address, length)
        case {"range": [first, last]}:
            low, high, number = _ordered(first), _ordered(last), _ordered(value)
            if isinstance(number, int):
                return isinstance(low, int) and isinstance(high, int) and low <= number <= high
            return None
        case str() | int():
            return _equal(right, value)
        case _:
            return None


@lru_cache(1000)
def _network(address: str, length: int) -> IPv4Network | IPv6Network:
    return ip_network(f"{address}/{length}", strict=False)


def _all(parts: Iterable[Any], values: Iterable[Any], elements: Elements) -> bool | None:
    found = {contains(part, value, elements) for part, value in zip(parts, values, strict=False)}
    if False in found:
        return False
    return None if None in found else True


def _any(members: Iterable[Any], value: Any, elements: Elements) -> bool | None:
    found = {contains(member, value, elements) for member in members}
    if True in found:
        return True
    return None if None in found else False


def _equal(right: str | int, value: Any) -> bool:
    if isinstance(right, str) and right.endswith("*"):
        return str(value).startswith(right[:-1])
    if isinstance(right, int) and isinstance(value, str):
        return PROTOCOLS.get(right) == value
    return bool(right == value)


def _ordered(value: Any) -> int | None:
    """Return a port or an address as a number."""
    if isinstance(value, int):
        return value
    try:
        address: IPv4Address | IPv6Address = ip_address(value)
    except ValueError:
        return None
    return int(address)
