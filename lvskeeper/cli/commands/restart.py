"""``lvskeeper restart``: restart the unit that runs lvskeeper, and keep the connections."""

import argparse
import contextlib
import os
import subprocess
import sys
from collections.abc import Iterator

from lvskeeper.cli.output import add_output, print_json
from lvskeeper.errors import ExitStatus, OperatorError
lazy from lvskeeper.cli.main import main as lvskeeper
lazy from lvskeeper.cli.what_runs import Installation, what_runs
lazy from lvskeeper.daemon.compile.service import read_state
lazy from lvskeeper.daemon.runtime.runtime_dir import set_keep_mark, take_keep_mark
lazy from lvskeeper.daemon.runtime.spare_dir import dir_in_use


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options of ``restart``."""
    add_output(parser)
    parser.epilog = (
        "It restarts lvskeeper.service, or keepalived.service if lvskeeper runs there. VRRP "
        "addresses move to the peer; services, rules and connections stay in the kernel. Exit "
        "status: 0 restarted, 2 the file is refused and the daemon goes on, 5 the start failed, "
        "7 no unit runs lvskeeper."
    )


def run(args: argparse.Namespace) -> int:
    """Restart; return the exit status."""
    if os.geteuid() != 0:
        raise OperatorError("it needs root", status=ExitStatus.PERMISSION, hint="Run it as root.")
    installation = what_runs()
    if not installation.is_started:
        hint = "Start it with systemctl. Without a unit, restart the daemon as it was started."
        raise OperatorError("no unit runs lvskeeper", status=ExitStatus.NO_DAEMON, hint=hint)
    restart(installation, "systemctl")
    if args.output == "json":
        print_json({"restarted": installation.unit})
    else:
        print(f"restarted {installation.unit}")
    return ExitStatus.OK


def restart(installation: Installation, program: str) -> None:
    """Restart the unit with *program* if this version accepts the file; raise ``OperatorError``."""
    test = ["run", *installation.options, "--config-test"]
    if lvskeeper(test, as_keepalived=installation.as_keepalived) != ExitStatus.OK:
        goes_on = "; the running daemon goes on" if installation.runs_in_unit else ""
        raise OperatorError(
            f"{installation.file} is refused, so {installation.unit} is not restarted{goes_on}",
            status=ExitStatus.CONFIG,
            hint="Correct the errors above, and run `lvskeeper restart`.",
        )
    with keeping_services(installation):
        control_unit(program, "restart", installation.unit)
    # systemctl also succeeds if a condition of the unit has prevented the start.
    if (state := read_state(installation.unit)) and state.active == "inactive":
        message = f"{installation.unit} has stopped, and systemd has not started it again"
        hint = f"`systemctl status {installation.unit}` has the reason, such as an empty file."
        raise OperatorError(message, status=ExitStatus.KERNEL, hint=hint)


@contextlib.contextmanager
def keeping_services(installation: Installation) -> Iterator[None]:
    """Make a daemon that stops within the ``with`` block leave its services in the kernel."""
    run_dir = dir_in_use(installation.run_dir)
    try:
        if installation.runs_in_unit:
            set_keep_mark(run_dir)
    except OSError as error:
        message = f"cannot ask the daemon to keep its services: {run_dir}: {error.strerror}"
        hint = "Make that folder writable, and run `lvskeeper restart`."
        raise OperatorError(message, status=ExitStatus.PERMISSION, hint=hint) from error
    try:
        yield
    finally:
        take_keep_mark(run_dir)


def control_unit(program: str, action: str, unit: str) -> None:
    """Run systemctl, or a *program* like it; raise ``OperatorError`` if it fails."""
    sys.stderr.flush()
    if subprocess.run([program, action, unit], check=False).returncode:  # noqa: S603 - fixed words
        hint = f"`journalctl -u {unit}` has the reason. Then run `systemctl {action} {unit}`."
        raise OperatorError(f"cannot {action} {unit}", status=ExitStatus.KERNEL, hint=hint)
