"""Finds the values that the administrator has written for the boot; see sysctl.d(5)."""

import contextlib
import re
from pathlib import Path


def written_number(name: str, root: Path = Path("/")) -> int | None:
    """Return the number that the files give the sysctl *name*, if any."""
    # A file in /etc hides one of the same name in /run, and the last assignment wins.
    by_name = {
        file.name: file
        for folder in ("run/sysctl.d", "etc/sysctl.d")
        for file in (root / folder).glob("*.conf")
    }
    key = "[./]".join(map(re.escape, name.split("/")))
    assignment = re.compile(rf"^[ \t]*-?{key}[ \t]*=[ \t]*(\d+)".encode(), re.MULTILINE)
    found: list[bytes] = []
    for file in (*(by_name[name] for name in sorted(by_name)), root / "etc/sysctl.conf"):
        with contextlib.suppress(OSError):
            found += assignment.findall(file.read_bytes())
    return int(found[-1]) if found else None
