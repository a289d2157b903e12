"""When a resource works, and which command follows which result."""

import pytest
from msgspec.structs import replace
from support.vrrp.resource_specs import ADDRESS, PLAIN, SERVICE

from lvskeeper.core.resources.resource import AT_ONCE, Resource
from lvskeeper.core.resources.states import FAILURES, SUCCESSES, Action, Event, Phase


class Run:
    """A resource on a new master, whose commands take no time."""

    def __init__(self, spec=SERVICE, *, is_known=True):
        self.resource, self.now = Resource(spec, 0), 100
        if is_known:
            self.resource.on(Event.UNWANTED, 0)
        self.resource.on(Event.WANTED, self.now)

    def __call__(self, results):
        """Let commands succeed (+) or fail (-); return them as `start@0 check@0.5`."""
        done = []
        for result in results:
            self.now, action = max(self.now, self.resource.due), self.resource.action_as_master
            self.resource.on(Event.COMMAND_BEGAN, self.now)
            self.resource.on(SUCCESSES[action] if result == "+" else FAILURES[action], self.now)
            done.append(f"{action.value}@{self.now - 100:g}")
        return " ".join(done)

    def fail_checks(self, until):
        """Return the other commands until that time."""
        done = []
        while self.resource.due <= 100 + until:
            done.append(self("-" if self.resource.action_as_master is Action.CHECK else "+"))
        return [command for command in done if "check" not in command]

    @property
    def state(self):
        return self.resource.phase.value, self.resource.failures, self.resource.is_stable


def test_a_service_works_after_its_first_check_and_is_stable_after_an_interval():
    run = Run()
    assert (run("+"), run.state) == ("start@0", ("starting", 0, False))
    assert (run("+"), run.state) == ("check@0.5", ("started", 0, False))
    assert (run("++"), run.state) == ("check@10 check@20", ("started", 0, True))
    assert run.resource.since == 100.5


def test_without_a_check_the_start_is_enough():
    run = Run(PLAIN)
    assert (run("+"), run.state, run.resource.due) == ("start@0", ("started", 0, True), None)


def test_a_start_is_repeated_with_growing_pauses_and_a_check_ends_its_failures():
    run = Run()
    assert (run("---+"), run.state) == ("start@0 start@1 start@3 start@7", ("starting", 3, False))
    assert (run("+"), run.state) == ("check@7.5", ("started", 0, False))


def test_a_service_that_warms_up_is_not_stopped_and_has_no_failure():
    run = Run()
    assert run("+--") == "start@0 check@0.5 check@1"
    assert run.fail_checks(49) == ["start@10", "start@20", "start@30", "start@40"]
    assert run.state == ("starting", 0, False)


def test_a_warm_up_in_vain_uses_up_the_attempts_and_ends_the_quick_checks():
    run = Run(replace(SERVICE, warmup=1))
    assert (run("+--"), run.resource.failures) == ("start@0 check@0.5 check@1", 3)
    assert (run("+-"), run.resource.failures) == ("start@1 check@11", 4)


def test_a_service_that_never_works_is_restarted_five_minutes_after_its_warm_up():
    assert [it for it in Run().fail_checks(700) if "stop" in it] == ["stop@350", "stop@700"]


def test_one_lost_probe_stops_nothing_and_two_restart_the_service():
    run = Run()
    run("+" * 8)
    assert run("-+--++") == "check@70 check@71 check@81 check@82 stop@82 start@82"
    assert run.state == ("starting", 0, False)


@pytest.mark.parametrize(("checks", "is_stable"), [(1, False), (2, True)])
def test_a_lost_probe_is_repeated_after_a_second_and_changes_nothing_meanwhile(checks, is_stable):
    run = Run()
    run("+" + "+" * checks + "-")
    assert (run.state, run.resource.due) == (("started", 0, is_stable), run.now + 1)


@pytest.mark.parametrize(("seconds", "failures"), [(1, 0), (SERVICE.timeout, SERVICE.attempts)])
def test_the_start_follows_a_failed_stop_and_a_hanging_one_moves_the_role(seconds, failures):
    run = Run()
    run("+" * 8 + "--")
    run.now += seconds
    run("-")
    assert (run.resource.action_as_master, run.resource.failures) == (Action.START, failures)


@pytest.mark.parametrize("intervals", [0, 1, 5])
def test_a_crash_loop_fails_until_the_program_has_worked_for_six_intervals(intervals):
    run = Run()
    run("++" + ("+" * intervals + "--+++") * 3)
    assert run.state == ("started", 3, False)
    run("+" * 5)
    assert run.state == ("started", 3, True)
    run("+")
    assert run.state == ("started", 0, True)


