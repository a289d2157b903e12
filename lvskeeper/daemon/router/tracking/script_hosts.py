"""Lets the router's start wait until notify scripts can start at once."""

from typing import Final, final, override

from lvskeeper.daemon.router.base.component import Component, Shared
from lvskeeper.daemon.router.tracking.trackers import Trackers
from lvskeeper.daemon.specs.router import RouterSpec

HOST_TIMEOUT: Final = 3.0
"""Seconds that the start waits for the script host. It needs about 0.1 s, and more at a boot."""


def _notifies_at_start(spec: RouterSpec) -> bool:
    notifies = [config.notifies for config in spec.instances]
    notifies += [group.notifies for group in spec.groups]
    has_script = any(unit.master or unit.backup or unit.fault or unit.any for unit in notifies)
    return has_script or any(fifo.reader for fifo in spec.fifos)


@final
class ScriptHosts(Component):
    """Starts the script hosts before the first transition.

    A notify script that waited for its host would lose its head start over the next transition.
    """

    def __init__(self, shared: Shared, trackers: Trackers) -> None:
        super().__init__(shared)
        self._scripts: Final = shared.scripts
        self._trackers: Final = trackers

    @override
    async def prepare(self, spec: RouterSpec) -> None:
        if not self._instances.runtimes and _notifies_at_start(spec):
            if spec.scripts:
                self._trackers.start_host()  # side by side, so that the start waits only once
            await self._scripts.wait_for_host(HOST_TIMEOUT)
