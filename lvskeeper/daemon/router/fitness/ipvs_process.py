"""The heartbeats of the IPVS process: whether it is alive, and whether it is ready to serve."""

from collections.abc import Iterable
from math import inf
from typing import Final, final, override

from lvskeeper.core.vrrp.machine import events as ev
from lvskeeper.core.vrrp.states import Fault, FaultKind
from lvskeeper.daemon.ipc.channel import DirectorHeartbeat
from lvskeeper.daemon.router.base.component import BeforeReload, Component, DirectorMessage, Shared
from lvskeeper.daemon.specs.router import InstanceConfig, RouterSpec
from lvskeeper.observe.events.vrrp import DirectorBack, DirectorSilent
from lvskeeper.units import format_duration

RECHECK_DELAY: Final = 0.5
"""Seconds that this event loop must keep running after the heartbeat timeout before the IPVS
process counts as silent.
"""

_SILENT: Final = Fault(FaultKind.DIRECTOR)


@final
class IpvsProcessWatch(Component):
    """Impairs all instances while the heartbeats are missing, and passes on what they say."""

    def __init__(self, shared: Shared) -> None:
        super().__init__(shared)
        self._spec = RouterSpec()
        self._heartbeat = DirectorHeartbeat()
        self._last_heartbeat_at = self._loop.time()
        self._timeout_seen_at = inf
        self._is_silent = False

    @override
    def before_instances(self, spec: RouterSpec) -> None:
        self._spec = spec
        if not spec.director_timeout:  # without services there may be no IPVS process
            self._heartbeat = DirectorHeartbeat()
            if self._is_silent:
                self._is_silent = False
                self._driver.event_for_all(ev.Healed(_SILENT))
        self._inform_election()

    @override
    def initial_faults(self, config: InstanceConfig) -> Iterable[Fault]:
        return [_SILENT] if self._is_silent else []

    @override
    def after_instances(self, spec: RouterSpec, before: BeforeReload | None) -> None:
        if before is None:
            self._last_heartbeat_at = self._loop.time()

    @override
    def on_director(self, message: DirectorMessage) -> None:
        if not isinstance(message, DirectorHeartbeat):
            return
        now = self._loop.time()
        pause, self._last_heartbeat_at = now - self._last_heartbeat_at, now
        self._heartbeat = message
        with self._driver.turn():
            self._inform_election()
        if self._is_silent:
            self._is_silent = False
            self._emit(DirectorBack(format_duration(pause)))
            self._driver.event_for_all(ev.Healed(_SILENT))

    def _inform_election(self) -> None:
        spec, fitness = self._spec, self._heartbeat.fitness
        self._election.set_problem("IPVS process", fitness.problem)
        self._election.set_lacking(
            connections=spec.needs_connections and not fitness.has_connections,
            orders_at=self._heartbeat.orders_at if spec.needs_orders else inf,
        )

    @override
    def on_tick(self, now: float) -> None:
        if not self._spec.director_timeout or self._is_silent:
            return
        pause = now - self._last_heartbeat_at
        if pause <= self._spec.director_timeout:
            self._timeout_seen_at = inf
            return
        # Check again after a delay: if this process was blocked, heartbeats may be waiting in the
        # channel.
        self._timeout_seen_at = min(self._timeout_seen_at, now)
        if now - self._timeout_seen_at >= RECHECK_DELAY:
            self._is_silent = True
            self._emit(DirectorSilent(format_duration(pause)))
            self._loop.call_soon(self._impair)

    def _impair(self) -> None:
        if self._is_silent:  # else a heartbeat came in the same turn
            self._driver.event_for_all(ev.Faulted(_SILENT))
