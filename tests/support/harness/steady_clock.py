"""A clock that the load of the machine cannot move: a pytest plugin for the marker `steady_clock`.

In a marked test, ``time.monotonic`` and with it every asyncio timer count only:

- the CPU time of this process;
- what the test sleeps with ``time.sleep``;
- while the loop waits for a thread or a child process that works, the CPU time of that one;
- while all of them sleep, the time that the loop meant to wait.

Without a child process, the loop skips most of that wait. ``steady_clock(skip=False)`` waits in
full, for tests that also depend on timers of the kernel. Sockets stay real. Other processes and
``time.time`` keep the real clock, and so does a fork. A call that blocks the loop costs no time:
:func:`unqueued_time` and :func:`loop_delays` show such calls. The clock itself uses CPU time, so a
test that judges CPU time while it waits opts out with ``steady_clock(off=True)``.
"""

import asyncio
import math
import os
import selectors
import sys
import threading
import time
from collections.abc import AsyncIterator, Generator, Iterator
from contextlib import asynccontextmanager, suppress
from typing import Final, final

import pytest

GRACE: Final = 0.001
"""Seconds of real waiting before a skip, for packets that the kernel still carries."""
LEAP: Final = 0.1
"""Seconds of one skip, so that a long limit still leaves the kernel some real time."""
SLICE: Final = 0.02
"""Seconds of real waiting between two looks at the other threads and processes."""
TICK: Final = 0.005
"""Seconds between two samples of :func:`loop_delays`."""

real_time: Final = time.monotonic
"""The clock of other processes. Load cannot break a lower bound on it, or an order."""
_real_sleep: Final = time.sleep
_real_gettime: Final = time.clock_gettime
_real_select: Final = selectors.EpollSelector.select


def _read(path: str) -> bytes:
    """Return a small file of /proc, or nothing if its task has ended."""
    with suppress(FileNotFoundError, ProcessLookupError):
        descriptor = os.open(path, os.O_RDONLY)
        try:
            return os.read(descriptor, 1 << 16)
        finally:
            os.close(descriptor)
    return b""


def _tasks(pid: int) -> Iterator[tuple[int, int]]:
    """Yield process and thread id of each thread of *pid* and of its descendants."""
    with suppress(FileNotFoundError, ProcessLookupError):
        for thread in os.listdir(f"/proc/{pid}/task"):  # noqa: PTH208 - Path costs more than /proc
            yield pid, int(thread)
            for child in _read(f"/proc/{pid}/task/{thread}/children").split():
                yield from _tasks(int(child))


def _cpu_time(task: str) -> float:
    return int(_read(f"{task}/schedstat").partition(b" ")[0] or 0) / 1e9


def _cpu_time_of_other_threads() -> float:
    return time.process_time() - time.thread_time()


def unqueued_time() -> float:
    """Return the real time, less the time that this thread has waited for a processor."""
    while True:
        queued = _read("/proc/thread-self/schedstat").split()[1]
        now = real_time()
        if queued == _read("/proc/thread-self/schedstat").split()[1]:
            return now - int(queued) / 1e9


@asynccontextmanager
async def loop_delays() -> AsyncIterator[list[float]]:
    """Collect how many seconds the loop computes or blocks between two ticks; sorted at the end."""
    selector = asyncio.get_running_loop()._selector
    select, delays, idle = selector.select, [], 0.0

    def timed_select(timeout: float | None) -> list:
        nonlocal idle
        began = unqueued_time()
        ready = select(timeout)
        idle += unqueued_time() - began
        return ready

    async def sample() -> None:
        while True:
            began = unqueued_time() - idle
            try:
                await asyncio.sleep(TICK)
            finally:
                delays.append(unqueued_time() - idle - began)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(selector, "select", timed_select)
        sampling = asyncio.create_task(sample())
        await asyncio.sleep(0)
        try:
            yield delays
        finally:
            sampling.cancel()
            await asyncio.wait({sampling})
            delays.sort()


