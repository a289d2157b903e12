"""Runs lvskeeper's commands for keepalived's command line, with keepalived's defaults."""

import os
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from lvskeeper import KEEPALIVED_VERSION
from lvskeeper.cli.as_keepalived.options import STRAY, Given, file_of, parse, passed, reading, usage
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.keepalived_rules import UMASK, to_umask
lazy from lvskeeper.cli.as_keepalived import genhash
lazy from lvskeeper.cli.as_keepalived.background import Background
lazy from lvskeeper.cli.as_keepalived.pid_files import is_running, make_folders, pid_files, umask_of
lazy from lvskeeper.cli.main import main as run_command
lazy from lvskeeper.kernel.system.config_files import LocalFiles
lazy from lvskeeper.observe.logs.syslog import facility

FEATURES: Final = (
    "NFTABLES LVS REGEX VRRP VRRP_AUTH VRRP_VMAC JSON BFD SNMP_VRRP SNMP_CHECKER SNMP_RFCV2 "
    "SNMP_RFCV3 SYSTEMD_NOTIFY"
)
"""Feature names in keepalived's spelling; callers search ``--version`` for them."""
TEST_FAILED: Final = 5
"""keepalived's exit status for a file that ``-t`` refuses."""
NO_FILE: Final = 6
"""keepalived's exit status when it cannot read its file at the start."""


def main(called: str, words: Sequence[str]) -> int:
    """Run as the program named *called* with the arguments *words*; return the exit status."""
    if called == "genhash" or words[:1] in (["-T"], ["--genhash"]):
        return genhash.main(words if called == "genhash" else words[1:])
    try:
        return _run(parse(words))
    except OperatorError as error:
        print(f"keepalived: {error}", file=sys.stderr)
        return error.status


def _run(given: Given) -> int:
    if "genhash" in given:
        raise OperatorError("--genhash must be the first option", status=ExitStatus.ATTENTION)
    if STRAY in given:
        print(f"Unexpected argument(s): {given[STRAY]}", flush=True)
    if "version" in given or "help" in given:
        version = f"{KEEPALIVED_VERSION}\n\nConfig options:  {FEATURES}"
        print(version if "version" in given else usage(), file=sys.stderr)
        return ExitStatus.OK
    if "signum" in given:
        return _lvskeeper([f"--signum={given['signum']}"])
    file = file_of(given, Path.cwd())
    if "config-test" in given:
        # Without --compat: a start skips a misspelt keyword, but a validator must refuse it.
        test = [f"--config-test={given['config-test']}", f"--file={file}", "--allow-empty"]
        mode = 0o644 & ~(_mask(given["umask"]) if "umask" in given else UMASK)
        status = _lvskeeper(["run", *test, *passed(given)], report_mode=mode)
        return TEST_FAILED if status == ExitStatus.CONFIG else status
    if "what-differs" in given:
        status = _lvskeeper(["check", *reading(given), str(file)], switching=True)
        if status == ExitStatus.OK:
            _lvskeeper(["plan", *reading(given), str(file)])
        return status
    return _start(given, file)


def _lvskeeper(words: Sequence[str], **settings: object) -> int:
    return run_command(words, as_keepalived=True, **settings)


def _start(given: Given, file: Path) -> int:
    if not _can_read(file):
        print(f"keepalived: cannot read the configuration file {file}", file=sys.stderr)
        return NO_FILE
    pids = pid_files(given, file)
    if is_running(pids["pid"]):
        print(f"keepalived: daemon is already running: see {pids['pid']}", file=sys.stderr)
        return ExitStatus.OK  # as keepalived
    run_dir = make_folders(pids["pid"], is_of_file="pid" not in given)
    mask = _mask(given["umask"]) if "umask" in given else None
    if mask is not None:
        os.umask(mask & 0o077)  # the daemon must still be able to use its own files
    temporary = Path(os.environ.get("TMPDIR") or "/tmp").absolute()  # noqa: S108 - keepalived's
    words = [
        "run", f"--file={file}", *reading(given), *passed(given), *_log_options(given, temporary),
        f"--run-dir={run_dir}", f"--dump-dir={temporary}",
        *(f"--{name}={path}" for name, path in pids.items()),
    ]  # fmt: skip
    settings = {"umask": mask}
    if "log-file" in given:
        settings["report_mode"] = 0o666 & ~(umask_of(given, file) if mask is None else mask)
    if "dont-fork" in given:
        # Under systemd, logging to syslog too would put each line into the journal twice.
        logged = "no-syslog" not in given and Path("/dev/log").exists()
        return _lvskeeper(words, console="log-console" in given or not logged, **settings)
    background = Background()
    if not background.child:
        return _lvskeeper(words, console=False, on_ready=background.ready, **settings)
    if status := background.wait():
        if status == ExitStatus.CONFIG:
            _lvskeeper([*words, "--config-test"])
        print("keepalived: the start failed; the log has more", file=sys.stderr)
    return status


def _can_read(file: Path) -> bool:
    """Return whether *file* can be read, or is a pattern that matches files."""
    try:
        return any(os.access(path, os.R_OK) for path in (str(file), *LocalFiles().glob(str(file))))
    except OSError:
        return os.access(file, os.R_OK)


def _log_options(given: Given, temporary: Path) -> list[str]:
    words = ["--log-compat=keepalived", "--log-format=text"]
    name = given.get("log-facility", "daemon")
    try:
        facility(name)
    except OperatorError as error:
        print(f"keepalived: {error.message}; using daemon", file=sys.stderr)
        name = "daemon"
    if "no-syslog" not in given:
        words.append(f"--log-facility={name}")
    if "log-file" in given:
        words.append(f"--log-file={temporary / (given['log-file'] or 'keepalived.log')}")
    return words


def _mask(text: str) -> int:
    if (mask := to_umask(text)) is None:
        raise OperatorError(f"'{text}' is no umask, such as 022", status=ExitStatus.ATTENTION)
    return mask
