"""Readers of address lists and of limits per client."""

import shlex
from collections.abc import Iterator, Sequence
from typing import Final

from lvskeeper.config.values import readers
from lvskeeper.config.values.numbers import range_ends, to_address, to_int
from lvskeeper.config.values.value_error import BadValueError
from lvskeeper.config.values.value_type import Kind, open_ended, typed
from lvskeeper.config.values.vrrp import file_path
from lvskeeper.core.access.spec import Network
from lvskeeper.units import Address, format_address

MAX_PER_CLIENT: Final = 1_000_000
"""Highest limit per client."""

DPVS_NAMES: Final = {
    "waddr_group_name": "allow",
    "daddr_group_name": "deny",
    "baddr_group_name": "deny",
}
"""Keywords with one group, and the keywords that mean the same."""

_UNITS: Final = {"s": "second", "m": "minute"}
_LENGTHS: Final = {str(length): length for length in range(129)}
_MAPPED: Final = bytes(10) + b"\xff\xff"


def _dotted(number: int) -> str:
    return format_address(Address(number.to_bytes(4)))


MASKS: Final = {_dotted(2**32 - 2 ** (32 - length)): length for length in range(8, 33)} | {
    _dotted(2 ** (32 - length) - 1): length for length in range(8, 32)
}
"""Prefix lengths by netmask or Cisco wildcard mask, for masks that cannot be a client's address."""
_NETMASKS: Final = {_dotted(2**32 - 2 ** (32 - length)): length for length in range(8)} | MASKS


def to_networks(word: str, index: int = 0) -> list[Network]:
    """Return ``ADDRESS``, ``ADDRESS/PREFIX``, ``ADDRESS/MASK`` or ``ADDRESS-LAST`` as networks."""
    if "-" in word:
        return [_unmapped(*network) for network in _of_range(*range_ends(word, index))]
    head, slash, tail = word.partition("/")
    address = to_address(head, index)
    bits = 8 * len(address)
    if not slash:
        return [(address, bits) if bits == 32 else _unmapped(address, bits)]
    length = (_NETMASKS if bits == 32 and "." in tail else _LENGTHS).get(tail, bits + 1)
    if length > bits:
        wanted = "a netmask" if bits == 32 and "." in tail else f"a prefix length from 0 to {bits}"
        raise BadValueError(index, f"'{tail}' is not {wanted}")
    if rest := int.from_bytes(address) & (1 << bits - length) - 1:
        network = format_address(Address((int.from_bytes(address) - rest).to_bytes(len(address))))
        message = f"{word} is an address in a network, not the network itself"
        raise BadValueError(index, message, f"Write {network}/{length}, or only {head}.")
    return [_unmapped(address, length)]


def _unmapped(address: bytes, length: int) -> Network:
    """Convert an IPv4-mapped address (``::ffff:192.0.2.1``, common in server logs) to IPv4.

    All of ``::ffff:0:0/96`` stays IPv6: bogon lists contain it, and do not mean every IPv4 client.
    """
    if length > 96 and address.startswith(_MAPPED):
        return address[12:], length - 96
    return address, length


def _of_range(first: Address, last: Address) -> Iterator[Network]:
    size, at, end = len(first), int.from_bytes(first), int.from_bytes(last) + 1
    while at < end:
        fitting = 1 << (end - at).bit_length() - 1
        block = min(at & -at or fitting, fitting)
        yield at.to_bytes(size), 8 * size + 1 - block.bit_length()
        at += block


def with_masks(words: Sequence[str]) -> Iterator[tuple[int, str]]:
    """Yield each word with its index; an address and the mask behind it are one word."""
    index = 0
    while index < len(words):
        word, mask = words[index], "".join(words[index + 1 : index + 2])
        if mask in MASKS and word.replace(".", "").isdecimal():
            yield index, f"{word}/{mask}"
            index += 2
        else:
            yield index, word
            index += 1


@typed(Kind.WORDS)
def group_entry(words: Sequence[str]) -> list[Network]:
    """Read an entry of ``allow_address_group`` or ``deny_address_group``."""
    if words[0].startswith("ipset:"):
        hint = "Write its networks into a file, and name that with `allow file` or `deny file`."
        raise BadValueError(0, "the ipsets of DPVS are not supported", hint)
    (_, first), *others = with_masks(words)
    if others:
        index, word = others[0]
        raise BadValueError(index, f"'{word}' is a second entry", "Write one entry per line.")
    return to_networks(first)


@open_ended
@typed(Kind.WORDS)
def clients(words: Sequence[str]) -> str:
    """Read ``file PATH``, or groups and networks; return the name of the list."""
    try:
        if names_file(words):
            _check_path(words)
        for index in range(len(words) - 1):
            readers.read_from(words, index, readers.text)
    except BadValueError as bad:
        bad.fatal = True  # without the line, a virtual server might be open to all
        raise
    return list_name(words)


def _check_path(words: Sequence[str]) -> None:
    if len(words) != 3:
        hint = f"Write for example `{words[0]} file /etc/lvskeeper/clients.txt`."
        raise BadValueError(len(words) - 1, "file needs exactly one path", hint)
    readers.read_from(words, 1, file_path)


def names_file(words: Sequence[str]) -> bool:
    """Return whether a line with these *words* names a file."""
    return words[1] == "file" and words[0] not in DPVS_NAMES


def list_name(words: Sequence[str]) -> str:
    """Return a line as the name of its list, with lvskeeper's keyword: ``allow office``."""
    if words[0] in DPVS_NAMES:
        return shlex.join((DPVS_NAMES[words[0]], words[1]))
    return shlex.join(words)


@typed(Kind.TEXT)
def group_name(words: Sequence[str]) -> str:
    """Read the name of one group, as DPVS does; return the name of the list."""
    readers.text(words)
    return list_name(words)


@typed(Kind.TEXT)
def rate(words: Sequence[str]) -> tuple[int, str]:
    """Read ``N/s`` or ``N/m``."""
    number, _, unit = words[1].partition("/")
    if unit not in _UNITS:
        hint = "Write for example 50/s for a second, or 600/m for a minute."
        raise BadValueError(1, f"'{words[1]}' is not a rate", hint)
    return to_int(number, 1, 1, MAX_PER_CLIENT), _UNITS[unit]
