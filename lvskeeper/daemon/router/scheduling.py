"""The priority, the processors and the locked memory of the router process."""

from typing import Final, final, override

from msgspec.structs import replace

from lvskeeper.daemon.router.base.component import Component, Shared
from lvskeeper.daemon.runtime.reported_problems import ReportedProblems
from lvskeeper.daemon.specs.router import RouterSpec
from lvskeeper.kernel.system.scheduling import set_scheduling
from lvskeeper.observe.events.vrrp import SchedulingFailed
from lvskeeper.observe.views.router import RouterView


@final
class Scheduling(Component):
    """Applies the settings; the router continues if the kernel refuses some."""

    def __init__(self, shared: Shared) -> None:
        super().__init__(shared)
        self._refused: Final = ReportedProblems[SchedulingFailed]()

    @override
    async def prepare(self, spec: RouterSpec) -> None:
        wanted = spec.scheduling
        refusals = set_scheduling(
            rr_priority=wanted.rr_priority,
            nice=wanted.nice,
            lock_memory=wanted.lock_memory,
            cpus=wanted.cpus,
            rttime=wanted.rttime,
        )
        found = {
            refusal.what: SchedulingFailed(refusal.what, refusal.reason) for refusal in refusals
        }
        for event in self._refused.update("scheduling", found):
            self._emit(event)

    @override
    def describe(self, view: RouterView) -> RouterView:
        # No client fails for this. Adverts that do come late have their own report.
        refused = tuple(f"{event.what} ({event.reason})" for event in self._refused.current)
        return replace(view, refused_tuning=refused)
