"""The order of the commands, what the peers learn, and how long a failed start counts."""

import pytest
from msgspec.structs import replace
from support.vrrp.machine_shorthand import HIGH, LOW
from support.vrrp.resource_specs import ADDRESS, DISK, PLAIN, SERVICE

from lvskeeper.core.resources.chain import Chain, Mark, Peer, Role
from lvskeeper.core.resources.resource import AT_ONCE, Resource
from lvskeeper.core.vrrp.order import Condition
from lvskeeper.core.vrrp.wire.readiness import Resources

BEGIN = 10_000


def peer(**facts):
    """Return the answer of a backup with priority 100, apart from *facts*."""
    known = {name: facts.pop(name) for name in Condition.__struct_fields__ if name in facts}
    return replace(Resources(*[False] * 8), **facts), replace(Condition(priority=100), **known)


def serves(**facts):
    return peer(master=True, work=True, has_worked=True, **facts)


def fails(**facts):
    return peer(master=True, failing=True, impaired=True, **facts)


BACKUP = peer()


class Director:
    """A backup with priority 100 that has stopped its resources. Commands take no time."""

    def __init__(self, *specs, preempts=True, **own):
        self.now, self.chain = BEGIN, Chain(BEGIN, has_served=False)
        self.chain.reconfigure([Resource(spec, BEGIN) for spec in specs], [], ())
        self.chain.on_own_condition(Condition(priority=100, **own), preempts=preempts)
        self.run(Role.OTHER)

    def follow(self, role, other):
        peers = {HIGH: Peer(other[0], self.now, other[1])} if other else {}
        self.chain.follow(role, peers, self.now)

    def run(self, role, seconds=0, other=BACKUP, failing="-"):
        """Return the commands of that time; those that begin with *failing* fail."""
        end, done = self.now + seconds, []
        while True:
            self.follow(role, other)
            if (step := self.chain.next_step()) is None or step.due > end:
                self.now = end
                self.follow(role, other)
                return done
            self.now = max(self.now, step.due)
            done.append(f"{step.action.value} {step.resource.spec.name}")
            self.chain.on_begin(step, self.now)
            self.chain.on_end(step, self.now, ok=not done[-1].startswith(failing))

    def remove(self, index):
        wanted = self.chain.resources
        removed = wanted.pop(index)
        self.chain.reconfigure(wanted, [removed], ())

    def fail(self, times=1):
        for _ in range(times):
            self.run(Role.OTHER, 1, fails(unfit=True))
            self.run(Role.MASTER, 4, failing="start")
        assert self.says.failing
        return self

    def marks(self, other, *times):
        """Return its marks at these *times* as the backup of *other*."""
        began, found = self.now, []
        for time in times:
            self.run(Role.OTHER, began + time - self.now, other)
            found.append(self.chain.mark.value)
        return " ".join(found)

    @property
    def says(self):
        return self.chain.published(self.now)


def test_the_next_resource_waits_for_the_check_of_a_service_and_stops_first():
    one = Director(SERVICE, DISK)
    assert "start disk" not in one.run(Role.MASTER, 5, failing="check")
    assert one.run(Role.MASTER, 1) == ["check service", "start disk"]
    assert one.run(Role.OPEN, 20) == []
    assert (one.says.started, one.says.work) == (False, False)
    assert one.run(Role.OTHER) == ["stop disk", "stop service"]


def test_the_next_resource_waits_for_the_start_of_an_address_but_not_for_its_check():
    one = Director(ADDRESS, DISK)
    assert one.run(Role.MASTER, failing="start") == ["start address"]
    assert one.run(Role.MASTER, 1) == ["start address", "start disk"]


@pytest.mark.parametrize(("first", "goes_on"), [(ADDRESS, True), (SERVICE, False)])
def test_on_the_last_caller_only_a_failing_address_holds_up_nothing(first, goes_on):
    one = Director(first, DISK)
    one.run(Role.MASTER, 10)
    one.run(Role.OTHER)
    assert ("start disk" in one.run(Role.MASTER, failing=f"start {first.name}")) is goes_on


