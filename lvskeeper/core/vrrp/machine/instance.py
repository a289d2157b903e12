"""The state machine of a VRRP instance (RFC 3768 6.4, RFC 5798 6.4), compatible with keepalived.

``on(event, now)`` is the only entry point. For each state and event the table ``TRANSITIONS`` names
the handler and the states that may follow. An event that the table does not allow raises
:class:`IllegalTransitionError` and changes nothing. Results are returned as effects. ``now`` is the
caller's monotonic clock and never goes back.

Differences from keepalived:

- a backup installs its addresses before its first advert: if the kernel refuses all of them, the
  backup goes to FAULT;
- an instance with a fault that all routers may have, such as a refused route, leaves the addresses
  to a healthy router, but serves while there is none: its priority is 1, and as a master it sends
  priority 0 now and then, and keeps the addresses until another router takes over;
- a backup reads all waiting packets before it takes over; if it was so late that an advert may have
  been lost, it waits once more;
- a master that was blocked for more than an advert interval announces its addresses again;
- with fast fail-over, a backup waits only a short skew once BFD has found the master dead;
- a missing result of tracking moves no address: a backup does not preempt, and a master counts the
  result as good;
- lost addresses are installed again at once, without a change of state;
- a priority of 0 counts only from the current master, as long as there is one;
- the order of the directors comes before their priorities: see :mod:`.precedence`.
"""

from collections.abc import Callable, Iterable
from math import inf, isfinite
from typing import Any, Final, TypeAlias, final

from msgspec import Struct

from lvskeeper.core.vrrp.machine import backup, lifecycle, master, precedence
from lvskeeper.core.vrrp.machine import effects as fx
from lvskeeper.core.vrrp.machine import events as ev
from lvskeeper.core.vrrp.machine.contention import Claim, Contention
from lvskeeper.core.vrrp.machine.instance_state import TOLERATED_LOOP_DELAY, InstanceState
from lvskeeper.core.vrrp.order import Standing
from lvskeeper.core.vrrp.recording import Checkpoint
from lvskeeper.core.vrrp.spec import InstanceSpec
from lvskeeper.core.vrrp.states import Cause, Fault, FaultKind, IllegalTransitionError, State
from lvskeeper.core.vrrp.tracking.priority import PrioritySum, Verdict, evaluate
from lvskeeper.core.vrrp.types import Advert, InstanceKey
from lvskeeper.units import NO_ADDRESS, Address

Handler: TypeAlias = Callable[[InstanceState, Any, float], None]
"""``Any``, because the table pairs each handler with the event classes that it accepts."""


@final
class Transition(Struct, frozen=True):
    """One entry of the table: the handler of the event, and the states that may follow."""

    handler: Handler
    to: frozenset[State]


def _to(handler: Handler, *states: State) -> Transition:
    return Transition(handler, frozenset(states))


_I, _B, _M, _F = State.INIT, State.BACKUP, State.MASTER, State.FAULT

