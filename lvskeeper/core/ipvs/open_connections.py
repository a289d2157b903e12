"""What a drain needs to know of the kernel's entries: how many are open, and how silent."""

from collections.abc import Iterable
from math import inf
from typing import NamedTuple, final


@final
class Open(NamedTuple):
    """Some entries that are not closed."""

    connections: int = 0
    silence: float = inf
    """Seconds since the last packet of any of the *connections*."""
    handshakes: int = 0
    """Further entries, whose handshake has not been finished."""
    has_udp: bool = False

    def plus(self, other: Open) -> Open:
        """Return the entries of both."""
        return Open(
            self.connections + other.connections,
            min(self.silence, other.silence),
            self.handshakes + other.handshakes,
            self.has_udp or other.has_udp,
        )


def together(parts: Iterable[Open]) -> Open:
    """Return the entries of all *parts*."""
    total = Open()
    for part in parts:
        total = total.plus(part)
    return total


def silence_of(left: int, timeouts: Iterable[int]) -> float:
    """Return the least silence of an entry that expires in *left* seconds, rounded down.

    Its last packet has set one of the *timeouts*.
    """
    shortest = min((timeout for timeout in timeouts if timeout >= left), default=0)
    return max(0, shortest - left - 1)
