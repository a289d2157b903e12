"""What a reload did, from what was served before and after it."""

from math import inf

import pytest
from msgspec.structs import replace

from lvskeeper.observe.status.served import Served, served_changes, served_instances, time_to_decide
from lvskeeper.observe.views.router import CountersView, InstanceView, PeerView, RouterView

VIP = "192.0.2.100"
OTHER = "192.0.2.101"
MASTER = InstanceView(
    name="web", key="eth0 vrid 51", interface="eth0", family=4, vrid=51, version=3, state="MASTER",
    for_seconds=600.0, cause="", before="BACKUP", source="192.0.2.1", priority=150, base=150,
    terms=(), interval=1.0, master_down=3.4, preempt=True, preempt_left=None, due=None, faults=(),
    pending=(), master="", master_priority=0, master_age=None, contention="", contention_for=None,
    group="", waits=False, addresses=(VIP,), held=True, announced=1.0, tracks=(), peers=(),
    counters=CountersView(),
)  # fmt: skip
BACKUP = replace(MASTER, state="BACKUP", for_seconds=0.1)
BEHIND = replace(BACKUP, master="192.0.2.2", master_priority=200)
FAULT = replace(MASTER, state="FAULT", for_seconds=0.1, faults=("script failed (ok)",))


def served(*views: InstanceView) -> list[Served]:
    return served_instances(RouterView(0.0, views))


def changes(before, after, took=1.0) -> list[tuple[str, bool]]:
    found = served_changes(served(*before), served(*after), took)
    return [(str(change), change.lost) for change in found]


@pytest.mark.parametrize(
    ("after", "text", "lost"),
    [
        (FAULT, "MASTER -> FAULT: script failed (ok); no longer served: 192.0.2.100", True),
        (BACKUP, "MASTER -> BACKUP: no master advertises; no longer served: 192.0.2.100", True),
        (BEHIND, "MASTER -> BACKUP: 192.0.2.2 is master with priority 200", False),
        (
            replace(MASTER, for_seconds=0.2),
            "MASTER as before: it was down during the reload",
            False,
        ),
    ],
)
def test_a_master_that_changed(after, text, lost):
    assert changes([MASTER], [after]) == [(f"web: {text}", lost)]


def test_with_primary_only_a_fault_waits_for_the_primary_and_a_backup_is_undecided():
    failed = replace(FAULT, primary_only=True)
    followed = replace(failed, peers=(PeerView("192.0.2.2", 100, 1, 0.1),))
    views = (
        failed,
        replace(failed, masterless_for=1.0),
        followed,
        replace(BEHIND, primary_only=True),
    )
    assert [found.decided for found in served(*views)] == [False, True, True, False]
    assert [lost for _, lost in changes([MASTER], [followed])] == [False]


def test_what_goes_on_is_not_reported():
    assert changes([MASTER], [replace(MASTER, for_seconds=601.0)]) == []
    assert changes([BEHIND], [BEHIND]) == []


def test_a_fault_that_was_there_before_is_reported_and_no_loss_of_this_reload():
    assert changes([FAULT], [FAULT]) == [("web: FAULT as before: script failed (ok)", False)]


def test_what_the_file_no_longer_has_is_removed_and_not_lost():
    assert changes([MASTER], []) == [
        ("web: removed, was MASTER; no longer served: 192.0.2.100", False)
    ]
    both = replace(MASTER, addresses=(VIP, OTHER))
    assert changes([both], [MASTER]) == [
        ("web: MASTER as before; no longer served: 192.0.2.101", False)
    ]


def test_an_address_is_followed_to_an_instance_of_another_name():
    assert changes([MASTER], [replace(FAULT, name="www")]) == [
        ("www: added, FAULT: script failed (ok); no longer served: 192.0.2.100", True),
        ("web: removed, was MASTER", False),
    ]
    assert changes([MASTER], [replace(MASTER, name="www")]) == [
        ("www: added, MASTER", False),
        ("web: removed, was MASTER", False),
    ]


def test_the_result_of_a_reload_waits_for_elections():
    limit = 3.4 + 1.5
    assert time_to_decide(served(MASTER), served(MASTER), 0.0) == 0
    assert time_to_decide(served(MASTER), served(FAULT), 0.0) == 0
    assert time_to_decide(served(MASTER), served(BEHIND), 0.0) == 0
    assert time_to_decide(served(MASTER), served(BACKUP), 0.0) == limit
    # A peer may take over from less priority, and we from a master with less.
    assert time_to_decide(served(MASTER), served(replace(MASTER, priority=50)), 0.0) == limit
    stronger = replace(BEHIND, priority=250)
    assert time_to_decide(served(BEHIND), served(stronger), 0.0) == limit
    assert time_to_decide(served(BEHIND), served(replace(stronger, preempt=False)), 0.0) == 0


def test_it_waits_for_the_first_result_of_a_script_and_for_the_election_after_it():
    assert time_to_decide(served(MASTER), served(replace(MASTER, pending=("ok",))), 0.0) == inf
    assert time_to_decide([], served(BACKUP), 8.1) == pytest.approx(8.0 + 3.4 + 1.5)


def test_what_was_undecided_before_the_reload_does_not_delay_it():
    waiting = replace(BACKUP, waits=True)
    assert time_to_decide(served(waiting), served(waiting), 0.0) == 0


def test_a_virtual_server_without_servers_is_lost():
    up = Served("tcp 192.0.2.100:80", "up", ("tcp 192.0.2.100:80",), here=True, available=True,
                why="", decided=True, limit=10.0)  # fmt: skip
    down = replace(
        up, state="down", here=False, available=False, why="10.0.0.1:80 TCP_CHECK: refused"
    )
    (change,) = served_changes([up], [down], 1.0)
    assert change.lost
    assert str(change) == (
        "tcp 192.0.2.100:80: up -> down: 10.0.0.1:80 TCP_CHECK: refused; "
        "no longer served: tcp 192.0.2.100:80"
    )
    assert time_to_decide([up], [replace(up, decided=False)], 0.0) == 10.0
