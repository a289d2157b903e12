"""Postpones take-overs as :mod:`.machine.restraint` decides, and collects the inputs for that."""

import contextlib
from typing import Final, final

from lvskeeper.core.vrrp.machine.instance import Instance
from lvskeeper.core.vrrp.machine.restraint import (
    CATCH_UP_TIMEOUT,
    FIRST_ADVERT,
    Master,
    Obstacles,
    Wait,
)
from lvskeeper.core.vrrp.machine.timers import LOWEST
from lvskeeper.core.vrrp.states import Cause
from lvskeeper.daemon.ipc.channel import DirectorHeartbeat
from lvskeeper.daemon.router.instance import InstanceRuntime
from lvskeeper.daemon.specs.router import RouterSpec
from lvskeeper.kernel.conntrack.table_size import is_nearly_full
from lvskeeper.kernel.network.address_probe import AddressProbe
from lvskeeper.observe.events import vrrp as events
from lvskeeper.observe.logs.render import Emit
from lvskeeper.units import format_duration

FULL: Final = "its conntrack table is full"
HANDED_OVER: Final = "it is handed over"
SIZE_CACHE_TIMEOUT: Final = 0.05
"""Seconds to cache the conntrack table's size: hundreds of instances may be due at once."""


@final
class TakeoverRestraint:
    """Checks whether this director is fit to take over."""

    def __init__(self, emit: Emit) -> None:
        self._emit = emit
        self._spec = RouterSpec()
        self.director = DirectorHeartbeat()
        """The last heartbeat of the IPVS process."""
        self._probes: dict[str, AddressProbe] = {}
        self._full = -1.0, False
        """When the conntrack table's size was last read, and whether it was nearly full."""

    def configure(self, spec: RouterSpec) -> None:
        """Apply *spec*, and forget the last heartbeat: *spec* may need no IPVS process."""
        self._spec, self.director = spec, DirectorHeartbeat()

    def postpone(
        self,
        runtime: InstanceRuntime,
        instance: Instance,
        now: float,
        for_links: Wait | None = None,
    ) -> float | None:
        """Return until when the take-over of *instance*, which is due, must wait."""
        master = self._master(runtime, instance, now)
        obstacles = Obstacles() if master is Master.LEAVING else self._obstacles(runtime, now)
        before = runtime.restraint.reason(now)
        wait = runtime.restraint.decide(master, obstacles, now, for_links)
        if wait is None:
            if master is Master.HEALTHY and obstacles.lacking:
                waited = format_duration(CATCH_UP_TIMEOUT)
                self._emit(events.VrrpWaitExpired(runtime.name, obstacles.lacking, waited))
            return None
        if wait.reason and wait.reason != before:
            self._emit(events.VrrpTakeoverWaits(runtime.name, wait.reason))
        if wait.probes and runtime.addresses:
            held, vmac = runtime.addresses[0], runtime.config.vmac
            device = runtime.key.interface if vmac and held.device == vmac.name else held.device
            with contextlib.suppress(OSError):  # a failed probe counts as unanswered
                self._probes[runtime.name] = AddressProbe(device, held.address)
        return wait.until

    def _master(self, runtime: InstanceRuntime, instance: Instance, now: float) -> Master:
        answered = False
        if (probe := self._probes.pop(runtime.name, None)) is not None:
            with contextlib.closing(probe):
                answered = probe.is_answered()
        advert, up_since = runtime.last_advert, runtime.history.up_since or 0.0
        if instance.due_cause in {Cause.PRIORITY_ZERO, Cause.START}:
            return Master.LEAVING
        if advert is not None and advert.priority and instance.due_cause is Cause.SILENCE:
            interval = min(advert.interval, instance.master_interval)
            if now - runtime.last_advert_at < instance.spec.down_timer_adverts * interval:
                is_well = LOWEST < advert.priority >= runtime.history.highest_priority
                return Master.HEALTHY if is_well else Master.LEAVING
        if now - up_since < FIRST_ADVERT * instance.spec.interval:
            return Master.UNKNOWN
        return Master.ANSWERING if answered else Master.SILENT

    def _obstacles(self, runtime: InstanceRuntime, now: float) -> Obstacles:
        if now - self._full[0] > SIZE_CACHE_TIMEOUT:
            self._full = now, is_nearly_full()
        full, director = self._full[1], self.director
        # Require orders that were compared after the last fault: new ones may have been given while
        # the instance's link was down.
        has_orders = (
            director.orders_at is not None and director.orders_at >= runtime.history.recovered_at
        )
        lacking = (
            *(
                ["connections"]
                if self._spec.needs_connections and not director.has_connections
                else []
            ),
            *(["orders"] if self._spec.needs_orders and not has_orders else []),
        )
        shortage = director.shortage and f"its checks cannot run: {director.shortage}"
        ordered = HANDED_OVER if runtime.handover else ""
        return Obstacles(FULL if full else shortage or ordered, " and ".join(lacking), full)
