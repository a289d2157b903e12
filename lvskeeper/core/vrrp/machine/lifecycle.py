"""Handle the events that all states share: start, stop, faults, tracking, reload, suspension.

The table in ``instance.py`` refers to these handlers, and explains the marks in the comments.
"""

from math import inf
from typing import NamedTuple, final

from lvskeeper.core.vrrp.machine import effects as fx
from lvskeeper.core.vrrp.machine import events as ev
from lvskeeper.core.vrrp.machine import replica
from lvskeeper.core.vrrp.machine.fast_failover import BfdSuspicion
from lvskeeper.core.vrrp.machine.instance_state import InstanceState
from lvskeeper.core.vrrp.machine.timers import OWNER, skew_time
from lvskeeper.core.vrrp.spec import Start
from lvskeeper.core.vrrp.states import Cause, Fault, FaultKind, State
from lvskeeper.units import NO_ADDRESS


def on_start(state: InstanceState, event: ev.Started, now: float) -> None:
    """Start as backup (RFC 5798 6.4.1) or in FAULT, or later if tracking results are missing."""
    state.started = True
    _leave_init(state, now)
    preempts_at_once = state.spec.preempts and not state.spec.effective_preempt_delay
    if event.succeeds and state.current is State.BACKUP and preempts_at_once:
        # lvskeeper: it has the addresses of a master that a reload removed, so clients are waiting.
        state.deadline, state.cause = now, Cause.START


def _leave_init(state: InstanceState, now: float) -> None:
    if not state.started:
        return
    if state.blocking:  # keepalived: the RFC has no FAULT
        state.effects.append(fx.FaultsChanged(state.key, state.blocking))
        state.enter(State.FAULT, Cause.START, now)
        replica.follow_faults(state, now)
    elif not state.tracking.pending:
        state.enter(State.BACKUP, Cause.START, now)
        state.deadline = now + _first_wait(state)


def _first_wait(state: InstanceState) -> float:
    spec = state.spec
    if spec.start is Start.BACKUP or state.impaired:  # RFC: set the master-down timer
        return state.master_down
    if spec.primary_only:  # lvskeeper: a stale primary must find the master, even as the owner
        return state.master_down
    if spec.owner:  # RFC: the owner of the addresses is master at once
        return 0.0
    if State.BACKUP in spec.scripted:  # keepalived: `notify_backup` gets all that time
        return state.master_down
    # lvskeeper: with `state MASTER`, one advert shows whether there is a master already.
    return spec.interval + skew_time(spec.version, OWNER, spec.interval)


def on_stop(state: InstanceState, _event: ev.Stopped, now: float) -> None:
    """Shut down (RFC 5798 6.4.2, 6.4.3); a master resigns, so that its peers need not wait."""
    if state.current is State.MASTER:
        state.release_addresses(resign=True)
    if state.started:
        state.started = False
        state.enter(State.INIT, Cause.STOP, now)


def on_fault(state: InstanceState, event: ev.Faulted | ev.Healed, now: float) -> None:
    """Add or remove a fault."""
    if isinstance(event, ev.Faulted):
        exchange_fault(state, None, event.fault, now)
    else:
        exchange_fault(state, event.fault, None, now)


def exchange_fault(state: InstanceState, old: Fault | None, new: Fault | None, now: float) -> None:
    """Replace the fault *old* by *new* in one step."""
    before = _before(state)
    if old is not None:
        state.faults.discard(old)
    if new is not None:
        state.faults.add(new)
    _apply_faults(state, before, now)


def on_source(state: InstanceState, event: ev.SourceChanged, now: float) -> None:
    """Change the source address of sent adverts; a missing address is a fault."""
    before = _before(state)
    state.source = event.source
    if event.source == NO_ADDRESS:
        state.faults.add(Fault(FaultKind.NO_SOURCE))
    else:
        state.faults.discard(Fault(FaultKind.NO_SOURCE))
    _apply_faults(state, before, now)


def on_tracking_result(state: InstanceState, event: ev.Judged, now: float) -> None:
    """Apply the result of tracking: priority, faults, missing results."""
    before = _before(state)
    state.tracking = event.tracking
    _apply_faults(state, before, now)


