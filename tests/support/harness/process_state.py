"""The state of other processes, which may end at any moment."""

from pathlib import Path


def state(pid: int) -> str:
    """Return the letter of its state; nothing if it is gone."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]
    except FileNotFoundError, ProcessLookupError:
        return ""


def alive(pid: int) -> bool:
    """Return whether *pid* is a process that has not ended (a zombie has)."""
    return state(pid) not in {"", "Z"}
