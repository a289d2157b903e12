"""No addition to VRRP leaves clients without service for longer than plain VRRP does."""

import asyncio
from dataclasses import replace
from random import Random

import msgspec
import pytest
from sim.election import flaws
from sim.election.code import code_of
from sim.election.findings import FINDINGS
from sim.election.judge import MIXED, MIXED_VERSIONS, SETUPS, stories_of, verdict
from sim.election.limits import LAST_ALONE, LIMITS
from sim.election.setups import SERVICE, Setup
from sim.election.story import play, simulate
from support.paths import ROOT

from lvskeeper.core.election.waits import CATCH_UP_TIMEOUT
from lvskeeper.core.vrrp.machine.timers import OWNER
from lvskeeper.core.vrrp.replay import differences, replay
from lvskeeper.core.vrrp.tracking.trackers import MAX_FLAP_DELAY

STORIES = 3
"""For each setup; `make release` plays many more."""


def unexplained(setup, story):
    return [violation for violation, limit in verdict(setup, story) if not limit]


@pytest.mark.parametrize("finding", FINDINGS)
def test_the_hard_stories(finding):
    setup, story, _ = FINDINGS[finding]
    assert set(dict(verdict(setup, story))) <= {"two holders"}
    assert not unexplained(setup, story)


@pytest.mark.long
@pytest.mark.parametrize("finding", FINDINGS)
def test_the_judge_finds_a_flaw_in_each_hard_story(finding):
    setup, story, flaw = FINDINGS[finding]
    with flaw():
        assert unexplained(setup, story)


@pytest.mark.parametrize(
    "setup", [*SETUPS, *(pytest.param(it, marks=pytest.mark.long) for it in MIXED)], ids=str
)
def test_a_sample_of_the_matrix(setup):
    stories = Random(str(setup)).sample(stories_of(setup, pairs=100), STORIES)
    assert {story: found for story in stories if (found := unexplained(setup, story))} == {}


@pytest.mark.integration
def test_a_pair_serves_after_its_switch_has_flapped():
    async def work(site):
        await site.start()
        await asyncio.gather(site.take("carrier_flaps@a"), site.take("carrier_flaps@b"))
        await site.run(4)
        return site.served[-1][1]

    assert simulate(Setup(), work) == "a"


@pytest.mark.parametrize("setup", [Setup(), Setup(layout="group"), Setup((255, 100), "0")], ids=str)
def test_a_director_whose_link_has_flapped_returns_when_its_wait_is_over(setup):
    async def work(site):
        await site.start()
        if setup.priorities[0] == OWNER:  # it returns too soon for a take-over during brief flaps
            await site.run(4, "carrier_flaps@a", "no_carrier@a")
        await site.run(MAX_FLAP_DELAY - 2, "carrier_flaps@a")
        before = site.served[-1][1]
        await site.run(4)
        return before, site.served[-1][1]

    assert simulate(setup, work) == ("b", "a")


@pytest.mark.parametrize("weight", ["-60", "60", "impaired"])
@pytest.mark.parametrize(
    ("story", "serves"),
    [
        ("carrier_flaps@a program_dies@b", "a"),
        ("carrier_flaps@a power_off@b", "a"),
        ("sends_no_adverts@a", "b"),
        ("program_dies@b sends_no_adverts@a", "a"),
        ("sends_no_adverts@a program_dies@b", "a"),
        ("program_dies@a sends_no_adverts@b", "b"),
    ],
)
def test_a_reason_against_a_director_counts_only_while_its_peer_can_serve(weight, story, serves):
    outcome = play(Setup(weight=weight), story)
    assert outcome.served[-1][1] == serves
    assert outcome.outage < 4


@pytest.mark.parametrize("weight", ["2", "-20", "-30", "-40", "30"])
@pytest.mark.parametrize(
    ("setup", "story"),
    [
        (Setup(), "sends_no_adverts@a"),
        (Setup(cloud=True), "sends_no_adverts@a"),
        (Setup(layout="group"), "sends_no_adverts@a"),
        (Setup(), "stop@a sends_no_adverts@a restart@a"),
    ],
    ids=str,
)
def test_a_mute_master_yields_to_a_healthy_peer_whatever_its_weight_is(setup, story, weight):
    outcome = play(replace(setup, weight=weight), story)
    assert ([it.name for it in outcome.site.holders], outcome.outage) == (["b"], 0)


