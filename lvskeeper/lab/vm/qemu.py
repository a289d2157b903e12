"""Boots one virtual machine with qemu, runs one command in it, and removes all traces.

The part inside the VM is :mod:`lvskeeper.lab.vm.guest`.
"""

import contextlib
import fcntl
import json
import os
import select
import shutil
import socket
import struct
import subprocess
import sys
import tempfile
import termios
import threading
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final, final

from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.lab.vm import guest
from lvskeeper.lab.vm.folders import CACHE
from lvskeeper.lab.vm.kernels import VM_VARIABLE
from lvskeeper.lab.vm.machine import Accelerator, Machine, qemu_command

CONSOLE_LOG: Final = CACHE / "console.log"
WORK_PREFIX: Final = "lvskeeper-vm-"
CONSOLE_TAIL: Final = 25
TIMED_OUT: Final = 124
"""Exit status of a command that reached its time limit, as with timeout(1)."""
PASSED: Final = (
    "CI", "COLUMNS", "FORCE_COLOR", "LANG", "LC_ALL", "LINES", "NO_COLOR", "PYTEST_ADDOPTS",
    "PYTHONDONTWRITEBYTECODE", "PYTHONUNBUFFERED", "TERM", "TZ",
)  # fmt: skip
PASSED_PREFIXES: Final = ("LVSKEEPER_", "HYPOTHESIS_")
GUEST_PATH: Final = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"


class BootError(Exception):
    """The VM did not boot; the text says why."""


def _terminal() -> tuple[int, int] | None:
    """Return rows and columns if stdout and stderr are the same terminal."""
    if not (sys.stdout.isatty() and sys.stderr.isatty()):
        return None
    size = fcntl.ioctl(1, termios.TIOCGWINSZ, bytes(8))
    rows, columns, _, _ = struct.unpack("HHHH", size)
    return rows or 24, columns or 80


def _one_stream() -> bool:
    """Return whether this program's stdout and stderr lead to the same place."""
    out, err = os.fstat(1), os.fstat(2)
    return (out.st_dev, out.st_ino) == (err.st_dev, err.st_ino)


def _environment(accelerator: Accelerator) -> dict[str, str]:
    chosen = {
        name: value
        for name, value in os.environ.items()
        if name in PASSED or name.startswith(PASSED_PREFIXES)
    }
    fixed = {"PATH": GUEST_PATH, "HOME": "/root", "USER": "root", VM_VARIABLE: accelerator.value}
    return chosen | fixed


@final
class Vm:
    """One VM: a context manager that leaves no process and no file."""

    def __init__(self, image: Path, machine: Machine, accelerator: Accelerator) -> None:
        self.accelerator: Final = accelerator
        self._image = image
        self._machine = machine
        self._folder = Path(tempfile.mkdtemp(prefix=f"{WORK_PREFIX}{os.getpid()}-"))
        self._log = self._folder / "console.log"
        self._listener = socket.socket(socket.AF_UNIX)
        self._sock: socket.socket | None = None
        self._process: subprocess.Popen[bytes] | None = None
        self._console = threading.Thread(target=self._keep_console, daemon=True)

    def __enter__(self) -> Vm:
        try:
            port = self._folder / "port"
            self._listener.bind(str(port))
            self._listener.listen(1)
            self._process = subprocess.Popen(
                qemu_command(self._machine, self._image, self.accelerator, port),
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                process_group=0,  # Ctrl-C is for this program, which then ends the VM
            )
            self._console.start()
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """End the VM and remove its files."""
        if self._process is not None:
            self._process.kill()
            self._process.wait()
            self._console.join(5)
        if self._sock is not None:
            self._sock.close()
        self._listener.close()
        shutil.rmtree(self._folder, ignore_errors=True)

    def _keep_console(self) -> None:
        """Write the output of qemu and of the kernel's console to the log.

        It comes through a pipe, because qemu opens a log file once for each device and truncates it
        each time.
        """
        assert self._process is not None
        assert self._process.stdout is not None
        with self._log.open("wb", buffering=0) as log:
            while data := os.read(self._process.stdout.fileno(), guest.READ_SIZE):
                log.write(data)

    def keep_console(self) -> str:
        """Copy the console log to the cache folder, and return its last lines."""
        with contextlib.suppress(OSError):  # the checkout may be read-only for this user
            CACHE.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(self._log, CONSOLE_LOG)
        text = self._log.read_text(errors="replace")
        return "\n".join(f"  | {line.rstrip()}" for line in text.splitlines()[-CONSOLE_TAIL:])

    def is_up(self) -> bool:
        """Return whether the guest's first frame has come; raise :class:`BootError` if it ended."""
        assert self._process is not None
        if self._process.poll() is not None:
            self._console.join(5)
            raise BootError(f"qemu ended with status {self._process.returncode}")
        if self._sock is None and select.select([self._listener], [], [], 0)[0]:
            self._sock = self._listener.accept()[0]
        if self._sock is None or not self._readable(0):
            return False
        if self._receive()[0] is not guest.Kind.HELLO:
            raise BootError("the VM stopped before it was up")
        return True

    def run(self, argv: Sequence[str]) -> int:
        """Run the command in the current folder, forward its output, and return its exit status."""
        assert self._sock is not None
        request = {
            "argv": list(argv),
            "cwd": str(Path.cwd()),
            "env": _environment(self.accelerator),
            "terminal": _terminal(),
            "one_stream": _one_stream(),
        }
        self._sock.sendall(guest.pack(guest.Kind.COMMAND, json.dumps(request).encode()))
        limit = self._machine.timeout
        deadline = time.monotonic() + limit if limit else None
        while True:
            if deadline is not None and not self._readable(deadline - time.monotonic()):
                print(f"lab: the VM was stopped: the command took longer than {limit:g} s",
                      file=sys.stderr, flush=True)  # fmt: skip
                return TIMED_OUT
            match self._receive():
                case guest.Kind.STDOUT, data:
                    guest.write_all(1, data)
                case guest.Kind.STDERR, data:
                    guest.write_all(2, data)
                case guest.Kind.EXIT, data:
                    return data[0]
                case _:
                    raise OperatorError(
                        f"the VM died while the command ran\n{self.keep_console()}",
                        status=ExitStatus.KERNEL,
                        hint=f"The log of its console is {CONSOLE_LOG}.",
                    )

    def _readable(self, seconds: float) -> bool:
        assert self._sock is not None
        return bool(select.select([self._sock], [], [], max(0.0, seconds))[0])

    def _receive(self) -> tuple[guest.Kind | None, bytes]:
        """Return the next frame; its kind is ``None`` if the VM is gone."""
        assert self._sock is not None
        descriptor = self._sock.fileno()
        try:
            header = guest.read_exactly(descriptor, guest.HEADER.size)
            kind, size = guest.HEADER.unpack(header)
            return guest.Kind(kind), guest.read_exactly(descriptor, size)
        except EOFError, ConnectionError:
            return None, b""
