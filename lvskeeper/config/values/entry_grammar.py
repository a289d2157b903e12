"""Grammar of the entries for addresses, routes and rules.

Names come from the kernel (``linux/rtnetlink.h``). Files such as ``rt_tables`` are not read, so
other names must be written as numbers.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Final, final
lazy from difflib import get_close_matches

from msgspec import Struct

from lvskeeper.config.values.numbers import to_address, to_int
from lvskeeper.config.values.pattern import pattern
from lvskeeper.config.values.readers import one_of
from lvskeeper.config.values.value_error import BadValueError
from lvskeeper.units import Address, format_address

type WordReader = Callable[[str, int], object]
"""Converts a word to a value; the second argument is the index of the word."""

MAX_U32: Final = 2**32 - 1
MAX_SIZE: Final = 65_535
"""Maximum size of a packet in bytes."""
FAMILIES: Final = {"inet": 4, "inet6": 6}
EVERYWHERE: Final = frozenset({"default", "all", "any"})
DEFAULT6: Final = "default6"
ONE_FAMILY: Final = "Use addresses of one family in each entry."
TABLES: Final = {"default": 253, "main": 254, "local": 255}
SCOPES: Final = {"global": 0, "site": 200, "link": 253, "host": 254, "nowhere": 255}
PROTOCOLS: Final = {
    "redirect": 1,
    "kernel": 2,
    "boot": 3,
    "static": 4,
    "gated": 8,
    "ra": 9,
    "mrt": 10,
    "zebra": 11,
    "bird": 12,
    "dnrouted": 13,
    "xorp": 14,
    "ntk": 15,
    "dhcp": 16,
    "mrouted": 17,
    "keepalived": 18,
    "babel": 42,
    "openr": 99,
    "bgp": 186,
    "isis": 187,
    "ospf": 188,
    "rip": 189,
    "eigrp": 192,
}

_ECN: Final = 0b11
_HEX: Final = pattern(r"\A0[xX][0-9a-fA-F]{1,8}\Z")
_DEVICE: Final = pattern(r"\A[^\s/:]{1,15}\Z")
_NETWORK: Final = pattern(r"\A[0-9][0-9./]*\Z|\A[0-9a-fA-F:]*:[0-9a-fA-F:./]*\Z")
_GROUP: Final = pattern(r"\A\S+\Z")


@final
class Grammar(Struct, frozen=True):
    """The words that may follow the first part of an entry."""

    what: str
    """Text for messages: "is not an option of an address"."""
    options: Mapping[str, tuple[str, WordReader]]
    """Words with a value: the key of the value, and its reader."""
    flags: Mapping[str, tuple[str, object]]
    """Words without a value: their key and value."""
    unserved: Collection[str]
    """Words of keepalived that lvskeeper does not support yet."""
    hints: Mapping[str, str]
    """Hints for words that are not allowed."""
    bare: str = ""
    """The option that applies to a network without a word before it."""
    exits: bool = True
    """Whether keepalived exits if an option has no value."""


def walk(
    grammar: Grammar, words: Sequence[str], start: int = 0
) -> tuple[dict[str, object], dict[str, int]]:
    """Return the values of the words from index *start*, and the index of each value."""
    values: dict[str, object] = {}
    places: dict[str, int] = {}
    index = start
    while index < len(words):
        word = words[index]
        if word in grammar.options:
            key, read = grammar.options[word]
            once(places, key, word, index)
            if word == "via" and index + 2 < len(words) and words[index + 1] in FAMILIES:
                index += 1
                places["inet"] = index
            if index + 1 == len(words) or not words[index + 1]:
                bad = BadValueError(index, f"'{word}' needs a value", f"Write `{word} VALUE`.")
                bad.fatal = grammar.exits
                raise bad
            index += 1
            values[key] = read(words[index], index)
        elif word in grammar.flags:
            key, value = grammar.flags[word]
            once(places, key, word, index)
            values[key] = value
        elif grammar.bare and word not in grammar.unserved and is_network(word):
            key, read = grammar.options[grammar.bare]
            once(places, key, word, index)
            values[key] = read(word, index)
        else:
            raise _unknown(grammar, word, index)
        places[key] = index
        index += 1
    return values, places


def is_network(word: str) -> bool:
    """Return whether *word* looks like an address or a network, or stands for all networks."""
    return word in EVERYWHERE or word == DEFAULT6 or _NETWORK.match(word) is not None


def once(places: Mapping[str, int], key: str, word: str, index: int) -> None:
    """Reject a second word for the same value."""
    if key in places:
        message = f"'{word}' is set twice"
        if key != word:
            message = f"'{word}' repeats another option of this entry"
        raise BadValueError(index, message, "Remove one of them.")


def _unknown(grammar: Grammar, word: str, index: int) -> BadValueError:
    hint = grammar.hints.get(word, "")
    if word in grammar.unserved:
        message = f"'{word}' is not supported yet"
        bad = BadValueError(index, message, hint or "Remove it with its value.")
        bad.harmless = word == "-nodad"  # lvskeeper always adds addresses in this way
        return bad
    if is_network(word) and "from" in grammar.options:
        hint = f"Write `from {word}` or `to {word}`."
    elif word.startswith("/") and word[1:].isdecimal():
        hint = f"Remove the space before '{word}'."
    elif word.startswith("255."):
        hint = "Write the prefix length right after the address, for example /24."
    elif is_network(word):
        hint = "Write each address on a line of its own."
    known = [*grammar.options, *grammar.flags, *grammar.unserved]
    message = f"'{word}' is not an option of {grammar.what}"
    return BadValueError(index, message, hint or _close(word, known) or _list(grammar))


def _list(grammar: Grammar) -> str:
    return f"Use {one_of([*grammar.options, *grammar.flags])}."


def _close(word: str, known: Sequence[str]) -> str:
    lower = word.lower()
    close = [lower] if lower in known else get_close_matches(lower[:40], known, n=1, cutoff=0.65)
    return f"Did you mean '{close[0]}'?" if close else ""


def device(word: str, index: int) -> str:
    """Read the name of a network device, according to the kernel's rules."""
    if not _DEVICE.match(word) or word in {".", ".."}:
        message = f"'{word}' is not the name of a network device"
        raise BadValueError(
            index, message, "Use at most 15 characters, without spaces, '/' and ':'."
        )
    return word


