"""`vrrp_resource` on a simulated pair, whose commands fail, hang or are slow."""

from dataclasses import replace
from itertools import product
from math import inf

import pytest
from sim.election.setups import KEEPALIVED, Setup
from sim.election.setups import SERVICE as TRACKED_SERVICE
from sim.election.story import simulate
from support.versions import LAST_RELEASE

from lvskeeper.core.resources.chain import FAILED_STOP_TIME, MARK_TIMEOUT, TURN_INTERVAL
from lvskeeper.core.resources.resource import Resource
from lvskeeper.core.resources.spec import LONGEST_PAUSE, ResourceSpec
from lvskeeper.core.resources.states import Event

FAILS, HANGS = (0.1, False), (inf, False)
SERVICE, CLOUD = ("disk check stop", "program check stop"), ("address check",)
SHAPES = [
    {},
    {"lines": "nopreempt"},
    {"priorities": (100, 100)},
    {"layout": "group"},
    {"layout": "two", "watch": True},
    {"interval": 0.3},
]
shapes = pytest.mark.parametrize("shape", SHAPES, ids=str)


def story(test, resources, **shape):
    """Run *test* with the site, its master and its backup."""

    async def work(site):
        await site.start()
        await site.run(10 + 4 * site.setup.resource_time + site.setup.startup_delay)
        assert serving(site) is site.holders[0]
        await test(site, *sorted(site.machines, key=lambda machine: machine not in site.holders))

    simulate(Setup(resources=resources, **shape), work)


def serving(site):
    """Return the director that has the address and all resources."""
    names = [resource.split()[0] for resource in site.setup.resources]
    found = (
        machine
        for machine in site.holders
        if all(name in machine.runs and site.network.last_caller[name] is machine for name in names)
    )
    return next(found, None)


def calls(machine, since, *actions):
    return [call for call in machine.calls if call[2] >= since and call[0] in actions]


@shapes
@pytest.mark.parametrize(
    ("move", "seconds"), [*product(("handover", "stop"), (0.1, 4)), ("program_dies", 2)]
)
def test_a_planned_move_stops_in_reverse_order_before_it_starts(shape, move, seconds):
    async def test(site, master, backup):
        began = site.loop.time()
        await site.run(30, f"{move}@{master.name}")
        stops, starts = calls(master, began, "stop"), calls(backup, began, "start")
        assert [name for _, name, *_ in (*stops, *starts)] == ["program", "disk", "disk", "program"]
        assert 0 <= starts[0][2] - stops[-1][3] < 1
        assert (serving(site), master.runs) == (backup, set())
        assert not calls(master, stops[0][2], "check")

    story(test, SERVICE, weight="impaired", resource_time=seconds, **shape)


@pytest.mark.parametrize("priority", [150, 255])
def test_a_preemption_waits_for_the_stop(priority):
    async def test(site, master, backup):
        await site.run(20, "power_off@a")
        assert serving(site) is backup
        began = site.loop.time()
        master.start()
        await site.run(30)
        assert calls(backup, began, "stop")[-1][3] <= calls(master, began, "start")[0][2]
        assert serving(site) is master

    story(test, SERVICE, resource_time=2, priorities=(priority, 100))


@pytest.mark.parametrize("stop", [FAILS, HANGS])
def test_a_stop_that_fails_delays_the_start_by_the_limit_and_is_repeated(stop):
    async def test(site, master, backup):
        master.commands["stop"] = stop
        await site.run(10, "handover@a")
        assert serving(site) is None
        await site.run(2)
        assert serving(site) is backup
        master.commands.clear()
        await site.run(LONGEST_PAUSE + 6)
        assert not master.runs

    story(test, SERVICE)


@shapes
def test_a_dead_master_delays_no_start_for_long(shape):
    async def test(site, master, backup):
        began = site.loop.time()
        await site.run(10, f"power_off@{master.name}")
        assert calls(backup, began, "start")[0][2] <= max(backup.takeovers[-1], began + 2.5) + 0.21

    story(test, SERVICE, **shape)


@shapes
@pytest.mark.parametrize("start", [FAILS, HANGS])
def test_a_master_that_cannot_start_gives_way_once(shape, start):
    async def test(site, master, backup):
        began = site.loop.time()
        master.commands["start"] = start
        master.runs.clear()
        await site.run(70)
        assert [name for _, name in site.takeovers(began)] == [backup.name]
        assert serving(site) is backup
        # It is no worse than a peer that fails later.
        master.commands.clear()
        await site.run(15, f"program_dies@{backup.name}")
        assert serving(site) is master

    story(test, CLOUD, weight="impaired", **shape)


