"""``lvskeeper setup``: install the packages' service for pip, pipx and the bundle."""

import argparse
import os
import re
import shutil
import subprocess
import sys
import sysconfig
from pathlib import Path
from typing import Final

from lvskeeper.cli.defaults import DEFAULT_FILE
from lvskeeper.cli.output import add_output, print_json
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.system.safe_paths import make_folder, remove, write_file
lazy from lvskeeper.daemon.compile.service import HIDDEN, LOCAL, PACKAGED, UNIT, Service
lazy from lvskeeper.kernel.bpf.loader import SOCKET_UNIT
lazy from lvskeeper.kernel.system.weak_place import weak_place

_PACKAGE: Final = Path(__file__).parents[2]
_PREFIX: Final = Path("/usr/local/lib")
_OTHER_FILES: Final = {
    "lvskeeper.sysusers": _PREFIX / "sysusers.d/lvskeeper.conf",
    "lvskeeper.tmpfiles": _PREFIX / "tmpfiles.d/lvskeeper.conf",
    "lvskeeper.modules": _PREFIX / "modules-load.d/lvskeeper.conf",
}
_EDITABLE: Final = {
    "lvskeeper.default": Path("/etc/default/lvskeeper"),
    "lvskeeper.logrotate": Path("/etc/logrotate.d/lvskeeper"),
}
"""Files that the operator may edit: they are written only once, and never removed."""
_TOA_UNIT: Final = "lvskeeper-toa.service"
_TOA_SETTINGS: Final = Path("/etc/default/lvskeeper-toa")
_ELSEWHERE: Final = "Install it as root with PIPX_HOME=/opt/pipx and umask 022; see the README."


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options of ``setup``."""
    parser.add_argument(
        "--remove", action="store_true",
        help="stop the service, and remove its units; the user, configuration and logs stay",
    )  # fmt: skip
    parser.add_argument(
        "--toa", action="store_true",
        help=f"on a real server: only {_TOA_UNIT}, which shows applications the client's address",
    )  # fmt: skip
    add_output(parser)
    parser.epilog = (
        f"It writes the systemd units below {_PREFIX}, and creates the user lvskeeper and the "
        "folders. It starts nothing. Run it again after each upgrade. The .deb and the rpm do not "
        "need it."
    )


def run(args: argparse.Namespace) -> int:
    """Install or remove the service; return the exit status."""
    if os.geteuid() != 0:
        raise OperatorError("it needs root", status=ExitStatus.PERMISSION, hint="Run it as root.")
    if not Path("/run/systemd/system").is_dir():
        hint = "Let your init system start `lvskeeper run`."
        raise OperatorError("systemd does not run here", status=ExitStatus.UNSUPPORTED, hint=hint)
    units = (_TOA_UNIT,) if args.toa else (UNIT, SOCKET_UNIT, "lvskeeper-bpf@.service")
    files = {name: LOCAL / name for name in units} | ({} if args.toa else _OTHER_FILES)
    service = units[0].removesuffix(".service")
    if args.remove:
        if files[units[0]].exists():
            _call("systemctl", "--quiet", "disable", "--now", *units[:2])
        present = list(filter(Path.exists, files.values()))
        for path in present:
            remove(path)
        _call("systemctl", "daemon-reload")
        _report(args, "removed", present, "" if present else "nothing to remove")
        return ExitStatus.OK
    if (PACKAGED / units[0]).exists():
        raise OperatorError(
            f"the package {service} has installed {PACKAGED / units[0]} already",
            status=ExitStatus.REFUSED,
            hint="Use that service, or remove the package first.",
        )
    if not (args.toa or shutil.which("systemd-sysusers")):
        message, hint = "this systemd is too old for the units", "Start `lvskeeper run` at boot."
        raise OperatorError(message, status=ExitStatus.UNSUPPORTED, hint=hint)
    editable = {"lvskeeper-toa.default": _TOA_SETTINGS} if args.toa else _EDITABLE
    files |= {name: path for name, path in editable.items() if not path.exists()}
    _install(files)
    if not args.toa:
        _make_user_and_folders()
    _call("systemctl", "daemon-reload")
    settings = _TOA_SETTINGS if args.toa else DEFAULT_FILE
    advice = f"next: write {settings}, then `systemctl enable --now {service}`"
    _report(args, "written", list(files.values()), advice)
    return ExitStatus.OK


def _report(args: argparse.Namespace, what: str, paths: list[Path], last: str) -> None:
    if args.output == "json":
        print_json({what: list(map(str, paths))})
    else:
        print("\n".join([*(f"{what}: {path}" for path in paths), last]).rstrip())


def _install(files: dict[str, Path]) -> None:
    is_packaged = Path(sys.prefix).is_relative_to("/usr/lib/lvskeeper")
    command = Path("/usr/bin" if is_packaged else sysconfig.get_path("scripts"), "lvskeeper")
    for path in (command, Path(sys.executable), _PACKAGE / "__init__.py"):
        _require_usable(path)
    # An editable installation has no copy of the systemd files, so use the repository's.
    source = next(
        filter(Path.is_dir, (_PACKAGE / "systemd", _PACKAGE.parent / "packaging/systemd"))
    )
    os.umask(0o022)
    for name, path in files.items():
        text = (source / name).read_text(encoding="utf-8")
        text = text.replace("/usr/bin/lvskeeper-toa", "/usr/bin/lvskeeper toa")
        text = text.replace("/usr/bin/lvskeeper", str(command))
        text = text.replace("/usr/lib/lvskeeper/python/bin/python", sys.executable)
        try:
            make_folder(path.parent)
            write_file(path, text.encode(), follow=True)
        except OSError as error:
            message = f"cannot write {path}: {error.strerror}"
            raise OperatorError(message, status=ExitStatus.PERMISSION) from error


def _make_user_and_folders() -> None:
    _call("systemd-sysusers", str(_OTHER_FILES["lvskeeper.sysusers"]))
    try:
        _call("systemd-tmpfiles", "--create", str(_OTHER_FILES["lvskeeper.tmpfiles"]))
    except OperatorError:  # before systemd 252; the unit makes the other folders
        make_folder(DEFAULT_FILE.parent)


def _require_usable(path: Path) -> None:
    """Refuse a file that the service cannot use, or that others could change for the loader."""
    # Check as an arbitrary user: the service's user does not exist yet, and the loader gets a
    # different user each time.
    anybody = Service("daemon", hidden=sum(HIDDEN.values(), ()))
    if not path.exists():
        why = "it does not exist"
    elif not re.fullmatch(r"[\w/.+-]+", str(path), re.ASCII):
        why = "its path has special characters"
    else:
        why = weak_place(str(path))
        if not why and anybody.read_problem(str(path)):
            why = "it is in a home or temporary folder, or not all users may read it"
    if why:
        message = f"the service cannot use {path}: {why}"
        raise OperatorError(message, status=ExitStatus.REFUSED, hint=_ELSEWHERE)


def _call(*argv: str) -> None:
    try:
        subprocess.run(argv, check=True)  # noqa: S603 - fixed arguments
    except (OSError, subprocess.CalledProcessError) as error:
        raise OperatorError(f"{argv[0]} failed: {error}", status=ExitStatus.KERNEL) from error
