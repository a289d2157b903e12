"""Reads and changes the labels of conntrack entries; the kernel reports a changed entry whole."""

import errno
import time
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from struct import Struct, calcsize
from typing import Final, NamedTuple, Self, final

from lvskeeper.core.ipvs.types import Family
from lvskeeper.kernel.conntrack import client as ct
from lvskeeper.kernel.conntrack.own_entries import tuple_of
from lvskeeper.kernel.netlink.channel import NetlinkChannel, NetlinkError, NetlinkLostError
from lvskeeper.kernel.nft.nfnetlink import FIRST, attributes, open_netfilter_socket, request
from lvskeeper.kernel.nft.own_flows import Flow
from lvskeeper.netlink import ATTRIBUTE, NLM_F_ACK, NLM_F_DUMP, CodecError, attribute, messages

MAX_BATCH: Final = 100
"""Entries of one :meth:`Labels.change`; the socket must have room for as many errors."""
BATCH_INTERVAL: Final = 0.004
"""Seconds that conntrackd needs to send a batch; its socket overflows if more come for long."""

_LABELS, _LABELS_MASK = 22, 23
_BITS, _WORD = 128, 8 * calcsize("L")
_WORDS: Final = Struct(f"{_BITS // _WORD}L")
_LABELS_HEADER: Final = attribute(_LABELS, bytes(_WORDS.size))[: ATTRIBUTE.size]
_HARMLESS: Final = frozenset({errno.ENOENT, errno.ENOSPC})
"""The entry has ended, or it is older than the first rule with a label."""


@final
class LabelledEntry(NamedTuple):
    """An entry of connection tracking, with at least its original tuple."""

    family: Family
    attributes: dict[int, bytes]

    @classmethod
    def of(cls, flow: Flow) -> Self:
        """Return the entry whose original direction is *flow*."""
        original = tuple_of(ct.TUPLE_ORIGINAL, flow)[ATTRIBUTE.size :]
        return cls(Family.of(flow.source), {ct.TUPLE_ORIGINAL: original})

    @property
    def labels(self) -> int:
        """Its labels as the bits of a number."""
        data = self.attributes.get(_LABELS)
        words = _WORDS.unpack(data) if data else ()
        return sum(word << place * _WORD for place, word in enumerate(words))


@final
class Labels:
    """The bits of ``ct label``. The methods raise :class:`OperatorError`."""

    def __init__(self) -> None:
        self._channel: Final = NetlinkChannel(open_netfilter_socket)

    def close(self) -> None:
        """Close the socket."""
        self._channel.close()

    def change(self, entries: Sequence[LabelledEntry], labels: int, mask: int) -> None:
        """Set the bits of *mask* to *labels*, in up to :data:`MAX_BATCH` *entries*."""
        change = attribute(_LABELS, _packed(labels)) + attribute(_LABELS_MASK, _packed(mask))
        self._update(entries, change)

    def report(self, entries: Sequence[LabelledEntry]) -> None:
        """Have up to :data:`MAX_BATCH` *entries* reported, even if they have no room for labels."""
        self._update(entries, b"")

    def _update(self, entries: Sequence[LabelledEntry], change: bytes) -> None:
        if not entries:
            return
        requests, sequence = [], 0
        for count, entry in enumerate(entries, 1):
            flags, sequence = NLM_F_ACK if count == len(entries) else 0, self._channel.sequence()
            body = ct.identity_of(entry.attributes) + change
            requests.append(request(ct.CT_NEW, flags, sequence, entry.family, body))
        try:
            errors = set(self._channel.batch(b"".join(requests), sequence).values()) - _HARMLESS
        except (NetlinkLostError, CodecError) as error:
            ct.refuse("connections", error)
        if errors:
            ct.refuse("connections", NetlinkError(min(errors)))

    def entries(self, only: bytes = b"", *, needs_label: bool) -> Iterator[LabelledEntry]:
        """Yield the entries of zone 0 that pass the filter *only*.

        With *needs_label*, skip the datagrams without any label.
        """
        sequence = self._channel.sequence()
        dump = request(ct.CT_GET, NLM_F_DUMP, sequence, body=only)
        try:
            for data in self._channel.stream(dump, sequence):
                if needs_label and _LABELS_HEADER not in data:
                    continue
                for kind, _, start, end in messages(data):
                    found = attributes(data, start + FIRST, end) if kind == ct.CT_NEW else {}
                    if found and ct.ENTRY_ZONE not in found:  # Open vSwitch uses all bits there
                        yield LabelledEntry(Family(data[start + FIRST - 4]), found)
        except (NetlinkError, NetlinkLostError, CodecError) as error:
            ct.refuse("connections", error)


def paced(entries: Iterable[LabelledEntry]) -> Iterator[list[LabelledEntry]]:
    """Yield batches no faster than conntrackd sends their reports. It blocks."""
    rest = iter(entries)
    while batch := list(islice(rest, MAX_BATCH)):
        yield batch
        time.sleep(BATCH_INTERVAL)


def _packed(labels: int) -> bytes:
    return _WORDS.pack(*((labels >> shift) % (1 << _WORD) for shift in range(0, _BITS, _WORD)))
