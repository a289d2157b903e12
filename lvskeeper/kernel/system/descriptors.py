"""Keeps low descriptors free: libnftables uses select(), and aborts the process at a high one."""

import fcntl
import os
import socket
from typing import Final

MAX_SELECTABLE: Final = 1024
"""``FD_SETSIZE``."""
FIRST_RESERVED: Final = 896
"""Descriptors from here to ``FD_SETSIZE`` are reserved; see :func:`out_of_reserve`."""
_MARGIN: Final = 32
"""Descriptors that other threads may open meanwhile."""


def out_of_reserve(sock: socket.SocketType) -> socket.SocketType:
    """Return *sock*; if its descriptor is a reserved one, close it and return a copy."""
    if not FIRST_RESERVED <= sock.fileno() < MAX_SELECTABLE:
        return sock
    try:
        number = fcntl.fcntl(sock, fcntl.F_DUPFD_CLOEXEC, MAX_SELECTABLE)
    except OSError:  # the limit on open files may allow no higher descriptor
        return sock
    copy = socket.SocketType(sock.family, sock.type | socket.SOCK_NONBLOCK, sock.proto, number)
    sock.close()
    return copy


def has_low_descriptor() -> bool:
    """Return whether select() can take the next descriptor of this process."""
    try:
        number = os.open("/", os.O_PATH)
    except OSError:
        return False
    os.close(number)
    return number < MAX_SELECTABLE - _MARGIN
