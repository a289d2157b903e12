"""With ``copy_after``, spares packets the rules of the hold while no take-over can come.

These rules would be a tenth of what ``state_sync`` then adds to a short connection.
"""

import asyncio
import contextlib
import time
from collections.abc import Iterator
from math import inf
from typing import Final, final, override

from lvskeeper.core.sync.role import SyncRole
from lvskeeper.daemon.director.base.component import Component, Director, Job
from lvskeeper.daemon.director.rules.nft_ruleset import NftRuleset
from lvskeeper.daemon.specs.director import DirectorSpec

REMOVAL_DELAY: Final = 5.0
"""Seconds between the end of a take-over's hold and the removal of its hooks."""
RETRY_INTERVAL: Final = 1.0


@final
class HoldHooks(Component):
    """Removes the hooks on a master of all instances, and adds them as soon as it loses one."""

    def __init__(self, director: Director, ruleset: NftRuleset) -> None:
        super().__init__(director)
        self._ruleset = ruleset
        self._alone_since = self._delay = inf
        self._pause: float | None = None
        self._changed = asyncio.Event()

    def follow_role(self, role: SyncRole) -> None:
        """Note the state of VRRP; each report may come from a take-over."""
        self._alone_since = time.monotonic() if role.alone else inf
        self._changed.set()

    @override
    async def after_table(self, spec: DirectorSpec) -> None:
        sync = spec.state_sync
        self._delay = sync.hold + REMOVAL_DELAY if sync and sync.copy_after else inf
        self._changed.set()

    @override
    def jobs(self) -> Iterator[Job]:
        yield Job("hold of state sync", self._follow, wait=self._wait)

    async def _wait(self) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(self._pause):
                await self._changed.wait()
        self._changed.clear()

    async def _follow(self) -> None:
        left = self._alone_since + self._delay - time.monotonic()
        self._pause = RETRY_INTERVAL
        await self._ruleset.hook_hold(is_hooked=left > 0)
        self._pause = left if 0 < left < inf else None
