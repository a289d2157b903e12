"""The laboratory's program inside the VM: runs one command, and returns its output.

It is started by path and imports only the standard library, because each
import costs time in an emulated machine. The host's part is :mod:`lvskeeper.lab.vm.runner`.

It does not use the VM's console, because several programs write to the console, it has no end mark,
and it loses lines under load. A separate virtio-serial port has flow control, so frames arrive
complete and in order.
"""

import contextlib
import fcntl
import json
import os
import select
import signal
import struct
import subprocess
import sys
import termios
import threading
import time
from collections.abc import Mapping
from enum import IntEnum
from pathlib import Path
from typing import Any, Final

PORT: Final = "lvskeeper.lab"
"""Name of the virtio-serial port."""
HEADER: Final = struct.Struct(">BI")
"""Frame header: kind and length of the payload."""
READ_SIZE: Final = 1 << 16
PORT_TIMEOUT: Final = 60.0
"""Seconds that the port may take to appear."""
LAST_OUTPUT_TIMEOUT: Final = 1.0
"""Seconds to wait for more output after the command has ended, from processes that it left."""


class Kind(IntEnum):
    """The content of a frame."""

    HELLO = 0
    """Guest to host: the VM is up; payload: kernel release."""
    COMMAND = 1
    """Host to guest: the command, as JSON."""
    STDOUT = 2
    STDERR = 3
    EXIT = 4
    """Guest to host: exit status, one byte."""


def pack(kind: Kind, payload: bytes) -> bytes:
    """Return one frame."""
    return HEADER.pack(kind, len(payload)) + payload


def read_exactly(descriptor: int, size: int) -> bytes:
    """Read *size* bytes; raise ``EOFError`` if the other side is gone."""
    parts = []
    while size:
        part = os.read(descriptor, min(size, READ_SIZE))
        if not part:
            raise EOFError("the host is gone")
        parts.append(part)
        size -= len(part)
    return b"".join(parts)


def write_all(descriptor: int, data: bytes) -> None:
    """Write all of *data* to a blocking descriptor."""
    view = memoryview(data)
    while view:
        view = view[os.write(descriptor, view) :]


def open_port() -> int:
    """Open the virtio-serial port, and wait for it if the kernel has not created it yet."""
    deadline = time.monotonic() + PORT_TIMEOUT
    while time.monotonic() < deadline:
        for name in Path("/sys/class/virtio-ports").glob("*/name"):
            if name.read_text().strip() == PORT:
                with contextlib.suppress(OSError):
                    return os.open(f"/dev/{name.parent.name}", os.O_RDWR | os.O_CLOEXEC)
        time.sleep(0.05)
    raise TimeoutError(f"no virtio-serial port named {PORT}")


def open_streams(request: Mapping[str, Any]) -> tuple[dict[int, Kind], int, int]:
    """Return (this program's ends by kind, the command's stdout, the command's stderr).

    If the host's output is a terminal, the command gets a terminal too. If the host's stdout and
    stderr lead to the same place, one pipe carries both, so that their order is kept.
    """
    if request["terminal"]:
        own_end, command_end = os.openpty()
        mode = termios.tcgetattr(command_end)
        mode[1] &= ~termios.OPOST
        termios.tcsetattr(command_end, termios.TCSANOW, mode)
        rows, columns = request["terminal"]
        fcntl.ioctl(command_end, termios.TIOCSWINSZ, struct.pack("HHHH", rows, columns, 0, 0))
        return {own_end: Kind.STDOUT}, command_end, command_end
    own_end, command_end = os.pipe()
    if request["one_stream"]:
        return {own_end: Kind.STDOUT}, command_end, command_end
    own_stderr, command_stderr = os.pipe()
    return {own_end: Kind.STDOUT, own_stderr: Kind.STDERR}, command_end, command_stderr


def exit_descriptor(child: subprocess.Popen[bytes]) -> int:
    """Return a pipe that closes when *child* has ended; not every Python has ``os.pidfd_open``."""
    reader, writer = os.pipe()

    def close_at_exit() -> None:
        child.wait()
        os.close(writer)

    threading.Thread(target=close_at_exit, daemon=True).start()
    return reader


def pump(port: int, streams: dict[int, Kind], child: subprocess.Popen[bytes]) -> None:
    """Forward the output until the command has ended and its output is complete."""
    poll = select.poll()
    ended = exit_descriptor(child)
    for descriptor in (ended, *streams):
        poll.register(descriptor, select.POLLIN)
    poll.register(port, 0)
    deadline = None
    while streams and (deadline is None or time.monotonic() < deadline):
        for descriptor, event in poll.poll(None if deadline is None else 50):
            if descriptor == port and event & (select.POLLHUP | select.POLLERR):
                raise EOFError("the host is gone")
            if descriptor == ended:
                poll.unregister(ended)
                deadline = time.monotonic() + LAST_OUTPUT_TIMEOUT
            elif kind := streams.get(descriptor):
                try:
                    data = os.read(descriptor, READ_SIZE)
                except OSError:  # a pty whose other side is closed
                    data = b""
                if data:
                    write_all(port, pack(kind, data))
                else:
                    poll.unregister(descriptor)
                    del streams[descriptor]


def run(port: int, request: Mapping[str, Any]) -> int:
    """Run the command that the host has sent; return its exit status."""
    streams, out, err = open_streams(request)
    try:
        child = subprocess.Popen(
            request["argv"],
            env=request["env"],
            stdin=subprocess.DEVNULL,
            stdout=out,
            stderr=err,
            start_new_session=True,
            cwd=request["cwd"],
        )
    except (OSError, subprocess.SubprocessError) as error:
        write_all(port, pack(Kind.STDERR, f"lab: {request['argv'][0]}: {error}\n".encode()))
        return 127
    os.close(out)
    if err != out:
        os.close(err)
    pump(port, streams, child)
    status = child.wait()
    return status if status >= 0 else 128 - status


def main() -> None:
    """Run the host's command, then switch the machine off."""
    signal.signal(signal.SIGHUP, signal.SIG_IGN)
    try:
        port = open_port()
        subprocess.run(["modprobe", "ip_vs"], check=False)
        write_all(port, pack(Kind.HELLO, os.uname().release.encode()))
        kind, size = HEADER.unpack(read_exactly(port, HEADER.size))
        assert kind == Kind.COMMAND
        status = run(port, json.loads(read_exactly(port, size)))
        write_all(port, pack(Kind.EXIT, bytes([status & 0xFF])))
        # The host kills the machine as soon as it has read the status; wait for that.
        read_exactly(port, 1)
    except EOFError:
        print("lvskeeper-lab: the host is gone", file=sys.stderr)
    finally:
        Path("/proc/sysrq-trigger").write_text("o")


if __name__ == "__main__":
    main()
