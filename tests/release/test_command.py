"""`make release` on a small project."""

import os
import re
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from support.harness.process_state import alive
from support.paths import ROOT, TESTS
from support.waiting import wait_until

pytestmark = pytest.mark.long

MAIN = """
import sys
from release.command import main
from release.parts import Files, Part, Program
parts = Part("a", "", (Files("files", "a/*"),)), Part("b", "", (Program("own", "N=1 program"),))
sys.exit(main(sys.argv[1:], parts))
"""
PROGRAM = """
import os, pathlib, time
pathlib.Path(".cache/pid").write_text(str(os.getpid()))
while os.path.exists(".cache/hold"):
    time.sleep(0.01)
"""
TEST = "import pytest\ndef test_short(): assert False\n@pytest.mark.long\ndef test_long(): {}\n"
FILES = {
    ".gitignore": (ROOT / ".gitignore").read_text(),
    "pytest.ini": "[pytest]\naddopts = -ra -p lanes\nmarkers = long\n",
    "program.py": PROGRAM,
    "tests/a/test_a.py": TEST.format("pass"),
}


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PYTHONPATH", str(TESTS))
    subprocess.run(["sh", "-ec", "git init -q; mkdir -p tests/a .cache"], check=True)
    for name, text in FILES.items():
        Path(name).write_text(text)


def start(*words, under=()):
    command = [*under, sys.executable, "-c", MAIN, *words]
    return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)


def end(process):
    output = re.sub(" +", " ", process.communicate()[0])
    return process.returncode, output


def start_and_hold():
    Path(".cache/hold").touch()
    process, pid = start(), Path(".cache/pid")
    wait_until(lambda: pid.exists() and pid.read_text())
    return process, int(pid.read_text())


def test_it_goes_on_after_an_interrupt_and_begins_again_for_other_code():
    process, job = start_and_hold()
    assert "it runs already" in end(start())[1]
    process.send_signal(signal.SIGINT)
    status, output = end(process)
    assert status == 130
    assert re.search(r"\na passed 1 0 0 .*\nb not run\nall incomplete ", output)
    with pytest.raises(ProcessLookupError):
        os.kill(job, 0)

    Path(".cache/hold").unlink()
    status, output = end(start())
    assert (status, "a: has passed" in output, "\nall passed 2 0 0 " in output) == (0, True, True)

    Path("new.py").touch()
    status, output = end(start("b"))
    assert (status, "b: 1 of 1 jobs" in output, "\na not run\n" in output) == (0, True, True)


def test_a_result_does_not_count_if_a_file_changes_meanwhile():
    process, _ = start_and_hold()
    Path(".cache/hold").rename("new.py")
    status, output = end(process)
    assert (status, "has changed: new.py" in output, "\nb not run\n" in output) == (1, True, True)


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
        ("tests/a/test_a.py", TEST.format("pytest.skip('no vsftpd')"), 1, "they need: no vsftpd"),
        ("tests/a/test_a.py", TEST.format("pytest.skip('needs Linux 9')"), 0, "a passed 0 0 1 "),
        ("tests/a/test_b.py", "import pytest; pytest.importorskip('absent')", 1, "they need"),
        ("tests/a/test_a.py", "import absent", 1, "No module named 'absent'"),
        ("tests/test_b.py", TEST.format("pass"), 1, "no part has tests/test_b.py"),
        ("tests/b_test.py", "def test_package(): pass", 1, "no part has tests/b_test.py"),
        ("program.py", "raise SystemExit('3 violations')", 1, "exit status 1: 3 violations"),
    ],
    ids=["failure", "skip", "excused", "file", "import", "long", "package", "program"],
)  # fmt: skip
def test_what_fails_a_run(file, text, status, words):
    Path(file).write_text(text)
    found, output = end(start())
    assert (found, words in output) == (status, True), output


def test_under_nohup_a_job_does_not_ignore_sighup():
    Path("program.py").write_text("import signal; signal.raise_signal(signal.SIGHUP)")
    assert f"exit status -{signal.SIGHUP:d}" in end(start("b", under=["nohup"]))[1]


def test_an_unknown_part_gets_the_names():
    assert end(start("a,c")) == (2, "release: there is no part c; use a, b\n")
