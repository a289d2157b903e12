"""Steps of a reload that may fail without ending it."""

from collections.abc import Awaitable, Callable
from functools import partial
from typing import TypeAlias, final

from lvskeeper.daemon.runtime.retry import Retrying
from lvskeeper.daemon.specs.director import DirectorSpec

Step: TypeAlias = Callable[[DirectorSpec], Awaitable[None]]
"""It must depend on the spec alone, or a repetition would restore an old state of health."""


@final
class Steps:
    """Runs steps, reports those that fail, and keeps them for a repetition."""

    def __init__(self, retrying: Retrying) -> None:
        self._retrying = retrying
        self.failed: dict[Step, DirectorSpec] = {}
        """Clear it when their spec no longer applies."""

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