def _shift(state: InstanceState, by: float, now: float) -> None:
    """Extend a running master-down timer *by* seconds; its start stays the same."""
    if state.current is State.BACKUP and state.deadline != inf and not state.installing:
        state.deadline = max(now, state.deadline + by)


@final
class _Before(NamedTuple):
    """The values that an event may change, saved before the event for comparison."""

    blocking: frozenset[Fault]
    impairments: frozenset[Fault]
    priority: int
    master_down: float


def _before(state: InstanceState) -> _Before:
    return _Before(state.blocking, state.impairments, state.priority, state.master_down)


def _apply_faults(state: InstanceState, before: _Before, now: float) -> None:
    """Report what changed, and enter or leave FAULT if the faults require it."""
    impairments = state.impairments
    if impairments != before.impairments:
        state.effects.append(fx.ImpairmentsChanged(state.key, impairments))
    if state.priority != before.priority:
        state.effects.append(
            fx.PriorityChanged(state.key, state.current, before.priority, state.priority_sum)
        )
    _shift(state, state.master_down - before.master_down, now)
    if before.impairments and not impairments and state.cause is Cause.PRIORITY_ZERO:
        # lvskeeper: the master has resigned, and this backup need no longer let others go first.
        _shift(state, min(0.0, now + state.resignation_skew - state.deadline), now)
    if state.current is State.INIT:
        _leave_init(state, now)
        return
    if (faults := state.blocking) != before.blocking:
        state.effects.append(fx.FaultsChanged(state.key, faults))
    if bool(impairments) is not bool(before.impairments) and state.current is State.MASTER:
        # lvskeeper: offer the role to healthy routers now, or show them the normal priority.
        state.deadline = now
        state.forget_past_offer(now)
    _enter_or_leave_fault(state, now)


def _enter_or_leave_fault(state: InstanceState, now: float) -> None:
    faults = state.blocking
    if faults and state.current is not State.FAULT:  # keepalived: the RFC has no FAULT
        if state.current is State.MASTER:
            state.release_addresses(resign=True)
        state.enter(State.FAULT, Cause.FAULT, now)
    elif not faults and state.current is State.FAULT and not state.tracking.pending:
        _leave_fault(state, now)
    if state.current is State.FAULT:
        replica.follow_faults(state, now)


def _leave_fault(state: InstanceState, now: float) -> None:
    spec, silence = state.spec, state.silence
    state.enter(State.BACKUP, Cause.HEALED, now)
    state.deadline = now + state.master_down
    if spec.primary_only:
        if silence is not None:
            replica.continue_as_backup(state, silence, now)
    elif spec.owner and not state.impaired and State.BACKUP not in spec.scripted:
        # lvskeeper: the owner returns at once. keepalived waits, and `notify_backup` needs that.
        state.deadline = now


def on_reconfigured(state: InstanceState, event: ev.Reconfigured, now: float) -> None:
    """Apply another configuration; what did not change continues undisturbed."""
    down = state.master_down
    learned = state.advert_interval != state.spec.interval
    old, state.spec = state.spec, event.spec
    if event.spec.fast_failover != old.fast_failover:
        state.bfd_suspicion = BfdSuspicion()
    if not learned:
        state.advert_interval = event.spec.interval
    state.owner_demoted = state.owner_demoted and event.spec.owner
    state.grouped = event.grouped
    if state.waits_for_group and not event.grouped:
        # There are no other members to wait for any more
        state.waits_for_group, state.deadline = False, now
    _shift(state, state.master_down - down, now)
    if state.current is State.MASTER:
        # Send the new priority, interval and addresses now, not after the current interval
        state.deadline = now
    if event.spec.source != old.source:
        on_source(state, ev.SourceChanged(event.spec.source), now)
    on_tracking_result(state, ev.Judged(event.tracking), now)


def on_resumed(state: InstanceState, _event: ev.Resumed, now: float) -> None:
    """Continue as backup after a suspension, because the known state is out of date."""
    if state.current is State.MASTER:
        state.release_addresses(resign=False)
        state.enter(State.BACKUP, Cause.RESUMED, now)
    state.cancel_takeover()
    state.waits_for_group, state.plain_deadline, state.discarded = False, inf, None
    state.deadline = now + state.master_down


def ignore(_state: InstanceState, _event: ev.Event, _now: float) -> None:
    """Ignore an event that may come at any time and has no meaning in this state."""
