"""Readers of the entries for virtual addresses, routes and rules.

Word 0 is the first word of the entry. Unsupported options of keepalived are rejected by name.
Errors that the kernel would report are reported here, because here the line is known.
"""

from collections.abc import Callable, Mapping, Sequence
from functools import wraps
from typing import Final

from lvskeeper.config.values import entry_grammar
from lvskeeper.config.values.numbers import to_address, to_whole_seconds
from lvskeeper.config.values.readers import one_of
from lvskeeper.config.values.value_error import BadValueError
from lvskeeper.units import Address, format_address

type _Reader = Callable[[Sequence[str]], dict[str, object]]

MAX_LABEL: Final = 15
"""``IFNAMSIZ`` without the final zero."""
_REJECTS: Final = ("blackhole", "unreachable", "prohibit", "throw")
_TYPES: Final = ("unicast", "local", "broadcast", "multicast", *_REJECTS)
_RULE_TYPES: Final = ("blackhole", "unreachable", "prohibit")
_COMPUTED: Final = ("+", "-")
_LINK_LOCAL: Final = 0xFE80 >> 6
"""First ten bits of ``fe80::/10``."""
_RULE_TOS: Final = 0x1C
"""Bits that an IPv4 rule can match (``IPTOS_TOS_MASK`` without ECN)."""
# One word per line would fill a page.
# fmt: off
_ROUTE_UNSERVED: Final = (
    "anycast", "append", "as", "congctl", "cwnd", "encap", "expires", "fastopen_no_cookie",
    "features", "from", "hoplimit", "initcwnd", "initrwnd", "lock", "nat", "nexthop", "or",
    "pref", "prepend", "quickack", "realms", "reordering", "rto_min", "rtt", "rttvar", "ssthresh",
    "ttl-propagate", "vrf", "weight", "window",
)
_RULE_UNSERVED: Final = (
    "dport", "goto", "ip_proto", "ipproto", "l3mdev", "nop", "not", "protocol", "realms", "sport",
    "sup_group", "sup_pl", "suppress_ifgroup", "suppress_prefixlength", "tunnel-id", "uidrange",
)
# fmt: on
_NO_TRACK: Final = {"no_track": ("no_track", True)}
_GROUP: Final = {"track_group": ("track_group", entry_grammar.group_name)}


def _label(word: str, index: int) -> str:
    hint = "Write DEVICE:NAME, for example eth0:1."
    if not (word.isascii() and word.isprintable()) or " " in word:
        raise BadValueError(index, f"'{word}' is not a label", hint)
    if len(word) > MAX_LABEL:
        message = f"the label '{word}' has more than {MAX_LABEL} characters"
        raise BadValueError(index, message, hint)
    return word


def _lifetime(word: str, index: int) -> int | str:
    if word == "forever":
        return word
    return to_whole_seconds(
        word, index, 0, entry_grammar.MAX_U32 - 1, "a time in whole seconds, or forever"
    )


def _rule_type(word: str, index: int) -> str:
    if word in _RULE_TYPES:
        return word
    if word in {"goto", "nop"}:
        message = f"rules of type '{word}' are not supported yet"
        raise BadValueError(index, message, f"Use {one_of(_RULE_TYPES)}.")
    raise BadValueError(index, f"'{word}' is not a type of rule", f"Use {one_of(_RULE_TYPES)}.")


_ADDRESS: Final = entry_grammar.Grammar(
    what="an address",
    options={
        "dev": ("dev", entry_grammar.device),
        "scope": ("scope", entry_grammar.scope),
        "brd": ("brd", entry_grammar.text),
        "broadcast": ("brd", entry_grammar.text),
        "label": ("label", _label),
        "peer": ("peer", entry_grammar.text),
        "preferred_lft": ("preferred_lft", _lifetime),
        **_GROUP,
    },
    flags={
        "home": ("home", True),
        "mngtmpaddr": ("mngtmpaddr", True),
        "noprefixroute": ("noprefixroute", True),
        "autojoin": ("autojoin", True),
        "use_vmac": ("use_vmac", True),
        **_NO_TRACK,
    },
    unserved={"-nodad"},
    exits=False,
    hints={
        "-nodad": "Remove it: virtual addresses are used immediately, without this check.",
        "nodad": "Remove it: virtual addresses do not wait for duplicate address detection.",
        "via": "Put routes into virtual_routes.",
    },
)