@shapes
def test_the_role_returns_if_the_peer_cannot_start_after_a_handover(shape):
    async def test(site, master, backup):
        began, backup.commands["start"] = site.loop.time(), FAILS
        await site.run(60, f"handover@{master.name}")
        assert [name for _, name in site.takeovers(began)] == [backup.name, master.name]
        assert serving(site) is master

    story(test, SERVICE, **shape)


@shapes
@pytest.mark.parametrize("broken", ["start check", "check"])
def test_while_the_cloud_is_down_the_role_stays_with_its_last_caller(shape, broken):
    async def test(site, master, backup):
        began = site.loop.time()
        for machine in site.machines:
            machine.commands = dict.fromkeys(broken.split(), FAILS)
        await site.run(150)
        assert [name for _, name in site.takeovers(began)] == [backup.name, master.name]
        assert serving(site) is master
        for machine in site.machines:
            machine.commands.clear()
        await site.run(2 * LONGEST_PAUSE)
        assert (len(site.takeovers(began)), serving(site)) == (2, master)
        instances = master.daemon.core.instances.values()
        assert not any(instance.impairments for instance in instances)

    story(test, CLOUD, **shape)


@shapes
def test_if_it_starts_nowhere_after_a_crash_the_master_keeps_trying(shape):
    async def test(site, master, _backup):
        for machine in site.machines:
            machine.commands["start"] = FAILS
        await site.run(20, f"power_off@{master.name}")
        master.start()
        await site.run(30)
        began = site.loop.time()
        await site.run(60)
        for machine in site.machines:
            machine.commands.clear()
        await site.run(2 * LONGEST_PAUSE)
        assert (site.takeovers(began), site.holders) == ([], [serving(site)])

    story(test, CLOUD, **shape)


@pytest.mark.parametrize("resource", ["address", "address check"])
@pytest.mark.parametrize("seconds", [0.1, 4])
@pytest.mark.parametrize("split", [4.5, 9])
def test_the_winner_of_two_masters_calls_last(resource, seconds, split):
    async def test(site, master, _):
        await site.run(split, "isolated@b")
        assert len(site.holders) == 2
        await site.run(2.5 + 2 * seconds, "repair")
        assert serving(site) is master

    story(test, (resource,), resource_time=seconds)


def test_a_reload_restarts_nothing_and_stops_what_it_removes():
    async def test(site, master, _):
        began = site.loop.time()
        await site.run(30, "reload")
        assert not calls(master, began, "start", "stop")
        master.update(setup=replace(master.setup, resources=SERVICE[:1]))
        await site.run(30)
        assert [call[:2] for call in calls(master, began, "start", "stop")] == [("stop", "program")]

    story(test, SERVICE)


def test_a_lone_director_finds_its_resources_after_a_crash():
    async def test(site, master, _):
        await site.run(5, "power_off@b")
        began, runs = site.loop.time(), set(master.runs)
        master.power_off()
        master.runs = runs
        master.start()
        await site.run(30)
        assert (serving(site), calls(master, began, "start", "stop")) == (master, [])

    story(test, SERVICE)


@pytest.mark.parametrize("versions", [("current", KEEPALIVED), ("current", "current")])
def test_it_gives_way_to_a_peer_without_resources_until_that_fails(versions):
    async def test(site, master, backup):
        if KEEPALIVED not in versions:
            backup.update(setup=replace(backup.setup, resources=()))
        began, master.commands["start"] = site.loop.time(), FAILS
        master.runs.clear()
        await site.run(100)
        assert [name for _, name in site.takeovers(began)] == [backup.name]
        master.commands.clear()
        await site.run(20, "program_dies@b")
        assert serving(site) is master

    story(test, SERVICE, versions=versions)


@shapes
def test_the_role_returns_to_the_last_caller_after_each_restart_of_its_peer(shape):
    async def test(site, master, backup):
        for machine in site.machines:
            machine.commands = {"start": FAILS, "check": FAILS}
        await site.run(60)
        began = site.loop.time()
        await site.run(100, f"restart@{backup.name}")
        assert [name for _, name in site.takeovers(began)] == [backup.name, master.name]

    story(test, CLOUD, **shape)


def test_if_it_has_worked_nowhere_the_higher_priority_keeps_trying():
    async def test(site, master, _):
        await site.run(5, "power_off@a", "power_off@b")
        for machine in site.machines:
            machine.commands["start"] = FAILS
            machine.start()
        await site.run(40)
        master.commands.clear()
        await site.run(2 * LONGEST_PAUSE)
        assert serving(site) is master

    story(test, CLOUD)