@pytest.mark.parametrize(
    "setup", [Setup(weight="-30"), Setup(versions=("current", "keepalived"))], ids=str
)
def test_a_mute_master_keeps_the_clients_from_a_peer_that_was_never_seen_well(setup):
    assert play(setup, "program_dies@b sends_no_adverts@a").outage == 0


@pytest.mark.parametrize("fault", ["no_adverts@a", "closed_in@a"])
def test_a_director_remembers_its_failed_service_when_it_receives_no_reports(fault):
    outcome = play(Setup(weight=SERVICE), f"program_dies@a {fault}")
    assert (outcome.served[-1][1], outcome.outage < 1.5) == ("b", True)


def test_a_director_with_a_failed_service_still_replaces_a_dead_peer():
    outcome = play(Setup(weight=SERVICE), "program_dies@a power_off@b")
    assert [it.name for it in outcome.site.holders] == ["a"]
    assert play(Setup(weight=SERVICE), "program_dies@a power_off@b repair@a").outage == 0


@pytest.mark.parametrize(
    ("setup", "story"),
    [
        (Setup(), "carrier_flaps@a switch_drops_sent_ip@a"),
        (Setup(cloud=True, watch=True), "sends_no_adverts@a isolated@b"),
    ],
    ids=str,
)
@pytest.mark.long
def test_a_first_fault_that_only_favours_plain_vrrp_is_no_violation(setup, story):
    assert [limit for _, limit in verdict(setup, story)] == [LAST_ALONE]


@pytest.mark.long
def test_the_judge_finds_an_outage_that_needs_both_faults():
    with flaws.a_failed_service_counts_only_while_reports_arrive():
        assert unexplained(Setup(weight=SERVICE), "program_dies@a no_adverts@a")


def test_a_mute_director_stays_out_of_a_handover_between_two_others():
    assert not verdict(Setup((150, 130, 110)), "handover@b sends_no_adverts@a")


@pytest.mark.parametrize(
    ("setup", "before"),
    [
        (Setup(), "deaf_front@b"),
        (Setup((150, 130, 110)), "switch_drops_sent_ip@b"),
        (Setup((255, 100), "0"), "reload@b"),
        (Setup((255, 100), "0", watch=True), "power_off@b"),
    ],
    ids=str,
)
def test_flaps_hold_a_director_back_only_for_a_master_that_gets_the_clients(setup, before):
    assert verdict(setup, f"{before} carrier_flaps@a") == []


def test_the_manual_names_each_limit():
    manual = " ".join((ROOT / "docs/design/election-exceptions.md").read_text().split())
    assert [name for name in (*LIMITS, LAST_ALONE) if f"| {name} |" not in manual] == []


@pytest.mark.parametrize("finding", FINDINGS)
def test_a_recording_replays_the_order(finding):
    setup, story, _ = FINDINGS[finding]
    running = (it.daemon for it in play(setup, story).site.machines if it.daemon)
    segments = [segment for it in running for segment in it.core.tape.segments()]
    assert any(segment.changes for segment in segments)
    assert [found for it in segments if (found := differences(it, replay(it)))] == []


@pytest.mark.parametrize("weight", ["-60", "2", "0", "impaired"])
def test_a_healthy_pair_accepts_a_handover(weight):
    assert play(Setup(weight=weight), "handover@a").result is True


def test_a_handover_judges_what_the_peer_serves_now():
    async def work(site):
        await site.start()
        master, backup = site.machines
        master.virtual_servers = ("tcp 192.0.2.10:80",)
        before = await master.hand_over()
        backup.virtual_servers = master.virtual_servers
        await site.run(0.01)
        return before, await master.hand_over()

    assert simulate(Setup(), work) == (False, True)


def test_a_pair_sends_no_question_while_all_is_well():
    async def work(site):
        await site.start()
        cores = [machine.daemon.core for machine in site.machines]
        return [instance.standing for core in cores for instance in core.instances.values()]

    assert simulate(Setup(), work) == [None, None]


