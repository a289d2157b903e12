"""The budget of connections to a real server.

Servers limit the connections from one address, and a director that exceeds such a limit fails its
checks. The scheduled checks always run, and have their part of the budget set aside. All probes
and all early checks must fit in the rest.
"""

from collections import Counter
from collections.abc import Iterable, Mapping
from math import ceil, inf
from typing import Final, NamedTuple, final

from lvskeeper.core.health.spec import KEPT_SYN_INTERVAL, CheckSpec

WINDOW: Final = 30.0
"""Seconds for which a connection counts."""
STRICT_LIMIT: Final = 5
"""Connections in the window that ``ufw limit`` admits. If the checks keep to it, so does all."""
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


class Scope(NamedTuple):
    """What one budget of a server is for."""

    port: int
    """0 stands for all ports with rare checks."""
    scheduled: int
    """The most connections that their checks open in the window while they pass."""


def scopes_of(checks: Iterable[CheckSpec]) -> Mapping[int, Scope]:
    """Return the scope of each port, given all *checks* that connect to one server.

    ufw counts the connections to all limited ports together. So the ports share their budget, as
    far as their checks would pass that.
    """
    counts = Counter[int]()
    for check in {check.request for check in checks}:
        counts[check.port] += _connections(check)
    rare = {port: count for port, count in counts.items() if count <= STRICT_LIMIT}
    shared = Scope(0, sum(rare.values()))
    return {
        port: shared if port in rare and shared.scheduled <= STRICT_LIMIT else Scope(port, count)
        for port, count in counts.items()
    }


def _connections(check: CheckSpec) -> int:
    if not check.reconnect_interval:
        return (int(WINDOW // check.delay_loop) + 1) * max(1, len(check.urls))
    # A new connection may follow the last SYN at any time.
    pause = max(check.delay_loop, min(check.reconnect_interval, KEPT_SYN_INTERVAL))
    return int(WINDOW // pause) + 1 + (pause > check.delay_loop)


@final
class Budget:
    """The connections that one :class:`Scope` has got beside its scheduled checks."""

    __slots__ = ("_needless_until", "_spent", "scheduled")

    def __init__(self) -> None:
        self.scheduled = 0
        """As in its scope; the owner keeps it up to date."""
        self._spent: list[float] = []
        self._needless_until = -inf

    @property
    def is_strict(self) -> bool:
        """Whether the server may have the strict limit."""
        return self.scheduled <= STRICT_LIMIT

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

    def left_for_clients(self, now: float) -> int:
        """Return how many probes clients may start now, of a server that answers them."""
        used = ceil(max(0.0, self._needless_until - now) / NEEDLESS_INTERVAL)
        return min(NEEDLESS_BURST - used, self._left(now))

    def was_wasted(self, now: float) -> bool:
        """Return whether clients have started a needless probe in the window."""
        return now - self._needless_until < WINDOW

    def pause(self, lasted: float) -> float:
        """Return the seconds until the next attempt at a server that has failed for *lasted*."""
        pause = max(_STRICT_PAUSE, lasted) if self.is_strict else max(_PAUSE, lasted / 4)
        return min(pause, MAX_PAUSE)
