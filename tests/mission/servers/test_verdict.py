"""Which figures fail the judge of real servers."""

import pytest
from mission.servers.clients import Figures
from mission.servers.services import NAT, STICKY
from mission.servers.verdict import faults, missed_aim

REFUSED = Figures(failed=11, reset=2), Figures(failed=12, reset=2)
HUNG = (Figures(hung=2, wait=57.5),) * 2


@pytest.mark.parametrize(
    ("own", "runs", "expected"),
    [
        (Figures(failed=13, reset=2), REFUSED, []),
        (Figures(failed=14), REFUSED, ["14 failed requests; keepalived has 11 and 12"]),
        (Figures(reset=3), REFUSED, ["3 lost sessions; keepalived has 2 and 2"]),
        (Figures(wait=1.0), REFUSED, []),
        (Figures(wait=7.0), REFUSED, ["7 seconds of wait; keepalived has 5 and 5"]),
        (Figures(reset=2, wait=43.0), HUNG, []),
        (Figures(failed=1), HUNG, ["1 failed requests; keepalived has 0 and 0"]),
        (HUNG[0], HUNG, ["2 sessions hang for good"]),
        (
            Figures(),
            (Figures(), Figures()),
            ["keepalived loses no client, so the incident has not happened"],
        ),
    ],
)
def test_faults(own, runs, expected):
    assert faults(own, *runs) == expected


@pytest.mark.parametrize(("service", "allowed"), [(NAT, 0), (STICKY, 5)])
def test_aims(service, allowed):
    assert not missed_aim(service, Figures(failed=allowed), *REFUSED)
    assert missed_aim(service, Figures(failed=allowed + 1), *REFUSED)
