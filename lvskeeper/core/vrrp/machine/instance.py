"""The state machine of a VRRP instance (RFC 3768 6.4, RFC 5798 6.4), compatible with keepalived.

``on(event, now)`` is the only entry point. For each state and event the table ``TRANSITIONS`` names
the handler and the states that may follow. An event that the table does not allow raises
:class:`IllegalTransitionError` and changes nothing. Results are returned as effects. ``now`` is the
caller's monotonic clock and never goes back.

Comments in the handlers say where a branch comes from. ``RFC (445)`` is that step of RFC 5798 6.4.
``keepalived:`` marks what keepalived adds to the RFC, and ``lvskeeper:`` what lvskeeper adds, each
with its reason. The additions of lvskeeper are:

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
- with ``primary_only``, the master-down timer runs in FAULT too: see :mod:`.replica`;
- the order of the directors comes before their priorities: see :mod:`.precedence`.
"""

from collections.abc import Callable, Iterable
from math import inf, isfinite
from typing import Any, Final, final

from msgspec import Struct

from lvskeeper.core.vrrp.machine import backup, lifecycle, master, precedence, replica
from lvskeeper.core.vrrp.machine import effects as fx
from lvskeeper.core.vrrp.machine import events as ev
from lvskeeper.core.vrrp.machine.contention import Claim, Contention
from lvskeeper.core.vrrp.machine.instance_state import TOLERATED_LOOP_DELAY, InstanceState
from lvskeeper.core.vrrp.order import Standing
from lvskeeper.core.vrrp.recording import Checkpoint
from lvskeeper.core.vrrp.spec import InstanceSpec
from lvskeeper.core.vrrp.states import Cause, Fault, FaultKind, IllegalTransitionError, State
from lvskeeper.core.vrrp.tracking.priority import PrioritySum, TrackingResult, evaluate
from lvskeeper.core.vrrp.types import Advert, InstanceKey
from lvskeeper.units import NO_ADDRESS, Address

type Handler = Callable[[InstanceState, Any, float], None]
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
    (_F, ev.AdvertHeard): _to(replica.on_advert, _F),
    (_F, ev.Faulted): _to(lifecycle.on_fault, _F),
    (_F, ev.Healed): _to(lifecycle.on_fault, _F, _B),
    (_F, ev.Judged): _to(lifecycle.on_tracking_result, _F, _B),
    (_F, ev.SourceChanged): _to(lifecycle.on_source, _F, _B),
    (_F, ev.Compared): _to(precedence.on_compared, _F, _B),
    (_F, ev.AddressesLost): _to(lifecycle.ignore, _F),
    (_F, ev.AnnouncementDue): _to(lifecycle.ignore, _F),
    (_F, ev.Resumed): _to(replica.on_interrupted, _F),
    (_F, ev.LoopStalled): _to(replica.on_interrupted, _F),
    (_F, ev.Reconfigured): _to(lifecycle.on_reconfigured, _F, _B),
}

_REFUSABLE: Final = frozenset({ev.Started, ev.TakeOver, ev.Reconfigured})
"""Events that the table allows, but that :meth:`Instance._refuse` may reject."""


