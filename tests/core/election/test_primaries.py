"""What a director with `primary_only` concludes from its own check and the adverts."""

import pytest
from support.vrrp.machine_shorthand import HIGH, START, advert, backup, master, spec

from lvskeeper.core.election.primaries import is_replica, masterless_for, second_primary_for
from lvskeeper.core.vrrp.machine import events as ev
from lvskeeper.core.vrrp.states import Fault, FaultKind

ROLE = spec(primary_only=True)


def with_faults(*kinds):
    instance = backup(ROLE)
    for kind in kinds:
        instance.on(ev.Faulted(Fault(kind, "db")), START)
    return instance


@pytest.mark.parametrize(
    ("members", "expected"),
    [
        ([[FaultKind.NOT_PRIMARY]], True),
        ([[FaultKind.NOT_PRIMARY], [FaultKind.GROUP]], True),
        ([[FaultKind.NOT_PRIMARY], [FaultKind.INTERFACE_DOWN]], False),
        ([[FaultKind.NOT_PRIMARY, FaultKind.CHECK]], False),
        ([[FaultKind.CHECK]], False),
        ([[]], False),
    ],
)
def test_a_replica_has_no_other_fault(members, expected):
    assert is_replica([with_faults(*kinds) for kinds in members]) is expected


def test_there_is_no_master_after_a_master_down_time_of_silence():
    replica = with_faults(FaultKind.NOT_PRIMARY)
    proven = START + replica.master_down
    assert masterless_for(replica, proven - 0.1) is None
    assert masterless_for(replica, proven + 2) == pytest.approx(2)


def test_silence_on_a_link_that_is_down_proves_nothing():
    replica = with_faults(FaultKind.NOT_PRIMARY, FaultKind.INTERFACE_DOWN)
    assert masterless_for(replica, START + 60) is None


def following(made, seconds):
    instance = backup(made)
    for second in range(1, seconds + 1):
        instance.on(ev.AdvertHeard(advert(150), HIGH), START + second)
    return instance


def test_a_backup_is_a_second_primary_once_the_master_outlasts_a_switchover():
    assert second_primary_for(following(ROLE, 3), START + 5) is None
    assert second_primary_for(following(ROLE, 4), START + 5) == 5


def test_no_other_instance_is_a_second_primary():
    for instance in (following(spec(), 9), backup(ROLE), master(ROLE)):
        assert second_primary_for(instance, START + 9) is None
