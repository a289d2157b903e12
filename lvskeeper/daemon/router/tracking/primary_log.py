"""Logs when an instance with ``primary_only`` finds no primary, or two."""

from typing import final, override

from lvskeeper.core.election.primaries import masterless_for, second_primary_for
from lvskeeper.core.vrrp.machine.instance import Instance
from lvskeeper.core.vrrp.states import State
from lvskeeper.daemon.router.base.component import Component, Shared
from lvskeeper.observe.events.vrrp import VrrpPrimaries
lazy from lvskeeper.core.vrrp.types import InstanceKey


@final
class PrimaryLog(Component):
    """Compares the number of primaries with the logged one, each second."""

    def __init__(self, shared: Shared) -> None:
        super().__init__(shared)
        self._logged: dict[InstanceKey, int] = {}

    @override
    def upkeep(self, now: float) -> None:
        before, self._logged = self._logged, {}
        for key, machine in self._instances.machines.items():
            if machine.spec.primary_only:
                logged = before.get(key, 1)
                found = self._primaries(machine, now)
                self._logged[key] = logged if found is None else found
                if self._logged[key] != logged:
                    self._emit(VrrpPrimaries(machine.spec.name, self._logged[key]))

    def _primaries(self, machine: Instance, now: float) -> int | None:
        """Return the number of primaries; ``None`` while it is unknown, as during a switchover."""
        if (silence := masterless_for(machine, now)) is not None:
            return 0 if silence > machine.master_down else None
        if second_primary_for(machine, now) is not None:
            return 2
        has_master = self._instances.runtimes[machine.key].living_master(now)
        is_settled = machine.state is State.MASTER or (machine.state is State.FAULT and has_master)
        return 1 if is_settled else None
