"""Our daemon against keepalived itself, on a bridge with a third host.

Each story has namespaces of its own, and all run at the same time.
"""

import re
import time
from pathlib import Path
from typing import Any, Final

import pytest
from support.harness.stories import Story, side_by_side
from support.keepalived.program import keepalived_version
from support.vrrp.decisions import recording
from support.vrrp.duel import Duel, Match, all_kinds, match
from support.vrrp.lan import HAS_KEEPALIVED, OWN, THEIRS
from support.vrrp.two_hosts import HERE4

from lvskeeper.core.vrrp.machine import effects as fx
from lvskeeper.core.vrrp.machine import events as ev
from lvskeeper.core.vrrp.machine.instance import Instance
from lvskeeper.core.vrrp.replay import Step
from lvskeeper.core.vrrp.states import State
from lvskeeper.units import format_address, parse_address

pytestmark = [
    pytest.mark.integration,
    pytest.mark.root,
    pytest.mark.skipif(not HAS_KEEPALIVED, reason="needs keepalived"),
]

HIGHER4: Final = parse_address("192.0.2.11")
"""An address for lvskeeper that is higher than keepalived's."""

B, M = State.BACKUP, State.MASTER
PREEMPTED: Final = [(B, "START"), (M, "PREEMPTION")]


def lvskeeper_is_stronger(folder: Path) -> None:
    """We preempt, resign, preempt again, fall silent, and come back."""
    with match(all_kinds(200, 100), folder) as pair:
        pair.keepalived.start()
        pair.expect_their_start()
        pair.start_lvskeeper()
        pair.expect_master(OWN)
        for duel in pair.duels:
            assert pair.states(duel) == PREEMPTED
            # as a master, too, where an advert crossed our first one
            (lower,) = pair.events(duel, "vrrp_lower_heard", state="BACKUP")
            assert lower.fields["peer"] == format_address(duel.peer)
            assert lower.fields["peer_priority"] == 100
            pair.await_event(duel, "vips_held")
            (held,) = pair.events(duel, "vips_held")
            first, advert = pair.adverts(duel, OWN)[0]
            assert advert.message.priority == 200
            assert first < held.at
            pair.expect_burst(duel, after=first)
        _resign(pair)
        pair.start_lvskeeper()
        pair.expect_master(OWN)
        _stand_still(pair)


def _resign(pair: Match) -> None:
    now = time.time()
    assert pair.daemon.stop() == 0
    pair.expect_addresses(THEIRS)
    for duel in pair.duels:
        (released,) = pair.events(duel, "vips_released")
        assert pair.adverts(duel, OWN)[-1][0] < released.at
        assert pair.states(duel)[2:] == [(State.INIT, "STOP")]
        assert pair.adverts(duel, OWN)[-1][1].message.priority == 0
        pair.expect_gap(duel, OWN, after=now, resigned=True)


def _stand_still(pair: Match) -> None:
    """Our loop stands still for longer than keepalived waits; then there are two masters."""
    since, now = time.monotonic(), time.time()
    frozen = pair.daemon.freeze(pair.daemon.role("router"))
    for duel in pair.duels:
        pair.lan.wire.wait_for_advert(THEIRS, duel.vrid, since=now)
        pair.wait_for_theirs(duel, "MASTER")
    thawed = time.time()
    pair.daemon.thaw(frozen)
    pair.expect_master(OWN)
    for duel in pair.duels:
        for name in ("vrrp_late", "vrrp_contention_began"):
            pair.await_event(duel, name, since=since)
        # logged once per transition: an advert may have crossed lvskeeper's first
        pair.await_event(duel, "vrrp_lower_heard", state="MASTER")
        assert pair.states(duel, since=since) == []
        pair.expect_gap(duel, OWN, after=now)
        pair.expect_burst(duel, after=thawed)