def crash_after(run, seconds):
    """Let the program work for that time, crash and restart; return the crashes that count."""
    run("+" * (seconds // 10) + "--+++")
    return run.resource.repeated_crashes(run.now)


def test_the_third_crash_is_a_problem_for_half_an_hour_but_no_failure():
    run = Run()
    assert [crash_after(run, 1700) for _ in range(4)] == [0, 0, 3, 4]
    assert run.state == ("started", 0, False)
    assert [run.resource.repeated_crashes(run.now + it) for it in (1790, 1810)] == [4, 0]
    assert [crash_after(run, seconds) for seconds in (1810, 300, 300)] == [0, 0, 3]


def test_the_crashes_end_with_the_role():
    run = Run()
    assert [crash_after(run, 300) for _ in range(3)] == [0, 0, 3]
    run.resource.on(Event.UNWANTED, run.now)
    assert run.resource.repeated_crashes(run.now) == 0


@pytest.mark.parametrize("spec", [SERVICE, ADDRESS])
def test_neither_a_lost_probe_nor_a_lost_address_is_a_crash(spec):
    run = Run(spec)
    run("++" + "-++" * 5)
    assert run.resource.repeated_crashes(run.now) == 0


def test_the_first_start_of_a_new_daemon_is_no_crash_loop():
    run = Run(is_known=False)
    assert (run("--++"), run.state) == ("check@0 start@0 start@1 check@1.5", ("started", 0, False))


def test_a_new_master_forgets_that_the_program_was_new():
    run = Run()
    run("++")
    run.resource.on(Event.UNWANTED, run.now)
    run.resource.on(Event.WANTED, run.now)
    assert (run("-++"), run.state) == ("start@0.5 start@1.5 check@2", ("started", 0, False))


def test_an_address_is_checked_once_an_interval_and_claimed_again_at_once():
    run = Run(ADDRESS)
    assert (run("++-+"), run.resource.failures) == ("start@0 check@10 check@20 start@20", 0)
    assert (run("-+-"), run.resource.failures) == ("check@30 start@30 check@40", 2)


def test_without_a_warm_up_a_resource_that_has_never_worked_is_not_stopped():
    assert Run(replace(SERVICE, warmup=0)).fail_checks(10) == ["start@0", "start@10"]


@pytest.mark.parametrize(("result", "state"), [("+", "started"), ("-", "starting")])
def test_a_new_daemon_checks_first_and_counts_no_failure(result, state):
    run = Run(is_known=False)
    assert (run.resource.has_start_succeeded, run.resource.is_stable) == (False, False)
    assert (run(result), run.state) == ("check@0", (state, 0, result == "+"))
    assert run("+") == ("check@10" if result == "+" else "start@0")


def test_after_two_masters_an_early_check_proves_an_address():
    run = Run(ADDRESS)
    run("+")
    run.resource.on(Event.DOUBTED, run.now)
    assert (run("+"), run.state, run("+")) == ("check@1", ("started", 0, True), "check@11")


def test_an_early_check_that_fails_counts_no_failure():
    run = Run(ADDRESS)
    run("+")
    run.resource.on(Event.DOUBTED, run.now)
    assert (run("-"), run.resource.failures) == ("check@1", 0)
    assert (run("+-"), run.resource.failures) == ("start@1 check@11", 1)


def test_a_doubt_delays_no_command():
    run = Run()
    run("+")
    run.resource.on(Event.DOUBTED, run.now)
    assert run("+") == "check@0.5"


def test_a_doubt_during_a_command_needs_another_one():
    resource = Run(PLAIN).resource
    resource.on(Event.COMMAND_BEGAN, 100)
    resource.on(Event.DOUBTED, 100)
    resource.on(Event.START_SUCCEEDED, 102)
    assert resource.due == 103


def test_lasting_doubts_call_less_often_until_they_pause():
    run = Run(PLAIN)
    run("+")

    def doubted():
        run.resource.on(Event.DOUBTED, run.now)
        return run("+")

    assert [doubted() for _ in range(6)] == [f"start@{at}" for at in (1, 2, 3, 4, 6, 10)]
    run.now += 20
    assert [doubted(), doubted()] == ["start@30", "start@31"]


def test_a_doubt_does_not_hurry_a_start_that_fails():
    run = Run(PLAIN)
    run("---")
    run.resource.on(Event.DOUBTED, run.now)
    assert run("-") == "start@7"


@pytest.mark.parametrize(
    ("has_stop", "failures", "due"), [(False, 3, AT_ONCE), (False, 4, 160), (True, 4, AT_ONCE)]
)
def test_only_an_address_is_left_to_a_rival_and_only_until_a_doubt(has_stop, failures, due):
    run = Run(replace(ADDRESS, has_stop=has_stop))
    run("+-" * failures)
    run.resource.on(Event.RIVAL_SUSPECTED, run.now)
    assert run.resource.due == due
    run.resource.on(Event.DOUBTED, run.now)
    assert run.resource.due <= run.now + 1


def test_a_stop_is_repeated_until_it_succeeds_and_again_when_it_changes():
    resource = Resource(SERVICE, 0)
    resource.on(Event.UNWANTED, 0)
    resource.on(Event.STOP_FAILED, 1)
    resource.on(Event.STOP_CHANGED, 1)
    resource.on(Event.UNWANTED, 1)
    assert (resource.phase, resource.due, resource.may_run) == (Phase.STOPPING, 2, True)
    resource.on(Event.STOP_SUCCEEDED, 2)
    resource.on(Event.UNWANTED, 3)
    assert (resource.phase, resource.failures, resource.may_run) == (Phase.STOPPED, 0, False)
    resource.on(Event.STOP_CHANGED, 3)
    assert resource.may_run


def test_an_address_needs_no_stop():
    resource = Resource(ADDRESS, 0)
    assert not resource.may_run
    resource.on(Event.UNWANTED, 0)
    assert resource.phase is Phase.STOPPED


@pytest.mark.parametrize("spec", [SERVICE, ADDRESS])
def test_the_time_that_rehearse_counts_is_that_of_a_program_that_ends_for_good(spec):
    run = Run(spec)
    run("+++")
    began = run.now - 100
    run.fail_checks(began + spec.time_to_give_way - 0.01)
    assert run.resource.failures < spec.attempts
    run.fail_checks(began + spec.time_to_give_way)
    assert run.resource.failures == spec.attempts


def test_without_a_check_rehearse_counts_the_pauses_between_the_starts():
    assert Run(PLAIN)("---").endswith(f"@{PLAIN.time_to_give_way:g}")
