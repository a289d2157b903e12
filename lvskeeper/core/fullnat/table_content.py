"""The content of lvskeeper's nftables table: expected from a ruleset, or read from a listing."""

import contextlib
import json
import re
from collections.abc import Iterator, Mapping
from typing import Any, Final, final

from msgspec import Struct, field

from lvskeeper.core.fullnat.nft_parts import (
    CONTAINERS,
    MEMBER,
    PLAIN,
    Container,
    References,
    Shape,
    Slot,
    family_digit,
)
from lvskeeper.core.fullnat.synproxy import HOOKS
from lvskeeper.core.ipvs.types import Family, Protocol, ServiceKey
from lvskeeper.units import format_address, parse_address

DIGEST_PREFIX: Final = "lvskeeper sha256:"

_HEAD: Final = re.compile(r'\s*\{\s*"nftables"\s*:\s*\[\s*')
_GAP: Final = re.compile(r"\s*,?\s*")
_TAIL: Final = re.compile(r"\]\s*\}\s*")
_PROTOCOLS: Final = frozenset(Protocol)
_HOOK: Final = "{type} {hook} {prio}"


@final
class Content(Struct, frozen=True):
    """The parts of the table that decide what happens to a packet."""

    digest: str = ""
    """SHA-256 of maps, sets, chains and pools (not of the elements), from a rule's comment."""
    containers: frozenset[str] = frozenset()
    """Names of the maps and sets."""
    chains: Mapping[str, tuple[References, ...]] = field(default_factory=dict)
    """By chain: its hook (base chains only), then one entry per rule."""
    elements: Mapping[Slot, str] = field(default_factory=dict)
    """The elements of maps with their targets (a chain, or ``PLAIN``), and the elements of sets."""
    unknown: tuple[str, ...] = ()
    """Elements that no ruleset of lvskeeper could have."""

    @property
    def hooked(self) -> bool:
        """Whether it has the hooks of SYN cookies."""
        return self.containers.issuperset(HOOKS)

    @property
    def serving(self) -> frozenset[ServiceKey]:
        """The services whose clients get SYN cookies."""
        return frozenset(
            slot.key for slot in self.elements if slot.container[:-1] in {"syn_port", "syn_any"}
        )


def slot_of(key: ServiceKey) -> Slot:
    """Return the slot of the service *key* in FULLNAT's verdict maps."""
    if key.fwmark:
        kind = "mark"
    elif key.port:
        kind = "port"
    else:
        kind = "any"
    return Slot(kind + family_digit(key.family), key)


def differences(expected: Content, actual: Content | None) -> tuple[str, ...]:
    """Return the differences of *actual* (``None``: no table), one sentence each."""
    if actual is None:
        return ("the table is missing",)
    found: list[str] = []
    if expected.digest != actual.digest:
        found.append("the table is from another version or set of pools")
    for name in sorted(expected.containers ^ actual.containers):
        kind = "map" if name in CONTAINERS and CONTAINERS[name].verdicts else "set"
        state = "is missing" if name in expected.containers else "is not lvskeeper's"
        found.append(f"{kind} {name} {state}")
    for name, rules in expected.chains.items():
        if name not in actual.chains:
            found.append(f"chain {name} is missing")
        elif actual.chains[name] != rules:
            found.append(f"the rules of chain {name} were changed")
    unknown_chains = sorted(actual.chains.keys() - expected.chains.keys())
    found += [f"chain {name} is not lvskeeper's" for name in unknown_chains]
    found += _element_differences(expected.elements, actual.elements)
    return (*found, *(f"element {text} is not lvskeeper's" for text in actual.unknown))


def _element_differences(expected: Mapping[Slot, str], actual: Mapping[Slot, str]) -> list[str]:
    wrong = [
        slot
        for slot in expected.keys() | actual.keys()
        if expected.get(slot, None) != actual.get(slot, None)
    ]
    sentences: dict[str, None] = {}
    for slot in sorted(wrong, key=lambda slot: (slot.key, slot.container)):
        what = CONTAINERS[slot.container].what
        where = f" in {what}" if what else ""
        if slot not in actual:
            sentences[f"{slot.key} is missing{where}"] = None
        elif slot not in expected:
            sentences[f"{slot.key} is unexpected{where}"] = None
        else:
            targets = f"goes to {actual[slot]}, not to {expected[slot]}"
            sentences[f"{slot.key} {targets}{where and ','}{where}"] = None
    return list(sentences)


