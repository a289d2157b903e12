"""The access rules of a virtual server, and lists of networks."""

from bisect import bisect_left
from collections.abc import Iterable, Iterator
from enum import StrEnum
from typing import Final, NamedTuple, Self, final

from msgspec import Struct

from lvskeeper.units import Address

FEW_LENGTHS: Final = 8
MAX_PIECES: Final = 8192
"""The largest number of networks that splitting one prefix length may produce."""

type Network = tuple[bytes, int]
"""The packed first address, and the prefix length."""


@final
class ListFile(Struct, frozen=True):
    """The file of an address list."""

    path: str
    is_allow: bool


class Prefixes(NamedTuple):
    """Networks of one family and one prefix length."""

    size: int
    """Bytes of an address: 4 or 16."""
    length: int
    packed: bytes
    """Their first addresses, sorted."""

    def addresses(self) -> Iterator[Address]:
        """Return the first address of each network."""
        size, packed = self.size, self.packed
        return (Address(packed[at : at + size]) for at in range(0, len(packed), size))

    def has(self, first: bytes) -> bool:
        """Return whether a network begins at *first*."""
        size, packed = self.size, self.packed
        places = range(0, len(packed), size)
        number = bisect_left(places, first, key=lambda at: packed[at : at + size])
        return packed.startswith(first, number * size)


@final
class Networks(Struct, frozen=True):
    """A list of networks. It is packed, because it may have a million of them."""

    parts: tuple[Prefixes, ...] = ()

    @classmethod
    def of(cls, networks: Iterable[Network]) -> Self:
        """Return the list of *networks*, without duplicates."""
        found: dict[tuple[int, int], set[bytes]] = {}
        for address, length in networks:
            found.setdefault((len(address), length), set()).add(address)
        return cls(tuple(Prefixes(*kind, b"".join(sorted(found[kind]))) for kind in sorted(found)))

    def around(self, address: Address, longest: int) -> Network | None:
        """Return the widest network with *address*, among prefix lengths up to *longest*."""
        for part in self.parts:
            if part.size == len(address) and part.length <= longest:
                rest = 8 * part.size - part.length
                first = (int.from_bytes(address) >> rest << rest).to_bytes(part.size)
                if part.has(first):
                    return first, part.length
        return None

    def with_fewer_lengths(self) -> Networks:
        """Return the same addresses with fewer prefix lengths, if there are many.

        Each length costs a lookup, so networks of a rare length are split into longer prefixes.
        """
        if len(self.parts) <= FEW_LENGTHS:
            return self
        parts = [self.parts[0]]
        for part in self.parts[1:]:
            last = parts[-1]
            pieces = 1 << part.length - last.length if last.size == part.size else MAX_PIECES + 1
            if pieces * len(last.packed) // last.size > MAX_PIECES:
                parts.append(part)
                continue
            step = 1 << 8 * part.size - part.length
            split = {
                (int.from_bytes(address) + number * step).to_bytes(part.size)
                for address in last.addresses()
                for number in range(pieces)
            }
            parts[-1] = part._replace(packed=b"".join(sorted(split.union(part.addresses()))))
        return Networks(tuple(parts))

    def __len__(self) -> int:
        return sum(len(part.packed) // part.size for part in self.parts)


class Rate(NamedTuple):
    """``client_rate``."""

    connections: int
    unit: str
    """``second`` or ``minute``."""

    def __str__(self) -> str:
        return f"{self.connections}/{self.unit[0]}"


@final
class Access(Struct, frozen=True, omit_defaults=True):
    """The access rules of a virtual server; the name of a list is its line in the file."""

    allow: tuple[str, ...] = ()
    deny: tuple[str, ...] = ()
    no_track: tuple[str, ...] = ()
    connections: int = 0
    """The limit of open connections per client; 0 for no limit."""
    rate: Rate | None = None
    silent: bool = False
    """Whether refused clients get no answer."""

    @property
    def lists(self) -> tuple[str, ...]:
        """The names of all its lists."""
        return (*self.allow, *self.deny, *self.no_track)

    def __str__(self) -> str:
        words = [*self.lists]
        if self.connections:
            words.append(f"client_connections {self.connections}")
        if self.rate:
            words.append(f"client_rate {self.rate}")
        if self.silent:
            words.append("client_refusal drop")
        return ", ".join(words)


@final
class Cause(StrEnum):
    """Why a client is refused: the keyword, or the command ``lvskeeper deny``."""

    ALLOW = "allow"
    DENY = "deny"
    CONNECTIONS = "client_connections"
    RATE = "client_rate"
    COMMAND = "command"
