"""`make release` on a small project."""

import os
import re
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from release.inputs import FAILED_SEEDS
from release.record import FOLDER
from support.harness.process_state import alive
from support.paths import ROOT, TESTS
from support.waiting import wait_until

pytestmark = pytest.mark.long

RESULTS = FOLDER / "results"
MAIN = """
import sys
from release.command import main
from release.parts import Files, Part, Program, Search
parts = (
    Part("a", "", (Files("files", "a/*"),)),
    Part("b", "", (Program("own", "N=1 program", reads="tests/b/"),)),
    Part("c", "", (Search("random", "search {seed} {size}", 5, 50),)),
)
sys.exit(main(sys.argv[1:], parts))
"""
PROGRAM = """
import os, pathlib, time
pathlib.Path(".cache/pid").write_text(str(os.getpid()))
while os.path.exists(".cache/hold"):
    time.sleep(0.01)
"""
TEST = "import pytest\ndef test_short(): assert False\n@pytest.mark.long\ndef test_long(): {}\n"
PACKAGE_TEST = "import pytest\n@pytest.mark.package\ndef test_package(): pass\n"
BAD_END = """
def pytest_sessionfinish(session):
    if not session.config.option.collectonly:
        session.exitstatus = 3
"""
SEARCH = """
import os, sys
print(*sys.argv[1:], file=open(".cache/searches", "a"))
sys.exit(os.path.exists(".cache/fault"))
"""
TWO_TESTS = """
import os, pytest, time
pytestmark = [pytest.mark.long, {}]
@pytest.mark.parametrize("name", ["first", "second"])
def test_one(name):
    with open(".cache/ran", "a") as file:
        print(name, file=file)
    while os.path.exists(f".cache/hold-{{name}}"):
        time.sleep(0.01)
    assert not os.path.exists(f".cache/fault-{{name}}"), "by chance"
"""
FILES = {
    ".gitignore": (ROOT / ".gitignore").read_text(),
    "pytest.ini": (
        "[pytest]\naddopts = -ra -p support.harness.lanes\nmarkers = long\n  in_order\n  package\n"
    ),
    "program.py": PROGRAM,
    "search.py": SEARCH,
    "lvskeeper/product.c": "",
    "docs/guides/page.md": "Prose.\n",
    "tests/a/test_a.py": TEST.format("pass"),
}


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PYTHONPATH", str(TESTS))
    subprocess.run(["sh", "-ec", "git init -q; mkdir -p .cache"], check=True)
    for name, text in FILES.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(text)


def start(*words, under=()):
    command = [*under, sys.executable, "-c", MAIN, *words]
    return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)


def end(process):
    output = re.sub(" +", " ", process.communicate()[0])
    return process.returncode, output


def start_and_hold():
    """Return the run when only the program of part b is left, and the ID of that process."""
    Path(".cache/hold").touch()
    process, pid = start("a", "b"), Path(".cache/pid")
    wait_until(lambda: pid.exists() and pid.read_text() and [*RESULTS.glob("*.json")])
    return process, int(pid.read_text())


def taken(name):
    """Return the lines of a file that the jobs write, and empty it."""
    file = Path(".cache", name)
    lines = file.read_text().splitlines() if file.exists() else []
    file.unlink(missing_ok=True)
    return lines


def test_it_goes_on_after_an_interrupt_and_begins_again_for_other_code():
    process, job = start_and_hold()
    assert "it runs already" in end(start())[1]
    process.send_signal(signal.SIGINT)
    status, output = end(process)
    assert status == 130
    assert re.search(r"(?s)\na passed 1 0 0 .*\nb not run\n.*\nall incomplete ", output)
    with pytest.raises(ProcessLookupError):
        os.kill(job, 0)

    Path(".cache/hold").unlink()
    status, output = end(start())
    assert (status, "2 of 3 tests" in output, "\nall passed 3 0 0 " in output) == (0, True, True)

    Path("new.py").touch()
    status, output = end(start("b"))
    assert (status, "1 of 1 tests" in output, "\na not run\n" in output) == (0, True, True)


