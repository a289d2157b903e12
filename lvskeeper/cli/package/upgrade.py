"""Replaces the running daemon after its package is upgraded or downgraded."""

from lvskeeper.cli.commands.restart import restart
from lvskeeper.cli.what_runs import what_runs
from lvskeeper.daemon.compile.service import read_state


def upgrade(program: str) -> None:
    """Restart the unit that runs lvskeeper with *program*, which is like systemctl."""
    installation = what_runs()
    if installation.service is None or not installation.is_started:
        return
    restart(installation, program)
    state = read_state(installation.unit)
    if state and state.main_pid and state.main_pid == installation.service.state.main_pid:
        print("lvskeeper: the running daemon goes on until `lvskeeper restart`")
