"""Read-only access to IPVS: commands that would change anything are not sent."""

from typing import Final, final

from lvskeeper.core.ipvs.codec.encode import Command
from lvskeeper.core.ipvs.codec.family import GENL_ID_CTRL
from lvskeeper.kernel.netlink.channel import NetlinkSocket, SocketFactory, open_socket
from lvskeeper.netlink import messages

_READS: Final = frozenset(
    {
        Command.GET_SERVICE, Command.GET_DEST, Command.GET_DAEMON, Command.GET_CONFIG,
        Command.GET_INFO, Command.GET_LADDR,
    }
)  # fmt: skip
_COMMAND_AT: Final = 16
"""Offset of the command in ``struct genlmsghdr``, after the netlink header (``nlmsghdr``)."""


@final
class ReadingSocket:
    """A generic netlink socket that only sends read commands to IPVS."""

    def __init__(self, factory: SocketFactory = open_socket) -> None:
        self._socket: NetlinkSocket = factory()

    def send(self, data: bytes, /) -> None:
        """Send requests. Raises ``RuntimeError``, and sends nothing, if one would change IPVS."""
        for kind, _, start, _ in messages(data):
            if kind != GENL_ID_CTRL and data[start + _COMMAND_AT] not in _READS:
                raise RuntimeError("a command that changes IPVS on a read-only connection")
        self._socket.send(data)

    def recv(self) -> bytes:
        """Return the next datagram."""
        return self._socket.recv()

    def close(self) -> None:
        """Close the socket."""
        self._socket.close()
