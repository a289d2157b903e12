"""The role's side of the script host: starts and watches the host, and sends it programs to run."""

import asyncio
import os
import signal
import socket
import sys
from collections.abc import Callable, Iterable
from math import inf
from pathlib import Path
from typing import Final, final

import msgspec
from msgspec import Struct

from lvskeeper.daemon.ipc.packets import MAX_PACKET, PacketSocket, packet_pair
from lvskeeper.daemon.runtime.backoff import Backoff
from lvskeeper.daemon.runtime.open_files import FIRST_LIMIT
from lvskeeper.daemon.scripts.child import (
    OPEN_FILES,
    PATH,
    STALL_DELAY,
    ChildProcess,
    explain,
    for_scripts,
    signal_group,
)
from lvskeeper.daemon.scripts.host import (
    Abandon,
    Ended,
    Input,
    Ready,
    Run,
    RunOptions,
    Signal,
    Started,
    ToHost,
    ToRole,
    Unstarted,
)
from lvskeeper.daemon.specs.common import Script
from lvskeeper.kernel.system.namespace import outside_ipvs
from lvskeeper.kernel.system.programs import start_program
from lvskeeper.kernel.system.scheduling import ahead_of_children, leave_real_time

READY_TIMEOUT: Final = 60.0
"""Seconds until a new host must be ready. It usually needs 0.1 s, but far more on an overloaded
machine. A shorter limit would kill each new host there, so that none is ever ready."""
ANSWER_TIMEOUT: Final = 10.0
"""Seconds that a ready host may take to start a program."""
FIRST_RESTART_DELAY: Final = 1.0
MAX_RESTART_DELAY: Final = 10.0
BACKOFF_RESET_DELAY: Final = 60.0
"""Seconds. A host that ran for longer resets the restart delay, which otherwise grows from
``FIRST_RESTART_DELAY`` to ``MAX_RESTART_DELAY``."""
HOST_SOCKET: Final = 3
"""File descriptor of the socket in the host."""
CLOSE_TIMEOUT: Final = 2.0
"""Seconds that the host gets to end its programs and itself before it is killed."""
INPUT_PIECE: Final = 1 << 15
"""Characters of standard input in one packet: they fit even if JSON escapes them."""


@final
class Lost(Struct, frozen=True):
    """The host has ended, and the run with it. The program itself may be fine."""

    reason: str


type Answer = Started | Unstarted | Ended | Lost


@final
class _Run(Struct):
    on_answer: Callable[[Answer], None]
    given: float
    packets: list[bytes]
    """Packets that the next host must get."""
    detached: bool
    pid: int = 0


