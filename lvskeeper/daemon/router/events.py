"""Convert the effects of the VRRP state machines to log events."""

from collections.abc import Iterable
from math import isfinite
from typing import assert_never

from lvskeeper.core.vrrp.announce import Planner
from lvskeeper.core.vrrp.explain import explain
from lvskeeper.core.vrrp.machine import effects as fx
from lvskeeper.core.vrrp.machine.instance import Instance
from lvskeeper.core.vrrp.machine.instance_state import MAX_COMPLAINTS
from lvskeeper.core.vrrp.states import HANDOVER, Cause, Fault, State
from lvskeeper.daemon.router.instance import InstanceRuntime
from lvskeeper.observe.events import vrrp as events
from lvskeeper.observe.events.event import Event
from lvskeeper.units import NO_ADDRESS, Address, format_address, format_duration


def address_text(address: Address) -> str:
    """Return the text of *address*, or an empty string for ``NO_ADDRESS``."""
    return format_address(address) if address != NO_ADDRESS else ""


def named(faults: Iterable[Fault]) -> tuple[str, ...]:
    """Return *faults* as text, without a handover: that is an order, and no fault."""
    return tuple(sorted(str(fault) for fault in faults if fault != HANDOVER))


def event_of(  # noqa: C901, PLR0911, PLR0912 - one case an effect
    effect: fx.Effect, runtime: InstanceRuntime, state: State, now: float
) -> Event | None:
    """Return the log event for *effect* of the instance in *state*, or ``None``.

    Effects that are work for the kernel or the event loop have none: the code that does the work
    reports it.
    """
    name = runtime.name
    match effect:
        case fx.StateChanged():
            preempts = effect.new is State.MASTER and effect.cause is Cause.SILENCE
            preempted = runtime.living_master(now) if preempts else None
            peer, priority = preempted or (effect.peer, effect.peer_priority)
            return events.VrrpStateChanged(
                name, str(runtime.key), effect.old.value, effect.new.value, effect.cause.value,
                effect.priority, address_text(peer), priority if peer else None,
            )  # fmt: skip
        case fx.FaultsChanged(faults=faults):
            return events.VrrpFaultsChanged(name, ", ".join(sorted(map(str, faults))) or "none")
        case fx.ImpairmentsChanged(impairments=found):
            before, runtime.impairments = runtime.impairments, ", ".join(named(found)) or "none"
            changed = runtime.impairments != before
            return events.VrrpImpaired(name, runtime.impairments) if changed else None
        case fx.PriorityChanged(old=old, new=new):
            return events.VrrpPriorityChanged(name, old, new.total, str(new))
        case fx.ContentionBegan(contention=contention):
            return events.VrrpContentionBegan(
                name, str(contention.stronger), str(contention.weaker), contention.why
            )
        case fx.ContentionEnded(contention=contention, lasted=lasted):
            long = format_duration(lasted)
            return events.VrrpContentionEnded(
                name, str(contention.stronger), str(contention.weaker), long
            )
        case fx.MasterLearned(address=address, priority=priority, before=before):
            return events.VrrpMasterLearned(
                name, format_address(address), priority, address_text(before)
            )
        case fx.FalseAlarm(master=master, pause=pause):
            return events.VrrpBfdFalseAlarm(name, format_address(master), format_duration(pause))
        case fx.PeerResigned(source=source, obeyed=obeyed):
            return events.VrrpPeerResigned(name, format_address(source), obeyed)
        case fx.Late(state=late_in, by=by):
            runtime.counters.late += 1
            return events.VrrpLate(name, late_in.value, format_duration(by), runtime.counters.late)
        case fx.Extended(until=until):
            return events.VrrpExtended(name, format_duration(until - now))
        case fx.IntervalLearned(old=old_interval, new=new_interval):
            old_text, new_text = format_duration(old_interval), format_duration(new_interval)
            return events.VrrpIntervalLearned(name, old_text, new_text)
        case fx.LowerDiscarded() | fx.LowerReceived():
            return _lower(effect, runtime, state)
        case fx.OwnAddressReceived():
            return events.VrrpOwnAddressReceived(name)
        case fx.OwnerConflict(rival=rival):
            return events.VrrpOwnerConflict(name, format_address(rival))
        case fx.PreemptDelayStarted(until=until):
            return events.VrrpPreemptDelay(name, "began", format_duration(until - now))
        case fx.PreemptDelayEnded():
            return events.VrrpPreemptDelay(name, "ended", "")
        case fx.GroupChanged(old=old_state, new=new_state):
            return events.VrrpGroupChanged(effect.name, old_state.value, new_state.value)
        case (
            fx.SendAdvert() | fx.HoldAddresses() | fx.ReleaseAddresses() | fx.Announce()
            | fx.RecheckTimer() | fx.WatchMaster()
        ):  # fmt: skip
            return None
        case _:
            assert_never(effect)


def _lower(
    effect: fx.LowerDiscarded | fx.LowerReceived, runtime: InstanceRuntime, state: State
) -> events.VrrpLowerReceived | events.VrrpLowerUntold | None:
    """Return the event for a lower-priority router, unless it is known or the limit is hit."""
    known, source = runtime.insisted, effect.source
    if source in known or len(known) >= MAX_COMPLAINTS:
        return None
    known.add(source)
    peer = format_address(source)
    if len(known) == MAX_COMPLAINTS:
        return events.VrrpLowerUntold(runtime.name, state.value, MAX_COMPLAINTS, peer)
    return events.VrrpLowerReceived(runtime.name, state.value, peer, effect.priority)


def report(
    runtime: InstanceRuntime, instance: Instance, planner: Planner, now: float
) -> events.VrrpReport:
    """Return the report on an instance."""
    counters = runtime.counters
    peers = ", ".join(
        f"{format_address(address)} (priority {seen.priority}, {seen.adverts} adverts, "
        f"{format_duration(now - seen.received_at)} ago)"
        for address, seen in runtime.peers.items()
    )
    announced = []
    for place in runtime.places:
        last = planner.last(runtime.key, place)
        ago = f"{format_duration(now - last)} ago" if last is not None else "never"
        announced.append(f"{format_address(place.address)} {ago}")
    return events.VrrpReport(
        runtime.name,
        str(runtime.key),
        explain(instance, now),
        # An instance that has not started, or waits for its scripts, has never left INIT and has no
        # start time.
        format_duration(max(0.0, now - instance.since)) if isfinite(instance.since) else "",
        counters.sent,
        counters.received,
        ", ".join(f"{kind} {count}" for kind, count in sorted(counters.rejected.items())),
        counters.zero_sent,
        counters.zero_received,
        counters.became_master,
        counters.late,
        counters.lost,
        peers,
        ", ".join(announced) if instance.state is State.MASTER else "",
    )