_ROUTE: Final = entry_grammar.Grammar(
    what="a route",
    options={
        "to": ("destination", entry_grammar.destination),
        "via": ("via", entry_grammar.address),
        "gw": ("via", entry_grammar.address),
        "dev": ("dev", entry_grammar.device),
        "oif": ("dev", entry_grammar.device),
        "src": ("src", entry_grammar.address),
        "table": ("table", entry_grammar.table),
        "metric": ("metric", entry_grammar.number(0, entry_grammar.MAX_U32)),
        "priority": ("metric", entry_grammar.number(0, entry_grammar.MAX_U32)),
        "preference": ("metric", entry_grammar.number(0, entry_grammar.MAX_U32)),
        "scope": ("scope", entry_grammar.scope),
        "proto": ("protocol", entry_grammar.protocol),
        "protocol": ("protocol", entry_grammar.protocol),
        "tos": ("tos", entry_grammar.tos),
        "dsfield": ("tos", entry_grammar.tos),
        "mtu": ("mtu", entry_grammar.size),
        "advmss": ("advmss", entry_grammar.size),
        **_GROUP,
    },
    flags={
        **{name: ("type", name) for name in _TYPES},
        "onlink": ("onlink", True),
        **_NO_TRACK,
    },
    unserved=_ROUTE_UNSERVED,
    hints={
        "or": "Write only `via ADDRESS`: a route can have one gateway.",
        "nexthop": "Write `via ADDRESS dev DEVICE`: a route can have one next hop.",
        "pref": "Write `metric N`.",
        "vrf": "Write the table of the VRF as `table N`.",
    },
    bare="to",
)

_RULE: Final = entry_grammar.Grammar(
    what="a rule",
    options={
        "from": ("source", entry_grammar.destination),
        "to": ("destination", entry_grammar.destination),
        "iif": ("iif", entry_grammar.device),
        "dev": ("iif", entry_grammar.device),
        "oif": ("oif", entry_grammar.device),
        "fwmark": ("fwmark", entry_grammar.mark),
        "tos": ("tos", entry_grammar.tos),
        "dsfield": ("tos", entry_grammar.tos),
        "table": ("table", entry_grammar.table),
        "lookup": ("table", entry_grammar.table),
        **{
            name: ("priority", entry_grammar.number(0, entry_grammar.MAX_U32))
            for name in ("priority", "preference", "order", "pref")
        },
        "type": ("type", _rule_type),
        **_GROUP,
    },
    flags={
        **{name: ("type", name) for name in _RULE_TYPES},
        **{name: ("inet", family) for name, family in entry_grammar.FAMILIES.items()},
        **_NO_TRACK,
    },
    unserved=_RULE_UNSERVED,
    hints={"via": "Write `table N`: the route in this table has the gateway."},
)


def _of(grammar: entry_grammar.Grammar) -> Callable[[_Reader], _Reader]:
    """Return a decorator that adds the option of an invalid value to the errors of a reader."""

    def wrap(reader: _Reader) -> _Reader:
        @wraps(reader)
        def read(words: Sequence[str]) -> dict[str, object]:
            try:
                return reader(words)
            except BadValueError as bad:
                follows_option = bad.index > 1 and words[bad.index - 1] in grammar.options
                bad.before = 1 if follows_option else 0
                raise

        return read

    return wrap


@_of(_ADDRESS)
def address_entry(words: Sequence[str]) -> dict[str, object]:
    """Read ``ADDRESS[/LENGTH]`` with its options, as fields of an ``AddressEntry``."""
    address, length = entry_grammar.prefix(words[0], 0)
    if not any(address) or _is_multicast(address):
        raise BadValueError(
            0, f"{format_address(address)} cannot be a virtual address", "Use a unicast address."
        )
    values, places = entry_grammar.walk(_ADDRESS, words, 1)
    values["address"] = address
    values["prefix"] = entry_grammar.full(address, length)
    if "peer" in places:
        peer, far = entry_grammar.prefix(words[places["peer"]], places["peer"])
        entry_grammar.same_family(peer, entry_grammar.family(address), places["peer"])
        if length not in {None, entry_grammar.full(peer, far)}:
            hint = f"Write {format_address(address)} peer {format_address(peer)}/{length}."
            raise BadValueError(0, "with a peer, the prefix length belongs to the peer", hint)
        values["peer"], values["prefix"] = peer, entry_grammar.full(peer, far)
    if values["prefix"] == 0:
        message = "with prefix length 0, all networks would be on the device"
        raise BadValueError(0, message, "Write the prefix length of the network.")
    if len(address) == 16:
        _check_ipv6(words, places)
    elif "brd" in places:
        if "peer" in places:
            message = "an address with a peer has no broadcast address"
            raise BadValueError(places["brd"], message, "Remove brd.")
        values["brd"] = _broadcast(
            words, places["brd"], address, entry_grammar.full(address, length)
        )
    return values


def _is_multicast(address: Address) -> bool:
    return address[0] == 0xFF if len(address) == 16 else address[0] >> 4 == 0xE


def _check_ipv6(words: Sequence[str], places: Mapping[str, int]) -> None:
    if "brd" in places:
        raise BadValueError(places["brd"], "IPv6 has no broadcast addresses", "Remove brd.")
    if "label" in places:
        raise _passed_over(places["label"], "an IPv6 address has no label", "Remove label.")
    if "scope" in places and entry_grammar.scope(words[places["scope"]], places["scope"]):
        message = "the scope of an IPv6 address is part of the address"
        raise _passed_over(places["scope"], message, "Remove scope.")


def _passed_over(index: int, message: str, hint: str) -> BadValueError:
    """Return the error for an option that the kernel also ignores."""
    bad = BadValueError(index, message, hint)
    bad.harmless = True
    return bad


