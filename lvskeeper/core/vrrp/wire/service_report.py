"""The message in which a director reports which tracked virtual servers it can serve.

It travels like an advert, so firewalls need no other rule. Its VRID is 0, so other programs and
older versions ignore it. Times are ages, so the clocks need not agree.

    byte 0      VRRP version, and type 2
    1           0
    2           VRID of the instance
    3           number of entries
    4 to 7      time of day, in seconds
    8 to 15     the sender: a random number, because routers may share a source address
    13 each     CRC-32 of the name; 1 if it is served; milliseconds since that changed; milliseconds
                since checks confirmed it, all ones for never
    last 16     HMAC-SHA256 with the instance's key or password, cut
"""

import hmac
from collections.abc import Iterable
from struct import Struct
from typing import Final, NamedTuple, final
from zlib import crc32

from lvskeeper.core.vrrp.wire.auth_hmac import MAC_SIZE, HmacMode, ReplayMode
from lvskeeper.core.vrrp.wire.packet import NO_VRID
from lvskeeper.core.vrrp.wire.validate import Received, Rules, is_from_peer

KIND: Final = 2
SENDER_SIZE: Final = 8
MAX_ENTRIES: Final = 90
"""The number of entries that fit into a packet of the minimum IPv6 MTU."""

_HEADER: Final = Struct("!BBBBI8s")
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
class Report(NamedTuple):
    """A director's virtual servers; none if it may not take over."""

    sender: bytes
    entries: tuple[Entry, ...]


def number_of(name: str) -> int:
    """Return the number that stands for the virtual server *name*."""
    return crc32(name.encode())


def vrid_of(received: Received) -> int:
    """Return the VRID of the instance that a report is for."""
    return received.message.data[2]


def encode(report: Report, rules: Rules, wall: float) -> bytes:
    """Return the IP payload of *report* for an instance with *rules*."""
    first, count = rules.version << 4 | KIND, len(report.entries)
    head = _HEADER.pack(first, NO_VRID, rules.vrid, count, int(wall) & _NEVER, report.sender)
    body = head + b"".join(
        _ENTRY.pack(entry.number, entry.served, _millis(entry.changed), _millis(entry.checked))
        for entry in report.entries
    )
    keys = rules.hmac
    key = keys.secret(keys.active) if keys is not None and keys.signs else rules.auth.secret
    return body + _mac(key or b"", body)


def decode(received: Received, rules: Rules, wall: float) -> Report | None:
    """Return the report in *received*; ``None`` unless a peer of the instance has sent it."""
    message = received.message
    size = _HEADER.size + message.count * _ENTRY.size
    if message.kind != KIND or len(message.data) != size + MAC_SIZE:
        return None
    body, mac = message.data[:size], message.data[size:]
    _, _, vrid, _, sent, sender = _HEADER.unpack_from(body)
    keys = rules.hmac
    timed = keys is not None and keys.anti_replay is ReplayMode.TIME
    if (
        vrid != rules.vrid
        or not is_from_peer(received, rules)
        or not any(hmac.compare_digest(_mac(key, body), mac) for key in _accepted_keys(rules))
        or (keys is not None and timed and abs(sent - int(wall) % 2**32) > keys.window)
    ):
        return None
    entries = (
        Entry(number, served, changed / 1000, None if checked == _NEVER else checked / 1000)
        for number, served, changed, checked in _ENTRY.iter_unpack(body[_HEADER.size :])
    )
    return Report(sender, tuple(entries))


def _accepted_keys(rules: Rules) -> Iterable[bytes]:
    keys = rules.hmac
    if keys is None:
        return (rules.auth.secret,)
    unsigned = () if keys.mode is HmacMode.ENFORCE else (b"",)
    return (*(key.secret for key in keys.keys), *unsigned)


def _mac(key: bytes, body: bytes) -> bytes:
    return hmac.digest(key, body, "sha256")[:MAC_SIZE]


def _millis(age: float | None) -> int:
    return _NEVER if age is None else min(max(0, round(age * 1000)), _NEVER - 1)
