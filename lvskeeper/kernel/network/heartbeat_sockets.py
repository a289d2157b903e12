"""Sends and receives the heartbeats of ``watch_links``, as Ethernet frames and as UDP datagrams.

Frames need no address, route or neighbour entry, and pass every IP firewall. Datagrams are for
networks that only carry IP, as in clouds.
"""

import contextlib
import socket
from collections.abc import Iterable, Iterator
from typing import Final, final

from lvskeeper.kernel.system import sockets as bpf
from lvskeeper.kernel.system.sockets import Instruction, attach_filter
from lvskeeper.units import Address, format_address, parse_address

ETHERTYPE: Final = 0x88B5
"""IEEE 802's first number for local use."""
MAX_MESSAGES: Final = 256
"""Messages of one read; the event loop's next turn reads the rest."""
MAX_SIZE: Final = 2048

_BROADCAST: Final = b"\xff" * 6
_KIND: Final = socket.SOCK_DGRAM | socket.SOCK_NONBLOCK


@final
class FrameSocket:
    """Broadcasts on any interface, and receives on all. Raises ``OSError``."""

    def __init__(self) -> None:
        self._socket: Final = socket.socket(socket.AF_PACKET, _KIND, socket.htons(ETHERTYPE))

    def fileno(self) -> int:
        """Return the file descriptor."""
        return self._socket.fileno()

    def send(self, data: bytes, device: str) -> None:
        """Send *data*, which is too long to be padded. A failure is a lost heartbeat."""
        with contextlib.suppress(OSError):
            self._socket.sendto(data, (device, ETHERTYPE, 0, 0, _BROADCAST))

    def drain(self) -> Iterator[tuple[bytes, str]]:
        """Yield the messages that have arrived, each with its interface."""
        with contextlib.suppress(OSError):
            for _ in range(MAX_MESSAGES):
                data, (device, _, kind, *_) = self._socket.recvfrom(MAX_SIZE)
                if kind == socket.PACKET_BROADCAST:  # not that of a VLAN that this machine lacks
                    yield data, device

    def close(self) -> None:
        """Close the socket."""
        self._socket.close()


@final
class DatagramSocket:
    """UDP at *port*, for addresses of *size* bytes. Raises ``OSError``."""

    def __init__(self, size: int, port: int) -> None:
        self._size: Final = size
        self._port: Final = port
        self._socket: Final = socket.socket(
            socket.AF_INET6 if size == 16 else socket.AF_INET, _KIND
        )
        try:
            if size == 16:
                self._socket.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
            self._socket.bind(("", port))
        except OSError:
            self._socket.close()
            raise

    def fileno(self) -> int:
        """Return the file descriptor."""
        return self._socket.fileno()

    def admit(self, peers: Iterable[Address], own: Address) -> None:
        """Receive only from *peers*, or at the address *own*: clients reach the port at the VIPs.

        The last four bytes of an address stand for it.
        """
        source, destination = bpf.ADDRESS_ENDS[self._size]
        program: list[Instruction] = []
        for offset, addresses in ((source, peers), (destination, filter(None, [own]))):
            program.append((bpf.LOAD, 0, 0, offset))
            for address in addresses:
                program += (
                    (bpf.EQUAL, 0, 1, int.from_bytes(address[-4:])),
                    (bpf.RETURN, 0, 0, 0xFFFF),
                )
        attach_filter(self._socket, [*program, (bpf.RETURN, 0, 0, 0)])

    def send(self, data: bytes, peer: Address) -> None:
        """Send *data*. A failure is a lost heartbeat."""
        with contextlib.suppress(OSError):
            self._socket.sendto(data, (format_address(peer), self._port))

    def drain(self) -> Iterator[tuple[bytes, Address]]:
        """Yield the messages that have arrived, each with its source."""
        with contextlib.suppress(OSError):
            for _ in range(MAX_MESSAGES):
                data, source = self._socket.recvfrom(MAX_SIZE)
                yield data, parse_address(source[0].partition("%")[0])

    def close(self) -> None:
        """Close the socket."""
        self._socket.close()
