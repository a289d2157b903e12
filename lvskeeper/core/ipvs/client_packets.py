"""Builds a client's first packet to a VIP, and reads the reply of a real server with DR or TUN."""

from struct import error, pack, unpack_from
from typing import Final, NamedTuple

from lvskeeper.checksum import internet_sum
from lvskeeper.core.ipvs.segments import SYN, ip_packet, with_ip_checksum
from lvskeeper.core.ipvs.syn_answers import split_packet
from lvskeeper.core.ipvs.types import DestKey, Protocol, TunnelType
from lvskeeper.units import Address

_MSS: Final = pack("!BBH", 2, 4, 1220)
"""Some firewalls drop a SYN without this option."""
_IN_IP: Final = {4: 4, 6: 41}
_ETHERTYPES: Final = {4: 0x0800, 6: 0x86DD}
_GRE: Final = 47
_CHECKSUM: Final = 1
"""``IP_VS_TUNNEL_ENCAP_FLAG_CSUM``."""


class Reply(NamedTuple):
    """A TCP segment or a UDP datagram."""

    protocol: int
    source: DestKey
    target: DestKey
    flags: int


def syn(source: DestKey, target: DestKey, sequence: int) -> bytes:
    """Return the IP packet of a SYN."""
    head = pack("!HHIIBBH", source.port, target.port, sequence, 0, 6 << 4, SYN, 0xFFFF)
    return _packet(source, target, Protocol.TCP, head, bytes(2) + _MSS)


def datagram(source: DestKey, target: DestKey, payload: bytes) -> bytes:
    """Return the IP packet of a UDP datagram."""
    head = pack("!HHH", source.port, target.port, 8 + len(payload))
    return _packet(source, target, Protocol.UDP, head, payload)


def _packet(source: DestKey, target: DestKey, protocol: int, head: bytes, rest: bytes) -> bytes:
    """Return a packet with its checksum between *head* and *rest*."""
    pseudo = source.address + target.address + pack("!II", len(head) + 2 + len(rest), protocol)
    checksum = 0xFFFF - internet_sum(pseudo + head + rest) or 0xFFFF
    segment = head + pack("!H", checksum) + rest
    return with_ip_checksum(ip_packet(source.address, target.address, segment, protocol))


def in_tunnel(packet: bytes, kind: TunnelType, flags: int) -> tuple[int, bytes]:
    """Return the outer protocol for *packet*, and what follows the outer IP or UDP header."""
    version = packet[0] >> 4
    if kind is TunnelType.IPIP:
        return _IN_IP[version], packet
    if kind is TunnelType.GUE:
        return Protocol.UDP, bytes((0, _IN_IP[version], 0, 0)) + packet
    if not flags & _CHECKSUM:
        return _GRE, pack("!HH", 0, _ETHERTYPES[version]) + packet
    head = pack("!HH", 0x8000, _ETHERTYPES[version])
    checksum = 0xFFFF - internet_sum(head + packet)
    return _GRE, head + pack("!HH", checksum, 0) + packet


def read_reply(packet: bytes) -> Reply | None:
    """Return the reply in an IP *packet*; ``None`` if it is too short."""
    try:
        protocol, sender, payload = split_packet(packet)
        source, target = unpack_from("!HH", payload)
        flags = payload[13] if protocol == Protocol.TCP else 0
    except IndexError, error:
        return None
    receiver = Address(packet[24:40] if len(sender) == 16 else packet[16:20])
    return Reply(protocol, DestKey(sender, source), DestKey(receiver, target), flags)