def test_an_address_with_a_warm_up_holds_up_the_next_on_the_last_caller_too():
    one = Director(replace(ADDRESS, warmup=5), DISK)
    one.run(Role.MASTER, 10)
    one.run(Role.OTHER)
    assert one.run(Role.MASTER) == ["start address"]


def test_a_stop_that_fails_holds_up_no_other():
    one = Director(SERVICE, DISK)
    one.run(Role.MASTER, 1)
    assert one.run(Role.OTHER, failing="stop disk") == ["stop disk", "stop service"]


def test_the_peer_learns_that_they_work_only_when_they_are_stable():
    one, seen = Director(SERVICE), []
    for seconds in (0, 1, 10):
        one.run(Role.MASTER, seconds)
        seen.append((one.says.started, one.says.work, one.says.starts, one.says.has_worked))
    assert seen == [(False, False, 1, True), (True, False, 1, True), (True, True, 1, True)]
    one.run(Role.OPEN)
    assert not one.says.work


@pytest.mark.parametrize("role", [Role.MASTER, Role.OPEN])
def test_a_removed_resource_stops_and_is_awaited_only_until_that_fails(role):
    one = Director(PLAIN, DISK)
    one.run(Role.MASTER)
    assert one.chain.next_step() is None
    one.remove(1)
    assert (one.says.occupied, len(one.says.names)) == (True, 1)
    assert one.run(role, failing="stop") == ["stop disk"]
    assert (one.says.may_run, one.says.occupied) == (True, False)
    one.run(role, 1)
    assert (one.says.may_run, len(one.chain.resources)) == (False, 1)


@pytest.mark.parametrize(
    ("own", "failing", "seconds"),
    [({}, "-", 30), ({}, "start disk", 5), ({"able": False}, "-", 5), ({"impaired": True}, "-", 5)],
)
def test_the_peer_waits_briefly_for_the_stop_of_a_director_that_has_failed(own, failing, seconds):
    one = Director(PLAIN, DISK, **own)
    one.run(Role.MASTER, 40, failing=failing)
    assert one.says.occupied
    one.run(Role.OPEN, 1)
    one.run(Role.OTHER, seconds - 1.1, failing="stop")
    assert one.says.occupied
    one.run(Role.OTHER, 0.2, failing="stop")
    assert not one.says.occupied


@pytest.mark.parametrize(
    ("other", "wait"), [(peer(), AT_ONCE), (None, 0.2), (peer(occupied=True), 2.5)]
)
def test_a_start_waits_for_the_first_answer_and_for_the_stop_of_a_living_peer(other, wait):
    one = Director(DISK)
    one.follow(Role.OTHER, other)
    assert one.chain.waits_until() is None
    one.follow(Role.MASTER, other)
    assert one.chain.next_step().due == BEGIN + wait


def test_a_new_start_on_the_peer_causes_one_check_that_waits_for_no_stop():
    one = Director(SERVICE)
    one.run(Role.MASTER, 11)
    assert one.run(Role.MASTER, 1, peer(starts=1, occupied=True)) == ["check service"]
    assert one.run(Role.MASTER, 5, peer(starts=1)) == []
    assert one.run(Role.MASTER, 2, peer(starts=0)) == []  # its daemon has restarted


def test_a_director_that_is_master_again_claims_its_address_again():
    one = Director(PLAIN)
    one.run(Role.MASTER, 5)
    one.run(Role.OPEN)
    assert one.run(Role.MASTER) == ["start plain"]