def theirs_is_stronger(folder: Path) -> None:
    """We wait while keepalived is master; it ends in order, comes back, and is killed."""
    with match(all_kinds(100, 200), folder) as pair:
        pair.keepalived.start()
        pair.expect_their_start()
        pair.start_lvskeeper()
        pair.lan.wire.let_run(4.5, THEIRS)  # more than any master-down time
        pair.expect_master(THEIRS)
        for duel in pair.duels:
            assert pair.states(duel) == [(B, "START")]
            assert not pair.adverts(duel, OWN)
            peer = format_address(duel.peer)
            assert pair.events(duel, "vrrp_master_learned", master=peer, priority=200)
        _they_end_in_order(pair)
        since = time.monotonic()
        pair.keepalived.start()
        pair.expect_master(THEIRS)
        for duel in pair.duels:
            assert pair.states(duel, since=since) == [(B, "HIGHER_PRIORITY")]
            pair.await_event(duel, "vips_released", since=since)
            assert len(pair.events(duel, "vips_released", since=since)) == 1
            assert pair.adverts(duel, OWN)[-1][1].message.priority == 100
        _they_are_killed(pair)


def _they_end_in_order(pair: Match) -> None:
    since, now = time.monotonic(), time.time()
    pair.keepalived.terminate()
    pair.expect_lvskeeper_alone(clean=True)
    for duel in pair.duels:
        assert pair.states(duel, since=since) == [(M, "PRIORITY_ZERO")]
        peer = format_address(duel.peer)
        assert pair.events(duel, "vrrp_peer_resigned", since=since, peer=peer, obeyed=True)
        assert pair.adverts(duel, THEIRS)[-1][1].message.priority == 0
        pair.expect_gap(duel, THEIRS, after=now, resigned=True)
        pair.expect_burst(duel, after=now)


def _they_are_killed(pair: Match) -> None:
    since, now = time.monotonic(), time.time()
    pair.keepalived.kill()
    pair.expect_lvskeeper_alone(clean=False)
    for duel in pair.duels:
        assert pair.states(duel, since=since) == [(M, "SILENCE")]
        assert pair.adverts(duel, THEIRS)[-1][1].message.priority == 200
        pair.expect_gap(duel, THEIRS, after=now)
        pair.expect_burst(duel, after=now)


def preemption(folder: Path) -> None:
    """Each side with ``nopreempt`` and with ``preempt_delay``, when it starts second."""
    delay = "preempt_delay 0.5"
    we_wait = Duel("we_wait", 1, 200, 100, here=("nopreempt",))
    they_wait = Duel("they_wait", 2, 100, 200, there=("nopreempt",))
    we_delay = Duel("we_delay", 3, 200, 100, here=(delay,))
    they_delay = Duel("they_delay", 4, 100, 200, there=("preempt_delay 1",))
    we_patient_too = Duel("we_patient_too", 5, 200, 100, here=(delay, "nopreempt"))
    with match((we_wait, they_wait, we_delay, they_delay, we_patient_too), folder) as pair:
        pair.keepalived.start()
        pair.expect_their_start()
        pair.start_lvskeeper()
        pair.expect_master(OWN, we_delay)
        pair.expect_master(THEIRS, we_wait, they_wait, they_delay, we_patient_too)
        assert pair.states(we_delay) == PREEMPTED
        _expect_delay(pair, we_delay, 0.5)
        assert len(pair.events(we_delay, "vrrp_preempt_delay", change="began")) == 1
        assert len(pair.events(we_delay, "vrrp_preempt_delay", change="ended")) == 1
        assert not pair.adverts(we_wait, OWN)
        pair.keepalived.terminate()
        pair.expect_lvskeeper_alone(clean=True)
        now = time.time()
        pair.keepalived.start()
        pair.expect_master(THEIRS, they_delay)
        pair.expect_master(OWN, we_wait, they_wait, we_delay, we_patient_too)
        assert pair.adverts(they_delay, THEIRS, since=now)[0][0] - now > 1
        assert not pair.adverts(they_wait, THEIRS, since=now)


def _effects(steps: list[Step], duel: Duel, kind: type) -> list[tuple[Step, Any]]:
    """Return the effects of *kind* on the instance of *duel*, each with its step."""
    return [
        (step, effect) for step in steps for effect in step.effects
        if isinstance(effect, kind) and effect.key.vrid == duel.vrid
    ]  # fmt: skip


def _expect_delay(pair: Match, duel: Duel, seconds: float) -> None:
    """Check the preempt delay on the daemon's own clock: the first advert after it ends it."""
    steps = pair.steps()
    ((began, delay),) = _effects(steps, duel, fx.PreemptDelayStarted)
    assert delay.until - began.at == pytest.approx(seconds)
    ((ended, _),) = _effects(steps, duel, fx.PreemptDelayEnded)
    adverts = (step for step in steps if step.input.advert and step.input.key == delay.key)
    assert ended is next(step for step in adverts if step.at >= delay.until)
    taken, _ = _effects(steps, duel, fx.StateChanged)[-1]
    assert taken.at >= delay.until


