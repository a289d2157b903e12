"""Socket calls that Python lacks: buffer sizes, timeouts, time stamps, classic BPF, disconnects."""

import socket
from collections.abc import Callable, Iterable
from functools import cache
from struct import Struct
from typing import Final
lazy import ctypes

SO_ATTACH_FILTER: Final = 26
SO_SNDBUFFORCE: Final = 32
SO_RCVBUFFORCE: Final = 33
SO_TIMESTAMPNS: Final = 35

type Instruction = tuple[int, int, int, int]
"""Operation, jumps if true and if false, operand (``struct sock_filter``)."""

LOAD, LOAD_BYTE, AND, EQUAL, JUMP, RETURN = 0x20, 0x30, 0x54, 0x15, 0x05, 0x06
MULTIPLY, COPY_TO_X, ADD_X = 0x24, 0x07, 0x0C
"""Operations of classic BPF."""
PROTOCOL, NETWORK = 0xFFFFF000, 0xFFF00000
"""Where it loads the packet's Ethernet type, and its IP header (``linux/filter.h``)."""
PACKET_TYPE, INTERFACE = 0xFFFFF004, 0xFFFFF008
"""Where it loads the packet's type, such as ``PACKET_HOST``, and the index of its link."""
ADDRESS_ENDS: Final = {4: (NETWORK + 12, NETWORK + 16), 16: (NETWORK + 20, NETWORK + 36)}
"""By the size of an address, the last four bytes of the source and of the destination."""

_UNSPECIFIED: Final = bytes(16)
"""A socket address of the family ``AF_UNSPEC``; see connect(2)."""
_INSTRUCTION: Final = Struct("@HBBI")
_PROGRAM: Final = Struct("@HP")
"""``struct sock_fprog``"""
_TIMES: Final = {8: Struct("=II"), 16: Struct("=QQ")}
"""``struct timeval`` and ``struct timespec`` by their size. A 32-bit program has either size:
that depends on the option, and on the ``time_t`` with which Python was built."""


def set_receive_buffer(receiver: socket.socket, size: int) -> None:
    """Give *receiver* a buffer of *size* bytes; without CAP_NET_ADMIN as much as is allowed."""
    _set_buffer(receiver, SO_RCVBUFFORCE, socket.SO_RCVBUF, size)


def set_send_buffer(sender: socket.socket, size: int) -> None:
    """Give *sender* a buffer of *size* bytes; without CAP_NET_ADMIN as much as is allowed."""
    _set_buffer(sender, SO_SNDBUFFORCE, socket.SO_SNDBUF, size)


def set_timeout(sock: socket.socket, option: int, seconds: float) -> None:
    """Set the kernel's own timeout *option*: ``SO_RCVTIMEO`` or ``SO_SNDTIMEO``."""
    layout = _TIMES[len(sock.getsockopt(socket.SOL_SOCKET, option, max(_TIMES)))]
    sock.setsockopt(socket.SOL_SOCKET, option, layout.pack(*divmod(round(seconds * 1e6), 10**6)))


def read_time_stamp(data: bytes) -> float:
    """Return the time of day in a control message of :data:`SO_TIMESTAMPNS`."""
    seconds, nanoseconds = _TIMES[len(data)].unpack(data)
    return float(seconds + nanoseconds / 1e9)


def attach_filter(receiver: socket.socket, program: Iterable[Instruction]) -> None:
    """Make the kernel drop packets for which *program*, in classic BPF, returns 0."""
    code = b"".join(_INSTRUCTION.pack(*instruction) for instruction in program)
    block = ctypes.create_string_buffer(code, len(code))
    value = _PROGRAM.pack(len(code) // _INSTRUCTION.size, ctypes.addressof(block))
    receiver.setsockopt(socket.SOL_SOCKET, SO_ATTACH_FILTER, value)


def _set_buffer(sock: socket.socket, force: int, plain: int, size: int) -> None:
    try:
        sock.setsockopt(socket.SOL_SOCKET, force, size)
    except PermissionError:
        sock.setsockopt(socket.SOL_SOCKET, plain, size)


def disconnect(sock: socket.SocketType) -> bool:
    """Reset the connection of *sock*, so that it can connect again; return whether that worked."""
    return not _connect()(sock.fileno(), _UNSPECIFIED, len(_UNSPECIFIED))


@cache
def _connect() -> Callable[[int, bytes, int], int]:
    return ctypes.CDLL(None).connect
