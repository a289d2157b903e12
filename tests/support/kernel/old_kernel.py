"""Runs Python as on an older Linux: ``python old_kernel.py ARGUMENTS OF PYTHON``.

What came after Linux 3.10 fails as there, and so do some features that Linux 2.6.32 lacks, from
which the FULLNAT kernels were made. A seccomp filter refuses system calls and options. A second
process answers for what a filter cannot see: it hides paths in ``/proc``, and has the kernel refuse
rtnetlink requests with attributes that Linux 2.6.32 does not know. It also hides the vDSO, in which
the C library would read the clock without a system call.
"""

import ctypes
import errno
import os
import platform
import select
import signal
import socket
import struct
import sys
from pathlib import Path
from typing import Final

SUPPORTED: Final = platform.machine() == "x86_64"
"""The numbers of system calls below fit this processor."""

FIRST_NEW: Final = 314
"""The first system call that came after Linux 3.10."""
STAT, LSTAT, SOCKET, SENDTO, SETSOCKOPT, GETSOCKOPT = 4, 6, 41, 44, 54, 55
READLINK, PRCTL, CLOCK_GETTIME, OPENAT, NEWFSTATAT, READLINKAT = 89, 157, 228, 257, 262, 267
PATH_AT: Final = {STAT: 0, LSTAT: 0, READLINK: 0, OPENAT: 1, NEWFSTATAT: 1, READLINKAT: 1}
"""Which argument is the path."""
HIDDEN: Final = (b"/ns/net", b"/proc/thread-self", b"/ns")

REFUSED: Final = (
    (PRCTL, {0: 47}, errno.EINVAL),  # PR_CAP_AMBIENT, 4.3
    (CLOCK_GETTIME, {0: 7}, errno.EINVAL),  # CLOCK_BOOTTIME, 2.6.39
    (GETSOCKOPT, {1: 1, 2: 25}, errno.ENOPROTOOPT),  # SO_BINDTODEVICE, 3.8
    (SETSOCKOPT, {1: 0, 2: 24}, errno.ENOPROTOOPT),  # IP_BIND_ADDRESS_NO_PORT, 4.2
    (SETSOCKOPT, {1: 270, 2: 10}, errno.ENOPROTOOPT),  # NETLINK_CAP_ACK, 4.3
    (SETSOCKOPT, {1: 270, 2: 12}, errno.ENOPROTOOPT),  # NETLINK_GET_STRICT_CHK, 4.20
    *(
        (SOCKET, {0: family, 1: socket.SOCK_DGRAM | flags, 2: protocol}, errno.EPROTONOSUPPORT)
        for family, protocol in ((socket.AF_INET, 1), (socket.AF_INET6, 58))  # ping, 3.0 and 3.11
        for flags in (0, socket.SOCK_NONBLOCK, socket.SOCK_CLOEXEC | socket.SOCK_NONBLOCK)
    ),
)
"""System calls, the arguments that are refused, and the error."""

ALLOW, NOTIFY, FAIL = 0x7FFF0000, 0x7FC00000, 0x00050000
LOAD, EQUAL, AT_LEAST, RETURN = 0x20, 0x15, 0x35, 0x06
SECCOMP, PIDFD_OPEN, PIDFD_GETFD = 317, 434, 438
RECEIVE, ANSWER = 0xC0502100, 0xC0182101
NOTICE: Final = struct.Struct("=QIIiIQ6Q")
REPLY: Final = struct.Struct("=QqiI")
GO_ON: Final = 1

SEIZE, GETREGS, CONTINUE, DETACH, TRACE_EXEC = 0x4206, 12, 7, 17, 0x10
STACK_POINTER: Final = 19
VDSO: Final = 33

KNOWN: Final = {16: (16, 20), 20: (8, 7), 24: (12, 15), 32: (12, 16)}
"""By the first request about links, addresses, routes and rules: the length of its header, and the
greatest attribute that Linux 2.6.32 knows.
"""
LISTING: Final = 0x300
"""Flags of a request for a list, whose attributes old kernels do not read."""
INVALID: Final = (20, struct.pack("=BB10x", 2, 255))
"""Request for an IPv4 address with an impossible prefix length."""

libc = ctypes.CDLL(None, use_errno=True)
libc.syscall.restype = ctypes.c_long
libc.ptrace.argtypes = (ctypes.c_long, ctypes.c_long, ctypes.c_void_p, ctypes.c_void_p)


def checked(result: int) -> int:
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result


def program() -> bytes:
    """Return the filter, in classic BPF."""
    code: list[tuple[int, int, int, int]] = []
    for call, arguments, error in REFUSED:
        tests = [(0, call), *((16 + 8 * place, value) for place, value in arguments.items())]
        for number, (offset, value) in enumerate(tests):
            rest = 2 * (len(tests) - number - 1) + 1
            code += [(LOAD, 0, 0, offset), (EQUAL, 0, rest, value)]
        code.append((RETURN, 0, 0, FAIL | error))
    code.append((LOAD, 0, 0, 0))
    code += [(AT_LEAST, 0, 1, FIRST_NEW), (RETURN, 0, 0, FAIL | errno.ENOSYS)]
    for call in (*PATH_AT, SENDTO):
        code += [(EQUAL, 0, 1, call), (RETURN, 0, 0, NOTIFY)]
    code.append((RETURN, 0, 0, ALLOW))
    return b"".join(struct.pack("@HBBI", *one) for one in code)


