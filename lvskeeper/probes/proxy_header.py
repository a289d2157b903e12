"""The header of the PROXY protocol, version 2, for the director's own connections."""

import socket
from typing import Final

SIGNATURE: Final = b"\r\n\r\n\0\r\nQUIT\n"
_PROXY: Final = b"\x21"
"""Apache 2.4.62 and others refuse the command LOCAL, which is meant for checks."""
_TCP: Final[dict[int, bytes]] = {socket.AF_INET: b"\x11", socket.AF_INET6: b"\x21"}


def header_for(sock: socket.SocketType) -> bytes:
    """Return the header with both ends of the connected *sock*. Raises ``OSError``."""
    ends = sock.getsockname(), sock.getpeername()
    body = b"".join(socket.inet_pton(sock.family, end[0].partition("%")[0]) for end in ends)
    body += b"".join(end[1].to_bytes(2) for end in ends)
    return SIGNATURE + _PROXY + _TCP[sock.family] + len(body).to_bytes(2) + body
