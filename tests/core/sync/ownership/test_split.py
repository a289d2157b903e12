"""Which of two masters sends a connection."""

import pytest

from lvskeeper.core.sync.ownership.split import Split

HERE, THERE, FIXED = (bytes((10, 0, 0, n)) for n in (1, 2, 3))


@pytest.mark.parametrize(
    ("vip", "local", "serves"),
    [
        (HERE, THERE, True),
        (THERE, HERE, False),
        (FIXED, HERE, True),
        (FIXED, THERE, False),
        (FIXED, FIXED, None),
    ],
)
def test_the_vip_decides_and_then_the_local_address(vip, local, serves):
    assert Split(frozenset({HERE}), frozenset({THERE})).serves(vip, local) is serves