def parse_listing(text: str | bytes) -> Content:
    """Return the content of the one table in *text*, the output of ``nft -j -n list table``.

    Reads only names, addresses and elements: nft 1.0.6 omits comments of tables from its JSON and
    prints some statements wrongly. Raises ``ValueError`` if *text* is not such a listing.
    """
    digest = ""
    containers: set[str] = set()
    chains: dict[str, list[References]] = {}
    elements: dict[Slot, str] = {}
    unknown: list[str] = []
    try:
        for item in _items(text if isinstance(text, str) else text.decode()):
            match item:
                case {"map": {"name": str(name)} as body} | {"set": {"name": str(name)} as body}:
                    containers.add(name)
                    for element in body.get("elem", ()):
                        _read_element(name, element, elements, unknown)
                case {"chain": {"name": str(name)}}:
                    chain = item["chain"]
                    hooked = "hook" in chain
                    chains[name] = [(_HOOK.format(**chain),)] if hooked else []
                case {"rule": {"chain": str(name), "expr": list(expression)}}:
                    chains[name].append(tuple(_references(expression)))
                    comment = str(item["rule"].get("comment", ""))
                    if comment.startswith(DIGEST_PREFIX):
                        digest = comment.removeprefix(DIGEST_PREFIX)
                case _:  # metainfo, the table itself, counters, and anything else
                    pass
    except (KeyError, TypeError) as error:
        raise ValueError(f"unexpected listing from nft: {error!r}") from error
    rules = {name: tuple(entries) for name, entries in chains.items()}
    return Content(digest, frozenset(containers), rules, elements, tuple(unknown))


def _items(text: str) -> Iterator[Any]:
    """Yield the listed items one by one: parsing all at once would block other threads."""
    decode = json.JSONDecoder().raw_decode
    matched = _HEAD.match(text)
    while matched is not None and not _TAIL.fullmatch(text, matched.end()):
        item, end = decode(text, matched.end())
        yield item
        matched = _GAP.match(text, end)
    if matched is None:
        raise ValueError("unexpected listing from nft: not a JSON list of items")


def _read_element(name: str, element: Any, elements: dict[Slot, str], unknown: list[str]) -> None:
    container = CONTAINERS.get(name)
    if container is not None and container.dynamic:
        return
    match element:
        case [data, {"goto": {"target": str(target)}}]:
            pass
        case [data, {"accept": None}]:
            target = PLAIN
        case list():
            data, target = None, MEMBER
        case _:
            data, target = element, MEMBER
    key = _read_key(container, data) if container else None
    if container is None or key is None or container.verdicts is (target == MEMBER):
        unknown.append(f"{name} {json.dumps(element)}")
    else:
        elements[Slot(name, key)] = target


def _read_key(container: Container, data: Any) -> ServiceKey | None:
    """Return the key of an element, ``None`` if *container* cannot hold such a key."""
    key: ServiceKey | None = None
    match container.shape, data:
        case Shape.MARK, int(mark):
            key = ServiceKey(container.family, Protocol.TCP, fwmark=mark)
        case ((Shape.ENDPOINT | Shape.EVERY_PORT), {"concat": [int(number), str(address), *port]}):
            if number in _PROTOCOLS:
                packed = parse_address(address)
                key = ServiceKey(Family.of(packed), Protocol(number), packed, *map(int, port))
        case Shape.PORT, {"concat": [str(address), int(port)]}:
            packed = parse_address(address)
            key = ServiceKey(Family.of(packed), container.protocol, packed, port)
        case Shape.ADDRESS, str(address):
            packed = parse_address(address)
            key = ServiceKey(Family.of(packed), container.protocol, packed)
        case _:
            pass
    return key if key is not None and container.holds(key) else None


def _references(expression: Any) -> Iterator[str]:
    match expression:
        case {"synproxy": dict(options)}:
            given = options.get("flags", [])
            flags = [given] if isinstance(given, str) else sorted(given)
            yield " ".join(("synproxy", str(options["mss"]), str(options["wscale"]), *flags))
        case {"range": [int(first), int(last)]}:
            yield f"{first}-{last}"
        case {"counter": str(name)} | {"mangle": {"key": {"payload": {"field": str(name)}}}}:
            yield name
        case {"notrack": None} | {"drop": None} | {"accept": None} | {"reset": _}:
            yield next(iter(expression))
        case dict():
            for value in expression.values():
                yield from _references(value)
        case list():
            for value in expression:
                yield from _references(value)
        case str():
            yield from _named(expression)
        case _:
            pass


def _named(text: str) -> Iterator[str]:
    """Yield *text* if it is the name of a map or set, or an address."""
    if text.startswith("@"):
        yield text
    elif text.startswith("update @"):  # nft 1.0.6 lists the update of a map as text
        yield text.split()[1]
    elif "." in text or ":" in text:
        with contextlib.suppress(ValueError):
            yield format_address(parse_address(text))
