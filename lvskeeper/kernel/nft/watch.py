"""Watches nftables transactions on the event loop, and remembers who made the last ones."""

import asyncio
import contextlib
from collections import deque
from pathlib import Path
from typing import Final, final

from lvskeeper.errors import OperatorError
from lvskeeper.kernel.netlink.monitor import Overrun
from lvskeeper.kernel.nft.monitor import Commit, NftMonitor
from lvskeeper.kernel.system.programs import RECENT_CHILDREN

REMEMBERED: Final = 32
"""Number of transactions whose authors are remembered."""
NAMED: Final = 3
"""Maximum number of authors that :meth:`RulesetWatch.makers` names."""
UNKNOWN: Final = "unknown"


@final
class RulesetWatch:
    """Turns any number of transactions, lvskeeper's too, into one wake-up.

    If the kernel sends no reports it never wakes the caller, so callers wait with a time limit.
    """

    def __init__(self) -> None:
        self._monitor: NftMonitor | None = None
        self._commits: Final[deque[Commit]] = deque(maxlen=REMEMBERED)
        self._changed: Final = asyncio.Event()

    def start(self) -> None:
        """Start listening in the network namespace of this thread, unless already listening."""
        if self._monitor is not None:
            return
        with contextlib.suppress(OperatorError):
            self._monitor = NftMonitor()
            asyncio.get_running_loop().add_reader(self._monitor, self._read)

    def stop(self) -> None:
        """Stop listening; a second call does nothing."""
        if self._monitor is not None:
            asyncio.get_running_loop().remove_reader(self._monitor)
            self._monitor.close()
            self._monitor = None

    def wake(self) -> None:
        """End the wait in :meth:`changed`, as a transaction does."""
        self._changed.set()

    async def changed(self, time_limit: float | None) -> bool:
        """Return whether a transaction came since the last call; wait up to *time_limit* for it."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(time_limit):
                await self._changed.wait()
        came = self._changed.is_set()
        self._changed.clear()
        return came

    def makers(self, since: int) -> str:
        """Return which other processes made transactions after generation *since*, latest first."""
        if self._monitor is not None:
            self._read()
        others = [
            str(commit)
            for commit in reversed(self._commits)
            if commit.generation > since and not _is_own(commit)
        ]
        return ", ".join(list(dict.fromkeys(others))[:NAMED]) or UNKNOWN

    def _read(self) -> None:
        assert self._monitor is not None
        for news in self._monitor.drain():
            self._changed.set()
            match news:
                case Commit():
                    self._commits.append(news)
                case Overrun():
                    self._commits.clear()


def _is_own(commit: Commit) -> bool:
    if commit.process in RECENT_CHILDREN:
        return True
    return bool(commit.process) and Path(f"/proc/self/task/{commit.process}").exists()
