"""Notices when the machine does not keep time: a sleeper on each processor wakes too late."""

import contextlib
import multiprocessing
import os
import time
from typing import Final, Self, final

TIMED_NICENESS: Final = -10
"""What runs on the real clock gets a processor before lint, counting VMs and other programs."""
TICK: Final = 0.01
STALL: Final = 0.03
"""Seconds. The fastest VRRP routers of the tests declare their peer dead after about this time."""


def raise_priority() -> None:
    """Give this process and its later children the priority of timed tests, if it may have it."""
    with contextlib.suppress(PermissionError):
        os.setpriority(os.PRIO_PROCESS, 0, TIMED_NICENESS)


@final
class Stalls:
    """A context manager for the sleepers."""

    def __init__(self) -> None:
        context = multiprocessing.get_context("fork")
        self._last = context.RawValue("d", 0.0)
        self._sleepers = [
            context.Process(target=self._sleep, args=(processor, os.getpid()))
            for processor in os.sched_getaffinity(0)
        ]

    def __enter__(self) -> Self:
        for sleeper in self._sleepers:
            sleeper.start()
        return self

    def __exit__(self, *_: object) -> None:
        for sleeper in self._sleepers:
            sleeper.kill()
            sleeper.join()

    @property
    def last(self) -> float:
        """When the last stall ended, on the monotonic clock."""
        return self._last.value

    def _sleep(self, processor: int, owner: int) -> None:
        os.sched_setaffinity(0, {processor})
        raise_priority()
        with contextlib.suppress(KeyboardInterrupt):
            while os.getppid() == owner:
                before = time.monotonic()
                time.sleep(TICK)
                if (now := time.monotonic()) - before > TICK + STALL:
                    self._last.value = now
