"""Reads what has come back for a SYN: a TCP segment, or an ICMP error that quotes the SYN."""

import struct
from enum import Enum
from typing import Final, NamedTuple, final

from lvskeeper.core.ipvs.segments import ACK, RST, SYN
from lvskeeper.units import Address

_TCP: Final = 6
_PORT_UNREACHABLE: Final = {1: (3, 3), 58: (1, 4)}
"""Type and code by the number of the protocol, ICMP or ICMPv6."""
_ICMP_HEADER: Final = 8


@final
class AnswerKind(Enum):
    """What a SYN has met."""

    ACCEPTED = "SYN-ACK"
    REFUSED = "RST, or ICMP port unreachable, which IPVS sends if it has no real server"
    STOPPED = "another ICMP destination unreachable, such as prohibited"


@final
class SynAnswer(NamedTuple):
    """An answer to the SYN with *sequence*."""

    kind: AnswerKind
    sender: Address
    sequence: int


def read_answer(packet: bytes) -> SynAnswer | None:
    """Return the answer in an IP *packet*; ``None`` if it cannot answer a SYN."""
    try:
        protocol, sender, payload = split_packet(packet)
        if protocol == _TCP:
            acknowledged, flags = struct.unpack_from("!8xIxB", payload)
            if not (flags & ACK and flags & (SYN | RST)):
                return None
            kind = AnswerKind.REFUSED if flags & RST else AnswerKind.ACCEPTED
            return SynAnswer(kind, sender, acknowledged - 1)
        closed = _PORT_UNREACHABLE.get(protocol)
        if closed is None or payload[0] != closed[0]:
            return None
        quoted_protocol, _, quoted = split_packet(payload[_ICMP_HEADER:])
        kind = AnswerKind.REFUSED if payload[1] == closed[1] else AnswerKind.STOPPED
        (sequence,) = struct.unpack_from("!4xI", quoted)
    except IndexError, struct.error:  # too short
        return None
    return SynAnswer(kind, sender, sequence) if quoted_protocol == _TCP else None


def split_packet(packet: bytes) -> tuple[int, Address, bytes]:
    """Return the protocol, the source and the payload of an IP *packet*."""
    if packet[0] >> 4 == 6:
        return packet[6], Address(packet[8:24]), packet[40:]
    return packet[9], Address(packet[12:16]), packet[4 * (packet[0] & 15) :]
