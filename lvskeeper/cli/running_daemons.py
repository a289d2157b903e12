"""Finds the daemons that run under the name keepalived, so that commands can reach them."""

import contextlib
import os
from pathlib import Path

from lvskeeper.cli.defaults import DEFAULT_RUN_DIR, FURTHER_RUN_DIR


def usual_run_dir() -> Path:
    """Return the default runtime directory, or that of the only other daemon if it runs alone."""
    others = further_daemons()
    if len(others) != 1 or _command_line(DEFAULT_RUN_DIR):
        return DEFAULT_RUN_DIR
    return next(iter(others))


def further_daemons() -> dict[Path, list[str]]:
    """Return the options of each daemon with an unusual pid file, by its runtime directory."""
    pattern = Path(FURTHER_RUN_DIR.format("*"))
    found = {folder: keepalived_words(folder) for folder in pattern.parent.glob(pattern.name)}
    return {folder: words for folder, words in sorted(found.items()) if words is not None}


def keepalived_words(run_dir: Path) -> list[str] | None:
    """Return the options of the daemon of *run_dir*, if it runs as keepalived does."""
    words = _command_line(run_dir)
    for number, word in enumerate(words, 1):  # an interpreter may come first
        if Path(word).name == "keepalived":
            return None if words[number : number + 1] == ["run"] else words[number:]
    return None


def daemon_pid(run_dir: Path) -> int | None:
    """Return the process ID of the last daemon of *run_dir*."""
    with contextlib.suppress(OSError, ValueError):
        return int((run_dir / "lvskeeper.pid").read_bytes())
    return None


def _command_line(run_dir: Path) -> list[str]:
    with contextlib.suppress(OSError):
        line = Path(f"/proc/{daemon_pid(run_dir)}/cmdline").read_bytes()
        return os.fsdecode(line).split("\0")[:-1]
    return []
