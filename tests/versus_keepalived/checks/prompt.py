"""Real-time priority for both programs and their real servers: a busy machine delays none."""

import os
import subprocess
from contextlib import suppress
from typing import Final

PRIORITY: Final = 20
ENDING: Final = ["setpriv", "--pdeathsig", "TERM"]
"""Prefix of a command that ends with this process."""


def prompt() -> list[str]:
    """Return a prefix for a command: it ends with this process, and has real-time priority."""
    rank = ["chrt", "--rr", str(PRIORITY)]
    refused = subprocess.run([*rank, "true"], check=False, stderr=subprocess.DEVNULL).returncode
    return ENDING if refused else [*ENDING, *rank]


def be_prompt() -> None:
    """Give this process real-time priority, if allowed.

    Python modules call it after their imports, which would stop everything else for seconds.
    """
    with suppress(PermissionError):
        os.sched_setscheduler(0, os.SCHED_RR, os.sched_param(PRIORITY))
