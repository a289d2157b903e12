"""The router's and the IPVS process's end of the connection to the bfd role."""

import os
import socket
from asyncio import AbstractEventLoop
from collections.abc import Callable
from typing import Final, final

import msgspec

from lvskeeper.daemon.ipc.bfd import (
    FindOverdue,
    FromBfd,
    MasterChanged,
    Overdue,
    SessionChanged,
    Started,
    VrrpSessions,
)
from lvskeeper.daemon.ipc.state_socket import StateSocket


@final
class BfdClient:
    """Passes each status of a session to *on_change*, and requests sessions for VRRP.

    *on_change* may get the same status again.
    """

    def __init__(
        self,
        loop: AbstractEventLoop,
        end: socket.socket,
        on_change: Callable[[SessionChanged | MasterChanged], None],
    ) -> None:
        self._on_change: Final = on_change
        self._sessions = VrrpSessions()
        self.overdue = Overdue({})
        """The last answer to :meth:`find_overdue`."""
        self._decoder: msgspec.json.Decoder[FromBfd] = msgspec.json.Decoder(FromBfd)
        self._socket: Final = StateSocket(loop, end, self._receive)
        self._socket.send(Started, msgspec.json.encode(Started(os.getpid())))

    def request(self, sessions: VrrpSessions) -> None:
        """Replace the requested sessions with *sessions*; do nothing if they are unchanged."""
        if sessions != self._sessions:
            self._sessions = sessions
            self._send()

    def find_overdue(self) -> None:
        """Ask which sessions have missed a packet."""
        self._socket.send(FindOverdue, msgspec.json.encode(FindOverdue()))

    def close(self) -> None:
        """Stop receiving changes."""
        self._socket.close()

    def _send(self) -> None:
        self._socket.send(VrrpSessions, msgspec.json.encode(self._sessions))

    def _receive(self, packet: bytes) -> None:
        message = self._decoder.decode(packet)
        if isinstance(message, Started):
            self._send()
        elif isinstance(message, Overdue):
            self.overdue = message
        else:
            self._on_change(message)
