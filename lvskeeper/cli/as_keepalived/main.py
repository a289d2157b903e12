"""Runs lvskeeper's commands for keepalived's command line, with keepalived's defaults."""

import contextlib
import os
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from lvskeeper import KEEPALIVED_VERSION
from lvskeeper.cli.as_keepalived.options import Given, file_of, parse, passed, reading, usage
from lvskeeper.errors import ExitStatus, OperatorError

FEATURES: Final = (
    "NFTABLES LVS REGEX VRRP VRRP_AUTH VRRP_VMAC JSON BFD SNMP_VRRP SNMP_CHECKER SNMP_RFCV2 "
    "SNMP_RFCV3 SYSTEMD_NOTIFY"
)
"""In keepalived's words; callers look for them in ``--version``."""
TEST_FAILED: Final = 5
"""keepalived's exit status for a file that ``-t`` refuses."""


def main(called: str, words: Sequence[str]) -> int:
    """Do what the program *called* does with *words*; return the exit status."""
    if called == "genhash" or words[:1] in (["-T"], ["--genhash"]):
        from lvskeeper.cli.as_keepalived import genhash

        return genhash.main(words[called != "genhash" :])
    try:
        return _run(parse(words))
    except OperatorError as error:
        print(f"keepalived: {error}", file=sys.stderr)
        return error.status


def _run(given: Given) -> int:
    if "genhash" in given:
        raise OperatorError("--genhash must be the first option", status=ExitStatus.ATTENTION)
    if "version" in given or "help" in given:
        version = f"{KEEPALIVED_VERSION}\n\nConfig options:  {FEATURES}"
        print(version if "version" in given else usage(), file=sys.stderr)
        return ExitStatus.OK
    from lvskeeper.cli.main import main as lvskeeper

    if "signum" in given:
        return lvskeeper([f"--signum={given['signum']}"])
    file = file_of(given, Path.cwd())
    if "config-test" in given:
        # Without --compat: a start skips a misspelt keyword, but a validator must refuse it.
        test = [f"--config-test={given['config-test']}", f"--file={file}", "--allow-empty"]
        status = lvskeeper(["run", *test, *passed(given)])
        return TEST_FAILED if status == ExitStatus.CONFIG else status
    if "what-differs" in given:
        if (status := lvskeeper(["check", *reading(given), str(file)])) == ExitStatus.OK:
            lvskeeper(["plan", *reading(given), str(file)])
        return status
    return _start(given, file)


def _start(given: Given, file: Path) -> int:
    from lvskeeper.cli.as_keepalived.background import Background
    from lvskeeper.cli.as_keepalived.pid_files import RUN, is_running, pid_files, run_dir_of
    from lvskeeper.cli.main import main as lvskeeper

    pids = pid_files(given, file)
    if is_running(pids["pid"]):
        print(f"keepalived: daemon is already running: see {pids['pid']}", file=sys.stderr)
        return ExitStatus.OK  # as keepalived
    if pids["pid"].is_relative_to(RUN / "keepalived"):
        with contextlib.suppress(OSError):  # the start reports it
            pids["pid"].parent.mkdir(parents=True, exist_ok=True)
    if "umask" in given:
        os.umask(_mask(given["umask"]))
    temporary = Path(os.environ.get("TMPDIR") or "/tmp").absolute()  # noqa: S108 - keepalived's
    words = [
        "run", f"--file={file}", *reading(given), *passed(given), *_log_options(given, temporary),
        f"--run-dir={run_dir_of(pids['pid'])}", f"--dump-dir={temporary}",
        *(f"--{name}={path}" for name, path in pids.items()),
    ]  # fmt: skip
    if "dont-fork" in given:
        # Under systemd, the journal would have each line twice.
        logged = "no-syslog" not in given and Path("/dev/log").exists()
        return lvskeeper(words, console="log-console" in given or not logged)
    background = Background()
    if not background.child:
        return lvskeeper(words, console=False, on_ready=background.ready)
    if status := background.wait():
        if status == ExitStatus.CONFIG:
            lvskeeper([*words, "--config-test"])
        print("keepalived: the start failed; the log has more", file=sys.stderr)
    return status


def _log_options(given: Given, temporary: Path) -> list[str]:
    words = ["--log-compat=keepalived", "--log-format=text"]
    if "no-syslog" not in given:
        words.append(f"--log-facility={given.get('log-facility', 'daemon')}")
    if "log-file" in given:
        words.append(f"--log-file={temporary / (given['log-file'] or 'keepalived.log')}")
    return words


def _mask(text: str) -> int:
    """Read a number as C's strtol does: hexadecimal after 0x, octal after 0."""
    with contextlib.suppress(ValueError):
        mask = int(text, 8 if text.startswith("0") and text.isdecimal() else 0)
        if 0 <= mask <= 0o777:
            return mask
    raise OperatorError(f"'{text}' is no umask, such as 022", status=ExitStatus.ATTENTION)
