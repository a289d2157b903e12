"""Steps of a reload whose failure does not abort the reload."""

from collections.abc import Awaitable, Callable
from functools import partial
from typing import final

from lvskeeper.daemon.runtime.retry import Retrying
from lvskeeper.daemon.specs.director import DirectorSpec

type Step = Callable[[DirectorSpec], Awaitable[None]]
"""A step must depend on the spec alone, or a retry would restore an outdated health state."""


@final
class Steps:
    """Runs steps, reports failures, and keeps the failed steps for a retry."""

    def __init__(self, retrying: Retrying) -> None:
        self._retrying = retrying
        self.failed: dict[Step, DirectorSpec] = {}
        """The failed steps with their specs. Clear it when these specs no longer apply."""

    async def run(self, step: Step, spec: DirectorSpec) -> None:
        """Run *step* for *spec*."""
        if await self._retrying.guarded(step, partial(step, spec)):
            self.failed.pop(step, None)
        else:
            self.failed[step] = spec

    async def repeat_failed(self) -> None:
        """Run the failed steps again, in their order."""
        for step in list(self.failed):
            if step in self.failed:  # else a stop has begun
                await self.run(step, self.failed[step])
