"""Where a test may stand."""

import re

from support.paths import TESTS

PRIVILEGED = re.compile(r"\bmark\.(root|ipvs)\b")


def test_no_test_of_the_pure_packages_needs_root_or_ip_vs():
    files = sorted((TESTS / "core").rglob("*.py"))
    assert files
    misplaced = [
        str(file.relative_to(TESTS)) for file in files if PRIVILEGED.search(file.read_text())
    ]
    assert misplaced == [], "move these tests to tests/kernel, tests/daemon or tests/e2e"
