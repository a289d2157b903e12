"""Builds TCP segments without data, which the director sends past its own TCP."""

from struct import pack
from typing import Final

from lvskeeper.checksum import internet_sum
from lvskeeper.core.ipvs.types import DestKey
from lvskeeper.units import Address

FIN: Final = 0x01
SYN: Final = 0x02
RST: Final = 0x04
ACK: Final = 0x10
_TCP: Final = 6


def bare_segment(source: DestKey, target: DestKey, flags: int, sequence: int = 0) -> bytes:
    """Return the IP packet of a segment from *source* to *target*."""
    head = pack("!HHIIBB", source.port, target.port, sequence, 0, 5 << 4, flags)
    size = len(head) + 6
    pseudo = source.address + target.address + pack("!II", size, _TCP)
    checksum = 0xFFFF - internet_sum(pseudo + head + bytes(6))
    return ip_packet(source.address, target.address, head + pack("!HHH", 0, checksum, 0))


def ip_packet(source: Address, target: Address, segment: bytes, protocol: int = _TCP) -> bytes:
    """Return *segment* with an IP header, for a raw socket."""
    if len(source) == 16:
        return pack("!IHBB", 6 << 28, len(segment), protocol, 64) + source + target + segment
    # The kernel sets the checksum, the length and the identification (raw(7)).
    head = pack("!BBHHHBBH", 0x45, 0, 20 + len(segment), 0, 0x4000, 64, protocol, 0)
    return head + source + target + segment


def with_ip_checksum(packet: bytes) -> bytes:
    """Return a packet of :func:`ip_packet` for a packet socket, where the kernel sets nothing."""
    if packet[0] >> 4 == 6:
        return packet
    return packet[:10] + pack("!H", 0xFFFF - internet_sum(packet[:20])) + packet[12:]
