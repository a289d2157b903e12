"""The frame of the messages that only lvskeepers exchange.

They travel like adverts, so firewalls need no other rule. Their VRID is 0, so other programs
ignore them.

    byte 0      VRRP version, and the type of the message
    1           0
    2           VRID of the instance
    3           number of entries, if the type has any
    4 and 5     0
    6 and 7     the checksum, as in an advert
    8 to 11     time of day, in seconds
    12 to 19    the sender: a random number, because routers may share a source address
    then        the content
    last 16     HMAC-SHA256 of all but the bytes 4 to 7, with the instance's key or password, cut
"""

import hmac
from collections.abc import Iterable
from struct import Struct
from typing import Final, NamedTuple, final

from lvskeeper.core.vrrp.wire.auth_hmac import MAC_SIZE, HmacMode, ReplayMode
from lvskeeper.core.vrrp.wire.packet import NO_VRID
from lvskeeper.core.vrrp.wire.validate import Received, Rules, is_from_peer

SERVICE_REPORT, QUESTION, ANSWER = 5, 6, 7
"""The types. Type 1 is the advert."""
SENDER_SIZE: Final = 8

_UNSUMMED_REPORT: Final = 2
"""The type of a service report from 1.0.0, whose frame lacks the bytes 4 to 7."""
_HEADER: Final = Struct("!BBBBI8s")
_GAP: Final = slice(4, 8)


@final
class PeerMessage(NamedTuple):
    """One message."""

    kind: int
    sender: bytes
    content: bytes
    entries: int = 0


def vrid_of(received: Received) -> int:
    """Return the VRID of the instance that a message is for."""
    return received.message.data[2]


def seal(message: PeerMessage, rules: Rules, wall: float) -> bytes:
    """Return the IP payload of *message* for an instance with *rules*, without its checksum."""
    first, sent = rules.version << 4 | message.kind, int(wall) % 2**32
    head = _HEADER.pack(first, NO_VRID, rules.vrid, message.entries, sent, message.sender)
    keys = rules.hmac
    key = keys.secret(keys.active) if keys is not None and keys.signs else rules.auth.secret
    data = head + message.content + _mac(key or b"", head + message.content)
    return data[: _GAP.start] + bytes(4) + data[_GAP.start :]


def unseal(received: Received, rules: Rules, wall: float) -> PeerMessage | None:
    """Return the message in *received*; ``None`` unless a peer of the instance has sent it."""
    data, kind = received.message.data, received.message.kind
    if kind == _UNSUMMED_REPORT:
        kind = SERVICE_REPORT
    else:
        data = data[: _GAP.start] + data[_GAP.stop :]
    body, mac = data[:-MAC_SIZE], data[-MAC_SIZE:]
    if len(body) < _HEADER.size:
        return None
    _, _, vrid, entries, sent, sender = _HEADER.unpack_from(body)
    keys = rules.hmac
    timed = keys is not None and keys.anti_replay is ReplayMode.TIME
    if (
        vrid != rules.vrid
        or not is_from_peer(received, rules)
        or not any(hmac.compare_digest(_mac(key, body), mac) for key in _accepted_keys(rules))
        or (keys is not None and timed and abs(sent - int(wall) % 2**32) > keys.window)
    ):
        return None
    return PeerMessage(kind, sender, body[_HEADER.size :], entries)


def _accepted_keys(rules: Rules) -> Iterable[bytes]:
    keys = rules.hmac
    if keys is None:
        return (rules.auth.secret,)
    unsigned = () if keys.mode is HmacMode.ENFORCE else (b"",)
    return (*(key.secret for key in keys.keys), *unsigned)


def _mac(key: bytes, body: bytes) -> bytes:
    return hmac.digest(key, body, "sha256")[:MAC_SIZE]