def group_name(word: str, index: int) -> str:
    """Read the name of a track group."""
    if not _GROUP.match(word):
        raise BadValueError(index, f"'{word}' is not a name")
    return word


def number(low: int, high: int, what: str = "a whole number") -> WordReader:
    """Return a reader of a decimal number."""

    def read(word: str, index: int) -> int:
        return to_int(word, index, low, high, what)

    return read


def hexadecimal(word: str, index: int, high: int, what: str) -> int:
    """Read a number in decimal, or in hexadecimal after ``0x``."""
    if not _HEX.match(word):
        return to_int(word, index, 0, high, what)
    value = int(word, 16)
    if value > high:
        raise BadValueError(index, f"{word} is not between 0 and {high:#x}")
    return value


def named(names: Mapping[str, int], low: int, high: int, what: str) -> WordReader:
    """Return a reader that accepts one of *names* or its number."""

    def read(word: str, index: int) -> int:
        if word in names:
            return names[word]
        if word.isdecimal() or _HEX.match(word):
            value = hexadecimal(word, index, high, what)
            if value < low:
                raise BadValueError(index, f"{word} is not between {low} and {high}")
            return value
        close = _close(word, list(names))
        hint = f"Write {what} as a number, or by the kernel's name."
        raise BadValueError(index, f"'{word}' is not {what}", f"{close} {hint}".lstrip())

    return read