def test_a_result_does_not_count_if_an_input_changes_meanwhile():
    process, _ = start_and_hold()
    Path(".cache/hold").rename("new.py")
    status, output = end(process)
    assert (status, "has changed the" in output, "\nb not run\n" in output) == (1, True, True)
    Path("new.py").unlink()
    assert "1 of 2 tests" in end(start("a", "b"))[1]


def test_an_edit_of_prose_or_of_another_test_discards_nothing_also_during_a_run():
    process, _ = start_and_hold()
    Path("docs/guides/page.md").write_text("Other prose.\n")
    Path("tests/a/test_other.py").write_text(TEST.format("pass"))
    Path(".cache/hold").unlink()
    assert end(process)[0] == 0
    assert "1 of 3 tests" in end(start("a", "b"))[1]


@pytest.mark.parametrize(
    ("marker", "again"), [("", ["second"]), ("pytest.mark.in_order", ["first", "second"])]
)
def test_only_a_failed_test_runs_again_and_the_table_shows_that(marker, again):
    Path("tests/a/test_a.py").write_text(TWO_TESTS.format(marker))
    Path(".cache/fault-second").touch()
    status, output = end(start("a"))
    assert (status, "\na FAILED 1 1 0 0 " in output, taken("ran")) == (1, True, ["first", "second"])
    Path(".cache/fault-second").unlink()
    for expected in (again, []):
        status, output = end(start("a"))
        assert (status, "\na passed 2 0 0 1 " in output, taken("ran")) == (0, True, expected)
        log = re.search(r"REPEATED \S+second.*\n first failure: .*by chance\n log: (.*)", output)[1]
        assert "1 failed" in Path(log).read_text()


def test_an_interrupt_keeps_the_tests_that_have_passed_and_fails_no_other():
    Path("tests/a/test_a.py").write_text(TWO_TESTS.format(""))
    Path(".cache/hold-second").touch()
    process = start("a")
    wait_until(lambda: any('first]", "passed' in it.read_text() for it in FOLDER.glob("logs/*")))
    process.send_signal(signal.SIGINT)
    assert "\na incomplete 1 0 0 0 " in end(process)[1]


def test_a_seed_is_new_only_for_another_product():
    def search(*words):
        assert end(start("--stretch", "searches", *words))[0] == 0
        return [line.split() for line in taken("searches")]

    ((seed, size),) = search()
    assert (size, search(), Path(".cache/pid").exists()) == ("5", [], False)
    Path("search.py").write_text(f"{SEARCH}# changed")
    assert search() == [[seed, "5"]]
    assert search("--size", "full") == [[seed, "50"]]
    assert search("--seed", "7") == [["7", "5"]]
    Path("lvskeeper/product.c").write_text("changed")
    assert search()[0][0] != seed


def test_a_failing_seed_becomes_a_test_of_the_daemons_stretch():
    Path(FAILED_SEEDS).parent.mkdir()
    Path(".cache/fault").touch()
    assert [end(start("c"))[0] for _ in range(2)] == [1, 1]
    first, second = taken("searches")
    assert Path(FAILED_SEEDS).read_text() == f"c.random {first}\n" == f"c.random {second}\n"
    Path("lvskeeper/product.c").write_text("repaired")
    Path(".cache/fault").unlink()
    assert (end(start("c", "--stretch", "daemon"))[0], taken("searches")) == (0, [first])


def test_a_program_runs_again_after_an_edit_in_a_folder_that_it_reads():
    assert end(start("b"))[0] == 0
    Path("tests/b").mkdir()
    Path("tests/b/test_quick.py").touch()
    assert "1 of 1 tests" in end(start("b"))[1]


