"""The parts cover all long tests, and contributors can look them up."""

import re
import subprocess

from release import failed_seeds
from release.parts import PARTS, Files, Load, Search, files_of
from release.record import Run
from release.runner import may_start
from release.table import minutes_of
from support.paths import ROOT, TESTS


def test_each_file_with_long_tests_has_an_entry_and_each_entry_a_file():
    long = re.compile(r"mark\.(long|package)\b")
    files = [file for file in TESTS.rglob("test_*.py") if long.search(file.read_text())]
    names = {str(file.relative_to(ROOT)) for file in files}
    assert [name for name in names if files_of(name) is None] == []
    entries = {entry for part in PARTS for entry in part.work if isinstance(entry, Files)}
    assert entries - set(map(files_of, names)) == set()


def test_the_help_and_the_guide_begin_with_four_targets_and_have_each_part():
    shown = subprocess.check_output(["make", "--silent", "-C", ROOT, "help"], text=True)
    guide = (ROOT / "CONTRIBUTING.md").read_text()
    targets = ["quick", "test", "integration", "release"]
    assert re.findall(r"(?m)^make (\w+)", shown)[:4] == targets
    assert re.findall(r"\| `make (\w+)` \|", guide)[:4] == targets
    parts = [(part.name, part.change) for part in PARTS]
    assert re.findall(r"(?m)^  PART=(\w+) +(.*)", shown) == parts
    assert re.findall(r"(?m)^\| `(\w+)` \| (.*?) \|", (TESTS / "README.md").read_text()) == parts


def test_the_time_of_a_part_has_no_overlaps_and_no_pauses():
    spans = (0, 120), (30, 60), (60, 180), (6000, 6060)
    assert minutes_of([Run("passed", "", [], "", *span) for span in spans]) == 4


def test_nothing_runs_beside_a_job_that_needs_the_machine():
    assert may_start(Load.MACHINE, [])
    assert may_start(Load.WAITS, [Load.ONE_PROCESSOR])
    assert not may_start(Load.MACHINE, [Load.WAITS])
    assert not may_start(Load.WAITS, [Load.MACHINE])


def test_each_failed_seed_belongs_to_a_search_and_each_search_uses_its_seed(monkeypatch):
    searches = {
        f"{part.name}.{entry.name}": entry
        for part in PARTS
        for entry in part.work
        if isinstance(entry, Search)
    }
    monkeypatch.chdir(ROOT)
    failed_seeds.read(searches)
    for search in searches.values():
        assert len({search.program(*run) for run in ((1, 5), (2, 5), (1, 6))}) == 3