table: Final = named(TABLES, 1, MAX_U32, "a routing table")
scope: Final = named(SCOPES, 0, 255, "a scope")
protocol: Final = named(PROTOCOLS, 1, 255, "a routing protocol")


def tos(word: str, index: int) -> int:
    """Read a type of service. As in keepalived, numbers without ``0x`` are decimal."""
    value = hexadecimal(word, index, 255, "a type of service")
    if value & _ECN:
        message = f"{word} has one of the two lowest bits set, which the kernel does not allow"
        raise BadValueError(
            index,
            message,
            "Write hexadecimal numbers with 0x, and leave out the two bits, which belong to ECN.",
        )
    return value


def prefix(word: str, index: int) -> tuple[Address, int | None]:
    """Read ``ADDRESS[/LENGTH]``."""
    head, slash, length = word.partition("/")
    there = to_address(head, index)
    if not slash:
        return there, None
    max_prefix = len(there) * 8
    if length.count(".") == 3:
        hint = "Write a prefix length such as /24 instead of a netmask."
        raise BadValueError(index, f"'{length}' is not a prefix length", hint)
    value = to_int(length, index, 0, MAX_U32, "a prefix length")
    if value > max_prefix:
        message = f"/{length} is too long for IPv{family(there)}"
        raise BadValueError(index, message, f"Write a prefix length from 0 to {max_prefix}.")
    return there, value


def text(word: str, index: int) -> str:  # noqa: ARG001 - a WordReader
    """Return the word unchanged; the caller checks it together with other words."""
    return word


def address(word: str, index: int) -> Address:
    """Read one address."""
    return to_address(word, index)


def size(word: str, index: int) -> int:
    """Read the size of a packet or segment, in bytes."""
    if word == "lock":
        message = "'lock' is not supported yet"
        raise BadValueError(
            index, message, "Remove it; path MTU discovery may then lower the value."
        )
    return to_int(word, index, 1, MAX_SIZE)


def mark(word: str, index: int) -> tuple[int, int]:
    """Read ``MARK[/MASK]``."""
    value, slash, mask = word.partition("/")
    what = "a firewall mark"
    bits = hexadecimal(mask, index, MAX_U32, what) if slash else MAX_U32
    return hexadecimal(value, index, MAX_U32, what), bits


def destination(word: str, index: int) -> str:
    """Read a network, or a word for all networks; other words may decide its address family."""
    family_of(word, index)
    return word


def family_of(word: str, index: int) -> int:
    """Return 4 or 6, or 0 if *word* fits both address families."""
    if word in EVERYWHERE:
        return 0
    return 6 if word == DEFAULT6 else family(prefix(word, index)[0])


def network_of(word: str, index: int, other: int) -> tuple[Address, int]:
    """Return the address and prefix length of a network in the address family *other*."""
    if family_of(word, index) not in {0, other}:
        message = f"'{word}' is not an IPv{other} network like the rest of the entry"
        raise BadValueError(index, message, ONE_FAMILY)
    if word in EVERYWHERE or word == DEFAULT6:
        return Address(bytes(4 if other == 4 else 16)), 0
    there, length = prefix(word, index)
    return there, full(there, length)


def full(address: Address, length: int | None) -> int:
    """Return *length*, or the length for a single address if it is None."""
    return len(address) * 8 if length is None else length


def network(address: Address, length: int) -> Address:
    """Return *address* with all bits after the prefix cleared."""
    bits = len(address) * 8
    kept = int.from_bytes(address) >> (bits - length) << (bits - length)
    return Address(kept.to_bytes(len(address)))


def family(address: Address) -> int:
    """Return the address family: 4 or 6."""
    return 4 if len(address) == 4 else 6


def same_family(address: Address, other: int, index: int) -> None:
    """Reject an address that is not in the address family *other*."""
    if family(address) != other:
        message = f"{format_address(address)} is IPv{family(address)}, but the entry is IPv{other}"
        raise BadValueError(index, message, ONE_FAMILY)
