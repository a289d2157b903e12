"""Reads the TCP options that a real server offered, and its round trip, from a connection."""

import socket
import struct
import sys
from functools import lru_cache
from typing import Final

from lvskeeper.core.health.spec import TcpOffer

_INFO_SIZE: Final = 20
"""Bytes. Size of ``struct tcp_info`` (linux/tcp.h) up to and including ``tcpi_snd_mss``."""
_OPTIONS, _WSCALES, _SND_MSS = 5, 6, 16
_RTT: Final = 68
"""Offset of ``tcpi_rtt``, in microseconds."""
_TIMESTAMPS, _WSCALE = 1, 4
"""``TCPI_OPT_*``."""
_TIMESTAMP_ROOM: Final = 12
"""Bytes. Space of timestamps in each segment; ``tcpi_snd_mss`` excludes it."""


def read_offer(sock: socket.SocketType) -> TcpOffer | None:
    """Return the options that the peer of *sock* offered; ``None`` if *sock* is closed."""
    try:
        info = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _INFO_SIZE)
    except OSError:
        return None
    return _offer(info[_OPTIONS], info[_WSCALES], info[_SND_MSS:_INFO_SIZE])


def read_round_trip(sock: socket.SocketType) -> float:
    """Return the seconds that the handshake of *sock* took, as the kernel has measured them."""
    info = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _RTT + 4)
    return int.from_bytes(info[_RTT:], sys.byteorder) / 1e6


@lru_cache(maxsize=256)
def _offer(options: int, wscales: int, size: bytes) -> TcpOffer:
    """Return the decoded options, from a cache: most servers of a farm offer the same."""
    (mss,) = struct.unpack("=I", size)
    return TcpOffer(
        mss=mss + (_TIMESTAMP_ROOM if options & _TIMESTAMPS else 0),
        # Two bit fields share one byte: the first is the low half only on little-endian machines.
        wscale=_first_half(wscales) if options & _WSCALE else None,
    )


def _first_half(value: int) -> int:
    return value & 15 if struct.pack("=H", 1)[0] else value >> 4