@pytest.mark.parametrize("move", ["handover", "stop"])
def test_after_a_stop_that_fails_the_other_resources_still_stop(move):
    async def test(site, master, _):
        began, master.commands["stop"] = site.loop.time(), FAILS
        await site.run(1, f"{move}@a")
        assert [name for _, name, *_ in calls(master, began, "stop")][:2] == ["program", "disk"]

    story(test, SERVICE)


def test_a_second_master_that_lasts_causes_few_calls():
    async def test(site, master, _):
        began = site.loop.time()
        await site.run(120, "no_adverts@b")
        assert 2 <= len(calls(master, began, "start")) <= 15

    story(test, ("address",))


@pytest.mark.parametrize("weight", ["0", "impaired", "-60"])
def test_a_failed_master_whose_stop_hangs_delays_the_start_only_briefly(weight):
    async def test(site, master, backup):
        master.commands["stop"] = HANGS
        await site.run(4 + FAILED_STOP_TIME, "program_dies@a")
        assert serving(site) is backup

    story(test, SERVICE, weight=weight)


def test_a_director_that_still_fails_replaces_a_lowered_master_only_once():
    async def test(site, master, backup):
        master.commands["start"] = FAILS
        master.runs.clear()
        await site.run(30)
        began = site.loop.time()
        await site.run(120, "program_dies@b")
        assert [name for _, name in site.takeovers(began)] == [master.name, backup.name]

    story(test, SERVICE, weight="-10")


def test_a_third_director_in_fault_does_not_keep_the_role_from_the_last_caller():
    async def test(site, master, *_):
        await site.run(5, "program_dies@c")
        for machine in site.machines:
            machine.commands = {"start": FAILS, "check": FAILS}
        await site.run(60)
        assert site.holders == [master]

    story(test, CLOUD, priorities=(150, 120, 100), weight="0")


def test_the_startup_delay_of_a_crashed_master_delays_no_start():
    async def test(site, master, backup):
        await site.run(1, "power_off@a")
        master.start()
        await site.run(8)
        assert serving(site) is backup

    story(test, SERVICE, lines="nopreempt", startup_delay=20)


@pytest.mark.parametrize("weight", ["-60", "impaired", TRACKED_SERVICE])
@pytest.mark.parametrize("recovers", [True, False])
def test_tracking_moves_the_role_after_and_while_it_fails_everywhere(weight, recovers):
    async def test(site, master, backup):
        for _ in range(2):
            for machine in site.machines:
                machine.commands = {"start": FAILS, "check": FAILS}
            await site.run(40)
            for machine in site.machines if recovers else ():
                machine.commands.clear()
            await site.run(2 * LONGEST_PAUSE)
        began = site.loop.time()
        await site.run(40, f"program_dies@{master.name}")
        assert [name for _, name in site.takeovers(began)] == [backup.name]

    story(test, CLOUD, weight=weight)


def test_a_start_makes_the_last_caller_before_its_first_check():
    async def test(site, _, backup):
        await site.run(5, "handover@a")
        for machine in site.machines:
            machine.commands = {"start": FAILS, "check": FAILS}
        await site.run(60)
        assert serving(site) is backup

    story(test, CLOUD)


def test_no_start_waits_for_a_removed_resource_that_does_not_stop():
    async def test(site, master, backup):
        master.commands["stop"] = FAILS
        master.update(setup=replace(master.setup, resources=()))
        await site.run(10)
        await site.run(2, "handover@a")
        assert serving(site) is backup

    story(test, SERVICE)


def test_a_service_behind_the_address_runs_while_the_cloud_is_down():
    async def test(site, master, _):
        for machine in site.machines:
            machine.commands = {("start", "address"): FAILS, ("check", "address"): FAILS}
        await site.run(40)
        assert serving(site) is master

    story(test, (*CLOUD, "program check stop"))


def test_two_lasting_masters_take_a_checked_address_from_each_other_rarely():
    async def test(site, master, _):
        await site.run(200, "no_adverts")
        began = site.loop.time()
        await site.run(200)
        assert len(calls(master, began, "start")) <= 2
        await site.run(5, "repair")
        assert serving(site) is not None

    story(test, CLOUD)


@pytest.mark.parametrize("on_both", [True, False])
def test_a_new_block_that_fails_leaves_the_role_with_the_old_master(on_both):
    async def test(site, master, backup):
        for machine in (master, backup)[: 1 + on_both]:
            machine.commands["start"] = FAILS
            machine.update(setup=replace(machine.setup, resources=("address",)))
        await site.run(40)
        assert site.holders == [master]

    story(test, (), priorities=(100, 100))


