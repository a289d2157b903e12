"""What the election takes from `watch_links`, and what its heartbeats carry."""

import pytest
from support.vrrp.elector import DISK, FATAL, SECOND, WEIGHTED, Elector, elected
from support.vrrp.machine_shorthand import HIGH, KEY, LOW, OWN_IP, START

from lvskeeper.core.election.effects import NeedServices, Waits
from lvskeeper.core.vrrp.links.sender import Send
from lvskeeper.core.vrrp.links.spec import Timing, Unit, WatchSpec
from lvskeeper.core.vrrp.links.watch import LinkWatch
from lvskeeper.core.vrrp.states import State
from lvskeeper.core.vrrp.wire.readiness import Question


def watched(lb, node=1, *, members=(KEY,)):
    units = (Unit(members, ("eth0", "eth1")),)
    spec = WatchSpec(node, {3 - node: ""}, units, Timing.of(lb.specs), ("eth0",))
    lb.watch = LinkWatch(spec, lb.specs, node)
    lb.watch.follow({"eth0": True, "eth1": True}, lb.now)
    lb.election.follow_links(lb.watch)
    return lb


def beat(lb):
    return [effect for effect in lb.election.on_beat(lb.now) if isinstance(effect, Send)]


def details(sent):
    return sent[0].heartbeat.details


def exchange(lb, peer, seconds, *, master=None):
    for _ in range(int(4 * seconds)):
        peer.now = lb.run(0.25, master=master).now
        for sender, receiver in ((lb, peer), (peer, lb)):
            effects = sender.election.on_beat(lb.now)
            sender.apply(effects)
            for sent in (effect for effect in effects if isinstance(effect, Send)):
                receiver.watch.on_heartbeat(*sent, lb.now)
    return lb.settle()


def pair(lb):
    peer = watched(Elector(source=HIGH, priority=50), 2)
    return exchange(watched(lb), peer, 1), peer


def without_answers():
    """Return a master whose firewall has begun to refuse its packets, and its peer."""
    lb, peer = pair(elected())
    lb.watch.on_advert(KEY, HIGH, 50, lb.now)
    lb.election.set_mute(KEY, is_mute=True)
    return exchange(lb, peer, 2), peer


def test_without_watch_links_there_are_no_heartbeats():
    election = Elector().election
    assert election.on_beat(START) == election.on_last_beat(START) == []
    assert election.on_sent([(KEY, 100, OWN_IP)], START) == []


def test_the_next_heartbeat_and_the_last_one_have_the_new_condition():
    lb, _ = pair(elected())
    assert details(beat(lb.track(WEIGHTED)))[0].condition.priority == 80
    assert not details(lb.track(FATAL).election.on_last_beat(lb.now))[0].condition.able


def test_unchanged_conditions_are_not_packed_again():
    lb, _ = pair(elected())
    assert details(beat(lb))[0] is details(beat(lb))[0]


def test_heartbeats_bring_the_conditions_without_questions():
    lb, _ = pair(elected())
    assert [peer.priority for peer in lb.instance.standing.peers] == [50]
    assert not lb.sent(Question)


def test_an_instance_without_watched_links_compares_by_answers():
    lb = watched(Elector((KEY, SECOND)), members=(SECOND,)).problem().answer()
    assert [peer.priority for peer in lb.instance.standing.peers] == [90]


@pytest.mark.parametrize("unchecked", [False, True])
def test_heartbeats_alone_get_the_role_back_only_after_a_forced_handover(unchecked):
    lb, _ = pair(elected())
    assert bool(lb.hand_over(unchecked=unchecked).instance.faults) is unchecked


@pytest.mark.parametrize(("start", "doubts"), [(elected, True), (Elector, False)])
def test_only_a_master_that_cannot_send_starts_the_test_over_ip(start, doubts):
    lb, _ = pair(start())
    lb.election.set_mute(KEY, is_mute=True)
    assert details(beat(lb))[0].doubts is doubts


def test_a_mute_master_copies_and_defends_only_after_an_answer():
    lb, peer = without_answers()
    adverts = [(KEY, 100, OWN_IP), (SECOND, 0, OWN_IP)]  # a reload has removed the second
    assert lb.sent(Question)
    assert not lb.election.on_sent(adverts, lb.now)
    assert not lb.election.defends(KEY)
    exchange(lb.answer(), peer, 0.5)
    assert lb.election.on_sent(adverts, lb.now)
    assert lb.election.defends(KEY)


def test_a_mute_master_does_not_defend_before_its_test():
    lb, _ = pair(elected())
    lb.election.set_mute(KEY, is_mute=True)
    assert not lb.election.defends(KEY)


def test_a_master_without_proof_does_not_ask_for_services():
    lb, _ = without_answers()
    assert not lb.answer().run(1).take(NeedServices)


def test_a_backup_without_proof_logs_why_it_stays():
    lb, peer = without_answers()
    lb.advert(200)
    for _ in range(12):
        peer.answer()
        exchange(lb, peer, 0.5, master=50)
    assert lb.take(Waits) == [Waits(KEY, "it gets no answer over IP")]


def test_a_backup_waits_after_the_repair_of_its_link():
    lb = watched(Elector())
    assert not details(beat(lb))[0].condition.waits
    lb.watch.evidence[KEY].comparison.returns_at = lb.now + 10
    assert details(beat(lb.run(0.25)))[0].condition.waits


def test_only_the_first_member_of_a_group_names_the_lost_link():
    lb = watched(elected(KEY, SECOND, grouped=True), members=(KEY, SECOND))
    lb.watch.follow({"eth0": True, "eth1": False}, lb.now)
    lb.apply(lb.election.on_beat(lb.now))
    assert [it.standing.lost_links for it in lb.router.unit(KEY)] == ["eth1", ""]


@pytest.mark.parametrize("flapping", ["", "flaps"])
def test_a_take_over_waits_for_an_advert_on_a_link_that_has_just_opened(flapping):
    lb = watched(Elector().run(3.5))
    lb.watch.links["eth0"].on_neighbours([LOW], [LOW])
    lb.election.set_flapping(KEY, flapping)
    assert lb.run(0.25).instance.state is State.BACKUP


def test_the_first_heartbeat_after_a_reload_has_the_unchanged_condition():
    lb = watched(elected())
    assert details(beat(lb))[0].condition.master
    lb.watch.configure(lb.watch.spec, lb.specs)
    lb.election.follow_links(lb.watch)
    assert details(beat(lb))[0].condition.master


def test_the_answer_of_a_peer_without_heartbeats_counts_at_once():
    lb = watched(elected()).settle().answer()
    assert [peer.priority for peer in lb.instance.standing.peers] == [90]


@pytest.mark.parametrize(
    ("cause", "reason"), [(Elector.problem, DISK), (Elector.hand_over, "it is handed over")]
)
def test_a_backup_that_stays_because_it_stops_logs_only_a_real_wait(cause, reason):
    lb = watched(Elector())
    lb.election.stop([KEY])
    assert not lb.run(5, master=50).answer(master=True).take(Waits)
    assert cause(lb).take(Waits) == [Waits(KEY, reason)]