def install() -> int:
    """Filter this process and what it starts; return the descriptor that reports its calls."""
    code = ctypes.create_string_buffer(program())
    block = struct.pack("@HP", (len(code) - 1) // 8, ctypes.addressof(code))
    return checked(libc.syscall(SECCOMP, 1, 8, ctypes.c_char_p(block)))


def hide_vdso(process: int) -> None:
    """Wait until *process* executes a program, and change the type of the entry for the vDSO."""
    assert os.waitpid(process, 0x40000000)[1] >> 8 == signal.SIGTRAP | 4 << 8
    registers = (ctypes.c_ulonglong * 27)()
    checked(libc.ptrace(GETREGS, process, None, ctypes.addressof(registers)))
    with Path(f"/proc/{process}/mem").open("r+b", buffering=0) as memory:
        at = registers[STACK_POINTER]

        def word() -> int:
            nonlocal at
            memory.seek(at)
            at += 8
            return int(struct.unpack("=Q", memory.read(8))[0])

        for _ in range(word() + 1):  # arguments
            word()
        while word():  # environment
            pass
        while kind := word():
            if kind == VDSO:
                memory.seek(at - 8)
                memory.write(struct.pack("=Q", 1))
            word()
    checked(libc.ptrace(DETACH, process, None, None))


def judge(process: int, call: int, arguments: tuple[int, ...]) -> int:
    """Return the error that a reported call gets, 0 to let it go on."""
    with Path(f"/proc/{process}/mem").open("r+b", buffering=0) as memory:
        if call == SENDTO:
            if is_route_socket(process, arguments[0]):
                memory.seek(arguments[1])
                data = memory.read(arguments[2])
                memory.seek(arguments[1])
                memory.write(spoil_unknown(data))
            return 0
        memory.seek(arguments[PATH_AT[call]])
        path = memory.read(64).partition(b"\0")[0]
    hidden = path.startswith(b"/proc/") and (path.endswith(HIDDEN) or path.startswith(HIDDEN[1]))
    return errno.ENOENT if hidden else 0


def is_route_socket(process: int, descriptor: int) -> bool:
    """Return whether a descriptor of *process* is an rtnetlink socket."""
    inode = Path(f"/proc/{process}/fd/{descriptor}").readlink().name.strip("socket:[]")
    sockets = Path(f"/proc/{process}/net/netlink").read_text(encoding="ascii").splitlines()
    return any(line.split()[1] == "0" and line.split()[-1] == inode for line in sockets[1:])


def spoil_unknown(requests: bytes) -> bytes:
    """Make the requests invalid that have an attribute unknown to Linux 2.6.32.

    A kernel before 3.10 refuses them with the same error, ``EINVAL``.
    """
    data = bytearray(requests)
    at = 0
    while at + 16 <= len(data):
        length, kind, flags = struct.unpack_from("=IHH", data, at)
        if kind & ~3 in KNOWN and not (kind & 3 == 2 and flags & LISTING):
            header, most = KNOWN[kind & ~3]
            inner = at + 16 + header
            while inner + 4 <= at + length:
                step, attribute = struct.unpack_from("=HH", data, inner)
                if attribute > most:
                    struct.pack_into("=H", data, at + 4, INVALID[0])
                    data[at + 16 : at + 28] = INVALID[1]
                inner += max(4, step + 3 & ~3)
        at += max(16, length + 3 & ~3)
    return bytes(data)


def answer_for(process: int, ready: int, go: int) -> None:
    """Answer the calls of *process* and of all that it starts, until the last has ended."""
    os.read(ready, 1)  # a signal about its child would stop the process once it is traced
    checked(libc.ptrace(SEIZE, process, None, TRACE_EXEC))
    os.write(go, b"1")
    number = int(os.read(ready, 16))
    handle = checked(libc.syscall(PIDFD_OPEN, process, 0))
    reports = checked(libc.syscall(PIDFD_GETFD, handle, number, 0))
    os.write(go, b"2")
    hide_vdso(process)
    poll = select.poll()
    poll.register(reports, select.POLLIN)
    while poll.poll()[0][1] & select.POLLIN:
        notice = ctypes.create_string_buffer(NOTICE.size)
        if libc.ioctl(reports, ctypes.c_ulong(RECEIVE), notice) < 0:
            continue  # the process was killed
        number, caller, _, call, _, _, *arguments = NOTICE.unpack(notice.raw)
        try:
            error = judge(caller, call, tuple(arguments))
        except OSError:
            error = 0
        reply = REPLY.pack(number, 0, -error, 0 if error else GO_ON)
        libc.ioctl(reports, ctypes.c_ulong(ANSWER), ctypes.c_char_p(reply))


def main() -> None:
    """Start Python with the arguments of this program."""
    process = os.getpid()
    ready, ready_writer = os.pipe()
    go, go_writer = os.pipe()
    if os.fork() == 0:
        # No child of the process under test, which waits for its own.
        if os.fork() == 0:
            os.setsid()
            os.close(ready_writer)  # if the process fails, its pipe must end
            answer_for(process, ready, go_writer)
        os._exit(0)
    os.wait()
    os.write(ready_writer, b"0")
    os.read(go, 1)
    os.write(ready_writer, str(install()).encode())
    os.read(go, 1)
    for descriptor in (ready, ready_writer, go, go_writer):
        os.close(descriptor)
    os.execv(sys.executable, [sys.executable, *sys.argv[1:]])


if __name__ == "__main__":
    main()
