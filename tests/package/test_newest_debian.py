"""The README's claims with the programs, the Python and the kernel of the newest Debian.

A newer nft can refuse a rule that the one of this machine accepts.
"""

import pytest
from support.package.debian_vm import TEST_SECONDS
from tools.clean_systems import RELEASES, run

pytestmark = [pytest.mark.package, pytest.mark.root, pytest.mark.timeout(TEST_SECONDS)]


def test_the_claims_hold_in_a_clean_system():
    ((has_passed, summary),) = run(RELEASES[-1], ["claims"])
    assert has_passed, summary
