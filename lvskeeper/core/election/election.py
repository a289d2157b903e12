"""Gathers the conditions of this director and its peers, and gives them to the instances.

The router process uses it like this::

    election.on_effect(effect, now)                    # for each report of the state machines
    apply(election.on_timer(now))                      # election.wake_at is reached
    apply(election.on_due(key, now))                   # a take-over is due
    apply(election.on_message(key, message, source, now))

The instances compare the conditions themselves (:mod:`~lvskeeper.core.vrrp.machine.precedence`),
so that a recording has all that a decision depends on.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from math import inf
from typing import Final, final

import msgspec

from lvskeeper.core.election import effects as out
from lvskeeper.core.election.fitness import Facts, Fall, Health, problem_of
from lvskeeper.core.election.handover import Handover, Terms
from lvskeeper.core.election.inquiry import QUESTION_INTERVAL, SERVICES_INTERVAL, Answered, Inquiry
from lvskeeper.core.election.other_master import OtherMaster
from lvskeeper.core.election.peers import Doubt, PeerConditions, Served
from lvskeeper.core.election.shared_failure import SharedFailure, may_have_ended
from lvskeeper.core.election.waits import Delay, Waiting
from lvskeeper.core.vrrp.machine import effects as fx
from lvskeeper.core.vrrp.machine import events as ev
from lvskeeper.core.vrrp.machine.instance import Instance
from lvskeeper.core.vrrp.machine.router import Apply, Router
from lvskeeper.core.vrrp.order import Condition, Criterion, Proof, Reach, Standing, outranks
from lvskeeper.core.vrrp.states import MUTE, State
from lvskeeper.core.vrrp.tracking.priority import TrackId, TrackingResult
from lvskeeper.core.vrrp.types import InstanceKey
from lvskeeper.core.vrrp.wire import peer_message as wire
from lvskeeper.core.vrrp.wire import readiness
from lvskeeper.core.vrrp.wire.readiness import Answer, Question, Resources, Services
from lvskeeper.units import Address, format_address
lazy from lvskeeper.core.vrrp.links import watch as links
lazy from lvskeeper.core.vrrp.links.evidence import Evidence

STRANGER_INTERVAL: Final = 10.0
"""Seconds between two questions to a master that has turned out to belong to another pair."""
_NO_FINDINGS: Final = Reach(), Proof.ANSWER, "", ""
_REVIEWED: Final = (fx.StateChanged, fx.PriorityChanged, fx.FaultsChanged, fx.ImpairmentsChanged)
_NOTED: Final = (*_REVIEWED, fx.PeerResigned)


@final
class _Seat:
    """What the election knows of one instance."""

    def __init__(self) -> None:
        self.waiting: Final = Waiting()
        self.shared_failure: Final = SharedFailure()
        self.handover: Handover | None = None
        self.excluded: frozenset[int] = frozenset()
        self.wait = ""
        """Why it is not ready to replace a master that works."""
        self.reported = ""
        """Why it is kept back, as operators know it."""
        self.failures: tuple[str, ...] = ()
        self.peers: set[Address] = set()
        """Routers that have shown excluded addresses of this instance."""
        self.stranger_queried = -inf
        self.is_answered = False
        """Whether a machine has answered the last :class:`~.effects.ProbeAddress`."""
        self.fall: Final = Fall()
        self.resources: Resources | None = None
        self.published: tuple[Condition, tuple[str, ...], Resources | None] | None = None
        self.problem = ""
        """Why this instance alone should not replace a master that works."""
        self.flapping = ""
        """The same for its links; it counts only while another master answers."""
        self.other_master: Final = OtherMaster()
        self.stays = False
        """Whether it cannot send adverts, but does not yield, because the other master fails."""
        self.basis: tuple[TrackingResult, Address] | None = None
        """The verdict and the source at its last review."""


@final
class Election:
    """The election on the director *name*; *sender* is a random number for its messages."""

    def __init__(self, name: str, sender: bytes) -> None:
        self._name: Final = name
        self._router = Router(())
        self.sender: Final = sender
        self._inquiry: Final = Inquiry(sender, self._answer)
        self._peers: Final = PeerConditions(self._inquiry, self.resources)
        self.mute: Final[set[InstanceKey]] = set()
        """The instances whose last advert could not be sent to any destination."""
        self._rivals: frozenset[InstanceKey] = frozenset()
        self._doubts: Final[set[TrackId]] = set()
        self._problems: Final[dict[str, str]] = {}
        """Why this director is not ready, by the parts that say so."""
        self._facts = Facts()
        self._seats: dict[InstanceKey, _Seat] = {}
        self._own: dict[InstanceKey, Condition] = {}
        self._changed: set[InstanceKey] = set()
        self._active: set[InstanceKey] = set()
        """The instances that ask for the conditions of their peers."""
        self._fallen: set[InstanceKey] = set()
        """The masters whose condition changes when their :class:`Fall` is over."""
        self._stopped: set[InstanceKey] = set()
        self._is_published = False
        self._tick = inf
        self._services_queried = -inf

    # -- inputs that only change conditions

    def follow(self, router: Router, excluded: Mapping[InstanceKey, Iterable[Address]]) -> None:
        """Continue with the instances of *router*; adverts do not list the *excluded* addresses."""
        self._router = router
        self._seats = {key: self._seats.get(key) or _Seat() for key in router.instances}
        for key, seat in self._seats.items():
            seat.excluded = readiness.numbers_of(excluded.get(key, ()))
        self._own = {key: own for key, own in self._own.items() if key in self._seats}
        self._active.intersection_update(self._seats)
        self._fallen.clear()
        self._doubts.clear()
        self._inquiry.keep_only(self._seats)
        self.mute.intersection_update(self._seats)
        self._changed = set(self._seats)

    def follow_links(self, watch: links.LinkWatch | None) -> None:
        """Use the evidence of *watch* from now on."""
        self._peers.watch = watch
        self._changed = set(self._seats)

    def set_problem(self, part: str, problem: str) -> None:
        """Note why this director should not replace a master that works; empty if it may.

        Each *part* of the daemon has its own *problem*, such as "its disk is full". It lasts until
        that part withdraws it, but it never keeps this director behind a master that has failed.
        """
        self._problems[part] = problem
        self._set_facts(self._facts._replace(problems=tuple(filter(None, self._problems.values()))))

    def set_resources(self, key: InstanceKey, resources: Resources | None, problem: str) -> None:
        """Note the *resources* of the unit of *key*, and its own reason as :meth:`set_problem`."""
        for member in self._router.unit(key):
            seat = self._seats[member.key]
            if (resources, problem) != (seat.resources, seat.problem):
                seat.resources = resources
                seat.problem = problem
                self._changed.add(member.key)

    def set_flapping(self, key: InstanceKey, problem: str) -> None:
        """Note the *problem* of the links of *key*; it counts while another master answers."""
        if (seat := self._seats.get(key)) is not None and problem != seat.flapping:
            seat.flapping = problem
            self._changed.add(key)

    def set_doubt(self, track: TrackId, *, is_doubted: bool) -> None:
        """Note whether the status of *track* seems about to change; call it before a take-over."""
        if is_doubted:
            self._doubts.add(track)
        else:
            self._doubts.discard(track)

    def set_rivals(self, keys: Iterable[InstanceKey]) -> None:
        """Note the masters that have left the clients to a second one."""
        self._rivals = frozenset(keys)

    def set_conntrack_full(self, *, is_full: bool) -> None:
        """Note whether the conntrack table is nearly full."""
        self._set_facts(self._facts._replace(conntrack_full=is_full))

    def set_lacking(self, *, connections: bool, orders_at: float | None) -> None:
        """Note what this director lacks of the master's state; see :class:`Facts`."""
        self._set_facts(self._facts._replace(lacks_connections=connections, orders_at=orders_at))

    def _set_facts(self, facts: Facts) -> None:
        if facts != self._facts:
            self._facts = facts
            self._changed = set(self._seats)

    def set_mute(self, key: InstanceKey, *, is_mute: bool) -> None:
        """Note whether the last advert of *key* could not be sent to any destination."""
        _set_membership(self.mute, key, is_member=is_mute and key in self._seats)

    def on_probe_answer(self, key: InstanceKey) -> None:
        """Note that a machine has answered the last :class:`~.effects.ProbeAddress` of *key*."""
        self._seats[key].is_answered = True

    def on_tracking(self) -> None:
        """Note new results of tracking and new sources; the machines may report neither."""
        for key, instance in self._router.instances.items():
            if (instance.tracking, instance.source) != self._seats[key].basis:
                self._changed.add(key)

    def on_effect(self, effect: fx.Effect, now: float) -> None:
        """Note what a state machine has reported."""
        if not isinstance(effect, _NOTED) or (seat := self._seats.get(effect.key)) is None:
            return
        if isinstance(effect, fx.PeerResigned):
            seat.shared_failure.on_resignation(now)
            return
        self._changed.add(effect.key)
        if isinstance(effect, fx.StateChanged):
            seat.waiting.on_change(effect, now)
        if (instance := self._router.instances.get(effect.key)) is None:
            return  # a reload has removed it
        seat.shared_failure.follow(instance, now)
        if isinstance(effect, fx.StateChanged) and seat.handover is not None:
            seat.handover.on_change(instance, effect, now)

    def set_orders(self, orders: Mapping[InstanceKey, Terms]) -> None:
        """Hand over exactly the instances that have *orders*."""
        for key, seat in self._seats.items():
            old = seat.handover.terms if seat.handover else None
            new = orders.get(key)
            if new != old:
                seat.handover = None if new is None else Handover(new)
                self._changed.add(key)

    def leave(self, keys: Iterable[InstanceKey]) -> None:
        """Let the masters among *keys*, which have just got an order, give up their role."""
        for key in keys:
            if (old := self._seats[key].handover) is not None:
                is_master = key in self._masters([key])
                self._seats[key].handover = Handover(old.terms, leaving=is_master)
                self._changed.add(key)

    def stop(self, keys: Iterable[InstanceKey]) -> None:
        """Publish that *keys* have resigned, although they still keep their addresses."""
        self._stopped.update(keys)
        self._changed |= self._stopped

    # -- inputs with effects

    @property
    def wake_at(self) -> float:
        """When :meth:`on_timer` is due."""
        return 0.0 if self._changed else self._tick

    def on_timer(self, now: float) -> list[out.Effect]:
        """Give the instances what has changed, and ask the peers once a second."""
        if now < self._tick:
            return self.review(now)
        self._changed |= self._active | self._fallen
        self._tick = inf
        return [*self.review(now), *self._poll(self._active, now)]

    def on_beat(self, now: float) -> list[out.Effect | links.Effect]:
        """Test the links, and send the heartbeats."""
        if (watch := self._peers.watch) is None:
            return []
        mute = self._masters(self.mute)
        effects: list[out.Effect | links.Effect] = [*watch.test(self._router, mute, now)]
        if watch.changed:
            self._is_published = False
        self._changed |= watch.changed
        watch.changed.clear()
        effects += self.review(now)
        news = None if self._is_published else self._own
        effects += watch.report(news, now)
        self._is_published = True
        return effects

    def on_sent(
        self, adverts: Collection[tuple[InstanceKey, int, Address]], now: float
    ) -> list[links.Effect]:
        """Return the heartbeats with copies of *adverts*: their instance, priority and source."""
        if (watch := self._peers.watch) is None:
            return []
        masters = self._masters(key for key, _, _ in adverts)
        return [*watch.on_sent(adverts, masters, self.mute, now)]

    def _masters(self, keys: Iterable[InstanceKey]) -> set[InstanceKey]:
        instances = self._router.instances
        return {key for key in keys if key in instances and instances[key].state is State.MASTER}

    def on_last_beat(self, now: float) -> list[links.Effect]:
        """Return the heartbeats of a director whose instances have stopped."""
        if (watch := self._peers.watch) is None:
            return []
        return [*watch.report(self._own, now)]

    def on_advert(self, key: InstanceKey, source: Address, priority: int) -> list[out.Effect]:
        """Handle an advert before the instance does; a repeated one only if that cannot send."""
        instance, seat = self._router.instances[key], self._seats[key]
        if priority == 0:
            return []
        seat.other_master.on_advert(source, priority)
        has_stayed = seat.stays
        seat.stays = False
        if key not in self.mute:
            return []
        # The other master gets no adverts from here and will never yield, so this one must.
        # That is only a preference: perhaps no other director can serve.
        if self._is_outranked_by_other_master(instance):
            competes = has_stayed or instance.state is State.MASTER
            if competes:
                return [Apply(key, ev.Faulted(MUTE))]
        else:
            seat.stays = True
            if MUTE in instance.faults:
                return [Apply(key, ev.Healed(MUTE))]
        return []

    def _is_outranked_by_other_master(self, instance: Instance) -> bool:
        key = instance.key
        health = Health.of(self._router.unit(key), ignored=MUTE.kind)
        own = Condition(impaired=health.impaired, lowered=health.lowered, proof=Proof.NONE)
        tracks = (track for track, _ in self._router.tracks(key))
        other = self._seats[key].other_master.condition(instance.tracking, tracks)
        return outranks(other, own) is not None

    def on_due(self, key: InstanceKey, now: float) -> list[out.Effect]:
        """Delay the take-over of *key* if necessary; call :meth:`review` first."""
        instance, seat = self._router.instances[key], self._seats[key]
        answered = seat.is_answered
        seat.is_answered = False
        if instance.state is not State.BACKUP or instance.installing or instance.deadline() > now:
            return []
        old_reason = seat.waiting.delayed_for(now)
        first = self._first_delay(instance, now)
        delay = seat.waiting.delay(instance, self._facts, now, first=first, answered=answered)
        if delay is None:
            if not seat.other_master.is_known:
                return []
            # The old master may have fallen silent only because it cannot send.
            members = self._router.unit(key)
            return [effect for member in members for effect in self.introduce(member.key, now)]
        effects: list[out.Effect] = [Apply(key, ev.Postponed(delay.until))]
        is_new = delay.reason not in {"", old_reason}
        if is_new:
            effects.append(out.Waits(key, delay.reason))
        if delay.probes:
            effects.append(out.ProbeAddress(key))
        return effects

    def _first_delay(self, instance: Instance, now: float) -> Delay | None:
        """Return the delay that the links or a shared failure ask for."""
        seat = self._seats[instance.key]
        watch = self._peers.watch
        if watch is not None and (postponed := watch.postpone(instance, now)):
            return Delay(*postponed)
        if seat.flapping and (delay := seat.waiting.for_first_answer(instance, now)):
            return delay
        doubts = self._doubts.intersection(self._router.impairing_tracks(instance.key))
        return seat.shared_failure.delay(instance, doubts, now)

    def introduce(self, key: InstanceKey, now: float) -> list[out.Effect]:
        """Let a peer that cannot ask know whether the priority of *key* includes a failure."""
        has_weights = any(track.weight for track, _ in self._router.tracks(key))
        if not has_weights:
            return []
        return [*self._inquiry.introduce(key, now)]

    def on_message(
        self, key: InstanceKey, message: wire.PeerMessage, source: Address, now: float
    ) -> list[out.Effect]:
        """Handle a question or an answer; ignore what cannot be read."""
        if message.sender == self.sender or key not in self._seats:
            return []
        try:
            if message.kind == wire.QUESTION:
                question = msgspec.msgpack.decode(message.content, type=Question)
                effects = self.review(now)
                self._changed.add(key)
                return [*effects, *self._inquiry.on_question(key, message.sender, question, now)]
            answer = msgspec.msgpack.decode(message.content, type=Answer)
        except msgspec.DecodeError:
            return []
        seat = self._seats[key]
        if answer.serial == readiness.UNASKED:
            seat.other_master.on_introduction(source, answer.healthy_priority)
            return self.on_advert(key, source, answer.priority)
        if self._inquiry.on_answer(key, source, answer, now):
            if not seat.excluded.isdisjoint(answer.excluded):
                seat.peers.add(source)
            if self._peers.watch is not None:
                self._peers.watch.on_peer_answer(key, now)
            if answer.services:  # they are the same for all instances
                self._changed |= self._active
            else:
                self._changed.add(key)
        return []

    def on_services(self, names: Collection[str], problem: str, now: float) -> list[out.Effect]:
        """Handle what the IPVS process serves, and why it may lose connections."""
        self._peers.served = Served(names, problem, now)
        self._changed |= self._active
        effects = self.review(now)
        own = Services.of(names, problem)
        return [*effects, *self._inquiry.answer_fully(self._seats, own)]

    def on_stranger(self, key: InstanceKey, source: Address, now: float) -> list[out.Effect]:
        """Ask whether a master with other addresses has the same excluded ones."""
        seat = self._seats[key]
        has_answered = source in self._inquiry.answers(key, now)
        pause = STRANGER_INTERVAL if has_answered else QUESTION_INTERVAL / 2
        if not seat.excluded or now < seat.stranger_queried + pause:
            return []
        seat.stranger_queried = now
        return [*self._inquiry.query([key], now)]

    def query(self, keys: list[InstanceKey], now: float) -> list[out.Effect]:
        """Ask the peers for their conditions; they send the next changes too."""
        return [*self._inquiry.query(keys, now)]

    def query_services(self, keys: Collection[InstanceKey], now: float) -> list[out.Effect]:
        """Ask the peers and this director what they serve, for a command."""
        return [*self._inquiry.query_services(keys, now)]

    # -- what others ask

    def answers(self, key: InstanceKey, now: float, since: float = -inf) -> dict[Address, Answered]:
        """Return the recent answers of the peers of *key* after *since*, by their sources."""
        return self._inquiry.answers(key, now, since)

    def is_handed_over(self, key: InstanceKey) -> bool:
        """Return whether the instance *key* has an operator's order."""
        return key in self._seats and self._seats[key].handover is not None

    def resources(self, key: InstanceKey) -> Resources | None:
        """Return what this director publishes about the resources of *key*."""
        return self._seats[key].resources if key in self._seats else None

    def greatest_loss(self, keys: Iterable[InstanceKey], now: float) -> int | None:
        """Return the most priority that a peer of *keys* has lost; ``None`` without answers."""
        answers = (found for key in keys for found in self._inquiry.answers(key, now).values())
        return max((found.condition.lowered for found in answers), default=None)

    def known_peers(self, key: InstanceKey) -> Collection[Address]:
        """Return the routers that belong to the pair, whatever addresses their adverts list."""
        return self._seats[key].peers

    def defends(self, key: InstanceKey) -> bool:
        """Return False if another machine may be right to claim the addresses of *key*."""
        evidence = self._evidence(key)
        has_copies = evidence is not None and evidence.copies(mute=True)
        return key not in self.mute or has_copies or self._seats[key].stays

    def _evidence(self, key: InstanceKey) -> Evidence | None:
        """Return what ``watch_links`` knows of the links of *key*."""
        if (watch := self._peers.watch) is None:
            return None
        return watch.evidence.get(key)

    def up_since(self, key: InstanceKey) -> float | None:
        """Return when the instance *key* left INIT or FAULT."""
        return self._seats[key].waiting.up_since

    def wait_of(self, key: InstanceKey, now: float) -> str:
        """Return why the backup *key* does not take over, although VRRP would."""
        instance, seat = self._router.instances[key], self._seats[key]
        if instance.state is not State.BACKUP:
            return ""
        defers_to_master = instance.plain_deadline != inf
        if not defers_to_master:
            return seat.waiting.delayed_for(now)
        criterion = Criterion.HANDED_OVER if seat.handover else Criterion.PROOF
        return seat.wait or f"it {criterion.value}"

    def successors(self, keys: list[InstanceKey], since: float, now: float) -> list[InstanceKey]:
        """Return the *keys* that a peer could take over; a sync group moves only as a whole."""
        answers = ((key, last) for key in keys for last in self.answers(key, now, since).values())
        ready = {key for key, last in answers if last.condition.able}
        return [key for key in keys if all(other.key in ready for other in self._router.unit(key))]

    def have_services(self, keys: Iterable[InstanceKey], since: float, now: float) -> bool:
        """Return whether this director and the peers of *keys* have said what they serve."""
        return self._peers.have_services(keys, since, now)

    def doubt(self, key: InstanceKey, since: float, now: float) -> Doubt | None:
        """Return what speaks against a handover of *key*; call :meth:`review` first."""
        instance = self._router.instances[key]
        health = Health.of(self._router.unit(key))
        return self._peers.doubt(instance, self._own[key], health, since, now)

    # -- conditions

    def review(self, now: float) -> list[out.Effect]:
        """Give the instances the conditions that have changed."""
        changed = sorted(self._changed.intersection(self._seats))
        self._changed = set()
        units = {unit[0].key: unit for unit in map(self._router.unit, changed)}
        before = set(self._active)
        effects = [effect for unit in units.values() for effect in self._review_unit(unit, now)]
        if new := self._active - before:
            effects += self._poll(new, now)
        if self._active or self._fallen:
            self._tick = min(self._tick, now + QUESTION_INTERVAL)
        return effects

    def _review_unit(self, members: tuple[Instance, ...], now: float) -> Iterator[out.Effect]:
        first = members[0]
        health = Health.of(members)
        evidence = self._evidence(first.key)
        reach, proof, lost, link_wait = evidence.findings if evidence else _NO_FINDINGS
        seats = [self._seats[member.key] for member in members]
        wait = self._wait_of_unit(members, now) or link_wait
        may_wait = bool(wait) or any(seat.flapping for seat in seats)
        # With `primary_only`, an order would let a stale primary outrank the real one.
        order = None if first.spec.primary_only else seats[0].handover
        fallen = seats[0].fall.of(first, now)
        _set_membership(self._fallen, first.key, is_member=bool(fallen))
        is_master = first.state is State.MASTER
        for member, seat in zip(members, seats, strict=True):
            key = member.key
            own = Condition(
                member.source,
                member.tracking.priority.total,
                is_master,
                able=health.able and first.key not in self._stopped,
                reach=reach,
                impaired=health.impaired,
                lowered=health.lowered + fallen,  # so a new failure outweighs an equal old one
                proof=proof,
                leaving=order is not None and order.leaving,
                waits=bool(wait or health.starting) and not is_master,
                handed_over=order is not None,
            )
            yield from self._report_wait(member, wait, now)
            yield from self._publish(member, own, health.failures, now)
            asks = self._needs_peers(key, own, now, may_wait=may_wait)
            _set_membership(self._active, key, is_member=asks)
            standing = None
            if asks or evidence is not None:
                its_order = seat.handover if order else None
                peers = self._peers.compared(member, own, its_order, now)
                may_resign = its_order is not None and its_order.may_resign(peers)
                standing = Standing(own, peers, lost if member is first else "", may_resign)
                if may_have_ended(member, standing):
                    yield out.Recheck(key)
            if standing != member.standing:
                yield Apply(key, ev.Compared(standing))

    def _wait_of_unit(self, members: tuple[Instance, ...], now: float) -> str:
        """Return the first reason why one of *members* should not replace a master that works."""
        seats = [self._seats[member.key] for member in members]
        # Each seat is asked, because that also starts and ends its wait.
        reasons = [seat.waiting.reason(self._facts, now) or seat.problem for seat in seats]
        if all(self._peers.has_master(member.key, now) for member in members):
            reasons += [seat.flapping for seat in seats]
        return next(filter(None, reasons), "")

    def _publish(
        self, instance: Instance, own: Condition, failures: tuple[str, ...], now: float
    ) -> Iterator[out.Effect]:
        """Note the *own* condition, and send a change to the peers that follow it."""
        key = instance.key
        seat = self._seats[key]
        self._own[key] = own
        seat.failures = failures
        seat.basis = instance.tracking, instance.source
        present = own, failures, seat.resources
        if present != seat.published:
            seat.published = present
            self._is_published = False
            yield from self._inquiry.on_change(key, now)

    def _needs_peers(self, key: InstanceKey, own: Condition, now: float, *, may_wait: bool) -> bool:
        """Return whether the *own* condition could count against *key*, so that it must ask."""
        if not own.able:
            return False
        if own.impaired or own.handed_over or own.proof < Proof.ANSWER:
            return True
        if own.lowered and self._inquiry.askers(key, now):  # see order.ranking()
            return True
        return may_wait and not own.master

    def _report_wait(self, instance: Instance, wait: str, now: float) -> Iterator[out.Effect]:
        key = instance.key
        seat = self._seats[key]
        is_overdue = instance.plain_deadline <= now  # plain VRRP would have taken over
        has_wait_ended = bool(seat.wait) and not wait
        if is_overdue and has_wait_ended and seat.waiting.lacking and not seat.handover:
            yield out.WaitExpired(key, " and ".join(seat.waiting.lacking))
        seat.wait = "" if instance.state is State.MASTER else wait
        has_own_reason = bool(wait or seat.handover)
        is_kept_back = is_overdue and (has_own_reason or self._own[key].is_kept_back)
        if not is_kept_back:
            seat.reported = ""
            return
        old_reason = seat.reported
        seat.reported = self.wait_of(key, now)
        is_new = seat.reported not in {"", old_reason}
        if is_new and (has_own_reason or not old_reason):
            yield out.Waits(key, seat.reported)

    def _poll(self, keys: Collection[InstanceKey], now: float) -> Iterator[out.Effect]:
        yield from self._inquiry.query(sorted(keys), now)
        returning = [key for key in sorted(keys) if self._may_hand_back(key, now)]
        is_due = now - self._services_queried >= 0.9 * SERVICES_INTERVAL
        if returning and is_due:
            self._services_queried = now
            yield from self._inquiry.query_services(returning, now)

    def _may_hand_back(self, key: InstanceKey, now: float) -> bool:
        """Return whether *key* is master despite its order, and a peer says that it is well."""
        own = self._own[key]
        stands_in = own.handed_over and own.master and not own.leaving
        answers = self._inquiry.answers(key, now).values()
        return stands_in and any(not last.answer.problem for last in answers)

    def _answer(self, key: InstanceKey) -> Answer:
        instance, seat, own = self._router.instances[key], self._seats[key], self._own[key]
        problem = problem_of(instance, seat.wait, handed_over=own.handed_over)
        source = format_address(instance.source) if instance.source else "no address"
        is_well = own.able and not (own.impaired or own.handed_over or self._facts.problem)
        waits_only_for_orders = bool(seat.wait) and seat.waiting.lacking == ("orders",)
        return Answer(
            0,
            f"{self._name} ({source})",
            instance.spec.number,
            instance.priority,
            readiness.shortened(problem),
            unused=False,
            services=None,
            condition=own,
            failures=readiness.shortened(", ".join(seat.failures)),
            excluded=tuple(sorted(seat.excluded))[: readiness.MAX_EXCLUDED],
            resources=seat.resources,
            has_rival=key in self._rivals,
            failed=readiness.numbers_of_names(seat.failures),
            lacks_orders=is_well and waits_only_for_orders,
            healthy_priority=instance.tracking.healthy_priority,
        )


def _set_membership(keys: set[InstanceKey], key: InstanceKey, *, is_member: bool) -> None:
    if is_member:
        keys.add(key)
    else:
        keys.discard(key)
