"""Runs ``lvskeeper trace`` on a director, and connects as its client."""

import contextlib
import os
import select
import socket
import subprocess
import sys
import threading
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import count, pairwise
from typing import IO, Final, Self

import pytest
from support.waiting import wait_until

from lvskeeper.kernel.bpf.libbpf import PROGRAMS
from lvskeeper.lab.netns import Namespace, inside

NEEDS_PROGRAM: Final = pytest.mark.skipif(
    not (PROGRAMS / "trace.bpf.o").exists(),
    reason="trace.bpf.o is not compiled: run packaging/bpf.sh",
)
REQUEST: Final = b"GET / HTTP/1.0\r\n\r\n"
START: Final = 180.0
"""Seconds until it waits for the client; Python's imports are slow in the VM."""
EXPLAINED: Final = 60.0
"""Seconds until it has explained a connection."""
TURN: Final = 0.2
"""Seconds between two looks whether the client may stop."""
CLIENT_PORTS: Final = count(20_000)
"""A connection's sentence is found by its port, and the kernel could choose a port again."""


@dataclass
class Sentence:
    """What the command prints about a connection."""

    text: str
    command: str = ""


class Trace:
    """The command while it follows *client*, with any number of connections."""

    def __init__(self, director: Namespace, client: str, *, wrapper: Sequence[str] = ()) -> None:
        """Start it through the program *wrapper*."""
        self._output: list[str] = []
        self._notes: list[str] = []
        command = [*wrapper, sys.executable, "-m", "lvskeeper", "trace", client]
        command += ["-n", "1000", "-t", "1000", "--run-dir", "/nonexistent"]
        self._process = director.popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
        self._threads = [
            threading.Thread(target=_read, args=(stream, lines), daemon=True)
            for stream, lines in (
                (self._process.stdout, self._output), (self._process.stderr, self._notes)
            )
        ]  # fmt: skip

    def __enter__(self) -> Self:
        for thread in self._threads:
            thread.start()
        wait_until(lambda: "let it connect" in self.notes, lambda: self.notes, limit=START)
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()

    def kill(self) -> None:
        """End it with SIGKILL."""
        self._process.kill()
        self._process.wait()
        for thread in self._threads:
            thread.join()

    @property
    def notes(self) -> str:
        """What it has printed on standard error."""
        return "".join(self._notes)

    def explain(self, port: int) -> Sentence:
        """Return what it says about the connection from *port* of the client."""
        wait_until(
            lambda: self._find(port), lambda: f"{self._output}\n{self.notes}", limit=EXPLAINED
        )
        found = self._find(port)
        assert found is not None
        return found

    def _find(self, port: int) -> Sentence | None:
        lines = ["", *"".join(self._output).splitlines(), ""]
        for line, following in pairwise(lines):
            if f":{port} to " in line:
                command = following.removeprefix("  -> ") if following.startswith("  ->") else ""
                return Sentence(line.strip(), command.strip())
        return None


def _read(stream: IO[str], parts: list[str]) -> None:
    """Collect what a process writes; a sentence and its command come in one piece."""
    while data := os.read(stream.fileno(), 1 << 16):
        parts.append(data.decode())


@contextlib.contextmanager
def connection(
    client: Namespace, vip: str, port: int, *, udp: bool = False, request: bytes = REQUEST
) -> Iterator[int]:
    """Connect and send *request*; yield the client's port.

    The kernel repeats a SYN that gets no answer.
    """
    family = socket.AF_INET6 if ":" in vip else socket.AF_INET
    kind = socket.SOCK_DGRAM if udp else socket.SOCK_STREAM
    with inside(client.name, lambda: socket.socket(family, kind)) as endpoint:
        endpoint.setblocking(False)
        endpoint.bind(("", next(CLIENT_PORTS)))
        endpoint.connect_ex((vip, port))
        over = threading.Event()

        def send() -> None:
            while not over.is_set():
                if select.select([], [endpoint], [], TURN)[1]:
                    with contextlib.suppress(OSError):
                        endpoint.send(request)
                    return

        thread = threading.Thread(target=send)
        thread.start()
        try:
            yield endpoint.getsockname()[1]
        finally:
            over.set()
            thread.join()
