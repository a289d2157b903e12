"""Runs ``lvskeeper run`` in a namespace of the laboratory and reads its log."""

import contextlib
import json
import os
import signal
import subprocess
import threading
import time
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import Any, ClassVar, Final, Literal, Self, final

from lvskeeper.errors import ExitStatus
from lvskeeper.lab.netns import Namespace

START_TIMEOUT: Final = 180.0
"""Seconds until the first configuration is applied; Python's imports are slow under emulation."""

STOP_TIMEOUT: Final = 60.0
EVENT_TIMEOUT: Final = 60.0
_CRASH: Final = f"exit status {ExitStatus.INTERNAL.value}"


@final
@dataclass(frozen=True, slots=True)
class LoggedEvent:
    """An event that the daemon has logged."""

    name: str
    fields: Mapping[str, Any]
    seen: float
    """When its line was read, on the monotonic clock."""

    @property
    def at(self) -> float:
        """Time of day at which the daemon logged it; captured packets have the same clock."""
        return datetime.fromisoformat(self.fields["timestamp"]).timestamp()

    def has(self, fields: Mapping[str, object]) -> bool:
        """Return whether all of *fields* have the given values."""
        return all(self.fields.get(name) == value for name, value in fields.items())


@final
class Daemon:
    """Starts, reloads, kills and stops a daemon. As a context manager it ends the daemon."""

    crashed: ClassVar[list[Daemon]] = []
    """The daemons of which a process has ended with an unhandled exception."""

    def __init__(self, namespace: Namespace, file: Path, run_dir: Path) -> None:
        self.namespace: Final = namespace
        self.file: Final = file
        self.run_dir: Final = run_dir
        self.options: Final[list[str]] = []
        """Additional options of ``run``."""
        self.wrapper: Final[list[str]] = []
        """A Python program that runs the interpreter with the remaining arguments, if any."""
        self._logged: list[LoggedEvent] = []
        self._noise: list[str] = []
        self._changed = threading.Condition()
        self._process: subprocess.Popen[str] | None = None
        self._reader: threading.Thread | None = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()

    @property
    def logged(self) -> list[LoggedEvent]:
        """All events so far."""
        with self._changed:
            return list(self._logged)

    @property
    def noise(self) -> str:
        """Output that is not an event, such as a traceback."""
        with self._changed:
            return "".join(self._noise)

    def take_noise(self) -> str:
        """Return the output that is not an event, and clear it."""
        with self._changed:
            noise = "".join(self._noise)
            self._noise.clear()
        return noise

    @property
    def pids(self) -> list[int]:
        """Its process IDs, the supervisor first."""
        if self._process is None:
            return []
        pid = self._process.pid
        with contextlib.suppress(OSError):
            children = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
            return [pid, *map(int, children)]
        return [pid]

    def role(self, name: Literal["director", "router", "bfd", "checks"]) -> int:
        """Return the process ID of a role; raise ``LookupError`` if it does not run."""
        for pid in self.pids[1:]:
            with contextlib.suppress(OSError):
                if Path(f"/proc/{pid}/comm").read_text().strip() == f"lvs:{name}":
                    return pid
        raise LookupError(f"no {name} role runs")

    def events(
        self, *names: str, since: float = float("-inf"), **fields: object
    ) -> list[LoggedEvent]:
        """Return the events since a mark that have one of *names*, if given, and *fields*."""
        return [
            event
            for event in self.logged
            if event.seen >= since and (not names or event.name in names) and event.has(fields)
        ]

    def start(self, *, wait: bool = True) -> LoggedEvent | None:
        """Start it; with *wait*, return when its first configuration is in the kernel."""
        mark = time.monotonic()
        arguments = [*self.wrapper, "-m", "lvskeeper", "run", "-f", str(self.file)]
        arguments += ["--run-dir", str(self.run_dir)]
        arguments += ["--log-format", "json", "--log-level", "debug", *self.options]
        self._process = self.namespace.python(*arguments, stderr=subprocess.PIPE)
        self._reader = threading.Thread(target=self._read, args=(self._process,), daemon=True)
        self._reader.start()
        return self.wait_for("daemon_ready", since=mark, timeout=START_TIMEOUT) if wait else None

    def wait_for(
        self,
        name: str,
        *,
        since: float = float("-inf"),
        timeout: float = EVENT_TIMEOUT,
        **fields: object,
    ) -> LoggedEvent:
        """Return the first event *name* with the given *fields* that was logged since a mark.

        Raises ``TimeoutError`` with the events that were logged instead.
        """
        deadline = time.monotonic() + timeout
        while True:
            with self._changed:
                for event in self._logged:
                    if event.name == name and event.seen >= since and event.has(fields):
                        return event
                left = deadline - time.monotonic()
                ended = self._process is None or self._process.poll() is not None
                if left <= 0 or ended:
                    came = "".join(
                        f"\n  {event.name} {dict(event.fields)}"
                        for event in self._logged
                        if event.seen >= since
                    )
                    state = "ended" if ended else f"did not log it within {timeout:g} s"
                    raise TimeoutError(f"{name}: the daemon {state}:{came}\n{self.noise}")
                self._changed.wait(min(left, 0.2))

    def signal(self, number: signal.Signals) -> float:
        """Send it a signal; return the time before that."""
        assert self._process is not None
        mark = time.monotonic()
        self._process.send_signal(number)
        return mark

    def reload(self) -> float:
        """Request a reload; return the time of the request."""
        return self.signal(signal.SIGHUP)

    def request_reports(self) -> float:
        """Make every VRRP instance report its state; return the time of the request."""
        return self.signal(signal.SIGUSR1)

    def freeze(self, *pids: int) -> list[int]:
        """Stop *pids*, or all its processes, with SIGSTOP; return them for :meth:`thaw`."""
        frozen = [*pids] or self.pids
        for pid in frozen:
            os.kill(pid, signal.SIGSTOP)
        return frozen

    def thaw(self, pids: Iterable[int]) -> None:
        """Let *pids* continue."""
        for pid in pids:
            os.kill(pid, signal.SIGCONT)

    def end(self, pid: int) -> None:
        """Kill a single one of its processes with SIGKILL."""
        os.kill(pid, signal.SIGKILL)

    def kill(self) -> None:
        """Kill all its processes with SIGKILL, so that none can clean up."""
        if self._process is not None and self._process.poll() is None:
            # Freeze the supervisor first: alive it would restart the roles, and if it died first
            # they would clean up.
            self._process.send_signal(signal.SIGSTOP)
            for pid in reversed(self.pids):
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
        self._finish()

    def kill_supervisor(self) -> None:
        """Kill only the supervisor with SIGKILL; the roles must end by themselves."""
        assert self._process is not None
        self._process.kill()
        self._finish()

    def stop(self) -> int:
        """Stop it with SIGTERM and return its exit status."""
        assert self._process is not None
        self._process.terminate()
        status = self._process.wait(STOP_TIMEOUT)
        self._finish()
        return status

    def _finish(self) -> None:
        if self._process is not None:
            self._process.wait(STOP_TIMEOUT)
        if self._reader is not None:
            self._reader.join(STOP_TIMEOUT)
        self._process = None

    def _read(self, process: subprocess.Popen[str]) -> None:
        assert process.stderr is not None
        for line in process.stderr:
            try:
                fields = json.loads(line)
                event = LoggedEvent(fields.pop("event"), fields, time.monotonic())
            except ValueError, KeyError, AttributeError:
                with self._changed:
                    self._noise.append(line)
                continue
            if event.name == "role_died" and event.has({"status": _CRASH}):
                self.crashed.append(self)
            with self._changed:
                self._logged.append(event)
                self._changed.notify_all()