# Addresses and links may change, and adverts arrive, in every state: the kernel reports them late.
TRANSITIONS: Final[dict[tuple[State, type[ev.Event]], Transition]] = {
    (_I, ev.Started): _to(lifecycle.on_start, _I, _B, _F),
    (_I, ev.Stopped): _to(lifecycle.on_stop, _I),
    (_I, ev.MasterLost): _to(lifecycle.ignore, _I),
    (_I, ev.AdvertHeard): _to(lifecycle.ignore, _I),
    (_I, ev.Faulted): _to(lifecycle.on_fault, _I, _F),
    (_I, ev.Healed): _to(lifecycle.on_fault, _I),
    (_I, ev.Judged): _to(lifecycle.on_tracking_result, _I, _B, _F),
    (_I, ev.SourceChanged): _to(lifecycle.on_source, _I, _F),
    (_I, ev.Compared): _to(precedence.on_compared, _I, _B, _F),
    (_I, ev.AddressesLost): _to(lifecycle.ignore, _I),
    (_I, ev.AnnouncementDue): _to(lifecycle.ignore, _I),
    (_I, ev.Resumed): _to(lifecycle.ignore, _I),
    (_I, ev.LoopStalled): _to(lifecycle.ignore, _I),
    (_I, ev.Reconfigured): _to(lifecycle.on_reconfigured, _I, _B, _F),
    (_B, ev.Stopped): _to(lifecycle.on_stop, _I),
    (_B, ev.AdvertHeard): _to(backup.on_advert, _B),
    (_B, ev.MasterLost): _to(backup.on_master_lost, _B),
    (_B, ev.TimerFired): _to(backup.on_timer, _B, _M),
    (_B, ev.Faulted): _to(lifecycle.on_fault, _B, _F),
    (_B, ev.Healed): _to(lifecycle.on_fault, _B),
    (_B, ev.Judged): _to(lifecycle.on_tracking_result, _B, _F),
    (_B, ev.SourceChanged): _to(lifecycle.on_source, _B, _F),
    (_B, ev.Compared): _to(precedence.on_compared, _B, _F),
    (_B, ev.Advanced): _to(backup.on_advanced, _B),
    (_B, ev.AddressesLost): _to(lifecycle.ignore, _B),
    (_B, ev.AddressesElsewhere): _to(backup.on_addresses_elsewhere, _B),
    (_B, ev.Postponed): _to(backup.on_postponed, _B),
    (_B, ev.AnnouncementDue): _to(lifecycle.ignore, _B),
    (_B, ev.Resumed): _to(lifecycle.on_resumed, _B),
    (_B, ev.LoopStalled): _to(backup.on_stalled, _B),
    (_B, ev.TakeOver): _to(backup.on_take_over, _B, _M),
    (_B, ev.StandBack): _to(backup.on_stand_back, _B),
    (_B, ev.Reconfigured): _to(lifecycle.on_reconfigured, _B, _F),
    (_M, ev.Stopped): _to(lifecycle.on_stop, _I),
    (_M, ev.MasterLost): _to(lifecycle.ignore, _M),
    (_M, ev.AdvertHeard): _to(master.on_advert, _M, _B),
    (_M, ev.TimerFired): _to(master.on_timer, _M, _B),
    (_M, ev.Faulted): _to(lifecycle.on_fault, _M, _F),
    (_M, ev.Healed): _to(lifecycle.on_fault, _M),
    (_M, ev.Judged): _to(lifecycle.on_tracking_result, _M, _F),
    (_M, ev.SourceChanged): _to(lifecycle.on_source, _M, _F),
    (_M, ev.Compared): _to(precedence.on_compared, _M, _F),
    (_M, ev.AddressesLost): _to(master.on_addresses_lost, _M),
    (_M, ev.AnnouncementDue): _to(master.on_announcement_due, _M),
    (_M, ev.Resumed): _to(lifecycle.on_resumed, _B),
    (_M, ev.LoopStalled): _to(lifecycle.ignore, _M),
    (_M, ev.StandBack): _to(master.on_stand_back, _B),
    (_M, ev.Offered): _to(master.on_offered, _M),
    (_M, ev.Reconfigured): _to(lifecycle.on_reconfigured, _M, _F),
    (_F, ev.Stopped): _to(lifecycle.on_stop, _I),
    (_F, ev.MasterLost): _to(lifecycle.ignore, _F),
    (_F, ev.AdvertHeard): _to(lifecycle.ignore, _F),
    (_F, ev.Faulted): _to(lifecycle.on_fault, _F),
    (_F, ev.Healed): _to(lifecycle.on_fault, _F, _B),
    (_F, ev.Judged): _to(lifecycle.on_tracking_result, _F, _B),
    (_F, ev.SourceChanged): _to(lifecycle.on_source, _F, _B),
    (_F, ev.Compared): _to(precedence.on_compared, _F, _B),
    (_F, ev.AddressesLost): _to(lifecycle.ignore, _F),
    (_F, ev.AnnouncementDue): _to(lifecycle.ignore, _F),
    (_F, ev.Resumed): _to(lifecycle.ignore, _F),
    (_F, ev.LoopStalled): _to(lifecycle.ignore, _F),
    (_F, ev.Reconfigured): _to(lifecycle.on_reconfigured, _F, _B),
}

_REFUSABLE: Final = frozenset({ev.Started, ev.TakeOver, ev.Reconfigured})
"""Events that the table allows, but that :meth:`Instance._refuse` may reject."""


