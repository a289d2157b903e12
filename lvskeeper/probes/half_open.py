"""Probes that send a SYN, and a reset after the SYN-ACK, so the server's program sees nothing."""

import socket
from collections.abc import Hashable
from time import monotonic
from typing import Final, final

from lvskeeper.core.health.spec import ANYWHERE, CheckSpec, Phase, Source
from lvskeeper.kernel.system.sockets import disconnect
from lvskeeper.probes.engine import FAILED, MAX_BEGINS, Engine
from lvskeeper.probes.sockets import RESET, open_socket
from lvskeeper.probes.stream import ConnectedFlow
from lvskeeper.probes.tcp_options import read_offer, read_round_trip
from lvskeeper.units import Address

MAX_SPARE: Final = MAX_BEGINS
"""The limit of unconnected sockets for each address family."""


@final
class HalfOpenSockets:
    """Sockets that delay the handshake's last ACK by 200 ms, and send a reset when they close.

    To make and close a socket costs a third of a probe, so the next probes use it again.
    """

    def __init__(self) -> None:
        self._spare: Final[dict[int, list[socket.SocketType]]] = {4: [], 16: []}
        """By the length of an address."""

    def take(self, to: Address, source: Source) -> socket.SocketType:
        """Return a socket for a connection from *source* to the address *to*."""
        if source is ANYWHERE and (spare := self._spare[len(to)]):
            return spare.pop()
        sock = open_socket(to, source, socket.SOCK_STREAM)
        # Unlike TCP_QUICKACK 0, which delays the same ACK, this option outlives a connection.
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_DEFER_ACCEPT, 1)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET)
        return sock

    def give_back(self, sock: socket.SocketType, to: Address, source: Source) -> None:
        """Reset the connection of *sock*, which :meth:`take` has returned for these arguments."""
        spare = self._spare[len(to)]
        if source is ANYWHERE and len(spare) < MAX_SPARE and disconnect(sock):
            spare.append(sock)
        else:
            sock.close()

    def close(self) -> None:
        """Close all spare sockets."""
        for spare in self._spare.values():
            while spare:
                spare.pop().close()


class HalfOpenFlow(ConnectedFlow):
    """One probe. If it reads the server's TCP options, its duration is the round-trip time."""

    __slots__ = ("_sockets", "_spec")

    def __init__(
        self, engine: Engine, key: Hashable, spec: CheckSpec, sockets: HalfOpenSockets
    ) -> None:
        super().__init__(engine, key)
        self._spec = spec
        self._sockets = sockets

    def _begin(self) -> None:
        spec = self._spec
        self._engine.limit(self, spec.connect_timeout)
        self._connect(self._sockets.take(spec.address, spec.source), spec.address, spec.port)

    def ready(self, mask: int) -> None:
        """Continue the probe; *mask* says what the socket is ready for."""
        sock, spec = self._sock, self._spec
        assert sock is not None
        if mask & FAILED:
            self._raise_error(sock)
        if self._engine.reads_offers:
            self.offer = read_offer(sock)
            self._started = monotonic() - read_round_trip(sock)
        self._engine.release(self)
        self._sock = None
        self._sockets.give_back(sock, spec.address, spec.source)
        self.end(Phase.DONE)
