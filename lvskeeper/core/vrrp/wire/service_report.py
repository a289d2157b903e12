"""The message in which a director reports which tracked virtual servers it can serve.

It is a :mod:`.peer_message`. Times are ages, so the clocks need not agree. Each entry has 13 bytes:
the CRC-32 of the name; 1 if it is served; milliseconds since that changed; milliseconds since
checks confirmed it, all ones for never.
"""

from struct import Struct
from typing import Final, NamedTuple, final
from zlib import crc32

from lvskeeper.core.vrrp.wire.peer_message import SERVICE_REPORT, PeerMessage

MAX_ENTRIES: Final = 90
"""The number of entries that fit into a packet of the minimum IPv6 MTU."""

_ENTRY: Final = Struct("!I?II")
_NEVER: Final = 0xFFFF_FFFF


@final
class Entry(NamedTuple):
    """One virtual server. Ages are in seconds."""

    number: int
    """From :func:`number_of`."""
    served: bool
    changed: float
    checked: float | None


@final
class ServiceReport(NamedTuple):
    """A director's virtual servers; none if it may not take over."""

    sender: bytes
    entries: tuple[Entry, ...]


def number_of(name: str) -> int:
    """Return the number that stands for the virtual server *name*."""
    return crc32(name.encode())


def message_of(report: ServiceReport) -> PeerMessage:
    """Return *report* as a message."""
    content = b"".join(
        _ENTRY.pack(entry.number, entry.served, _millis(entry.changed), _millis(entry.checked))
        for entry in report.entries
    )
    return PeerMessage(SERVICE_REPORT, report.sender, content, len(report.entries))


def report_in(message: PeerMessage) -> ServiceReport | None:
    """Return the report in *message*; ``None`` if it has none."""
    if message.kind != SERVICE_REPORT or len(message.content) != message.entries * _ENTRY.size:
        return None
    entries = (
        Entry(number, served, changed / 1000, None if checked == _NEVER else checked / 1000)
        for number, served, changed, checked in _ENTRY.iter_unpack(message.content)
    )
    return ServiceReport(message.sender, tuple(entries))


def _millis(age: float | None) -> int:
    return _NEVER if age is None else min(max(0, round(age * 1000)), _NEVER - 1)
