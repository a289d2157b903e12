"""Connects to snmpd's AgentX socket, which is named in net-snmp's way."""

import socket
from typing import Final

from lvskeeper.kernel.system.sockets import set_timeout

PORT: Final = 705
SOCKET_TIMEOUT: Final = 3
"""Seconds for a connection, and for each write."""
_KINDS: Final = {"tcp": socket.SOCK_STREAM, "udp": socket.SOCK_DGRAM}


def connect(name: str) -> socket.socket:
    """Return a connection to ``[unix:]PATH`` or ``[tcp:|udp:][HOST][:PORT]``; raise ``OSError``."""
    if name.lower().startswith("unix:") or name.startswith("/"):
        path = name if name.startswith("/") else name[len("unix:") :]
        return _connect(socket.socket(socket.AF_UNIX), path)
    kind, host, port = read_endpoint(name)
    try:
        found = socket.getaddrinfo(host, port, type=kind)
    except UnicodeError as error:
        raise OSError(f"'{host}' is no host name") from error
    family, _, _, _, address = min(found, key=lambda candidate: candidate[0] != socket.AF_INET)
    made = socket.socket(family, kind)
    if kind == socket.SOCK_STREAM:
        made.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return _connect(made, address)


def read_endpoint(name: str) -> tuple[socket.SocketKind, str, str]:
    """Return the kind of socket, the host and the port of *name*."""
    prefix, _, rest = name.partition(":")
    kind = _KINDS.get(prefix.lower().removesuffix("6").removesuffix("v").removesuffix("ip"))
    rest = name if kind is None else rest
    host, _, port = rest.rpartition(":")
    if not port.isdecimal():
        host, port = rest, str(PORT)
    return kind or socket.SOCK_STREAM, host.strip("[]") or "localhost", port


def _connect(made: socket.socket, address: str | tuple[object, ...]) -> socket.socket:
    # Not settimeout(), which adds a system call to each read and write of a walk
    set_timeout(made, socket.SO_SNDTIMEO, SOCKET_TIMEOUT)
    try:
        made.connect(address)
    except OSError:
        made.close()
        raise
    return made