def test_a_package_test_runs_again_when_an_edit_of_the_product_is_committed():
    def commit():
        git = "git add -A && git -c user.name=t -c user.email=t@example.org commit -qm edit"
        subprocess.run(["sh", "-c", git], check=True)
        return end(start("--stretch", "packages"))[1]

    Path("tests/a/test_package.py").write_text(PACKAGE_TEST)
    assert end(start("--stretch", "packages"))[0] == 0
    assert "1 of 1 tests" in commit()
    Path("docs/guides/page.md").write_text("Other prose.\n")
    assert "0 of 1 tests" in end(start("--stretch", "packages"))[1]
    assert "0 of 1 tests" in commit()


def test_a_job_does_not_wait_for_the_end_of_an_earlier_part():
    Path("tests/a/test_a.py").write_text(TWO_TESTS.format(""))
    Path(".cache/hold-first").touch()
    process = start("a", "b")
    wait_until(Path(".cache/pid").exists)
    Path(".cache/hold-first").unlink()
    assert end(process)[0] == 0


def test_its_own_log_and_a_failure_of_the_fuzzer_are_no_change():
    Path("program.py").write_text("import os; os.system('touch nohup.out a.log fuzz-failure.txt')")
    assert end(start("b"))[0] == 0


def test_the_children_of_a_job_end_with_it():
    Path("program.py").write_text("import os; os.system('sleep 600 & echo $! >.cache/pid')")
    end(start("b"))
    wait_until(lambda: not alive(int(Path(".cache/pid").read_text())))


def test_an_interrupt_may_also_end_the_reader_of_its_output():
    process, _ = start_and_hold()
    process.stdout.close()
    process.send_signal(signal.SIGINT)
    assert process.wait() == 130


@pytest.mark.parametrize(
    ("file", "text", "status", "words"),
    [
        ("tests/a/test_a.py", TEST.format("assert False"), 1, "FAILED tests/a/test_a.py::"),
        # These skips are input: a run must fail for each that CI's rule does not excuse.
        ("tests/a/test_a.py", TEST.format("pytest.skip('no vsftpd')"), 1, "it needs: no vsftpd"),
        ("tests/a/test_a.py", TEST.format("pytest.skip('needs Linux 9')"), 0, "a passed 0 0 1 "),
        ("tests/a/test_b.py", "import pytest; pytest.importorskip('absent')", 1, "it needs"),
        ("tests/a/test_a.py", "import absent", 1, "No module named 'absent'"),
        ("tests/test_b.py", TEST.format("pass"), 1, "no part has tests/test_b.py"),
        ("tests/test_b.py", PACKAGE_TEST, 1, "no part has tests/test_b.py"),
        ("tests/a/test_a.py", TEST.format("__import__('os')._exit(0)"), 1, "its file has ended"),
        ("tests/a/conftest.py", BAD_END, 1, "test_long: exit status 3"),
        ("program.py", "raise SystemExit('3 violations')", 1, "exit status 1: 3 violations"),
    ],
    ids=["failure", "skip", "excused", "file", "import", "long", "package", "crash", "end",
         "program"],
)  # fmt: skip
def test_what_fails_a_run(file, text, status, words):
    Path(file).write_text(text)
    found, output = end(start())
    assert (found, words in output) == (status, True), output


def test_under_nohup_a_job_does_not_ignore_sighup():
    Path("program.py").write_text("import signal; signal.raise_signal(signal.SIGHUP)")
    assert f"exit status -{signal.SIGHUP:d}" in end(start("b", under=["nohup"]))[1]


def test_a_wrong_choice_gets_the_right_ones():
    assert end(start("a,d")) == (2, "release: there is no part d; use a, b, c\n")
    assert "a seed is 0 or more" in end(start("--seed", "-5"))[1]
    assert end(start("--stretch", "search")) == (
        2, "release: there is no stretch search; use daemon, packages, searches\n",
    )  # fmt: skip
