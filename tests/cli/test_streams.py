"""Commands whose standard streams are closed, as ``>&-`` does it, or cannot show all letters."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from support.paths import ROOT

from lvskeeper.errors import ExitStatus

EXAMPLE = ROOT / "conf/first.conf"


@pytest.mark.parametrize("closed", ["<&-", ">&-", "2>&-", "<&- >&- 2>&-"])
def test_a_closed_stream_changes_no_verdict(closed: str, tmp_path: Path) -> None:
    bad = tmp_path / "bad.conf"
    bad.write_text("virtual_server {\n")
    for file, expected in ((EXAMPLE, ExitStatus.OK), (bad, ExitStatus.CONFIG)):
        done = subprocess.run(
            [
                "sh",
                "-c",
                f'exec "$0" -m lvskeeper check --elsewhere "$1" {closed}',
                sys.executable,
                str(file),
            ],
            check=False,
            capture_output=True,
        )
        assert done.returncode == expected
        assert b"Traceback" not in done.stderr


def test_a_character_that_the_terminal_cannot_show_is_replaced(tmp_path: Path) -> None:
    file = tmp_path / "a.conf"
    file.write_text(
        "vrrp_instance Jörg {\n interface lo\n virtual_router_id 1\n"
        " virtual_ipaddress {\n 192.0.2.1/32\n }\n}\n"
    )
    done = subprocess.run(
        [sys.executable, "-m", "lvskeeper", "plan", str(file), "--against", str(EXAMPLE)],
        check=False, capture_output=True, env={**os.environ, "PYTHONIOENCODING": "ascii"},
    )  # fmt: skip
    assert b"vrrp_instance J\\xf6rg" in done.stdout
    assert (done.returncode, done.stderr) == (ExitStatus.ATTENTION, b"")
