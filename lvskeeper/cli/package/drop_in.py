"""Replaces keepalived by lvskeeper in keepalived.service, and reverses that."""

import os
import subprocess
from contextlib import suppress
from pathlib import Path
from typing import Final

from lvskeeper.cli.commands.restart import control_unit, keeping_services
from lvskeeper.cli.defaults import DEFAULT_RUN_DIR, DEFAULT_STATE_DIR
from lvskeeper.cli.what_runs import Installation, under_keepalived_s_name
from lvskeeper.daemon.compile.service import KEEPALIVED_UNIT, UNIT, read_state
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.system.safe_paths import held, make_folder
lazy from lvskeeper.cli.as_keepalived.main import main as keepalived
lazy from lvskeeper.cli.main import main as lvskeeper
lazy from lvskeeper.cli.package.real_keepalived import end_keepalived, skipped_lines
lazy from lvskeeper.daemon.director.base.state_file import forget_owned
lazy from lvskeeper.daemon.runtime.runtime_dir import is_taken

POLICY: Final = Path("/usr/sbin/policy-rc.d")
PROGRAM: Final = Path("/usr/sbin/keepalived")
ENFORCE: Final = Path("/sys/fs/selinux/enforce")
MARK: Final = Path("/run/lvskeeper-is-keepalived.service")
"""Exists while lvskeeper runs in keepalived.service, and keeps lvskeeper.service from starting."""


def examine_switch() -> None:
    """Show what differs; raise ``OperatorError`` if lvskeeper cannot take keepalived's place."""
    refuse_confinement()
    found = under_keepalived_s_name()
    if found.service and found.service.state.main_pid:
        _refuse_second_unit()
    elif not _has_content(found.file):
        return
    if keepalived("keepalived", ["--what-differs", *(found.keepalived_options or ())]):
        raise OperatorError(
            "nothing was changed, and keepalived goes on",
            status=ExitStatus.CONFIG,
            hint="Correct the errors above, and install the package again.",
        )


def refuse_confinement(program: Path = PROGRAM, enforce: Path = ENFORCE) -> None:
    """Refuse if SELinux confines keepalived.

    The policy goes by the label of the program, not by its name. So lvskeeper would run unconfined,
    as root. With keepalived's label it could neither set a sysctl, nor open its control socket.
    """
    with suppress(OSError):
        label = os.getxattr(program, "security.selinux")
        if b":keepalived_exec_t:" in label and enforce.read_text(encoding="ascii").strip() == "1":
            raise OperatorError(
                "nothing was changed: SELinux confines keepalived here, and its policy does not "
                "cover lvskeeper, which would run as root without that protection",
                status=ExitStatus.UNSUPPORTED,
                hint="Use lvskeeper.service, which has a user and a sandbox of its own: see "
                "/usr/share/doc/lvskeeper/docs/start/keepalived.md.",
            )


def switch(kind: str) -> None:
    """After the ``first`` installation, replace the running keepalived; an upgrade never does."""
    found = under_keepalived_s_name()
    if found.service is None:
        print("lvskeeper: each running keepalived becomes lvskeeper at its next start")
    elif found.runs_in_unit:
        make_folder(MARK)  # the daemon may have started with an earlier package's settings
    elif kind == "first" and found.service.state.active != "inactive" and _may_restart():
        if pid := found.service.state.main_pid:
            end_keepalived(pid)
        # keepalived has exited, and deb-systemd-invoke would not start a stopped, disabled unit.
        control_unit("systemctl", "restart", KEEPALIVED_UNIT)


def take_folders() -> None:
    """Make root the owner of the default folders; refuse while lvskeeper.service runs."""
    _refuse_second_unit()
    for folder, mode in ((DEFAULT_RUN_DIR, 0o755), (DEFAULT_STATE_DIR, 0o750)):
        # Ignore errors: the daemon reports a folder that it cannot use. systemd restores the owner
        # when lvskeeper.service starts.
        with suppress(OSError):
            make_folder(folder, mode)
            with held(folder.resolve()) as place:
                os.chown(place, 0, 0)


def examine_way_back() -> None:
    """Raise ``OperatorError`` if keepalived would skip lines that lvskeeper uses."""
    found = under_keepalived_s_name()
    if (found.service and not found.service.state.in_use) or not _has_content(found.file):
        return
    if lines := skipped_lines(found):
        raise OperatorError(
            "nothing was changed, because keepalived does not know these lines:\n"
            + "\n".join(lines),
            status=ExitStatus.CONFIG,
            hint="Change them, and remove the package again. If keepalived is no longer needed, "
            "run `systemctl disable --now keepalived` first.",
        )


def go_back() -> None:
    """Replace the running lvskeeper by keepalived, and leave only the IPVS table in the kernel."""
    found, own = under_keepalived_s_name(), read_state(UNIT)
    if found.service is None or not found.service.state.in_use:
        return
    if not found.runs_in_unit and (found.service.state.main_pid or (own and own.in_use)):
        return  # keepalived runs already, or the files belong to lvskeeper.service
    restarts = found.is_started
    if restarts and not _may_restart():
        return
    if found.runs_in_unit:
        # The reload removes the addresses and settings of lines just deleted from the file.
        lvskeeper(["reload", f"--run-dir={found.run_dir}"])
    with keeping_services(found):
        control_unit("systemctl", "stop", KEEPALIVED_UNIT)
    try:
        _leave_only_services(found)
    finally:
        if restarts:
            subprocess.run(["systemctl", "daemon-reload"], check=False)  # noqa: S607 - as users call it
            control_unit("systemctl", "start", KEEPALIVED_UNIT)


def _leave_only_services(found: Installation) -> None:
    """Remove lvskeeper's tables and programs: they would hide a fault until the next reboot."""
    if not is_taken(found.run_dir):
        forget_owned(found.run_dir)
        lvskeeper(["cleanup", f"--run-dir={found.run_dir}"])


def _refuse_second_unit() -> None:
    if (state := read_state(UNIT)) and state.active not in {"inactive", "failed"}:
        raise OperatorError(
            f"{UNIT} runs, so lvskeeper cannot also run in {KEEPALIVED_UNIT}",
            status=ExitStatus.BUSY,
            hint="Stop and disable the unit that you do not use.",
        )


def _may_restart() -> bool:
    """Return whether policy-rc.d allows a restart; Debian's helper has no way to ask in advance."""
    if os.access(POLICY, os.X_OK):
        answer = subprocess.run([POLICY, KEEPALIVED_UNIT, "restart"], check=False)  # noqa: S603 - fixed words
        if answer.returncode == 101:
            print(f"lvskeeper: {POLICY} forbids a restart, so the running daemon goes on")
            return False
    return True


def _has_content(file: Path) -> bool:
    return file.is_file() and file.stat().st_size > 0
