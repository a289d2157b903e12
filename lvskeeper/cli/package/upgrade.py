"""Replaces the running daemon after its package is upgraded or downgraded."""

import os
import subprocess
import sys
import sysconfig
from pathlib import Path

from lvskeeper.cli.commands.restart import restart
from lvskeeper.cli.what_runs import what_runs
from lvskeeper.daemon.compile.service import read_state
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.system.safe_paths import make_folder, write_file


def upgrade(program: str) -> None:
    """Restart the unit that runs lvskeeper with *program*, which is like systemctl."""
    installation = what_runs()
    if installation.service is None or not installation.is_started:
        return
    restart(installation, program)
    state = read_state(installation.unit)
    if state and state.main_pid and state.main_pid == installation.service.state.main_pid:
        print("lvskeeper: the running daemon goes on until `lvskeeper restart`")


def downgrade() -> None:
    """Test the file with the older version, whose package scripts would restart without a test.

    Both versions are unpacked at this moment.
    """
    installation = what_runs()
    if not installation.is_started:
        return
    command = [sys.executable, "-P", "-m", "lvskeeper", "run", *installation.options, "-t"]
    older = {**os.environ, "PYTHONPATH": sysconfig.get_path("purelib")}
    if subprocess.run(command, env=older, check=False).returncode == 0:  # noqa: S603 - the unit's words
        return
    guard = Path(f"/run/systemd/system/{installation.unit}.d/lvskeeper-downgrade.conf")
    make_folder(guard.parent)
    write_file(guard, b"[Unit]\nRefuseManualStop=yes\n")
    raise OperatorError(
        f"the older version refuses {installation.file}, so the running daemon goes on, and "
        "systemd refuses to stop it",
        status=ExitStatus.CONFIG,
        hint=f"Correct the errors above, reload, and run: rm {guard}; dpkg --configure -a",
    )