@final
class SteadyClock:
    """The clock of one test, driven by the thread that makes it."""

    def __init__(self, *, skip: bool) -> None:
        self._skip = skip
        self._pid, self._thread = os.getpid(), threading.get_native_id()
        self._latest = real_time()
        self._offset = self._latest - time.process_time()
        self._suspended = _real_gettime(time.CLOCK_BOOTTIME) - self._latest
        self._sleepers: set[int] = set()
        self._running = True

    def stop(self) -> None:
        """Give the real time to all that have kept a method of this clock."""
        self._running = False

    def monotonic(self) -> float:
        if not self._running or os.getpid() != self._pid:
            return real_time()
        self._latest = now = max(self._latest, time.process_time() + self._offset)
        return now

    def clock_gettime(self, clock: int) -> float:
        """Keep the boot clock in step: a router takes its lead for a suspended machine."""
        if clock != time.CLOCK_BOOTTIME:
            return _real_gettime(clock)
        return self._suspended + self.monotonic()

    def sleep(self, seconds: float) -> None:
        thread = threading.get_native_id()
        self._sleepers.add(thread)
        try:
            _real_sleep(seconds)
        finally:
            self._sleepers.discard(thread)
        if thread == self._thread:
            self._offset += seconds

    def select(self, selector: selectors.EpollSelector, timeout: float | None) -> list:
        if threading.get_native_id() != self._thread:
            return _real_select(selector, timeout)
        end = self.monotonic() + (math.inf if timeout is None else timeout)
        ready = _real_select(selector, 0)
        while not ready and (left := end - self.monotonic()) > 0:
            worker, alone = self._look()
            if worker:
                ready = self._wait_for_worker(selector, min(left, SLICE), worker)
            elif alone and self._skip and timeout is not None:
                ready = self._skip_wait(selector, min(left, LEAP))
            else:
                ready = self._wait_in_full(selector, min(left, SLICE))
        return ready

    def _look(self) -> tuple[str, bool]:
        """Return the folder of a task that works, and whether only this loop can wake the rest."""
        began = time.thread_time()
        worker, alone = "", not self._sleepers
        for pid, thread in _tasks(self._pid):
            alone = alone and pid == self._pid
            task = f"/proc/{pid}/task/{thread}"
            if thread != self._thread and _read(f"{task}/stat").rpartition(b") ")[2].startswith(
                (b"R", b"D")
            ):
                worker = task
                break
        self._offset -= time.thread_time() - began
        return worker, alone

    def _wait_for_worker(self, selector: selectors.EpollSelector, span: float, task: str) -> list:
        before = _cpu_time(task)
        ready = _real_select(selector, span)
        if not task.startswith(f"/proc/{self._pid}/"):  # threads count in process_time
            self._offset += min(max(_cpu_time(task) - before, 0), span)
        return ready

    def _skip_wait(self, selector: selectors.EpollSelector, span: float) -> list:
        before = _cpu_time_of_other_threads()
        if ready := _real_select(selector, GRACE):
            return ready
        # A look sees one thread after another, and misses work that passes between them.
        if self._look() != ("", True) or _cpu_time_of_other_threads() - before > GRACE / 20:
            return []
        if not (ready := _real_select(selector, 0)):
            self._offset += span
        return ready

    def _wait_in_full(self, selector: selectors.EpollSelector, span: float) -> list:
        began = real_time()
        ready = _real_select(selector, span)
        self._offset += min(real_time() - began, span)
        return ready


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, object, object]:
    marker = item.get_closest_marker("steady_clock")
    if marker is None or marker.kwargs.get("off"):
        return (yield)
    clock = SteadyClock(skip=marker.kwargs.get("skip", True))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(time, "monotonic", clock.monotonic)
        patch.setattr(time, "clock_gettime", clock.clock_gettime)
        patch.setattr(time, "sleep", clock.sleep)
        patch.setattr(
            selectors.EpollSelector,
            "select",
            lambda selector, timeout=None: clock.select(selector, timeout),
        )
        for name, module in sys.modules.copy().items():
            if name.startswith("lvskeeper.") and "monotonic" in vars(module):  # imported by name
                patch.setattr(module, "monotonic", clock.monotonic)
        try:
            return (yield)
        finally:
            clock.stop()