def test_the_loss_of_the_role_ends_a_start_without_a_result_but_no_stop():
    one = Director(DISK)
    one.follow(Role.MASTER, peer())
    start = one.chain.next_step()
    assert not one.chain.is_outdated(start)
    one.follow(Role.OTHER, peer())
    one.chain.on_end(start, one.now, ok=None)
    assert one.chain.is_outdated(start)
    assert not one.chain.is_outdated(one.chain.next_step())


@pytest.mark.parametrize(
    ("other", "failing", "starts"), [(None, "check", 5), (peer(), "check", 11), (None, "start", 10)]
)
def test_only_an_unheard_master_that_takes_the_address_slows_the_calls(other, failing, starts):
    assert Director(ADDRESS).run(Role.MASTER, 100, other, failing).count("start address") == starts


@pytest.mark.parametrize(
    ("spec", "other", "gives_way"),
    [(ADDRESS, peer(), True), (ADDRESS, None, False), (SERVICE, None, True)],
)
def test_the_last_caller_keeps_the_role_from_a_peer_without_resources(spec, other, gives_way):
    one = Director(spec)
    one.run(Role.MASTER, 10)
    one.run(Role.MASTER, 20, other, ("check", "start"))
    assert (one.says.failing, one.says.service_fails) == (gives_way, spec.has_stop)


def test_a_check_that_is_lost_with_its_host_is_repeated_at_once():
    one = Director(ADDRESS)
    one.run(Role.MASTER, 60, None, "check")
    check = one.chain.next_step()
    one.chain.on_end(check, check.due, ok=None)
    assert one.chain.next_step() == check


def test_after_failures_only_a_check_makes_the_last_caller():
    for one, other in ((Director(ADDRESS), peer(failing=True)), (Director(ADDRESS).fail(), peer())):
        one.run(Role.MASTER, 100, other, "check")
        assert not one.says.has_worked
        one.run(Role.MASTER, 10, other)
        assert (one.says.has_worked, one.chain.mark) == (True, Mark.NONE)


@pytest.mark.parametrize(
    ("specs", "is_last"),
    [((PLAIN, SERVICE), True), ((DISK, SERVICE), False), ((SERVICE, PLAIN), False)],
)
def test_an_address_makes_the_last_caller_although_the_service_fails(specs, is_last):
    one = Director(*specs)
    one.run(Role.MASTER, 4, failing="start service")
    assert one.says.has_worked is is_last


def test_it_is_the_last_caller_until_it_follows_a_master_that_has_called():
    one = Director(ADDRESS)
    one.run(Role.MASTER, 10)
    one.run(Role.MASTER, 20, failing=("check", "start"))
    for role, other in (
        (Role.MASTER, serves()), (Role.OTHER, peer(has_worked=True)), (Role.OTHER, fails())
    ):  # fmt: skip
        one.run(role, 0, other)
        assert one.says.has_worked
    one.run(Role.OTHER, 0, serves())
    assert not one.says.has_worked


def test_a_master_is_no_longer_impaired_as_soon_as_its_check_passes():
    one = Director(SERVICE).fail()
    one.run(Role.OTHER)
    one.run(Role.MASTER)
    assert one.says.failing
    one.run(Role.MASTER, 1)
    assert not one.says.failing


def test_a_director_without_a_failure_has_no_mark():
    one = Director(SERVICE).fail()
    assert one.marks(serves(), 46) == one.marks(fails(unfit=True), 1) == "none"
    one.run(Role.MASTER, 1)
    assert one.chain.mark is Mark.NONE


@pytest.mark.parametrize(("changed", "mark"), [("plain", Mark.NONE), ("disk", Mark.IMPAIRED)])
def test_a_reload_that_changes_the_resource_ends_its_mark(changed, mark):
    one = Director(PLAIN, DISK).fail()
    one.chain.reconfigure(one.chain.resources, [], {changed})
    assert one.chain.mark is mark


def test_the_stop_of_the_daemon_ends_the_pause_after_a_failed_stop():
    one = Director(DISK)
    one.run(Role.MASTER)
    one.run(Role.OTHER, failing="stop")
    assert one.run(Role.OTHER) == []
    one.chain.on_daemon_stop(one.now)
    assert one.run(Role.OTHER) == ["stop disk"]


