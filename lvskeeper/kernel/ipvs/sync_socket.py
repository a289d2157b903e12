"""A socket that shares the multicast group and port of the kernel's IPVS sync daemon."""

import contextlib
import socket
import time
from collections.abc import Iterable, Iterator
from struct import pack
from typing import Final, final

from lvskeeper.core.ipvs.kernel_info import SyncDaemon
from lvskeeper.core.ipvs.sync_messages import GROUP, HEADER, MARK, PORT
from lvskeeper.kernel.system.sockets import attach_filter
from lvskeeper.units import format_address

MAX_MESSAGES: Final = 256
"""Maximum number of messages per read."""
SEND_INTERVAL: Final = 0.001
"""Seconds between messages of a bulk send: the peer's kernel drops them if its thread lags."""

_UDP_HEADER: Final = 8
_LOAD_WORD, _JUMP_IF_EQUAL, _RETURN = 0x20, 0x15, 0x06
_ONLY_BEATS: Final = (
    (_LOAD_WORD, 0, 0, _UDP_HEADER + HEADER.size),
    (_JUMP_IF_EQUAL, 0, 1, int.from_bytes(MARK)),
    (_RETURN, 0, 0, 0xFFFF),
    (_RETURN, 0, 0, 0),
)


def target_of(daemon: SyncDaemon) -> tuple[str, int]:
    """Return the group and the port of *daemon*."""
    return format_address(daemon.group or GROUP), daemon.port or PORT


@final
class SyncSocket:
    """Sends to the group of *daemon*; receives only :class:`Beat` messages. Raises ``OSError``.

    The messages of a *local* socket reach only this machine; other sockets reach only peers.
    """

    def __init__(self, daemon: SyncDaemon, *, local: bool = False) -> None:
        hops = 0 if local else daemon.ttl or 1
        group, index = daemon.group or GROUP, socket.if_nametoindex(daemon.interface)
        is_ipv6 = len(group) == 16
        self._target = (*target_of(daemon), 0, index) if is_ipv6 else target_of(daemon)
        family = socket.AF_INET6 if is_ipv6 else socket.AF_INET
        self._socket = made = socket.socket(family, socket.SOCK_DGRAM)
        try:
            made.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            made.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, daemon.interface.encode())
            attach_filter(made, _ONLY_BEATS)
            made.bind(self._target)
            if is_ipv6:
                made.setsockopt(
                    socket.IPPROTO_IPV6, socket.IPV6_JOIN_GROUP, group + pack("i", index)
                )
                made.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_LOOP, local)
                made.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_HOPS, hops)
            else:
                membership = group + pack("4xi", index)
                made.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, membership)
                made.setsockopt(socket.IPPROTO_IP, socket.IP_MULTICAST_LOOP, local)
                made.setsockopt(socket.IPPROTO_IP, socket.IP_MULTICAST_TTL, hops)
        except OSError:
            made.close()
            raise

    def send(self, message: bytes) -> None:
        """Send one message without blocking."""
        self._socket.sendto(message, socket.MSG_DONTWAIT, self._target)

    def send_slowly(self, messages: Iterable[bytes]) -> None:
        """Send many messages; call it in a thread."""
        for message in messages:
            self._socket.sendto(message, self._target)
            time.sleep(SEND_INTERVAL)

    def receive(self) -> Iterator[bytes]:
        """Yield the beats that wait."""
        with contextlib.suppress(BlockingIOError):
            for _ in range(MAX_MESSAGES):
                yield self._socket.recv(2048, socket.MSG_DONTWAIT)

    def close(self) -> None:
        """Close the socket."""
        self._socket.close()
