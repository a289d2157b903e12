"""Checks a file with the real keepalived, and stops its processes."""

import os
import re
import select
import signal
import subprocess
from contextlib import suppress
from pathlib import Path
from typing import Final

from lvskeeper.cli.what_runs import Installation, parse_options
from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.diagnostics.diagnostic import Severity
from lvskeeper.config.load import load
from lvskeeper.config.values.vrrp import IMPAIRED
from lvskeeper.kernel.system.config_files import LocalFiles, local_surroundings
from lvskeeper.kernel.system.older_kernels import open_exit_descriptor

PROGRAM: Final = "/usr/sbin/keepalived.distrib"
STOP_TIMEOUT: Final = 10.0
"""Seconds for the VRRP process to hand its addresses to the peer."""

_UNKNOWN: Final = (
    r"(?m)^\((?:(.*?): )?Line (\d+)\) (?:PARSER : )?"
    r"((?:Unknown keyword '[A-Za-z]|unknown \[|Invalid lvs_scheduler"
    rf"|invalid number '{IMPAIRED}').*)"
)
"""keepalived's messages about skipped lines.

Its other warnings, such as about long passwords, concern files that it serves correctly.
"""
_VRRP_PROTOCOLS: Final = (":0070", ":0033")
"""How /proc/net/raw writes VRRP and AH."""


def skipped_lines(installation: Installation) -> list[str]:
    """Return keepalived's messages about lines that it would skip but lvskeeper uses."""
    given, file = parse_options(installation.options), str(installation.file)
    config_id = given.config_id if given else None
    done = subprocess.run(  # noqa: S603 - the unit's words
        [PROGRAM, "-t", "-f", file, *(("-i", config_id) if config_id else ())], check=False,
        capture_output=True, text=True, errors="replace", start_new_session=True,
    )  # fmt: skip
    surroundings = local_surroundings(config_id, as_keepalived=True)
    unused = {
        (found.span.source.path, found.span.line)
        for found in load(file, LocalFiles(), surroundings, allow_empty=True).diagnostics
        if found.severity is Severity.ERROR or found.code is Code.NOTED
    }
    complaints = (
        f"{path or file}:{line}: {text}"
        for path, line, text in re.findall(_UNKNOWN, done.stderr)
        if (path or file, int(line)) not in unused
    )
    return [*dict.fromkeys(complaints)]


def end_keepalived(pid: int) -> None:
    """Kill the keepalived *pid*, so that its IPVS table stays; a clean stop would empty it.

    Only the VRRP process stops cleanly, so that it hands the addresses to the peer.
    """
    os.kill(pid, signal.SIGSTOP)  # otherwise it would respawn its children
    try:
        for file in Path(f"/proc/{pid}/task").glob("*/children"):
            for child in map(int, file.read_text().split()):
                with suppress(OSError):
                    _end_child(child)
    finally:
        os.kill(pid, signal.SIGKILL)


def _end_child(pid: int) -> None:
    if _is_vrrp(Path(f"/proc/{pid}")):
        ended = open_exit_descriptor(pid)
        os.kill(pid, signal.SIGTERM)
        select.select([ended], [], [], STOP_TIMEOUT)
        os.close(ended)
    os.kill(pid, signal.SIGKILL)


def _is_vrrp(process: Path) -> bool:
    """Return whether *process* has a raw socket for VRRP."""
    tables = (file.read_text().splitlines()[1:] for file in process.glob("net/raw*"))
    rows = [line.split() for table in tables for line in table]
    sockets = {f"socket:[{row[9]}]" for row in rows if row[1].endswith(_VRRP_PROTOCOLS)}
    return any(Path(os.path.realpath(link)).name in sockets for link in process.glob("fd/*"))
