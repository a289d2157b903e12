"""Adds a label to conntrack entries; the kernel reports each such entry as a whole."""

import errno
from collections.abc import Iterator, Sequence
from struct import calcsize, pack
from typing import Final, final

from lvskeeper.core.ipvs.types import Family
from lvskeeper.kernel.conntrack import client as ct
from lvskeeper.kernel.conntrack.own_entries import flow_of, tuple_of
from lvskeeper.kernel.netlink.channel import NetlinkChannel, NetlinkError, NetlinkLostError
from lvskeeper.kernel.nft.nfnetlink import FIRST, attributes, open_netfilter_socket, request
from lvskeeper.kernel.nft.own_flows import Flow
from lvskeeper.netlink import NLM_F_ACK, NLM_F_DUMP, CodecError, attribute

MAX_BATCH: Final = 100
"""Entries of one :meth:`Label.add`; the socket must have room for as many errors."""

_LABELS, _LABELS_MASK = 22, 23
_BITS, _WORD = 128, 8 * calcsize("L")
_HARMLESS: Final = frozenset({errno.ENOENT, errno.ENOSPC})
"""The entry has ended, or it is older than the first rule with a label."""


@final
class Label:
    """One bit of ``ct label``. The methods raise :class:`OperatorError`."""

    def __init__(self, bit: int) -> None:
        place, shift = divmod(bit, _WORD)
        words = [1 << shift if word == place else 0 for word in range(_BITS // _WORD)]
        self._value: Final = pack(f"{len(words)}L", *words)
        self._channel: Final = NetlinkChannel(open_netfilter_socket)

    def close(self) -> None:
        """Close the socket."""
        self._channel.close()

    def add(self, flows: Sequence[Flow]) -> None:
        """Add the label to the entries of at least one and at most :data:`MAX_BATCH` *flows*."""
        change = attribute(_LABELS, self._value) + attribute(_LABELS_MASK, self._value)
        requests, sequence = [], 0
        for count, flow in enumerate(flows, 1):
            flags, sequence = NLM_F_ACK if count == len(flows) else 0, self._channel.sequence()
            body = tuple_of(ct.TUPLE_ORIGINAL, flow) + change
            requests.append(request(ct.CT_NEW, flags, sequence, Family.of(flow.source), body))
        try:
            errors = set(self._channel.batch(b"".join(requests), sequence).values()) - _HARMLESS
        except (NetlinkLostError, CodecError) as error:
            ct.refuse("connections", error)
        if errors:
            ct.refuse("connections", NetlinkError(min(errors)))

    def search(self) -> Iterator[Flow | None]:
        """Yield for each entry its flow, if it is an open TCP connection without the label."""
        sequence, wanted = self._channel.sequence(), int.from_bytes(self._value)
        try:
            dump = request(ct.CT_GET, NLM_F_DUMP, sequence)
            for data, start, end in self._channel.stream_parts(dump, sequence):
                entry = attributes(data, start + FIRST, end)
                has_label = int.from_bytes(entry.get(_LABELS, b"")) & wanted
                is_found = not has_label and ct.is_open(entry)
                yield flow_of(Family(data[start + FIRST - 4]), entry) if is_found else None
        except (NetlinkError, NetlinkLostError, CodecError) as error:
            ct.refuse("connections", error)