def _broadcast(words: Sequence[str], index: int, address: Address, length: int) -> Address:
    if words[index] not in _COMPUTED:
        there = to_address(words[index], index)
        entry_grammar.same_family(there, 4, index)
        return there
    if length > 30:
        hint = "Remove brd, or write the prefix length of the network."
        raise BadValueError(index, f"a /{length} has no broadcast address", hint)
    first = int.from_bytes(entry_grammar.network(address, length))
    hosts = (1 << (32 - length)) - 1 if words[index] == "+" else 0
    return Address((first | hosts).to_bytes(4))


@_of(_ROUTE)
def route_entry(words: Sequence[str]) -> dict[str, object]:
    """Read ``[TYPE] [to] NETWORK`` with its options, as fields of a ``RouteEntry``."""
    values, places = entry_grammar.walk(_ROUTE, words)
    if "destination" not in places:
        raise BadValueError(0, "the route has no destination", "Add a network such as 10.1.0.0/16.")
    at = places["destination"]
    others = {
        key: to_address(words[places[key]], places[key]) for key in ("via", "src") if key in places
    }
    family = entry_grammar.family_of(words[at], at) or next(
        map(entry_grammar.family, others.values()), 4
    )
    address, length = entry_grammar.network_of(words[at], at, family)
    for key, other in others.items():
        entry_grammar.same_family(other, family, places[key])
    if "inet" in places and entry_grammar.FAMILIES[words[places["inet"]]] != family:
        message = f"'{words[places['inet']]}' does not match a route of IPv{family}"
        raise BadValueError(places["inet"], message, "Remove the word.")
    network = entry_grammar.network(address, length)
    values["destination"], values["prefix"] = network, length
    _check_hop(words, places, others.get("via"))
    if "tos" in places and family == 6:
        raise BadValueError(places["tos"], "a route of IPv6 has no type of service", "Remove tos.")
    if network != address and family == 4:
        hint = f"Write {format_address(network)}/{length} or {format_address(address)}/32."
        bad = BadValueError(at, f"{words[at]} has bits set after its prefix", hint)
        raise bad.keep(values)
    return values


def _check_hop(words: Sequence[str], places: Mapping[str, int], via: Address | None) -> None:
    kind = words[places["type"]] if "type" in places else "unicast"
    if kind in _REJECTS:
        for key in ("via", "dev", "onlink"):
            if key in places:
                message = f"a {kind} route has neither gateway nor device"
                raise BadValueError(places[key], message, f"Remove {key}.")
        return
    if "dev" in places:
        return
    if via is None:
        hint = "Add `via ADDRESS` or `dev DEVICE`."
        raise BadValueError(0, "the route has neither gateway nor device", hint)
    if len(via) == 16 and int.from_bytes(via) >> 118 == _LINK_LOCAL:
        hint = "Add `dev DEVICE`."
        raise BadValueError(places["via"], "a link-local gateway needs a device", hint)
    if "onlink" in places:
        raise BadValueError(places["onlink"], "onlink needs a device", "Add `dev DEVICE`.")


@_of(_RULE)
def rule_entry(words: Sequence[str]) -> dict[str, object]:
    """Read a rule of policy routing, as fields of a ``RuleEntry``.

    A missing priority stays empty. :class:`lvskeeper.daemon.compile.vrrp_entries.Priorities`
    assigns it later, counting down from 16384 like keepalived.
    """
    values, places = entry_grammar.walk(_RULE, words)
    ends = [(key, places[key]) for key in ("source", "destination") if key in places]
    known = [entry_grammar.family_of(words[at], at) for _, at in ends]
    said = entry_grammar.FAMILIES[words[places["inet"]]] if "inet" in places else 0
    family = next(filter(None, known), said or 4)
    values.pop("inet", None)
    values["family"] = family
    if said and said != family:
        message = f"'{words[places['inet']]}' does not match a rule of IPv{family}"
        raise BadValueError(places["inet"], message, "Remove the word.")
    for key, at in ends:
        address, length = entry_grammar.network_of(words[at], at, family)
        if length:
            values[key], values[f"{key}_prefix"] = address, length
        else:
            del values[key]
    if "fwmark" in places:
        values["fwmark"], values["fwmask"] = entry_grammar.mark(
            words[places["fwmark"]], places["fwmark"]
        )
    if "tos" in places:
        tos = entry_grammar.tos(words[places["tos"]], places["tos"])
        if family == 4 and tos & ~_RULE_TOS:
            message = f"a rule of IPv4 cannot match the upper bits of {words[places['tos']]}"
            raise BadValueError(places["tos"], message, "Use a multiple of 4 up to 28.")
    _check_action(places)
    return values


def _check_action(places: Mapping[str, int]) -> None:
    if "table" in places and "type" in places:
        later = max(places["table"], places["type"])
        hint = "Keep either the table, or blackhole, unreachable or prohibit."
        raise BadValueError(later, "a rule can have only one action", hint)
    if "table" not in places and "type" not in places:
        raise BadValueError(0, "the rule has no action", "Add `table N` or `blackhole`.")
