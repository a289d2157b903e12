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


def test_the_top_has_only_folders_and_each_is_on_the_map():
    loose = [file.name for file in TESTS.glob("*.py")]
    assert loose == ["conftest.py"], "choose a folder by the map in tests/README.md"
    the_map = (TESTS / "README.md").read_text().partition("## The map")[2].partition("\n#")[0]
    first_cells = "".join(re.findall(r"(?m)^\| (.*?) \|", the_map))
    folders = {file.relative_to(TESTS).parts[0] for file in TESTS.glob("*/**/*.py")}
    assert set(re.findall(r"`(\w+)/`", first_cells)) == folders
