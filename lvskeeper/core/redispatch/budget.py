"""The budget of connections to one port of a real server.

Servers limit the connections from one address, and a director that exceeds such a limit fails its
checks. The scheduled checks always run, and have their part of the budget set aside. All probes
and all early checks must fit in the rest.
"""

from collections.abc import Iterable
from math import ceil, inf
from typing import Final, final

from lvskeeper.core.health.spec import CheckSpec

WINDOW: Final = 30.0
"""Seconds for which a connection counts."""
STRICT_LIMIT: Final = 5
"""Connections in the window that ``ufw limit`` admits. If the checks stay below it, so does all."""
RESERVE: Final = 30
"""Connections in the window beside the checks, if the checks show that there is no such limit."""

NEEDLESS_INTERVAL: Final = 2.5
"""Seconds. Clients start one needless probe in this time, so half of the reserve stays."""
NEEDLESS_BURST: Final = 3
"""Needless probes that may follow each other sooner."""

MAX_PAUSE: Final = 15.0
"""Seconds between two attempts to get a server back."""
_PAUSE: Final = 0.5
_STRICT_PAUSE: Final = 1.5
"""Seconds. A trial begins only after the waiting clients have repeated their SYN."""


def scheduled_connections(checks: Iterable[CheckSpec]) -> int:
    """Return the most connections that *checks* open in the window while they pass.

    It includes the second probe after a start, which comes early.
    """
    return sum(
        (ceil(WINDOW / check.delay_loop) + 1) * max(1, len(check.urls))
        for check in {check.request for check in checks}
    )


@final
class Budget:
    """The connections that one port has got beside its scheduled checks."""

    __slots__ = ("_needless_until", "_spent", "scheduled")

    def __init__(self) -> None:
        self.scheduled = 0
        """The :func:`scheduled_connections` of its checks; the owner keeps it up to date."""
        self._spent: list[float] = []
        self._needless_until = -inf

    @property
    def is_strict(self) -> bool:
        """Whether the server may have the strict limit."""
        return self.scheduled < STRICT_LIMIT

    def spend(self, count: int, now: float) -> bool:
        """Note *count* connections if they fit, and return whether they do."""
        if count > self._left(now):
            return False
        self._spent += [now] * count
        return True

    def _left(self, now: float) -> int:
        self._spent = [at for at in self._spent if now - at <= WINDOW]
        return (STRICT_LIMIT - self.scheduled if self.is_strict else RESERVE) - len(self._spent)

    def on_needless_probe(self, now: float) -> None:
        """Note that the server has answered a probe that a client started."""
        self._needless_until = max(self._needless_until, now) + NEEDLESS_INTERVAL

    def admits_client(self, now: float) -> bool:
        """Return whether a client may start a probe of a server that has answered so far."""
        ahead = self._needless_until - now
        return ahead <= (NEEDLESS_BURST - 1) * NEEDLESS_INTERVAL and self._left(now) > 0

    def pause(self, lasted: float) -> float:
        """Return the seconds until the next attempt at a server that has failed for *lasted*."""
        pause = max(_STRICT_PAUSE, lasted) if self.is_strict else max(_PAUSE, lasted / 4)
        return min(pause, MAX_PAUSE)
