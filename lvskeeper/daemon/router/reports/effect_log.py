"""Log the effects of the state machines and of the election."""

from collections.abc import Iterable
from typing import Final, assert_never, final, override
from weakref import WeakKeyDictionary

from lvskeeper.core.election import effects as out
from lvskeeper.core.election.primaries import is_replica
from lvskeeper.core.election.waits import CATCH_UP_TIMEOUT
from lvskeeper.core.vrrp.machine import effects as fx
from lvskeeper.core.vrrp.machine.instance_state import MAX_REPORTED_PEERS
from lvskeeper.core.vrrp.states import MASTER_DOWN, Fault, State, fault_names
from lvskeeper.daemon.router.base.component import Component, Shared
from lvskeeper.daemon.router.vrrp.instance import InstanceRuntime
from lvskeeper.observe.events import vrrp as events
from lvskeeper.observe.events.event import Event
from lvskeeper.units import Address, address_text, format_address, format_duration
lazy from lvskeeper.core.vrrp.types import InstanceKey


@final
class EffectLog(Component):
    """Logs each effect that operators should know of, unless it only repeats an earlier one."""

    def __init__(self, shared: Shared) -> None:
        super().__init__(shared)
        self._impairments: Final[WeakKeyDictionary[InstanceRuntime, str]] = WeakKeyDictionary()
        """As last logged."""
        self._lower_routers: Final[dict[InstanceKey, set[Address]]] = {}
        """The routers of lower priority that were logged since the last transition."""

    @override
    def on_effect(self, runtime: InstanceRuntime, effect: fx.Effect) -> None:
        if (event := self.event_of(runtime, effect, self._driver.now)) is not None:
            self._emit(event)

    @override
    def on_group(self, change: fx.GroupChanged) -> None:
        self._emit(events.VrrpGroupChanged(change.name, change.old.value, change.new.value))

    @override
    def on_election(self, effect: out.Effect) -> None:
        runtimes = self._instances.runtimes
        if isinstance(effect, out.Waits):
            self._emit(events.VrrpTakeoverWaits(runtimes[effect.key].name, effect.reason))
        elif isinstance(effect, out.WaitExpired):
            waited = format_duration(CATCH_UP_TIMEOUT)
            self._emit(events.VrrpWaitExpired(runtimes[effect.key].name, effect.lacking, waited))

    def _on_faults(self, runtime: InstanceRuntime, found: Iterable[Fault]) -> Event:
        faults = tuple(sorted(found, key=str))
        text = ", ".join(map(str, faults)) or "none"
        is_healthy = is_replica(self._instances.unit(runtime.key))
        return events.VrrpFaultsChanged(runtime.name, text, is_healthy or None, faults)

    def _on_impairments(self, runtime: InstanceRuntime, found: Iterable[Fault]) -> Event | None:
        text = ", ".join(fault_names(found)) or "none"
        before, self._impairments[runtime] = self._impairments.get(runtime, "none"), text
        return events.VrrpImpaired(runtime.name, text) if text != before else None

    def _on_lower(self, runtime: InstanceRuntime, source: Address, priority: int) -> Event | None:
        logged = self._lower_routers.setdefault(runtime.key, set())
        if source in logged or len(logged) >= MAX_REPORTED_PEERS:
            return None
        logged.add(source)
        peer, state = format_address(source), self._instances.state(runtime.key).value
        if len(logged) == MAX_REPORTED_PEERS:
            return events.VrrpLowerUntold(runtime.name, state, MAX_REPORTED_PEERS, peer)
        return events.VrrpLowerReceived(runtime.name, state, peer, priority)

    def event_of(  # noqa: C901, PLR0911, PLR0912 - one case an effect
        self, runtime: InstanceRuntime, effect: fx.Effect, now: float
    ) -> Event | None:
        """Return the log event for *effect*, or ``None``.

        Work for the kernel or the event loop has none: the code that does the work reports it.
        """
        name = runtime.name
        match effect:
            case fx.StateChanged():
                self._lower_routers.pop(runtime.key, None)
                preempts = effect.new is State.MASTER and effect.cause in MASTER_DOWN
                preempted = runtime.living_master(now) if preempts else None
                peer, priority = preempted or (effect.peer, effect.peer_priority)
                return events.VrrpStateChanged(
                    name, str(runtime.key), effect.old.value, effect.new.value, effect.cause.value,
                    effect.priority, address_text(peer), priority if peer else None,
                )  # fmt: skip
            case fx.FaultsChanged(faults=faults):
                return self._on_faults(runtime, faults)
            case fx.ImpairmentsChanged(impairments=found):
                return self._on_impairments(runtime, found)
            case fx.PriorityChanged(old=old, new=new):
                return events.VrrpPriorityChanged(name, old, new.total, str(new))
            case fx.ContentionBegan(contention=contention):
                return events.VrrpContentionBegan(
                    name, str(contention.stronger), str(contention.weaker), contention.why
                )
            case fx.ContentionEnded(contention=contention, lasted=lasted) if contention.is_proven:
                long = format_duration(lasted)
                return events.VrrpContentionEnded(
                    name, str(contention.stronger), str(contention.weaker), long
                )
            case fx.MasterLearned(address=address, priority=priority, before=before):
                return events.VrrpMasterLearned(
                    name, format_address(address), priority, address_text(before)
                )
            case fx.FalseAlarm(master=master, pause=pause):
                return events.VrrpBfdFalseAlarm(
                    name, format_address(master), format_duration(pause)
                )
            case fx.PeerResigned(source=source, obeyed=obeyed):
                return events.VrrpPeerResigned(name, format_address(source), obeyed)
            case fx.Late(state=late_in, by=by):
                return events.VrrpLate(
                    name, late_in.value, format_duration(by), runtime.counters.late
                )
            case fx.Extended(until=until):
                return events.VrrpExtended(name, format_duration(until - now))
            case fx.IntervalLearned(old=old_interval, new=new_interval):
                old_text, new_text = format_duration(old_interval), format_duration(new_interval)
                return events.VrrpIntervalLearned(name, old_text, new_text)
            case fx.LowerDiscarded() | fx.LowerReceived():
                return self._on_lower(runtime, effect.source, effect.priority)
            case fx.OwnAddressReceived():
                return events.VrrpOwnAddressReceived(name)
            case fx.OwnerConflict(rival=rival):
                return events.VrrpOwnerConflict(name, format_address(rival))
            case fx.PreemptDelayStarted(until=until):
                return events.VrrpPreemptDelay(name, "began", format_duration(until - now))
            case fx.PreemptDelayEnded():
                return events.VrrpPreemptDelay(name, "ended", "")
            case (
                fx.SendAdvert() | fx.HoldAddresses() | fx.ReleaseAddresses() | fx.Announce()
                | fx.RecheckTimer() | fx.WatchMaster() | fx.GroupChanged() | fx.ContentionEnded()
            ):  # fmt: skip
                return None
            case _:
                assert_never(effect)
