"""Some random services under keepalived and lvskeeper; ``make release`` compares many more."""

import shutil

import pytest

from versus_keepalived.checks.services import Maker
from versus_keepalived.checks.twins import twins

pytestmark = [
    pytest.mark.integration,
    pytest.mark.root,
    pytest.mark.skipif(shutil.which("keepalived") is None, reason="needs keepalived"),
    pytest.mark.skipif(shutil.which("cc") is None, reason="needs a C compiler"),
]


def test_both_have_the_same_real_servers(tmp_path):
    with twins(tmp_path, Maker(5, tmp_path), 40) as both:
        both.change()
        found = both.compare()
        up = sum(len(servers) for servers in both.lvskeeper.values())
    assert 20 < up < 80, "some are up, and some are down"
    assert not [str(one) for one in found if not one.explained]
