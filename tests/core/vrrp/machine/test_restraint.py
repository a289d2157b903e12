"""When a backup leaves the addresses to a master that serves."""

import pytest

from lvskeeper.core.vrrp.machine.restraint import (
    CATCH_UP_TIMEOUT,
    PROBES,
    Master,
    Obstacles,
    Restraint,
)

LACKING = Obstacles(lacking="orders")
TROUBLE = Obstacles(problem="no ports")
FULL = Obstacles(problem="a full table", may_miss_adverts=True)
FOR_EVER = 1000.0


def waited(master, obstacles, restraint=None, start=0.0):
    restraint, now = restraint or Restraint(), start
    while now < start + FOR_EVER and (wait := restraint.decide(master, obstacles, now)):
        now = wait.until
    return now - start


@pytest.mark.parametrize(
    ("master", "obstacles", "seconds"),
    [
        *((master, Obstacles(), 0) for master in Master),
        *((Master.LEAVING, obstacles, 0) for obstacles in (LACKING, TROUBLE, FULL)),
        (Master.SILENT, LACKING, 0),
        (Master.SILENT, TROUBLE, 0),
        (Master.SILENT, FULL, 0.3),
        (Master.HEALTHY, LACKING, CATCH_UP_TIMEOUT),
        (Master.HEALTHY, TROUBLE, FOR_EVER),
        (Master.ANSWERING, FULL, FOR_EVER),
    ],
)
def test_how_long_it_waits(master, obstacles, seconds):
    assert waited(master, obstacles) == pytest.approx(seconds)


def test_a_later_take_over_gets_the_whole_time_again():
    restraint = Restraint()
    assert restraint.decide(Master.HEALTHY, LACKING, 0.0)
    assert "orders" in restraint.reason(0.1)
    assert not restraint.reason(50.0)
    assert waited(Master.HEALTHY, LACKING, restraint, 50.0) == CATCH_UP_TIMEOUT


def test_one_answer_among_lost_probes_is_enough():
    restraint, now = Restraint(), 0.0
    for master in ([Master.SILENT] * PROBES + [Master.ANSWERING]) * 3:
        wait = restraint.decide(master, FULL, now)
        assert wait.probes is (master is Master.SILENT)
        now = wait.until
