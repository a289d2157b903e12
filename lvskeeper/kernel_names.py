"""The names of this daemon's nftables tables and eBPF programs.

Each daemon in a network namespace has a number. The first has ``lvskeeper`` and ``lvskeeper_*``,
the second ``lvskeeper2`` and ``lvskeeper2_*``. A process works for one daemon, and chooses its
number before it uses the kernel.
"""

PREFIX = "lvskeeper"

_number = 1


def choose_number(number: int) -> None:
    """Use the names of the daemon *number* in this process, and in those that it forks."""
    global _number  # noqa: PLW0603 - it holds for the process, as its namespace does
    _number = number


def daemon_number() -> int:
    """Return the chosen number."""
    return _number


def numbered(name: str) -> str:
    """Return this daemon's form of the first daemon's *name*."""
    return name if _number == 1 else name.replace(PREFIX, f"{PREFIX}{_number}", 1)