@final
class Instance:
    """One VRRP instance; *grouped* marks a member of a sync group.

    A grouped instance never becomes master by itself: it waits for its group, which decides.
    """

    __slots__ = ("_state",)

    def __init__(
        self,
        spec: InstanceSpec,
        *,
        grouped: bool = False,
        tracking: TrackingResult | None = None,
        faults: Iterable[Fault] = (),
        joining: bool = False,
    ) -> None:
        """Create the instance in INIT, with the *faults* that are already known.

        *tracking* is the result of tracking, if there is one. A *joining* member of a sync group
        waits for its first master-down time while the other members are masters.
        """
        tracking = tracking or evaluate(spec.priority, spec.tracks, {})
        self._state = InstanceState(spec, grouped, tracking, spec.source, spec.interval)
        self._state.faults.update(faults)
        self._state.joining = joining
        if spec.source == NO_ADDRESS:
            self._state.faults.add(Fault(FaultKind.NO_SOURCE))

    def checkpoint(self) -> Checkpoint:
        """Return the state between two inputs, without contention and reported peers."""
        state = self._state
        return Checkpoint(
            spec=state.spec,
            grouped=state.grouped,
            source=state.source,
            state=state.current,
            since=_some(state.since),
            last_event_at=_some(state.last_event_at),
            started=state.started,
            deadline=_some(state.deadline),
            last_sent_at=_some(state.last_sent_at),
            advert_interval=state.advert_interval,
            faults=tuple(state.faults),
            master=state.current_master(),
            cause=state.cause,
            joining=state.joining,
            waits_for_group=state.waits_for_group,
            sockets_reread=state.sockets_reread,
            wait_extended=state.wait_extended,
            preempt_at=_some(state.preempt_at),
            owner_demoted=state.owner_demoted,
            owner_conflict=state.owner_conflict,
            installing=state.installing,
            installed=state.installed,
            bfd_peer=state.bfd_peer,
            bfd_suspicion=state.bfd_suspicion,
            stalled_at=state.stalled_at,
            offer_ends=_some(state.offer_ends),
            weaker_advert_at=_some(state.weaker_advert_at),
            previous_master=state.previous_master,
            last_advert_until=_some(state.last_advert_until),
            standing=state.standing,
            step_back_fault=state.step_back_fault,
            outranked_since=_some(state.outranked_since),
            plain_deadline=_some(state.plain_deadline),
            discarded=state.discarded,
            highest_priority=state.highest_priority,
            silence=state.silence,
        )

    @classmethod
    def resume(cls, saved: Checkpoint, tracking: TrackingResult) -> Instance:
        """Return an instance restored from a checkpoint."""
        made = cls(saved.spec, grouped=saved.grouped, tracking=tracking, joining=saved.joining)
        state = made._state
        state.source, state.current, state.started = saved.source, saved.state, saved.started
        state.advert_interval, state.since = saved.advert_interval, _past(saved.since)
        state.last_event_at = _past(saved.last_event_at)
        state.last_sent_at = _past(saved.last_sent_at)
        state.deadline, state.preempt_at = _future(saved.deadline), _past(saved.preempt_at)
        state.faults, state.master, state.cause = set(saved.faults), saved.master, saved.cause
        state.waits_for_group, state.sockets_reread = saved.waits_for_group, saved.sockets_reread
        state.wait_extended, state.stalled_at = saved.wait_extended, saved.stalled_at
        state.owner_demoted, state.owner_conflict = saved.owner_demoted, saved.owner_conflict
        state.installing, state.installed = saved.installing, saved.installed
        state.bfd_peer, state.bfd_suspicion = saved.bfd_peer, saved.bfd_suspicion
        state.offer_ends = _past(saved.offer_ends)
        state.weaker_advert_at = _past(saved.weaker_advert_at)
        state.previous_master = saved.previous_master
        state.last_advert_until = _past(saved.last_advert_until)
        state.standing, state.step_back_fault = saved.standing, saved.step_back_fault
        state.outranked_since = _future(saved.outranked_since)
        state.plain_deadline = _future(saved.plain_deadline)
        state.discarded, state.highest_priority = saved.discarded, saved.highest_priority
        state.silence = saved.silence
        return made

    @property
    def spec(self) -> InstanceSpec:
        """The configuration."""
        return self._state.spec

    @property
    def key(self) -> InstanceKey:
        """Interface, family and VRID."""
        return self._state.spec.key

    @property
    def state(self) -> State:
        """INIT, BACKUP, MASTER or FAULT."""
        return self._state.current

    @property
    def since(self) -> float:
        """When the instance entered its state; minus infinity before the start."""
        return self._state.since

    @property
    def faults(self) -> frozenset[Fault]:
        """All current faults, including impairments."""
        return self._state.all_faults

    @property
    def blocking(self) -> frozenset[Fault]:
        """All current reasons for FAULT."""
        return self._state.blocking

    @property
    def impairments(self) -> frozenset[Fault]:
        """The faults with which the instance serves only while no healthy router does."""
        return self._state.impairments

    @property
    def offer_ends(self) -> float:
        """Until when an impaired master waits for a healthy router; in the past if it does not."""
        return self._state.offer_ends

    @property
    def tracking(self) -> TrackingResult:
        """The result of tracking."""
        return self._state.tracking

    @property
    def priority_sum(self) -> PrioritySum:
        """The effective priority with its terms."""
        return self._state.priority_sum

    @property
    def priority(self) -> int:
        """The effective priority."""
        return self._state.priority

    @property
    def source(self) -> Address:
        """The source address of sent adverts."""
        return self._state.source

    @property
    def waits_for_group(self) -> bool:
        """Whether a member of a sync group would be master if it were alone."""
        return self._state.waits_for_group or self._state.current is State.MASTER

    @property
    def installing(self) -> bool:
        """Whether a backup is installing its addresses, to become master next."""
        return self._state.installing

    @property
    def installed(self) -> bool:
        """Whether the kernel accepted the addresses of a member that waits for the others."""
        return self._state.installed

    @property
    def joining(self) -> bool:
        """Whether it is new in a sync group of masters, and has not found a master yet.

        It may still wait for the first result of what it tracks.
        """
        return self._state.joining and self._state.current in {State.INIT, State.BACKUP}

    @property
    def master(self) -> Claim | None:
        """The current master, as a backup knows it."""
        return self._state.current_master()

    @property
    def bfd_peer(self) -> Address:
        """The router that BFD must watch; ``NO_ADDRESS`` for none."""
        return self._state.bfd_peer

    @property
    def distrusts_bfd_until(self) -> float:
        """When BFD counts again after a false alarm; in the past if there is no pause."""
        return self._state.bfd_suspicion.paused_until

    @property
    def contention(self) -> Contention | None:
        """The contention between two masters, if there is one now."""
        return self._state.contention_watch.proven

    @property
    def is_contended(self) -> bool:
        """Whether adverts of a second master arrive, which may still be part of a move."""
        return self._state.contention_watch.current is not None

    @property
    def preempt_at(self) -> float:
        """When the preempt delay ends; minus infinity if none is running."""
        return self._state.preempt_at

    @property
    def standing(self) -> Standing | None:
        """The conditions of the directors that it compares."""
        return self._state.standing

    @property
    def plain_deadline(self) -> float:
        """When plain VRRP would take over from the master that a backup defers to; or infinite."""
        return self._state.plain_deadline

    @property
    def discarded(self) -> Claim | None:
        """The last advert of the master that a backup will replace, or a master has replaced."""
        return self._state.discarded

    @property
    def masterless_from(self) -> float:
        """From when an instance in FAULT knows that there is no master; infinite if it cannot."""
        return self._state.silence.proven_at if self._state.silence else inf

    @property
    def due_cause(self) -> Cause:
        """Why a backup takes over when its timer expires."""
        return self._state.cause

    @property
    def master_interval(self) -> float:
        """The advert interval in force (seconds): as configured, or the master's in version 3."""
        return self._state.advert_interval

    @property
    def skew(self) -> float:
        """The skew time in force (seconds)."""
        return self._state.skew

    @property
    def master_down(self) -> float:
        """The master-down time in force (seconds)."""
        return self._state.master_down

    def deadline(self) -> float:
        """Return when ``on_timer`` is due; infinite for never."""
        return self._state.deadline

    def on_advert(self, advert: Advert, source: Address, now: float) -> list[fx.Effect]:
        """Handle an advert that passed validation."""
        return self.on(ev.AdvertHeard(advert, source), now)

    def renews(self, advert: Advert, source: Address, now: float) -> bool:
        """Handle a repetition of the master's last advert; return False for any other advert.

        This is the fast path for nearly all adverts: it only moves the deadline.
        """
        state = self._state
        last = state.renewal
        if (
            last is None
            or advert is not last.advert
            or source != last.source
            or now < state.last_event_at
        ):
            return False
        state.last_event_at = now
        state.deadline = now + last.wait
        return True

    def repeats(self, now: float) -> fx.SendAdvert | None:
        """Handle the timer of a master that is on time and undisturbed; otherwise return ``None``.

        This is the fast path for nearly all timers: it only moves the deadline.
        """
        state = self._state
        if state.repetition is None:
            return None
        interval, late = state.spec.interval, now - state.deadline
        if not 0 <= late < TOLERATED_LOOP_DELAY or late >= interval / 2:
            return None
        state.last_event_at = state.last_sent_at = now
        state.deadline += interval
        return state.repetition

    def on_timer(self, now: float) -> list[fx.Effect]:
        """Act if the deadline is reached; otherwise do nothing."""
        return self.on(ev.TimerFired(), now)

    def on(self, event: ev.Event, now: float) -> list[fx.Effect]:
        """Handle *event* and return its effects in the order in which to apply them."""
        state = self._state
        transition = TRANSITIONS.get((state.current, type(event)))
        if transition is None:
            kind = type(event).__name__
            raise IllegalTransitionError(f"{self.key}: {kind} in state {self.state.value}")
        if now < state.last_event_at:
            raise IllegalTransitionError(
                f"{self.key}: time went back by {state.last_event_at - now:g} s"
            )
        if type(event) in _REFUSABLE:
            self._refuse(event)
        state.end_repetitions()
        state.last_event_at = now
        transition.handler(state, event, now)
        if state.standing is not None or type(event) is ev.Compared:
            precedence.follow(state, now)
        state.update_bfd_peer()
        out, state.effects = state.effects, []
        usual = type(event) is ev.TimerFired and out == [state.own_advert]
        state.repetition = master.repetition(state) if usual else None
        return out

    def _refuse(self, event: ev.Event) -> None:
        """Raise for events that are illegal because of the instance's data, not its state."""
        match event:
            case ev.Started() if self._state.started:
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
