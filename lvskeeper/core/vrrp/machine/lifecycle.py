"""Handle the events that all states share: start, stop, faults, tracking, reload, suspension.

The table in ``instance.py`` refers to these handlers; each takes the record, its event and the
time.
"""

from math import inf
from typing import NamedTuple, final

from lvskeeper.core.vrrp.machine import effects as fx
from lvskeeper.core.vrrp.machine import events as ev
from lvskeeper.core.vrrp.machine.fast_failover import Suspicion
from lvskeeper.core.vrrp.machine.instance_state import InstanceState
from lvskeeper.core.vrrp.machine.timers import OWNER, skew_time
from lvskeeper.core.vrrp.spec import Start
from lvskeeper.core.vrrp.states import Cause, Fault, FaultKind, State
from lvskeeper.units import NO_ADDRESS


def on_start(r: InstanceState, event: ev.Started, now: float) -> None:
    """Start as backup or in FAULT, or later if tracking results are missing.

    The successor of a master does not wait for the master-down time, because its clients would wait
    too.
    """
    r.started = True
    _leave_init(r, now)
    if (
        event.succeeds
        and r.state is State.BACKUP
        and r.spec.preempts
        and not r.spec.effective_preempt_delay
    ):
        r.deadline, r.cause = now, Cause.START


def _leave_init(r: InstanceState, now: float) -> None:
    if not r.started:
        return
    if r.blocking:
        r.out.append(fx.FaultsChanged(r.key, r.blocking))
        r.change(State.FAULT, Cause.START, now)
    elif not r.verdict.pending:
        r.change(State.BACKUP, Cause.START, now)
        r.deadline = now + _first_wait(r)


def _first_wait(r: InstanceState) -> float:
    spec = r.spec
    if spec.start is Start.BACKUP or r.impaired:
        return r.master_down
    if spec.owner:
        return 0.0
    return spec.interval + skew_time(spec.version, OWNER, spec.interval)


def on_stop(r: InstanceState, _event: ev.Stopped, now: float) -> None:
    """Stop; a master resigns, so that its peers need not wait."""
    if r.state is State.MASTER:
        r.give_up(resign=True)
    if r.started:
        r.started = False
        r.change(State.INIT, Cause.STOP, now)


def on_fault(r: InstanceState, event: ev.Faulted | ev.Healed, now: float) -> None:
    """Add or remove a fault."""
    if isinstance(event, ev.Faulted):
        exchange_fault(r, None, event.fault, now)
    else:
        exchange_fault(r, event.fault, None, now)


def exchange_fault(r: InstanceState, old: Fault | None, new: Fault | None, now: float) -> None:
    """Replace the fault *old* by *new* in one step."""
    before = _before(r)
    if old is not None:
        r.faults.discard(old)
    if new is not None:
        r.faults.add(new)
    _apply_faults(r, before, now)


def on_source(r: InstanceState, event: ev.SourceChanged, now: float) -> None:
    """Change the source address of sent adverts; a missing address is a fault."""
    before = _before(r)
    r.source = event.source
    change = r.faults.add if event.source == NO_ADDRESS else r.faults.discard
    change(Fault(FaultKind.NO_SOURCE))
    _apply_faults(r, before, now)


def on_tracking_result(r: InstanceState, event: ev.Judged, now: float) -> None:
    """Apply the result of tracking: priority, faults, missing results."""
    before = _before(r)
    r.verdict = event.verdict
    _apply_faults(r, before, now)


def _shift(r: InstanceState, by: float, now: float) -> None:
    """Extend a running master-down timer *by* seconds; its start stays the same."""
    if r.state is State.BACKUP and r.deadline != inf and not r.installing:
        r.deadline = max(now, r.deadline + by)


@final
class _Before(NamedTuple):
    """The values that an event may change, saved before the event for comparison."""

    blocking: frozenset[Fault]
    impairments: frozenset[Fault]
    priority: int
    master_down: float


def _before(r: InstanceState) -> _Before:
    return _Before(r.blocking, r.impairments, r.priority, r.master_down)


def _apply_faults(r: InstanceState, before: _Before, now: float) -> None:
    """Report what changed, and enter or leave FAULT if the faults require it."""
    impairments = r.impairments
    if impairments != before.impairments:
        r.out.append(fx.ImpairmentsChanged(r.key, impairments))
    if r.priority != before.priority:
        r.out.append(fx.PriorityChanged(r.key, r.state, before.priority, r.priority_sum))
    _shift(r, r.master_down - before.master_down, now)
    if before.impairments and not impairments and r.cause is Cause.PRIORITY_ZERO:
        # The master has resigned, and this backup no longer has to let a healthy one go first
        _shift(r, min(0.0, now + r.resignation_skew - r.deadline), now)
    if r.state is State.INIT:
        _leave_init(r, now)
        return
    faults = r.blocking
    if faults != before.blocking:
        r.out.append(fx.FaultsChanged(r.key, faults))
    if bool(impairments) is not bool(before.impairments) and r.state is State.MASTER:
        # Offer the role to healthy routers, or show them the normal priority
        r.deadline = now
        r.forget_past_offer(now)
    if faults and r.state is not State.FAULT:
        if r.state is State.MASTER:
            r.give_up(resign=True)
        r.change(State.FAULT, Cause.FAULT, now)
    elif not faults and r.state is State.FAULT and not r.verdict.pending:
        r.change(State.BACKUP, Cause.HEALED, now)
        r.deadline = now if r.spec.owner and not r.impaired else now + r.master_down


def on_reconfigured(r: InstanceState, event: ev.Reconfigured, now: float) -> None:
    """Apply another configuration; what did not change continues undisturbed."""
    down = r.master_down
    learned = r.known != r.spec.interval
    old, r.spec = r.spec, event.spec
    if event.spec.fast_failover != old.fast_failover:
        r.suspicion = Suspicion()
    if not learned:
        r.known = event.spec.interval
    r.demoted = r.demoted and event.spec.owner
    r.grouped = event.grouped
    if r.waits_for_group and not event.grouped:
        # There are no other members to wait for any more
        r.waits_for_group, r.deadline = False, now
    _shift(r, r.master_down - down, now)
    if r.state is State.MASTER:
        # Send the new priority, interval and addresses now, not after the current interval
        r.deadline = now
    if event.spec.source != old.source:
        on_source(r, ev.SourceChanged(event.spec.source), now)
    on_tracking_result(r, ev.Judged(event.verdict), now)


def on_resumed(r: InstanceState, _event: ev.Resumed, now: float) -> None:
    """Continue as backup after a suspension, because the known state is out of date."""
    if r.state is State.MASTER:
        r.give_up(resign=False)
        r.change(State.BACKUP, Cause.RESUMED, now)
    r.stop_taking()
    r.waits_for_group, r.overdue, r.discarded = False, inf, None
    r.deadline = now + r.master_down


def ignore(_record: InstanceState, _event: ev.Event, _now: float) -> None:
    """Ignore an event that may come at any time and has no meaning in this state."""
