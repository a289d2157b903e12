"""Reads names, counters and elements of a table in the inet family over netlink.

A listing by nft would take a hundred times as long. The numbers are from ``nf_tables.h``.
"""

import contextlib
import errno
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from itertools import islice
from typing import Final, NamedTuple, Self, final

from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.netlink.channel import NetlinkChannel, NetlinkError, NetlinkLostError, Part
from lvskeeper.kernel.nft.nfnetlink import (
    FIRST,
    GET_TABLE,
    INET,
    NESTED,
    NFTABLES,
    TABLE_NAME,
    attributes,
    open_netfilter_socket,
    request,
)
from lvskeeper.netlink import ATTRIBUTE, NLM_F_DUMP, CodecError, attribute, walk

_GET_CHAIN, _GET_RULE, _GET_SET, _GET_ELEMENTS, _GET_OBJECT = 4, 7, 10, 13, 19
_NAME: Final = 2
"""The name attribute of a set, of an object, and of the chain of a rule."""
_TABLE_OWNER: Final = 7
_CHAIN_NAME, _ELEMENTS, _OBJECT_DATA = 3, 3, 4
_ELEMENT = _VALUE = 1
_KEY, _EXPIRATION, _EXPRESSION = 1, 5, 7
_EXPRESSION_DATA, _COUNTER_PACKETS = 2, 2


class Element(NamedTuple):
    """An element of a set."""

    attributes: dict[int, bytes]

    @property
    def key(self) -> bytes:
        """Its key; each part of a concatenation is padded to four bytes."""
        data = self.attributes[_KEY]  # one attribute, the value
        return data[ATTRIBUTE.size : ATTRIBUTE.unpack_from(data)[0]]

    @property
    def seconds_left(self) -> float:
        """Seconds until it expires."""
        return int.from_bytes(self.attributes.get(_EXPIRATION, b"")) / 1000

    @property
    def packets(self) -> int:
        """The packets of its counter."""
        expression = self.attributes.get(_EXPRESSION, b"")
        return int.from_bytes(_inner(expression, _EXPRESSION_DATA, _COUNTER_PACKETS))


@final
class TableReader:
    """Reads the table *name*; what does not exist is empty. Raises :class:`OperatorError`."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._channel = NetlinkChannel(open_netfilter_socket)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the socket; the next read opens a new one."""
        self._channel.close()

    def chains(self) -> frozenset[str]:
        """Return the names of the chains."""
        return frozenset(_text(chain[_CHAIN_NAME]) for chain in self._dump(_GET_CHAIN))

    def sets(self) -> frozenset[str]:
        """Return the names of the sets and maps, without those inside of rules."""
        names = (_text(nft_set[_NAME]) for nft_set in self._dump(_GET_SET))
        return frozenset(name for name in names if not name.startswith("__"))

    def rules(self) -> Counter[str]:
        """Return the number of rules in each chain."""
        return Counter(_text(rule[_NAME]) for rule in self._dump(_GET_RULE))

    def fingerprint(self, sets: Iterable[str] = ()) -> tuple[object, ...]:
        """Return a value that changes with the table, its chains, its rules and these *sets*.

        A reloaded copy of the table has new handles, and so another fingerprint. The rules must
        have no counters.
        """
        parts = (part for kind in (GET_TABLE, _GET_CHAIN, _GET_RULE) for part in self._dump(kind))
        return (*parts, *({element.key for element in self.elements(name)} for name in sets))

    def counters(self) -> dict[str, int]:
        """Return the packets of each named counter."""
        return {
            _text(nft_object[_NAME]): int.from_bytes(
                _inner(nft_object[_OBJECT_DATA], _COUNTER_PACKETS)
            )
            for nft_object in self._dump(_GET_OBJECT)
        }

    def elements(self, name: str, limit: int | None = None) -> list[Element]:
        """Return the elements of the set *name*; with *limit*, stop the dump after so many."""
        more = attribute(_NAME, name.encode() + b"\0")
        parts = self._dump(_GET_ELEMENTS, more, streamed=limit is not None)
        first = list(islice(_elements_in(parts), limit))
        if len(first) == limit:
            self._channel.close()  # discard the rest
        return first

    def element(self, name: str, key: bytes) -> Element | None:
        """Return the element of the set *name* with *key*, however large the set is."""
        wanted = attribute(_ELEMENT | NESTED, attribute(_KEY | NESTED, attribute(_VALUE, key)))
        more = attribute(_NAME, name.encode() + b"\0") + attribute(_ELEMENTS | NESTED, wanted)
        return next(_elements_in(self._request(_GET_ELEMENTS, 0, more, self._channel.call)), None)

    def _dump(
        self, kind: int, more: bytes = b"", *, streamed: bool = False
    ) -> Iterator[dict[int, bytes]]:
        read = self._channel.stream_parts if streamed else self._channel.dump
        return self._request(kind, NLM_F_DUMP, more, read)

    def _request(
        self, kind: int, flags: int, more: bytes, read: Callable[[bytes, int], Iterable[Part]]
    ) -> Iterator[dict[int, bytes]]:
        table, sequence = self._name.encode() + b"\0", self._channel.sequence()
        body = attribute(TABLE_NAME, table) + more
        try:
            query = request(NFTABLES << 8 | kind, flags, sequence, INET, body)
            for data, start, end in read(query, sequence):
                found = attributes(data, start + FIRST, end)
                if found.get(TABLE_NAME) == table:  # the kernel sends the chains of all tables
                    yield found
        except (NetlinkError, NetlinkLostError, CodecError) as error:
            if not (isinstance(error, NetlinkError) and error.number == errno.ENOENT):
                message = f"cannot read the nftables table {self._name}: {error}"
                raise OperatorError(message, status=ExitStatus.KERNEL) from error


def _elements_in(parts: Iterable[dict[int, bytes]]) -> Iterator[Element]:
    for found in filter(None, (part.get(_ELEMENTS) for part in parts)):
        for _, start, end in walk(found, 0, len(found)):
            yield Element(attributes(found, start, end))


def lasting_tables() -> list[str]:
    """Return the inet tables that no process owns. Raises :class:`OperatorError`."""
    with contextlib.closing(NetlinkChannel(open_netfilter_socket)) as channel:
        try:
            sequence = channel.sequence()
            parts = channel.dump(request(GET_TABLE, NLM_F_DUMP, sequence, INET), sequence)
            tables = [attributes(data, start + FIRST, end) for data, start, end in parts]
        except (NetlinkError, NetlinkLostError, CodecError, OSError) as error:
            message = f"cannot list the tables of nftables: {error}"
            raise OperatorError(message, status=ExitStatus.KERNEL) from error
    return [_text(table[TABLE_NAME]) for table in tables if _TABLE_OWNER not in table]


def _text(data: bytes) -> str:
    return data.rstrip(b"\0").decode(errors="replace")


def _inner(data: bytes, *kinds: int) -> bytes:
    """Return the attribute at the path *kinds* in nested attributes."""
    for kind in kinds:
        data = attributes(data, 0, len(data)).get(kind, b"")
    return data