def owners(folder: Path) -> None:
    """Owners of the addresses, and the last word of a weaker master."""
    mine = ("state MASTER",)
    we_own = Duel("we_own", 1, 255, 100, here=mine)
    they_own = Duel("they_own", 2, 100, 255, there=("state MASTER",))
    last_word = Duel("last_word", 5, 100, 200, here=("higher_prio_send_advert",))
    no_word = Duel("no_word", 6, 100, 200, here=("higher_prio_send_advert no",))
    their_word = Duel("their_word", 7, 200, 100, there=("higher_prio_send_advert",))
    duels = (we_own, they_own, last_word, no_word, their_word)
    with match(duels, folder) as pair:
        pair.start_lvskeeper()
        pair.expect_lvskeeper_alone(clean=True)
        _expect_no_wait(pair, we_own)
        pair.keepalived.start()
        pair.expect_master(THEIRS, they_own, last_word, no_word)
        pair.expect_master(OWN, we_own, their_word)
        for duel in (they_own, last_word, no_word):
            assert pair.states(duel)[2:] == [(B, "HIGHER_PRIORITY")]
        assert not pair.daemon.events("vrrp_owner_conflict")
        steps = pair.steps()
        _expect_words(pair, steps, last_word, 1)
        _expect_words(pair, steps, no_word, 0)
        assert pair.daemon.stop() == 0
        pair.expect_addresses(THEIRS)
        now = time.time()
        pair.start_lvskeeper()
        pair.expect_master(OWN, we_own, their_word)
        assert len(pair.states(we_own)) == 2
        # Their last advert comes after our first one, and does not end our state
        first, _ = pair.adverts(their_word, OWN, since=now)[0]
        pair.lan.wire.wait_for_advert(THEIRS, their_word.vrid, since=first)
        pair.lan.wire.let_run(their_word.interval, OWN)
        assert pair.states(their_word) == PREEMPTED


def _expect_no_wait(pair: Match, duel: Duel) -> None:
    """Check that the instance, as the daemon has it, takes over at the moment of its start."""
    started = recording(pair.daemon)[0].start.instances
    (again,) = [Instance(one.spec) for one in started if one.spec.name == duel.name]
    again.on(ev.Started(), 0.0)
    assert (again.state, again.deadline()) == (B, 0.0)
    assert [state for state, _ in pair.states(duel)] == [B, M]


def _expect_words(pair: Match, steps: list[Step], duel: Duel, count: int) -> None:
    """Expect *count* adverts of lvskeeper since it has read an advert of the stronger router.

    A regular advert may cross that advert on the wire, so the recording has the order.
    """
    yielded, _ = _effects(steps, duel, fx.StateChanged)[-1]
    assert len(_effects(steps[steps.index(yielded) :], duel, fx.SendAdvert)) == count
    assert len(pair.adverts(duel, OWN)) == len(_effects(steps, duel, fx.SendAdvert))


def two_owners(folder: Path) -> None:
    """Two routers of priority 255: the lower address yields; if it is deaf, the other one does.

    An owner that receives another owner's advert before it is master stays backup, on either side;
    so which of the two is first must not decide what is expected here. And a deaf router does not
    learn that it has to announce its addresses after a rival's last word, so both refresh them.
    """
    mine = ("state MASTER", "garp_master_refresh 1")
    duels = [
        Duel(name, vrid, 255, 255, source=source, here=mine, there=("garp_master_refresh 1",))
        for name, vrid, source in (("they_are_higher", 1, HERE4), ("we_are_higher", 2, HIGHER4))
    ]
    they_are_higher, we_are_higher = duels
    with match(duels, folder) as pair:
        pair.lan.deafen(pair.lan.theirs)
        pair.start_lvskeeper()
        pair.expect_lvskeeper_alone(clean=True)
        pair.keepalived.start()
        pair.expect_master(THEIRS)
        assert pair.states(they_are_higher)[2:] == [(B, "HIGHER_ADDRESS")]
        assert pair.states(we_are_higher)[2:] == [(B, "HIGHER_PRIORITY")]
        rival = format_address(we_are_higher.peer)
        assert pair.events(we_are_higher, "vrrp_owner_conflict", rival=rival)
        pair.keepalived.terminate()
        pair.expect_lvskeeper_alone(clean=True)
        for duel in duels:
            assert pair.adverts(duel, OWN)[-1][1].message.priority == 255
        pair.lan.heal(pair.lan.theirs)
        pair.lan.deafen(pair.lan.own)
        pair.keepalived.start()
        # Since version 2.3, it yields only to a higher address.
        firm = [they_are_higher] if keepalived_version() >= (2, 3) else []
        yielding = [duel for duel in duels if duel not in firm]
        for duel in firm:
            pair.wait_for_theirs(duel, "MASTER")
        pair.expect_master(OWN, *yielding)
        pair.lan.heal(pair.lan.own)
        pair.expect_master(OWN, *yielding)
        if firm:
            pair.expect_master(THEIRS, *firm)


