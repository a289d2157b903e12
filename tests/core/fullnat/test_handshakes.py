"""When the counted handshakes prove that a server's connections miss the programs."""

import pytest

from lvskeeper.core.fullnat.handshakes import Bypasses
from lvskeeper.core.ipvs.types import DestKey
from lvskeeper.units import parse_address

SERVER = DestKey(parse_address("10.0.0.1"), 80)


@pytest.mark.parametrize(
    ("polls", "verdicts"),
    [
        pytest.param([(0, 500, 0), (1, 500, 500), (2, 500, 900)], "...", id="one short gap"),
        pytest.param([(0, 1, 0), (1, 1, 0), (30, 2, 0)], "..X", id="few clients"),
        pytest.param([(0, 9, 0), (1, 18, 9)], ".X", id="every second client"),
        pytest.param([(0, 1, 0), (1, 2, 100), (2, 3, 200)], "...", id="one odd client"),
        pytest.param([(0, 1, 0), (1, 2, 0), (2, 2, 1), (4, 2, 2)], ".XX.", id="recovery"),
        pytest.param([(0, 1, 0), (1, 2, 0), (99, 0, 0), (301, 0, 0)], ".XX.", id="no more clients"),
        pytest.param([(0, 9, 0), (1, 2, 0)], ".X", id="a new table"),
    ],
)
def test_verdicts(polls, verdicts):
    bypasses, found = Bypasses(), ""
    for now, failed, passed in polls:
        bypasses.on_counts({SERVER: failed} if failed else {}, {SERVER: passed}, now)
        found += "X" if bypasses.servers else "."
    assert found == verdicts