def test_the_wait_for_the_masters_orders_is_bounded():
    async def work(site):
        await site.start()
        await site.run(10, "stop@a")
        began = site.loop.time()
        await site.run(2 * CATCH_UP_TIMEOUT, "restart@a")
        ((at, _),) = site.takeovers(began)
        return at - began, [event.NAME for event in site.machines[0].events if "wait" in event.NAME]

    waited, events = simulate(Setup(waits=True), work)
    assert waited == pytest.approx(CATCH_UP_TIMEOUT + 1, abs=1.1)
    assert events == ["vrrp_takeover_waits", "vrrp_wait_expired"]


def as_stored_by(version, saved, reader):
    """Return the stored orders after *version* has read and written them."""
    for code in map(code_of, (version, reader)):
        saved = msgspec.json.decode(msgspec.json.encode(saved), type=code.orders._Saved)
    return saved


def test_the_last_advert_of_an_old_master_does_not_end_a_wait():
    outcome = play(Setup((150, 130, 110), "impaired"), "no_ports@b program_dies@a")
    assert (len(outcome.takeovers), outcome.served[-1][1]) == (1, "c")


def test_a_master_whose_priority_has_fallen_does_not_hand_over_to_a_failed_peer():
    async def work(site):
        await site.start()
        site.machines[0].update(setup=Setup((120, 100)))
        await site.run(5, "program_dies@b")
        return await site.take("handover@a")

    assert simulate(Setup((200, 100)), work) is False


@pytest.mark.parametrize(("pause", "waits"), [(0, False), (20, True)])
def test_a_reload_that_lowers_the_master_ends_only_the_waits_of_that_time(pause, waits):
    async def work(site):
        await site.start()
        await site.run(10, "stop@a")
        site.machines[1].update(setup=Setup((150, 50), waits=True))
        await site.run(pause)
        await site.run(10, "restart@a")
        return site.served[-1][1]

    assert simulate(Setup(waits=True), work) == "ab"[waits]


@pytest.mark.parametrize(
    ("story", "holder"),
    [
        ("program_dies handover@a restart@a", "b"),
        ("handover@a stop@a program_dies restart@a", "a"),
    ],
)
def test_a_restart_does_not_hide_which_failure_came_after_the_handover(story, holder):
    assert [machine.name for machine in play(Setup(), story).site.holders] == [holder]


def test_a_director_without_a_source_address_can_publish_its_condition():
    assert play(Setup(), "handover@a link_down@b").served[-1][1] == "a"


def test_a_reload_that_lowers_the_master_ends_a_wait_although_both_have_a_failure():
    async def work(site):
        await site.start()
        await site.run(20, "stop@a", "program_dies")
        site.machines[1].update(setup=Setup((150, 70), waits=True))
        await site.run(10, "restart@a")
        return [machine.name for machine in site.holders]

    assert simulate(Setup(waits=True), work) == ["a"]


def test_a_handover_waits_until_a_peer_that_has_just_started_has_the_orders():
    async def work(site):
        await site.start()
        order = site.loop.create_task(site.take("handover@a"))
        await site.run(3)
        assert not order.done()
        site.machines[1].update(setup=Setup())
        return await order

    assert simulate(Setup(waits=True), work) is True


def test_a_stop_resigns_for_a_whole_group_although_one_member_gets_no_answer():
    setup = Setup((100, 100), "impaired", "nopreempt", layout="group")
    assert play(setup, "deaf_back@a stop@a").outage < 1


@pytest.mark.parametrize("watch", [False, True])
@pytest.mark.parametrize("layout", ["one", "group"])
@pytest.mark.parametrize("fast", ["", "fast_failover"])
@pytest.mark.parametrize(
    ("step", "script", "head_start"),
    [
        ("stop@a", "notify_stop", 0.61),
        ("stop@a", "notify", 0.61),
        ("stop@a", "notify_backup", 0),
        ("handover@a", "notify_backup", 0.61),
        ("handover@a", "notify", 0.61),
        ("handover@a", "notify_master", 0),
    ],
)
def test_a_script_of_the_old_master_gets_the_skew_time(
    step, script, head_start, *, fast, layout, watch
):
    setup = Setup(weight="0", lines=f"{script} /bin/true\n{fast}", layout=layout, watch=watch)
    outcome = play(setup, step)
    first, second = outcome.site.machines
    assert max(0, second.takeovers[-1] - first.left_at) == pytest.approx(head_start, abs=0.01)
    assert (len(outcome.takeovers), outcome.site.holders) == (1, [second])
    assert outcome.outage <= head_start + 0.1


