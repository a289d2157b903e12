"""Checks whether only root can change a script: then it may run as root, or with capabilities.

The check happens when the script is about to start, not when the configuration is loaded. Between
the check and the start the script stays safe, because only root could change that.
"""

import os
import re
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from lvskeeper.daemon.scripts.child import find_script
from lvskeeper.kernel.system.weak_place import weak_place

_INTERPRETER: Final = re.compile(r"(ba|da|k|z)?sh|busybox|(perl|php|python|ruby)[\d.]*")


def weak_program(argv: Sequence[str]) -> str:
    """Return the first place where another user could change the program of *argv*, and why.

    The result is also empty if the program does not exist, because its start then reports that.
    """
    return _weak_file(argv[0]) if argv else ""


def weak_command(argv: Sequence[str]) -> str:
    """Like :func:`weak_program`, but also check script arguments, as in ``timeout 3 FILE``.

    An interpreter's files count as scripts, too, as in ``sh FILE``.
    """
    interprets = any(_INTERPRETER.fullmatch(word.rpartition("/")[2]) for word in argv)
    files = (word for word in argv[1:] if word.startswith("/") and Path(word).is_file())
    scripts = (file for file in files if interprets or os.access(file, os.X_OK))
    return weak_program(argv) or next(filter(None, map(_weak_file, scripts)), "")


def _weak_file(name: str) -> str:
    # Scripts start in the root directory, so a relative path starts there too.
    path = os.path.join("/", name) if "/" in name else find_script(name)  # noqa: PTH118 - must not be normalised
    try:
        return weak_place(path) if path else ""
    except (OSError, ValueError):
        return ""
