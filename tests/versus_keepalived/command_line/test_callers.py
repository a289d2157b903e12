"""The programs that drive keepalived get the same from lvskeeper under that name."""

import os
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from versus_keepalived.command_line.callers import OWN, PROGRAM, ROOT, SHARED

pytestmark = [
    pytest.mark.root,
    pytest.mark.cold,
    pytest.mark.skipif(not Path(PROGRAM).exists(), reason="keepalived is not installed"),
]


@pytest.fixture(scope="module")
def launcher():
    """It is bound to another place, and a case sees its library only in the checkout."""
    (ROOT / ".cache").mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory(dir=ROOT / ".cache") as folder:
        Path(folder).chmod(0o755)
        pythons = (sys.executable, sys.executable, f"{folder}:{sys.base_prefix}/lib")
        subprocess.run([ROOT / "packaging/keepalived/launcher.sh", folder, *pythons], check=True)
        yield Path(folder, "keepalived")


def run(program, case):
    alone = ["unshare", "--mount", "--net", "--pid", "--mount-proc", "--kill-child"]
    done = subprocess.run(
        [*alone, sys.executable, "-m", "versus_keepalived.command_line.callers", program, case],
        env={"PATH": os.environ["PATH"], "PYTHONPATH": str(ROOT / "tests")},
        capture_output=True, text=True, check=False, cwd="/",
    )  # fmt: skip
    assert done.returncode == 0, done.stderr


@pytest.mark.long
@pytest.mark.parametrize("case", SHARED)
def test_keepalived(case):
    """Show that the cases expect what keepalived does."""
    run(PROGRAM, case)


@pytest.mark.integration
@pytest.mark.parametrize("case", SHARED | OWN)
def test_lvskeeper(launcher, case):
    run(launcher, case)