@final
class ScriptHostClient:
    """Keeps a script host running from :meth:`start` to :meth:`close`, and sends it programs.

    A host that ends or does not answer in time is lost: its programs are killed, and a new host
    starts after a pause. *on_ready* is called when a host is ready, *on_lost* gets the reason of a
    loss.
    """

    def __init__(
        self,
        on_ready: Callable[[], None] = lambda: None,
        on_lost: Callable[[str], None] = lambda _: None,
    ) -> None:
        self._on_ready: Final = on_ready
        self._on_lost: Final = on_lost
        self._decoder: Final[msgspec.json.Decoder[ToRole]] = msgspec.json.Decoder(ToRole)
        self._encoder: Final = msgspec.json.Encoder()
        self._packets: PacketSocket | None = None
        self._child: ChildProcess | None = None
        self._runs: Final[dict[int, _Run]] = {}
        self._number = 0
        self._began = 0.0
        """When the current host was started."""
        self._ready_since = inf
        self._backoff = Backoff(FIRST_RESTART_DELAY, MAX_RESTART_DELAY, BACKOFF_RESET_DELAY)
        self._restart: asyncio.TimerHandle | None = None
        self._watch: asyncio.TimerHandle | None = None

    @property
    def ready(self) -> bool:
        """Whether the host starts programs at once."""
        return self._ready_since < inf

    def start(self) -> None:
        """Start a host, unless one runs or is about to start."""
        if self._packets is None and self._restart is None:
            self._start()

    def run(
        self,
        script: Script,
        options: RunOptions,
        on_answer: Callable[[Answer], None],
        *,
        facts: dict[str, str] | None = None,
        text: str = "",
    ) -> int:
        """Start *script* with *text* as its standard input; return the number of this run.

        *on_answer* is called later: with ``Started`` and ``Ended``, or with an error. During the
        pause after a loss the run waits for the next host. *facts* become its environment.
        """
        self._number += 1
        number = self._number
        loop = asyncio.get_running_loop()
        pieces = (text[at : at + INPUT_PIECE] for at in range(0, len(text), INPUT_PIECE))
        order = Run(
            number, script.argv, script.user, script.group, facts or {}, options, script.rules,
            FIRST_LIMIT if script.rules else OPEN_FILES,
        )  # fmt: skip
        packets = [self._encoder.encode(Input(number, piece)) for piece in pieces]
        packets.append(self._encoder.encode(order))
        run = self._runs[number] = _Run(on_answer, loop.time(), packets, options.detached)
        if (size := len(packets[-1])) > MAX_PACKET:
            run.packets.clear()
            reason = f"its arguments are too long: {size} bytes"
            loop.call_soon(self._answer, number, Unstarted(number, reason))
        elif self._packets is not None:
            self._send_packets(run, self._packets)
        if self._watch is None:
            self._check_answers()
        return number

    def signal(self, number: int, what: int) -> None:
        """Send a signal to the process group of a run; do nothing if it has ended."""
        if number in self._runs:
            self._send(Signal(number, what))

    def abandon(self, number: int) -> None:
        """End a run without waiting for its end: *on_answer* is not called again."""
        if self._runs.pop(number, None) is not None:
            self._send(Abandon(number))

    async def close(self) -> None:
        """End the host and all its programs, within a few seconds."""
        self._disarm()
        if self._restart is not None:
            self._restart.cancel()
            self._restart = None
        child, packets = self._child, self._packets
        runs = list(self._runs.values())
        self._runs.clear()
        self._forget_host()
        for run in runs:
            run.on_answer(Lost("it is being ended"))
        if child is None or packets is None:
            return
        packets.close()
        await asyncio.wait((child.ended,), timeout=CLOSE_TIMEOUT)
        if not child.ended.done():
            child.signal(signal.SIGKILL)
            _kill(runs)
            await asyncio.wait((child.ended,), timeout=CLOSE_TIMEOUT)

    def _start(self) -> None:
        loop = asyncio.get_running_loop()
        self._restart = None
        self._began = loop.time()
        try:
            own_end, self._child = _start_host()
        except OSError as error:
            self._lose(explain(error))
            return
        self._packets = PacketSocket(loop, own_end, self._on_packet, self._on_end)
        for run in self._runs.values():
            self._send_packets(run, self._packets)
        self._check_answers()

    @staticmethod
    def _send_packets(run: _Run, host: PacketSocket) -> None:
        for packet in run.packets:
            host.send(packet)
        run.packets.clear()

    def _send(self, message: ToHost) -> None:
        if self._packets is not None:
            self._packets.send(self._encoder.encode(message))

    def _on_packet(self, packet: bytes) -> None:
        message = self._decoder.decode(packet)
        if isinstance(message, Ready):
            self._ready_since = asyncio.get_running_loop().time()
            self._check_answers()
            self._on_ready()
        else:
            self._answer(message.id, message)

    def _answer(self, number: int, answer: Answer) -> None:
        run = self._runs.get(number)
        if run is None:
            return  # abandoned
        if isinstance(answer, Started):
            run.pid = answer.pid
        else:
            del self._runs[number]
        run.on_answer(answer)

    def _on_end(self) -> None:
        self._lose("it has ended")

    def _check_answers(self, due: float = inf) -> None:
        """Give up a host that did not answer until *due*, or schedule the next check."""
        self._disarm()
        loop = asyncio.get_running_loop()
        now = loop.time()
        due_next = self._answer_due()
        if now - due > STALL_DELAY:
            # The machine was stalled: the host had no more time than this process.
            due_next = max(due_next, now + min(now - due, ANSWER_TIMEOUT))
        if due_next <= now:
            self._lose("it does not answer")
        elif due_next < inf:
            self._watch = loop.call_at(due_next, self._check_answers, due_next)

    def _answer_due(self) -> float:
        """Return the time until which the host must answer; infinity if it need not."""
        if self._packets is None:
            return inf
        if not self.ready:
            return self._began + READY_TIMEOUT
        waiting = (run.given for run in self._runs.values() if not run.pid)
        return max(next(waiting, inf), self._ready_since) + ANSWER_TIMEOUT

    def _disarm(self) -> None:
        if self._watch is not None:
            self._watch.cancel()
            self._watch = None

    def _forget_host(self) -> None:
        self._packets = self._child = None
        self._ready_since = inf

    def _lose(self, reason: str) -> None:
        """Kill the host and its programs, and start a new host after a pause."""
        self._disarm()
        if self._packets is not None:
            self._packets.close()
        if self._child is not None:
            self._child.signal(signal.SIGKILL)
        self._forget_host()
        loop = asyncio.get_running_loop()
        pause = self._backoff.next(loop.time() - self._began)
        self._restart = loop.call_later(pause, self._start)
        runs = dict(self._runs)
        self._runs.clear()
        _kill(runs.values())
        self._on_lost(reason)
        for run in runs.values():
            run.on_answer(Lost(reason))


def _kill(runs: Iterable[_Run]) -> None:
    for run in runs:
        if run.pid and not run.detached:
            signal_group(run.pid, signal.SIGKILL)


def _start_host() -> tuple[socket.socket, ChildProcess]:
    """Start a host; return this side's socket and the process. Raises ``OSError``."""
    own_end, host_end = packet_pair()
    # -P keeps the working directory off sys.path; PYTHONPATH passes on this process's own path.
    argv = (sys.executable, "-P", "-m", "lvskeeper.daemon.scripts.host_process", str(HOST_SOCKET))
    paths = os.pathsep.join(path for path in sys.path if path)
    # Without HOME Python looks up the user, and a directory service may hang.
    env = {"PATH": PATH, "LANG": "C.UTF-8", "HOME": "/", "PYTHONPATH": paths, **for_scripts()}
    try:
        with host_end, Path(os.devnull).open("rb") as nothing, ahead_of_children() as priority:
            files = (nothing.fileno(), 1, 2, host_end.fileno())
            with outside_ipvs():
                pid = start_program(argv, env, files, session=True, priority=priority)
            leave_real_time(pid)
        return own_end, ChildProcess(pid, lambda: os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))
    except BaseException:
        own_end.close()
        raise
