"""What tests must know of the installed keepalived."""

import re
import subprocess
from functools import cache
from pathlib import Path


def pid_files(folder: Path) -> list[str]:
    """Return the options for files in *folder*: ``pid``, ``vrrp_pid``, and so on.

    Since version 2.3, a keepalived does not start while another one has locked any in ``/run``.
    """
    return [f"--{kind}pid={folder}/{kind}pid" for kind in ("", "vrrp_", "checkers_", "bfd_")]


@cache
def keepalived_version() -> tuple[int, ...]:
    """Return the version, for example ``(2, 2, 7)``; empty without keepalived."""
    try:
        done = subprocess.run(
            ["keepalived", "--version"], check=True, capture_output=True, text=True
        )
    except FileNotFoundError:
        return ()
    found = re.search(r"Keepalived v([\d.]+)", done.stdout + done.stderr)
    return tuple(map(int, found[1].split("."))) if found else ()
