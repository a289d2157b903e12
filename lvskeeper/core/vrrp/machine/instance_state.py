"""The data of an instance, and the operations that its handlers share."""

from dataclasses import replace
from math import inf
from typing import Final, NamedTuple, final

from msgspec import Struct, field

from lvskeeper.core.vrrp.machine import effects as fx
from lvskeeper.core.vrrp.machine.contention import Claim, Contention, ContentionWatch
from lvskeeper.core.vrrp.machine.fast_failover import BfdSuspicion
from lvskeeper.core.vrrp.machine.timers import LOWEST, OWNER, Silence, skew_time
from lvskeeper.core.vrrp.order import Standing
from lvskeeper.core.vrrp.spec import InstanceSpec
from lvskeeper.core.vrrp.states import HANDOVER, IMPAIRMENTS, Cause, Fault, FaultKind, State
from lvskeeper.core.vrrp.tracking.priority import PrioritySum, TrackingResult
from lvskeeper.core.vrrp.types import Advert, InstanceKey
from lvskeeper.units import NO_ADDRESS, Address

MAX_REPORTED_PEERS: Final = 32
"""The limit of peers reported between transitions; it matters if source addresses are forged."""
OFFER_INTERVAL: Final = 10.0
"""Seconds between two offers (adverts with priority 0) of an impaired master.

Only healthy routers with ``nopreempt`` need an offer; other routers take over anyway. A director
that publishes its condition gets one sooner.
"""
IN_FLIGHT: Final = 0.4
"""The part of an advert interval after a last advert in which another may still come."""
MIN_LAST_ADVERT_TIMEOUT: Final = 1.0
"""Seconds. A last advert follows the removal of the addresses, which is slow on a busy machine."""
TOLERATED_LOOP_DELAY: Final = 0.010
"""Seconds. A delay of the event loop up to this is normal, even if the skew time is shorter."""


def last_advert_priority(successor: int) -> int:
    """Return the priority of a last advert, which must not beat the *successor*'s priority."""
    return LOWEST if successor > LOWEST else 0


def offer_time(version: int, interval: float) -> float:
    """Return how long a master that offers its role sends no advert: more than any skew time."""
    return skew_time(version, LOWEST, interval) + interval / 2


@final
class Renewal(NamedTuple):
    """The last advert of a backup's master, to recognise repetitions; any other event clears it."""

    advert: Advert
    source: Address
    wait: float
    """The master-down time."""