def test_a_reload_that_removes_the_resource_ends_its_mark():
    one = Director(PLAIN, DISK).fail()
    one.remove(0)
    assert one.marks(fails(), 0) == "none"


@pytest.mark.parametrize(
    ("master", "once", "twice"),
    [
        (serves(), "waits waits none none none", "waits waits none none none"),
        (serves(priority=90), "waits waits waits none none", "waits waits waits waits none"),
        (peer(master=True), "impaired " * 3 + "none none", "impaired " * 4 + "none"),
        *(
            (weak, "impaired waits waits none none", "impaired " * 4 + "none")
            for weak in (None, serves(lowered=5), serves(impaired=True), serves(handed_over=True))
        ),
    ],
)
def test_a_mark_expires_late_if_that_takes_the_role_from_a_master_that_works(master, once, twice):
    for failures, marks in enumerate((once, twice), 1):
        assert Director(SERVICE).fail(failures).marks(master, 1, 44, 46, 901, 1801) == marks


def test_with_nopreempt_the_mark_of_the_higher_priority_expires_soon():
    one = Director(SERVICE, preempts=False).fail()
    assert one.marks(serves(priority=90), 46) == "none"


@pytest.mark.parametrize(("failures", "seconds"), [(1, 60), (2, 120), (9, 1920)])
def test_if_a_service_starts_nowhere_the_turns_get_slower(failures, seconds):
    one, master = Director(SERVICE).fail(failures), fails(service_fails=True, has_worked=True)
    one.run(Role.OTHER, 50, peer(master=True))  # its warm-up does not count
    assert one.marks(master, seconds - 1, seconds) == "impaired waits"


@pytest.mark.parametrize(("third", "mark"), [(peer(), "impaired"), (peer(able=False), "waits")])
def test_a_healthy_third_director_tries_before_the_role_returns(third, mark):
    one = Director(SERVICE).fail()
    answers = {HIGH: fails(priority=90), LOW: third}
    peers = {source: Peer(said, one.now, state) for source, (said, state) in answers.items()}
    one.chain.follow(Role.OTHER, peers, one.now)
    assert one.chain.mark.value == mark


def test_the_next_resource_starts_when_a_warm_up_has_ended_in_vain():
    one = Director(SERVICE, DISK)
    assert "start disk" not in one.run(Role.MASTER, 49, failing="check")
    assert "start disk" in one.run(Role.MASTER, 2, failing="check")


def test_a_turn_does_not_count_the_time_with_two_masters():
    one, master = Director(SERVICE).fail(), fails(service_fails=True)
    one.run(Role.MASTER, 100, master, "start")
    assert one.marks(master, 59, 60) == "impaired waits"


@pytest.mark.parametrize(
    ("master", "marks"),
    [
        (fails(has_worked=True, priority=90), "impaired impaired impaired"),
        (fails(), "impaired waits waits"),
        (fails(priority=90), "waits waits waits"),
        (fails(has_worked=True, unfit=True), "waits waits waits"),
    ],
)
def test_while_the_api_is_down_the_last_caller_keeps_the_role_unless_it_fails(master, marks):
    assert Director(ADDRESS).fail().marks(master, 0, 240, 10_000) == marks


@pytest.mark.parametrize(
    ("lowered", "preempts", "priority", "is_unfit"),
    [(5, True, 110, True), (0, True, 110, False), (5, False, 110, False), (5, True, 90, False)],
)
def test_a_lost_weight_counts_only_if_it_would_move_the_role(lowered, preempts, priority, is_unfit):
    one = Director(ADDRESS, lowered=lowered, preempts=preempts)
    one.run(Role.MASTER, 0, peer(priority=priority))
    assert one.says.unfit is is_unfit