def cuts(folder: Path) -> None:
    """One side is deaf for a while; healed, each pair has one master again."""
    weaker = Duel("weaker", 1, 100, 200)
    stronger = Duel("stronger", 2, 200, 100)
    lower = Duel("lower", 3, 150, 150)
    higher = Duel("higher", 4, 150, 150, source=HIGHER4)
    with match((weaker, stronger, lower, higher), folder) as pair:
        pair.start_lvskeeper()
        pair.expect_lvskeeper_alone(clean=True)
        pair.keepalived.start()
        pair.expect_master(THEIRS, weaker)
        pair.expect_master(OWN, stronger, lower, higher)
        since = time.monotonic()
        pair.lan.deafen(pair.lan.own)
        pair.wait_for_lvskeeper(weaker, M)
        pair.lan.wire.let_run(0.5, THEIRS)
        assert pair.keepalived.entries("weaker")[-1] == "MASTER"
        pair.lan.heal(pair.lan.own)
        pair.expect_master(THEIRS, weaker)
        pair.expect_master(OWN, stronger, lower, higher)
        assert pair.states(weaker, since=since) == [
            (M, "SILENCE"), (B, "HIGHER_PRIORITY")
        ]  # fmt: skip
        _they_are_deaf(pair, stronger, lower, higher)
        pair.lan.deafen(pair.lan.own)
        pair.wait_for_lvskeeper(lower, M)
        since = time.monotonic()
        pair.lan.heal(pair.lan.own)
        pair.expect_master(THEIRS, lower)
        assert pair.states(lower, since=since) == [(B, "HIGHER_ADDRESS")]


def _they_are_deaf(pair: Match, stronger: Duel, lower: Duel, higher: Duel) -> None:
    since = time.monotonic()
    pair.lan.deafen(pair.lan.theirs)
    for duel in (stronger, lower, higher):
        pair.wait_for_theirs(duel, "MASTER")
    pair.lan.wire.let_run(0.5, OWN)
    pair.expect_states(lower, (B, "HIGHER_ADDRESS"), since=since)
    for duel, why in ((stronger, "higher priority"), (higher, "equal priority, higher address")):
        pair.await_event(duel, "vrrp_contention_began", since=since)
        (began,) = pair.events(duel, "vrrp_contention_began", since=since)
        assert began.fields["stronger"].startswith(f"{format_address(duel.source)} (priority")
        assert began.fields["weaker"].startswith(f"{format_address(duel.peer)} (priority")
        assert began.fields["why"] == why
        asked = pair.daemon.request_reports()
        logged = pair.await_event(duel, "vrrp_report", since=asked).fields["why"]
        assert re.search(r"contention for [0-9.]+ m?s between", logged), logged
    pair.lan.heal(pair.lan.theirs)
    pair.expect_master(OWN, stronger, higher)
    for duel in (stronger, higher):
        pair.await_event(duel, "vrrp_contention_ended", since=since)
        assert pair.states(duel, since=since) == []
        assert pair.events(duel, "vrrp_lower_heard", state="MASTER")


STORIES: Final[tuple[Story, ...]] = (
    lvskeeper_is_stronger, theirs_is_stronger, preemption, owners, two_owners, cuts,
)  # fmt: skip

ends, test_story = side_by_side(STORIES)