def test_the_role_stays_with_a_peer_that_has_got_the_address_but_not_the_service():
    async def test(site, master, backup):
        master.commands["start", "address"] = backup.commands["start", "program"] = FAILS
        await site.run(60, "handover@a")
        assert site.holders == [site.network.last_caller["address"]] == [backup]

    story(test, ("address", "program check stop"))


def test_a_stop_that_a_reload_adds_runs_on_the_backup():
    async def test(site, master, _):
        await site.run(5, "handover@a")
        master.update(setup=replace(master.setup, resources=("program check stop",)))
        await site.run(1)
        assert not master.runs

    story(test, ("program check",))


def test_checks_after_two_masters_do_not_count_against_a_service_that_warms_up():
    spec = ResourceSpec("a", has_check=True, has_stop=True, interval=10, timeout=30, attempts=3)
    resource = Resource(spec, 0)
    resource.on(Event.WANTED, 0)
    for started, checked, failures in ((0, 1, 0), (2, 12, 1)):
        resource.on(Event.START_SUCCEEDED, started)
        resource.on(Event.CHECK_FAILED, checked)
        assert resource.failures == failures


def test_starts_that_failed_while_the_backup_was_cut_off_do_not_end_failovers():
    async def test(site, _, backup):
        for _ in range(2):
            backup.commands["start"] = FAILS
            await site.run(9, "isolated@b")
            backup.commands.clear()
            await site.run(20, "repair")
        await site.run(10, "program_dies@a")
        assert serving(site) is backup

    story(test, ("address",), weight="impaired")


def test_a_group_stops_it_if_any_member_knows_the_new_master():
    async def test(site, master, backup):
        await site.run(10, "silent_back@a")
        await site.run(20, "program_dies@a")
        assert (serving(site), master.runs) == (backup, set())

    story(test, SERVICE, layout="group", weight="impaired")


def test_a_resource_starts_when_it_comes_back_without_its_stop():
    async def test(site, master, _):
        for resources in ((), ("program",)):
            master.update(setup=replace(master.setup, resources=resources))
            await site.run(5)
        assert master.runs == {"program"}

    story(test, ("program stop",))


def test_a_failed_start_of_a_backup_that_was_cut_off_expires():
    async def test(site, _, backup):
        backup.commands["start"] = FAILS
        await site.run(12, "isolated@b")
        backup.commands.clear()
        await site.run(MARK_TIMEOUT + 5, "repair")
        await site.run(5, "handover@a")
        assert serving(site) is backup

    story(test, ("address",))


@pytest.mark.parametrize("resources", [(), SERVICE[:1]])
def test_a_handover_refuses_a_peer_that_lacks_a_resource(resources):
    async def test(site, master, backup):
        backup.update(setup=replace(backup.setup, resources=resources))
        await site.run(5)
        await site.run(10, "handover@a")
        assert (site.holders, backup.takeovers) == ([master], [])

    story(test, SERVICE)


@pytest.mark.long
@pytest.mark.parametrize("versions", [("current", LAST_RELEASE), (LAST_RELEASE, "current")])
@pytest.mark.parametrize("fails", [False, True])
def test_a_handover_to_and_from_a_release_ends_with_service(versions, fails):
    async def test(site, master, backup):
        backup.commands = {"check": FAILS} if fails else {}
        await site.run(60, "handover@a")
        assert calls(backup, 0, "start")
        assert serving(site) is (master if fails else backup)

    story(test, SERVICE, versions=versions)


@shapes
@pytest.mark.parametrize("repaired", [0, 1])
def test_if_a_service_starts_nowhere_the_first_repair_restores_it(shape, repaired):
    async def test(site, *both):
        for machine in both:
            machine.commands["start"] = FAILS
            machine.runs.clear()
        await site.run(30)
        both[repaired].commands.clear()
        await site.run(TURN_INTERVAL + 5)
        assert serving(site) is both[repaired]

    story(test, SERVICE, **shape)


def test_a_warm_up_logs_nothing_until_the_service_works():
    async def test(site, _, backup):
        backup.commands["check"] = FAILS
        backup.events.clear()
        for expected in ([], ["resource_started"]):
            await site.run(30, "power_off@a")
            assert [it.NAME for it in backup.events if "resource" in it.NAME] == expected
            backup.commands.clear()

    story(test, SERVICE[:1])