@final
class Instance:
    """One VRRP instance; *grouped* marks a member of a sync group.

    A grouped instance never becomes master by itself: it waits for its group, which decides.
    """

    __slots__ = ("_record",)

    def __init__(
        self,
        spec: InstanceSpec,
        *,
        grouped: bool = False,
        verdict: Verdict | None = None,
        faults: Iterable[Fault] = (),
        joining: bool = False,
    ) -> None:
        """Create the instance in INIT, with the *faults* that are already known.

        *verdict* is the result of tracking, if there is one. A *joining* member of a sync group
        waits for its first master-down time while the other members are masters.
        """
        verdict = verdict or evaluate(spec.priority, spec.tracks, {})
        self._record = InstanceState(spec, grouped, verdict, spec.source, spec.interval)
        self._record.faults.update(faults)
        self._record.joining = joining
        if spec.source == NO_ADDRESS:
            self._record.faults.add(Fault(FaultKind.NO_SOURCE))

    def checkpoint(self) -> Checkpoint:
        """Return the state between two inputs, without contention and reported peers."""
        record = self._record
        return Checkpoint(
            spec=record.spec,
            grouped=record.grouped,
            source=record.source,
            state=record.state,
            since=_some(record.since),
            seen=_some(record.seen),
            started=record.started,
            deadline=_some(record.deadline),
            sent=_some(record.sent),
            known=record.known,
            faults=tuple(record.faults),
            master=record.current_master(),
            cause=record.cause,
            joining=record.joining,
            waits_for_group=record.waits_for_group,
            reread_sockets=record.reread_sockets,
            extended=record.extended,
            preempt_at=_some(record.preempt_at),
            demoted=record.demoted,
            owner_since=record.owner_since,
            installing=record.installing,
            installed=record.installed,
            watched=record.watched,
            suspicion=record.suspicion,
            stalled=record.stalled,
            offer_ends=_some(record.offer_ends),
            weaker_advert_at=_some(record.weaker_advert_at),
            former=record.former,
            former_until=_some(record.former_until),
            standing=record.standing,
            steps_back=record.steps_back,
            outranked_since=_some(record.outranked_since),
            overdue=_some(record.overdue),
            discarded=record.discarded,
            usual=record.usual,
        )

    @classmethod
    def resume(cls, saved: Checkpoint, verdict: Verdict) -> "Instance":
        """Return an instance restored from a checkpoint."""
        made = cls(saved.spec, grouped=saved.grouped, verdict=verdict, joining=saved.joining)
        r = made._record
        r.source, r.state, r.started, r.known = (
            saved.source,
            saved.state,
            saved.started,
            saved.known,
        )
        r.since, r.seen, r.sent = _past(saved.since), _past(saved.seen), _past(saved.sent)
        r.deadline = _future(saved.deadline)
        r.faults, r.master, r.cause = set(saved.faults), saved.master, saved.cause
        r.waits_for_group, r.reread_sockets, r.extended, r.demoted = (
            saved.waits_for_group,
            saved.reread_sockets,
            saved.extended,
            saved.demoted,
        )
        r.preempt_at, r.owner_since = _past(saved.preempt_at), saved.owner_since
        r.installing, r.installed = saved.installing, saved.installed
        r.watched, r.suspicion, r.stalled = saved.watched, saved.suspicion, saved.stalled
        r.offer_ends, r.weaker_advert_at = _past(saved.offer_ends), _past(saved.weaker_advert_at)
        r.former, r.former_until = saved.former, _past(saved.former_until)
        r.standing, r.steps_back = saved.standing, saved.steps_back
        r.outranked_since, r.overdue = _future(saved.outranked_since), _future(saved.overdue)
        r.discarded, r.usual = saved.discarded, saved.usual
        return made

    @property
    def spec(self) -> InstanceSpec:
        """The configuration."""
        return self._record.spec

    @property
    def key(self) -> InstanceKey:
        """Interface, family and VRID."""
        return self._record.spec.key

    @property
    def state(self) -> State:
        """INIT, BACKUP, MASTER or FAULT."""
        return self._record.state

    @property
    def since(self) -> float:
        """When the instance entered its state; minus infinity before the start."""
        return self._record.since

    @property
    def faults(self) -> frozenset[Fault]:
        """All current faults, including impairments."""
        return self._record.all_faults

    @property
    def blocking(self) -> frozenset[Fault]:
        """All current reasons for FAULT."""
        return self._record.blocking

    @property
    def impairments(self) -> frozenset[Fault]:
        """The faults with which the instance serves only while no healthy router does."""
        return self._record.impairments

    @property
    def offer_ends(self) -> float:
        """Until when an impaired master waits for a healthy router; in the past if it does not."""
        return self._record.offer_ends

    @property
    def verdict(self) -> Verdict:
        """The result of tracking."""
        return self._record.verdict

    @property
    def priority_sum(self) -> PrioritySum:
        """The effective priority with its terms."""
        return self._record.priority_sum

    @property
    def priority(self) -> int:
        """The effective priority."""
        return self._record.priority

    @property
    def source(self) -> Address:
        """The source address of sent adverts."""
        return self._record.source

    @property
    def waits_for_group(self) -> bool:
        """Whether a member of a sync group would be master if it were alone."""
        return self._record.waits_for_group or self._record.state is State.MASTER

    @property
    def installing(self) -> bool:
        """Whether a backup is installing its addresses, to become master next."""
        return self._record.installing

    @property
    def installed(self) -> bool:
        """Whether the kernel accepted the addresses of a member that waits for the others."""
        return self._record.installed

    @property
    def joining(self) -> bool:
        """Whether it is new in a sync group of masters, and has not found a master yet.

        It may still wait for the first result of what it tracks.
        """
        return self._record.joining and self._record.state in {State.INIT, State.BACKUP}

    @property
    def master(self) -> Claim | None:
        """The current master, as a backup knows it."""
        return self._record.current_master()

    @property
    def watched(self) -> Address:
        """The router that BFD must watch; ``NO_ADDRESS`` for none."""
        return self._record.watched

    @property
    def distrusts_bfd_until(self) -> float:
        """When BFD counts again after a false alarm; in the past if there is no pause."""
        return self._record.suspicion.paused_until

    @property
    def contention(self) -> Contention | None:
        """The contention between two masters, if there is one now."""
        return self._record.watch.current

    @property
    def preempt_at(self) -> float:
        """When the preempt delay ends; minus infinity if none is running."""
        return self._record.preempt_at

    @property
    def standing(self) -> Standing | None:
        """The conditions of the directors that it compares."""
        return self._record.standing

    @property
    def overdue(self) -> float:
        """When plain VRRP would take over from the master that a backup defers to; or infinite."""
        return self._record.overdue

    @property
    def discarded(self) -> Claim | None:
        """The last advert of the master that a backup will replace, or a master has replaced."""
        return self._record.discarded

    @property
    def due_cause(self) -> Cause:
        """Why a backup takes over when its timer expires."""
        return self._record.cause

    @property
    def master_interval(self) -> float:
        """The advert interval in force (seconds): as configured, or the master's in version 3."""
        return self._record.known

    @property
    def skew(self) -> float:
        """The skew time in force (seconds)."""
        return self._record.skew

    @property
    def master_down(self) -> float:
        """The master-down time in force (seconds)."""
        return self._record.master_down

    def deadline(self) -> float:
        """Return when ``on_timer`` is due; infinite for never."""
        return self._record.deadline

    def on_advert(self, advert: Advert, source: Address, now: float) -> list[fx.Effect]:
        """Handle an advert that passed validation."""
        return self.on(ev.AdvertHeard(advert, source), now)

    def renews(self, advert: Advert, source: Address, now: float) -> bool:
        """Handle a repetition of the master's last advert; return False for any other advert.

        This is the fast path for nearly all adverts: it only moves the deadline.
        """
        record = self._record
        last = record.renewal
        if last is None or advert is not last.advert or source != last.source or now < record.seen:
            return False
        record.seen = now
        record.deadline = now + last.wait
        return True

    def repeats(self, now: float) -> fx.SendAdvert | None:
        """Handle the timer of a master that is on time and undisturbed; otherwise return ``None``.

        This is the fast path for nearly all timers: it only moves the deadline.
        """
        record = self._record
        if record.repetition is None:
            return None
        interval, late = record.spec.interval, now - record.deadline
        if not 0 <= late < TOLERATED_LOOP_DELAY or late >= interval / 2:
            return None
        record.seen = record.sent = now
        record.deadline += interval
        return record.repetition

    def on_timer(self, now: float) -> list[fx.Effect]:
        """Act if the deadline is reached; otherwise do nothing."""
        return self.on(ev.TimerFired(), now)

    def on(self, event: ev.Event, now: float) -> list[fx.Effect]:
        """Handle *event* and return its effects in the order in which to apply them."""
        record = self._record
        transition = TRANSITIONS.get((record.state, type(event)))
        if transition is None:
            kind = type(event).__name__
            raise IllegalTransitionError(f"{self.key}: {kind} in state {self.state.value}")
        if now < record.seen:
            raise IllegalTransitionError(f"{self.key}: time went back by {record.seen - now:g} s")
        if type(event) in _REFUSABLE:
            self._refuse(event)
        record.end_repetitions()
        record.seen = now
        transition.handler(record, event, now)
        if record.standing is not None or type(event) is ev.Compared:
            precedence.follow(record, now)
        record.follow_master()
        out, record.out = record.out, []
        usual = type(event) is ev.TimerFired and out == [record.own_advert]
        record.repetition = master.repetition(record) if usual else None
        return out

    def _refuse(self, event: ev.Event) -> None:
        """Raise for events that are illegal because of the instance's data, not its state."""
        match event:
            case ev.Started() if self._record.started:
                raise IllegalTransitionError(f"{self.key}: started already")
            case ev.TakeOver() if not self.waits_for_group:
                raise IllegalTransitionError(f"{self.key}: has a master, and cannot take over")
            case ev.Reconfigured(spec) if (spec.key, spec.version) != (self.key, self.spec.version):
                raise IllegalTransitionError(
                    f"{self.key} version {self.spec.version} cannot become "
                    f"{spec.key} version {spec.version}"
                )
            case _:
                pass


def _some(moment: float) -> float | None:
    """Return *moment*, or ``None`` if it is infinite, because JSON has no infinity."""
    return moment if isfinite(moment) else None


def _future(moment: float | None) -> float:
    return inf if moment is None else moment


def _past(moment: float | None) -> float:
    return -inf if moment is None else moment