@final
class InstanceState(Struct, eq=False):
    """State of one instance. Only the handlers write it; others read it through ``Instance``."""

    spec: InstanceSpec
    grouped: bool
    tracking: TrackingResult
    source: Address
    advert_interval: float
    """Master_Adver_Interval: as configured, or the master's in version 3."""
    faults: set[Fault] = field(default_factory=set)
    """Reasons for FAULT, except the faults that tracking found."""
    current: State = State.INIT
    since: float = -inf
    last_event_at: float = -inf
    """The time of the latest event."""
    started: bool = False
    deadline: float = inf
    """When the Master_Down_Timer of a backup fires, or the Adver_Timer of a master."""
    last_sent_at: float = -inf
    """When the last advert as master went out."""
    master: Claim | None = None
    """The master of a backup; :meth:`current_master` includes repeated adverts."""
    renewal: Renewal | None = None
    """Set while only repetitions arrive; the master's last one came at *last_event_at*."""
    cause: Cause = Cause.SILENCE
    """The cause to report when the timer of a backup expires."""
    installing: bool = False
    """A backup is installing its addresses, and becomes master if the kernel accepts them."""
    installed: bool = False
    """The addresses are installed; a member of a sync group waits for the other members."""
    joining: bool = False
    """Whether it is new in a sync group whose other members are masters.

    It makes them step down only once it has found another master itself.
    """
    waits_for_group: bool = False
    """A member of a sync group found no master, and waits for the other members."""
    sockets_reread: bool = False
    """The sockets were read again after the timer expired."""
    wait_extended: bool = False
    """A backup has waited once more after a stall."""
    preempt_at: float = -inf
    """End of the preempt delay; minus infinity if none is running."""
    owner_demoted: bool = False
    """An owner that lowered its priority because of another owner."""
    owner_conflict: tuple[float, int] | None = None
    """When the first advert of another owner came, and how many adverts were sent since."""
    offer_ends: float = -inf
    """Until then, an impaired master waits for a healthy router to take over."""
    previous_master: Address = NO_ADDRESS
    """The router that yields to the present master, and has one last advert to send."""
    last_advert_until: float = -inf
    weaker_advert_at: float = -inf
    """When the last advert arrived from a lower-priority master that this backup will replace."""
    standing: Standing | None = None
    """The conditions of the directors; this and the next five are for :mod:`.precedence`."""
    step_back_fault: Fault | None = None
    """The fault among *faults* that follows from the order."""
    outranked_since: float = inf
    plain_deadline: float = inf
    """When plain VRRP would take over, while a backup defers to its master."""
    discarded: Claim | None = None
    """The last advert that did not hold this backup; it keeps that when it becomes master."""
    highest_priority: tuple[Address, int] = (NO_ADDRESS, 0)
    """The sender of the last advert, and its highest priority."""
    reported_peers: set[Address] = field(default_factory=set)
    """Peers reported since the last transition, at most :data:`MAX_REPORTED_PEERS`."""
    bfd_peer: Address = NO_ADDRESS
    """The router that BFD watches."""
    bfd_suspicion: BfdSuspicion = field(default_factory=BfdSuspicion)
    stalled_at: float = 0.0
    """When the event loop was blocked last, and adverts may have been lost; 0 for never."""
    silence: Silence | None = None
    """The timer of :mod:`.replica`; ``None`` while it does not run."""
    contention_watch: ContentionWatch = field(default_factory=ContentionWatch)
    effects: list[fx.Effect] = field(default_factory=list)
    own_advert: fx.SendAdvert | None = None
    """The last advert sent, used again while the priority stays the same."""
    repetition: fx.SendAdvert | None = None
    """Set while a master's timer only sends this advert."""

    @property
    def key(self) -> InstanceKey:
        """Interface, family and VRID."""
        return self.spec.key

    @property
    def all_faults(self) -> frozenset[Fault]:
        """Every fault, including impairments."""
        return self.tracking.faults | self.tracking.impairments | self.faults

    @property
    def blocking(self) -> frozenset[Fault]:
        """Every reason for FAULT."""
        return self.all_faults - self.impairments if self.faults else self.tracking.faults

    @property
    def impairments(self) -> frozenset[Fault]:
        """The faults with which the instance serves only while no healthy router does.

        A member of a sync group may serve without addresses, because other members have some.
        """
        if not self.faults:
            return self.tracking.impairments
        return self.tracking.impairments | frozenset(
            fault
            for fault in self.faults
            if fault.kind in IMPAIRMENTS or (self.grouped and fault.kind is FaultKind.REFUSED)
        )

    @property
    def impaired(self) -> bool:
        """Whether the instance leaves the addresses to any healthy router."""
        return bool(self.impairments)

    @property
    def offering(self) -> bool:
        """Whether an impaired master waits for a healthy router to take over."""
        return self.last_event_at < self.offer_ends and self.impaired

    @property
    def _tracked_priority(self) -> PrioritySum:
        """The priority from tracking; a master counts missing results as good, to keep its role."""
        if self.current is State.MASTER and self.tracking.best is not None:
            return self.tracking.best
        return self.tracking.priority

    @property
    def priority_sum(self) -> PrioritySum:
        """The effective priority with its terms."""
        found = self._tracked_priority
        return replace(found, impaired=True) if self.impaired else found

    @property
    def _priority_before_demotion(self) -> int:
        return LOWEST if self.impaired else self._tracked_priority.total

    @property
    def priority(self) -> int:
        """The effective priority."""
        if self.owner_demoted and not self.impaired:
            return OWNER - 1
        return self._priority_before_demotion

    @property
    def strength(self) -> tuple[int, Address]:
        """What :attr:`Claim.strength` is compared with."""
        return self.priority, self.source

    @property
    def is_taking_over(self) -> bool:
        """Whether a backup has found no master, so that its master-down timer no longer counts."""
        return self.installing or self.waits_for_group

    @property
    def advertised(self) -> int:
        """The priority in adverts: lower while the master that BFD found dead may still answer."""
        return self.bfd_suspicion.limit(self.priority, self.last_event_at)

    @property
    def skew(self) -> float:
        """Skew_Time."""
        return skew_time(self.spec.version, self._priority_before_demotion, self.advert_interval)

    @property
    def fast_skew(self) -> float:
        """The skew after BFD found the master dead: a fraction of the BFD interval."""
        fast = self.spec.fast_failover
        return skew_time(3, self._priority_before_demotion, fast.interval) if fast else self.skew

    @property
    def resignation_skew(self) -> float:
        """The skew after the master resigned. With the same file, its scripts are running now."""
        return self.skew if self.spec.scripted else self.fast_skew

    @property
    def hands_over_with_script(self) -> bool:
        """Whether it is handed over, and its `notify_backup` needs a head start."""
        is_handed_over = self.standing is not None and self.standing.own.handed_over
        return is_handed_over and State.BACKUP in self.spec.scripted

    @property
    def leaves_before_successor(self) -> bool:
        """Whether this master must resign now, so that its script begins before the peer's."""
        is_due = HANDOVER in self.faults and self.standing and self.standing.may_resign
        return bool(is_due) and self.hands_over_with_script

    @property
    def master_down(self) -> float:
        """Master_Down_Interval."""
        return self.spec.down_timer_adverts * self.advert_interval + self.skew

    def end_repetitions(self) -> None:
        """Stop counting repetitions, because another event arrived."""
        if self.renewal is not None:
            self.master = self.current_master()
            self.renewal = None

    def current_master(self) -> Claim | None:
        """Return the master of a backup, with the time of its last repeated advert."""
        if self.renewal is None or self.master is None:
            return self.master
        return self.master._replace(received=self.last_event_at)

    def update_bfd_peer(self) -> None:
        """Let BFD watch the present master of a backup, and no router in any other state."""
        fast = self.spec.fast_failover is not None and self.current is State.BACKUP
        master = self.master.address if fast and self.master else NO_ADDRESS
        if master != self.bfd_peer:
            self.bfd_peer = master
            self.effects.append(fx.WatchMaster(self.key, master))

    def check_bfd_false_alarm(self, source: Address, now: float) -> None:
        """Ignore BFD for a while if it had declared *source* dead, but *source* sent an advert."""
        if source != self.bfd_suspicion.address:
            return
        self.bfd_suspicion = self.bfd_suspicion.after_advert(now)
        if self.bfd_suspicion.paused_until > now:
            self.effects.append(fx.FalseAlarm(self.key, source, self.bfd_suspicion.pause))

    def enter(
        self,
        new: State,
        cause: Cause,
        now: float,
        *,
        peer: Address = NO_ADDRESS,
        peer_priority: int = 0,
    ) -> None:
        """Enter state *new* and reset the data of the old state; the caller sets the deadline."""
        self._report_contention_end(self.contention_watch.clear(now), now)
        if new is not State.MASTER:
            self.cancel_takeover()
            self.discarded = None
        self.plain_deadline, self.highest_priority = inf, (NO_ADDRESS, 0)
        old, self.current = self.current, new
        self.since = now
        self.deadline = inf
        self.advert_interval = self.spec.interval
        self.master = self.owner_conflict = self.renewal = self.silence = None
        self.cause = Cause.SILENCE
        self.waits_for_group = self.sockets_reread = self.wait_extended = False
        self.installing = self.installed = False
        self.joining = self.joining and new is State.BACKUP
        self.preempt_at = self.offer_ends = self.weaker_advert_at = -inf
        self.previous_master = NO_ADDRESS
        self.reported_peers.clear()
        self.effects.append(
            fx.StateChanged(self.key, old, new, cause, self.priority, peer, peer_priority)
        )

    def begin_takeover(self, now: float) -> None:
        """Install the addresses; the timer, due at once, then checks the result."""
        self.installing = True
        self.deadline = now
        self.effects.append(fx.HoldAddresses(self.key))

    def cancel_takeover(self) -> None:
        """Remove the addresses again if a take-over was in progress."""
        if self.installing:
            self.installing = self.installed = False
            self.effects.append(fx.ReleaseAddresses(self.key))

    def release_addresses(self, *, resign: bool) -> None:
        """Release the addresses; with *resign*, notify the peers, so that they need not wait."""
        if resign:
            self.effects.append(fx.SendAdvert(self.key, 0))
        self.effects.append(fx.ReleaseAddresses(self.key))

    def advertise(self) -> None:
        """Send an advert."""
        priority = self.advertised
        if self.own_advert is None or self.own_advert.priority != priority:
            self.own_advert = fx.SendAdvert(self.key, priority)
        self.effects.append(self.own_advert)

    def begin_offer(self, now: float) -> None:
        """Send no advert for a while after priority 0, but keep the addresses.

        A healthy router takes over within its skew time, with ``nopreempt`` too.
        """
        self.deadline = self.offer_ends = now + offer_time(self.spec.version, self.spec.interval)

    def forget_past_offer(self, now: float) -> None:
        """Let no offer of an earlier impairment delay the first offer of the next."""
        if self.offer_ends <= now:
            self.offer_ends = -inf

    def expect_last_advert(self, source: Address, now: float) -> None:
        """Expect one more advert from *source*: it yields, and does not contend."""
        self.previous_master, self.last_advert_until = (
            source,
            now + max(self.advert_interval, MIN_LAST_ADVERT_TIMEOUT),
        )

    def is_last_advert(self, source: Address, now: float) -> bool:
        """Return whether an advert from *source* is the last one expected from it.

        Another one may have been on its way, or the same one may come as a copy, too.
        """
        if source != self.previous_master or now > self.last_advert_until:
            return False
        self.last_advert_until = min(self.last_advert_until, now + IN_FLIGHT * self.advert_interval)
        return True

    def is_unreported(self, source: Address) -> bool:
        """Return whether *source* has not been reported yet, and the limit allows it."""
        return source not in self.reported_peers and len(self.reported_peers) < MAX_REPORTED_PEERS

    def should_report(self, source: Address) -> bool:
        """Return whether to report *source*, and mark it as reported."""
        new = self.is_unreported(source)
        if new:
            self.reported_peers.add(source)
        return new

    def learn_interval(self, interval: float) -> None:
        """Adopt the master's *interval* (version 3).

        An interval of 0, as from a broken router, is ignored: it leaves no time for the next
        advert.
        """
        if self.spec.version == 3 and interval and interval != self.advert_interval:
            self.effects.append(fx.IntervalLearned(self.key, self.advert_interval, interval))
            self.advert_interval = interval

    def needs_recheck(self, now: float) -> bool:
        """Return whether to read the sockets before acting on the timer.

        A backup always does, because the missing advert may be waiting in a socket. A master does
        if it was late, because another router may be master by now.
        """
        if self.sockets_reread:
            self.sockets_reread = False
            return False
        late = now - self.deadline
        if late > TOLERATED_LOOP_DELAY and late > self.skew:
            self.effects.append(fx.Late(self.key, self.current, late))
        elif self.current is State.MASTER:
            return False
        self.sockets_reread = True
        self.effects.append(fx.RecheckTimer(self.key))
        return True

    def own_claim(self) -> Claim:
        """Return the claim of this router itself."""
        return Claim(self.source, self.priority, self.spec.interval, inf)

    def note_claim(self, claim: Claim, holder: Claim | None) -> None:
        """Record that the router of *claim* advertises besides *holder*."""
        self.end_contention(claim.received)
        if began := self.contention_watch.on_claim(claim, holder):
            self.effects.append(fx.ContentionBegan(self.key, began))

    def end_contention(self, now: float, *, gone: Address | None = None) -> None:
        """End the contention if one of its masters is silent, or is *gone*."""
        self._report_contention_end(self.contention_watch.end(now, gone=gone), now)

    def _report_contention_end(self, ended: Contention | None, now: float) -> None:
        if ended:
            self.effects.append(fx.ContentionEnded(self.key, ended, now - ended.since))
