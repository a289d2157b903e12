"""Print the version of a build: 0.1 and the time of the last commit, such as 0.1.20261227074352.

The time is UTC. It rises with the commits, and needs neither tags nor the whole history. The second
commit of one second gets `.2` after it, and a tree with changes that are not committed `+changed`.
"""

import subprocess
import time
from pathlib import Path
from typing import Final

SERIES: Final = "0.1"
ROOT: Final = Path(__file__).resolve().parent.parent
ARCHIVED: Final = "$Format:%ct$"
"""`git archive` writes the time here; see .gitattributes."""


def version() -> str:
    """Return the version of this tree."""
    if ARCHIVED.isdigit():
        return _at(ARCHIVED)
    try:
        seconds = _git("log", "-1", "--format=%ct")
        number = int(_git("rev-list", "--count", f"--max-age={seconds}", "HEAD"))
        changed = _git("status", "--porcelain", "--untracked-files=no")
    except (OSError, subprocess.CalledProcessError):
        return f"{SERIES}.0+unknown"
    return _at(seconds) + (f".{number}" if number > 1 else "") + ("+changed" if changed else "")


def _at(seconds: str) -> str:
    return f"{SERIES}.{time.strftime('%Y%m%d%H%M%S', time.gmtime(int(seconds)))}"


def _git(*words: str) -> str:
    # With --git-dir, git takes no repository above this tree, and root may build a user's clone.
    command = [
        "git", "--no-optional-locks", "-c", "log.showSignature=false", f"--git-dir={ROOT / '.git'}",
        f"--work-tree={ROOT}", *words,
    ]  # fmt: skip
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout.strip()  # noqa: S603 - fixed words


if __name__ == "__main__":
    print(version())
