"""Starts ``python -m MODULE`` by a fork of a server that has imported lvskeeper already.

Imports take three quarters of a daemon's start: a second, and ten in emulation. The server is
:mod:`lvskeeper.lab.warm_server`. Without it, every program starts cold.
"""

import contextlib
import json
import os
import select
import signal
import socket
import subprocess
import sys
import weakref
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final, final

NAMESPACES: Final = ("pid", "net", "mnt")
"""The caller's namespaces. The server gets their descriptors in this order, after the streams."""
INTERPRETER_VARIABLES: Final = ("LANG", "LC_", "LD_", "MALLOC_", "PYTHON", "TZ")
"""Prefixes of the variables that an interpreter reads only when it starts."""
ANSWER_BYTES: Final = 32

_server: Path | None = None


@contextlib.contextmanager
def using(server: Path | None) -> Iterator[None]:
    """Start programs through the socket *server* in this block; cold if it is ``None``."""
    global _server  # noqa: PLW0603 - one process has one way to start programs
    before, _server = _server, server
    try:
        yield
    finally:
        _server = before


def own_cgroup() -> str:
    """Return the path of this process's cgroup, below the root of cgroup v2."""
    return Path("/proc/self/cgroup").read_text(encoding="utf-8").partition("0::/")[2].strip()


def _settings(environment: Mapping[str, str]) -> dict[str, str]:
    return {
        name: value
        for name, value in environment.items()
        if name.startswith(INTERPRETER_VARIABLES) and name != "PYTHONPATH"
    }


_SERVER_SETTINGS: Final = _settings(os.environ)


def start(
    namespace: str, argv: Sequence[str], env: Mapping[str, str], **streams: Any
) -> subprocess.Popen[str]:
    """Start *argv* as ``ip netns exec`` does, by a fork if it is a module of this interpreter."""
    if (
        _server is None
        or list(argv[:2]) != [sys.executable, "-m"]
        or _settings(env) != _SERVER_SETTINGS
        or Path("/etc/netns", namespace).exists()
    ):
        command = ["ip", "netns", "exec", namespace, *argv]
        return subprocess.Popen(command, env=env, text=True, **streams)
    order = {
        "namespace": namespace,
        "argv": [os.fspath(word) for word in argv[2:]],
        "env": dict(env),
        "cwd": str(Path.cwd()),
        "cgroup": own_cgroup(),
        "nice": os.getpriority(os.PRIO_PROCESS, 0),
    }
    return _Fork(_server, order, argv, **streams)


@final
class _Fork(subprocess.Popen[str]):
    """A process that the server forks; its status comes over the socket, as it is not a child."""

    def __init__(
        self, server: Path, order: Mapping[str, object], argv: Sequence[str], **streams: Any
    ) -> None:
        self._order = order
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        weakref.finalize(self, self._socket.close)
        self._socket.connect(str(server))
        super().__init__(argv, text=True, **streams)

    def _execute_child(self, *arguments: Any) -> None:
        """Replace the step of ``Popen`` that forks; it has made the pipes by now."""
        pipes = arguments[10:16]
        streams = [pipes[0], pipes[3], pipes[5]]
        descriptors = [number if end == -1 else end for number, end in enumerate(streams)]
        with contextlib.ExitStack() as stack:
            for kind in NAMESPACES:
                descriptors.append(os.open(f"/proc/thread-self/ns/{kind}", os.O_RDONLY))
                stack.callback(os.close, descriptors[-1])
            socket.send_fds(self._socket, [json.dumps(self._order).encode()], descriptors)
        self._close_pipe_fds(*pipes)  # type: ignore[attr-defined] # private to Popen
        if not (answer := self._socket.recv(ANSWER_BYTES)):
            raise ChildProcessError(f"the server of warm starts did not start {self.args!r}")
        self.pid = int(answer)

    def poll(self) -> int | None:
        if self.returncode is None:
            with contextlib.suppress(BlockingIOError):
                # The answer stays in the socket, for other threads that wait
                answer = self._socket.recv(ANSWER_BYTES, socket.MSG_PEEK | socket.MSG_DONTWAIT)
                self.returncode = int(answer or -signal.SIGKILL)
        return self.returncode

    def wait(self, timeout: float | None = None) -> int:
        poll = select.poll()
        poll.register(self._socket, select.POLLIN)
        poll.poll(None if timeout is None else max(0.0, timeout) * 1000)
        if (status := self.poll()) is None:
            raise subprocess.TimeoutExpired(self.args, timeout or 0.0)
        return status
