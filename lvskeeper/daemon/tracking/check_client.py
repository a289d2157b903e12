"""The router's side of the check process."""

import asyncio
import contextlib
import socket
import time
from collections.abc import Callable, Collection
from itertools import count
from typing import Final, NamedTuple, final

import msgspec

from lvskeeper.daemon.ipc.checks import NO_ANSWER, CheckOrder, CheckVerdict
from lvskeeper.daemon.specs.router import TrackedCheck
lazy from lvskeeper.core.health.causes import Diagnosis

ANSWER_TIMEOUT: Final = 2.0
"""Seconds after a check's own timeout until it counts as not run."""
MAX_VERDICT: Final = 1 << 16


class _Open(NamedTuple):
    name: str
    on_verdict: Callable[[CheckVerdict], None]
    timer: asyncio.TimerHandle


@final
class CheckClient:
    """Sends orders over *end*. Each gets one verdict in time, whatever the process does."""

    def __init__(self, end: socket.socket | None) -> None:
        self._end: Final = end
        self._is_reading = False
        self._numbers: Final = count(time.monotonic_ns())  # higher than an earlier router used
        self._open: Final[dict[int, _Open]] = {}
        self.unrun: Final[dict[str, str]] = {}
        """Why the last run of a check had no result, by its name."""
        self.diagnoses: Final[dict[str, Diagnosis]] = {}
        """What is known about the failure of the last run of a check, by its name."""

    def keep_only(self, names: Collection[str]) -> None:
        """Forget the last runs of all checks but *names*."""
        for known in (self.unrun, self.diagnoses):
            for name in known.keys() - names:
                del known[name]

    def run(self, check: TrackedCheck, on_verdict: Callable[[CheckVerdict], None]) -> int:
        """Run *check* once; return the number of this run."""
        loop, number = asyncio.get_running_loop(), next(self._numbers)
        expires = loop.time() + check.spec.limit + ANSWER_TIMEOUT
        timer = loop.call_at(expires, self._on_verdict, CheckVerdict(number, None, NO_ANSWER))
        self._open[number] = _Open(check.name, on_verdict, timer)
        if self._end is not None:
            if not self._is_reading:
                self._is_reading = True
                loop.add_reader(self._end, self._read, self._end)
            order = CheckOrder(number, check.probes, check.spec.limit, expires)
            with contextlib.suppress(OSError):  # the socket is full, so the order expires
                self._end.send(msgspec.json.encode(order))
        return number

    async def verdict(self, check: TrackedCheck, tries: int) -> CheckVerdict:
        """Return the first verdict that is no failure, or else the last of *tries*."""
        verdicts = asyncio.Queue[CheckVerdict](1)
        while True:
            self.run(check, verdicts.put_nowait)
            found, tries = await verdicts.get(), tries - 1
            if found.well is not False or tries <= 0:
                return found
            await asyncio.sleep(check.spec.interval)

    def abandon(self, number: int) -> None:
        """Give the run *number* no verdict."""
        if (run := self._open.pop(number, None)) is not None:
            run.timer.cancel()

    def _read(self, end: socket.socket) -> None:
        with contextlib.suppress(BlockingIOError):
            self._on_verdict(msgspec.json.decode(end.recv(MAX_VERDICT), type=CheckVerdict))

    def _on_verdict(self, verdict: CheckVerdict) -> None:
        if (run := self._open.get(verdict.number)) is not None:
            self.abandon(verdict.number)
            if run.name:
                self._note(run.name, verdict)
            run.on_verdict(verdict)

    def _note(self, name: str, verdict: CheckVerdict) -> None:
        self.unrun.pop(name, None)
        self.diagnoses.pop(name, None)
        if verdict.diagnosis is not None:
            self.diagnoses[name] = verdict.diagnosis
        if verdict.well is None:
            self.unrun[name] = verdict.reason
