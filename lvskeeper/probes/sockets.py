"""Sockets of probes: non-blocking, with the source address, port, device and mark of a check.

They are closed normally (FIN), as in keepalived. A reset (``SO_LINGER`` 0) would save the director
a TIME_WAIT entry per probe, but every server would log a broken connection.
``net.ipv4.tcp_max_tw_buckets`` limits these entries. Only a check with its own source port resets,
because the entry would block the next probe from this port.
"""

import contextlib
import errno
import socket
import struct
from typing import Final

from lvskeeper.core.health.spec import ANYWHERE, Phase, Source
from lvskeeper.kernel.system.descriptors import out_of_reserve
from lvskeeper.kernel.system.namespace import ipvs_is_separate, outside_ipvs
from lvskeeper.probes.errors import ProbeError, describe_os_error
from lvskeeper.units import Address, format_address

_IP_BIND_ADDRESS_NO_PORT: Final = 24
"""From linux/in.h; also applies to IPv6."""
RESET: Final = struct.pack("ii", 1, 0)
"""``struct linger``: on, no time."""


def family_of(address: Address) -> socket.AddressFamily:
    """Return the family of *address*."""
    return socket.AF_INET if len(address) == 4 else socket.AF_INET6


def endpoint(address: Address, port: int) -> tuple[str, int]:
    """Return *address* and *port* in the form of the socket module."""
    return socket.inet_ntop(family_of(address), address), port


def open_socket(
    to: Address, source: Source, kind: socket.SocketKind, protocol: int = 0
) -> socket.SocketType:
    """Return a socket for the family of *to*, configured according to *source*.

    Raises :class:`ProbeError` with ``INTERNAL`` if that fails, because the server is not the cause.
    """
    family = family_of(to)
    kind_and_flags = kind | socket.SOCK_NONBLOCK
    try:
        if ipvs_is_separate():
            with outside_ipvs():
                sock = socket.SocketType(family, kind_and_flags, protocol)
        else:
            sock = socket.SocketType(family, kind_and_flags, protocol)
    except OSError as error:
        raise ProbeError(Phase.INTERNAL, describe_os_error(error), error.errno or 0) from error
    sock = out_of_reserve(sock)
    if source is ANYWHERE:
        return sock  # the usual case
    try:
        _prepare(sock, source, family, kind)
    except OSError as error:
        sock.close()
        raise ProbeError(Phase.INTERNAL, _explain(source, error)) from error
    return sock


def _prepare(sock: socket.SocketType, source: Source, family: int, kind: socket.SocketKind) -> None:
    if source.interface:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, source.interface.encode())
    if source.mark:
        # As a number, Python would accept only 31 bits.
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, struct.pack("=I", source.mark))
    if source.address is None and not source.port and not source.own_port:
        return
    if source.port:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if kind is socket.SOCK_STREAM:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET)
    elif kind is socket.SOCK_STREAM and not source.own_port:
        # Choose the port only when connecting: one port can then serve several servers.
        with contextlib.suppress(OSError):  # kernels before 4.2 choose it now
            sock.setsockopt(socket.IPPROTO_IP, _IP_BIND_ADDRESS_NO_PORT, 1)
    local = source.address or Address(bytes(4 if family == socket.AF_INET else 16))
    sock.bind(endpoint(local, source.port))


def _explain(source: Source, error: OSError) -> str:
    if error.errno == errno.EADDRNOTAVAIL and source.address is not None:
        return f"this machine does not have the address {format_address(source.address)} (bindto)"
    parts = []
    if source.address is not None:
        parts.append(format_address(source.address))
    if source.port:
        parts.append(f"port {source.port}")
    if source.interface:
        parts.append(source.interface)
    if source.mark:
        parts.append(f"mark {source.mark}")
    text = describe_os_error(error)
    return f"from {', '.join(parts)}: {text}" if parts else text