@pytest.mark.parametrize("layout", ["one", "group"])
def test_the_script_gets_the_skew_time_when_a_handed_over_director_hands_back(layout):
    setup = Setup(weight="0", lines="notify_backup /bin/true", layout=layout)
    outcome = play(setup, "handover@a restart@b")
    first, second = outcome.site.machines
    assert outcome.site.holders == [second]
    assert second.takeovers[-1] - first.left_at == pytest.approx(0.61, abs=0.01)


@pytest.mark.parametrize("layout", ["one", "group"])
@pytest.mark.parametrize(("failures", "holder"), [(1, "b"), (2, "a")])
def test_a_peer_that_keeps_failing_as_master_does_not_get_the_role_again(layout, failures, holder):
    story = "handover@a" + " program_dies@b repair@b" * failures
    outcome = play(Setup(weight="0", layout=layout), story)
    assert [machine.name for machine in outcome.site.holders] == [holder]


def test_a_handover_with_a_script_ends_soon_if_no_peer_takes_over():
    outcome = play(Setup(lines="notify_backup /bin/true"), "power_off@b force@a")
    assert (len(outcome.takeovers), outcome.outage <= 2) == (1, True)


def test_two_masters_do_not_both_yield_when_the_second_becomes_impaired():
    setup = Setup((100, 100), weight="impaired", lines="nopreempt", layout="group", watch=True)
    assert verdict(setup, "program_dies@b closed_out@a") == []


def test_a_third_director_without_its_link_does_not_stop_the_test_over_ip():
    setup = Setup((150, 130, 110), watch=True)
    assert verdict(setup, "no_carrier@b switch_drops_ip@a") == []


def test_a_forced_handover_outlasts_a_restart():
    outcome = play(Setup(weight="-10"), "program_dies@b force@a restart@a")
    assert (outcome.before, outcome.takeovers) == (["b"], [])


@pytest.mark.long
@pytest.mark.parametrize("watch", [False, True])
@pytest.mark.parametrize("versions", MIXED_VERSIONS, ids="+".join)
def test_a_handover_lasts_beside_a_release(versions, watch):
    async def work(site):
        await site.start()
        assert await site.take("handover@a")
        for step, holder in (("restart@a", "b"), ("stop@b", "a"), ("restart@b", "b")):
            await site.run(10, step)
            assert [machine.name for machine in site.holders] == [holder]
        site.machines[0].saved = as_stored_by(versions[1], site.machines[0].saved, versions[0])
        await site.run(10, "restart@a")
        assert [machine.name for machine in site.holders] == ["b"]
        await site.run(10, "program_dies@b")
        return site.served[-1][1], sum(name is None for at, name in site.served if at > 5)

    server, failed = simulate(Setup(versions=versions, watch=watch), work)
    assert (server, failed <= 50) == ("a", True)


@pytest.mark.long
@pytest.mark.parametrize("versions", MIXED_VERSIONS, ids="+".join)
def test_service_reports_move_the_address_beside_a_release(versions):
    outcome = play(Setup(weight=SERVICE, versions=versions), "program_dies@a")
    assert outcome.served[-1][1] == "b"


@pytest.mark.parametrize("weight", ["-10", "-30", "-60"])
def test_a_handed_over_director_stays_away_while_a_third_is_healthy(weight):
    async def work(site):
        await site.start()
        await site.run(10, "handover@a")
        assert [machine.name for machine in site.holders] == ["b"]
        began = site.loop.time()
        await site.run(30, "program_dies@b")
        return [name for _, name in site.takeovers(began)], [it.name for it in site.holders]

    assert simulate(Setup((150, 130, 110), weight), work) == (["c"], ["c"])
