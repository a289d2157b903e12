"""Print the version of a build. lvskeeper/RELEASE has the number of the last release.

The commit with the subject `packaging: release 1.0.0` is version 1.0.0. Each later commit adds its
UTC time, as in 1.0.0.20270131074352, and so sorts between this release and the next. That needs
neither tags nor the whole history. The second commit of one second gets `.2` after it, and a tree
with changes that are not committed `+changed`.
"""

import subprocess
import time
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).resolve().parent.parent
RELEASE: Final = (ROOT / "lvskeeper/RELEASE").read_text(encoding="ascii").strip()
ARCHIVED: Final = "$Format:%ct %f$"
"""`git archive` writes the time here, and the subject as a file name; see .gitattributes."""


def version() -> str:
    """Return the version of this tree."""
    if ARCHIVED[0].isdigit():
        seconds, _, subject = ARCHIVED.partition(" ")
        return _of_commit(seconds, subject, 1)
    try:
        seconds, _, subject = _git("log", "-1", "--format=%ct %f").partition(" ")
        number = int(_git("rev-list", "--count", f"--max-age={seconds}", "HEAD"))
        changed = _git("status", "--porcelain", "--untracked-files=no")
    except OSError, subprocess.CalledProcessError:
        return f"{RELEASE}+unknown"
    return _of_commit(seconds, subject, number) + ("+changed" if changed else "")


def _of_commit(seconds: str, subject: str, number: int) -> str:
    if subject == f"packaging-release-{RELEASE}":
        return RELEASE
    at = time.strftime("%Y%m%d%H%M%S", time.gmtime(int(seconds)))
    return f"{RELEASE}.{at}" + (f".{number}" if number > 1 else "")


def _git(*words: str) -> str:
    # With --git-dir, git takes no repository above this tree, and root may build a user's clone.
    command = [
        "git", "--no-optional-locks", "-c", "log.showSignature=false", f"--git-dir={ROOT / '.git'}",
        f"--work-tree={ROOT}", *words,
    ]  # fmt: skip
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout.strip()  # noqa: S603 - fixed words


if __name__ == "__main__":
    print(version())
