"""Keeps the conntrack entries of the daemon's own flows from eviction when the table is full.

The kernel evicts only entries that are not *assured*, and the entry of a one-way flow never is.
An assured entry without a reply still has the state ``new``, so firewalls see no difference.
"""

import errno
from itertools import islice
from typing import Final, final

from lvskeeper.core.ipvs.types import Family, Protocol
from lvskeeper.kernel.conntrack import client as ct
from lvskeeper.kernel.netlink.channel import NetlinkChannel, NetlinkError
from lvskeeper.kernel.nft.nfnetlink import FIRST, NESTED, attributes, open_netfilter_socket, request
from lvskeeper.kernel.nft.own_flows import Flow
from lvskeeper.netlink import NLM_F_ACK, NLM_F_CREATE, NLM_F_DUMP, attribute

FIRST_TIMEOUT: Final = 10
"""Seconds that a new entry waits for its first packet."""
MAX_CANDIDATES: Final = 1000
"""Entries that one eviction reads, which takes about 30 ms."""

_CONFIRMED: Final = 1 << 3
"""``IPS_CONFIRMED``."""
LASTING: Final = attribute(ct.ENTRY_STATUS, (ct.ASSURED | _CONFIRMED).to_bytes(4))
"""The status of a new entry that a full table does not evict."""


def tuple_of(kind: int, flow: Flow) -> bytes:
    """Return *flow* as the attribute *kind*."""
    family = Family.of(flow.source)
    hosts = attribute(ct.IP_SOURCE[family], flow.source)
    hosts += attribute(ct.IP_DESTINATION[family], flow.destination)
    ports = attribute(ct.PROTOCOL_NUMBER, bytes([flow.protocol]))
    for side, port in zip((ct.SOURCE_PORT, ct.DESTINATION_PORT), flow.ports, strict=False):
        ports += attribute(side, port.to_bytes(2))
    parts = attribute(ct.TUPLE_IP | NESTED, hosts) + attribute(ct.TUPLE_PROTOCOL | NESTED, ports)
    return attribute(kind | NESTED, parts)


@final
class OwnEntries:
    """Creates and protects entries. Raises :class:`OperatorError` and ``NetlinkLostError``."""

    def __init__(self) -> None:
        self._channel: Final = NetlinkChannel(open_netfilter_socket)

    def close(self) -> None:
        """Close the socket."""
        self._channel.close()

    def secure(self, flow: Flow) -> bool:
        """Make the entry of *flow* assured, or create it; return False if there is no room."""
        original, family = tuple_of(ct.TUPLE_ORIGINAL, flow), Family.of(flow.source)
        sequence = self._channel.sequence()
        try:
            message = request(ct.CT_GET, 0, sequence, family, original)
            ((data, start, end),) = self._channel.call(message, sequence)
        except NetlinkError:
            return self._create(flow, b"")
        status = int.from_bytes(attributes(data, start + FIRST, end)[ct.ENTRY_STATUS])
        if not status & ct.ASSURED:
            # If the status has changed meanwhile, the kernel refuses, and the next call retries.
            body = original + attribute(ct.ENTRY_STATUS, (status | ct.ASSURED).to_bytes(4))
            sequence = self._channel.sequence()
            self._channel.batch(request(ct.CT_NEW, NLM_F_ACK, sequence, family, body), sequence)
        return True

    def replace_other(self, flow: Flow, spared: frozenset[Flow]) -> bool:
        """Evict an entry and create one for *flow* in one send; return whether *flow* has one.

        The victim is an ended TCP connection at the start of the dump, or else the entry there that
        expires first. It is none of the flows in *spared*.
        """
        sequence = self._channel.sequence()
        dump = self._channel.stream_parts(request(ct.CT_GET, NLM_F_DUMP, sequence), sequence)
        others = []
        for data, start, end in islice(dump, MAX_CANDIDATES):
            family, entry = Family(data[start + FIRST - 4]), attributes(data, start + FIRST, end)
            if ct.has_ended(entry):
                others = [(family, entry)]
                break
            if flow_of(family, entry) not in spared:
                others.append((family, entry))
        self._channel.close()  # discard the rest of the dump
        if not others:
            return False
        family, victim = min(others, key=lambda other: other[1].get(ct.ENTRY_TIMEOUT, b""))
        identity = ct.identity_of(victim)
        return self._create(
            flow, request(ct.CT_DELETE, 0, self._channel.sequence(), family, identity)
        )

    def _create(self, flow: Flow, before: bytes) -> bool:
        body = tuple_of(ct.TUPLE_ORIGINAL, flow) + tuple_of(ct.TUPLE_REPLY, flow.reply)
        body += LASTING + attribute(ct.ENTRY_TIMEOUT, FIRST_TIMEOUT.to_bytes(4))
        sequence, family = self._channel.sequence(), Family.of(flow.source)
        message = request(ct.CT_NEW, NLM_F_ACK | NLM_F_CREATE, sequence, family, body)
        # EEXIST and EBUSY mean that a packet of the flow has created the entry first.
        return self._channel.batch(before + message, sequence).get(sequence, 0) in {
            0,
            errno.EEXIST,
            errno.EBUSY,
        }


def flow_of(family: Family, entry: dict[int, bytes]) -> Flow:
    """Return the original direction of an *entry* in a dump."""
    source, target, protocol = ct.ends_of(entry.get(ct.TUPLE_ORIGINAL, b""), family)
    ports = (source.port, target.port) if protocol in {Protocol.TCP, Protocol.UDP} else ()
    return Flow(source.address, target.address, protocol, ports)
