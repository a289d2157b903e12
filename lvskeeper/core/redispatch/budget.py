"""The budget of connections to a real server.

Servers limit the connections from one address, and a director that exceeds such a limit fails its
checks. The scheduled checks always run, and have their part of the budget set aside. All probes
and all early checks must fit in the rest.
"""

from collections.abc import Collection, Iterable, Mapping
from math import ceil, inf
from typing import Final, NamedTuple, final

from lvskeeper.core.health.spec import KEPT_SYN_INTERVAL, CheckSpec

WINDOW: Final = 30.0
"""Seconds for which a connection counts."""
STRICT_LIMIT: Final = 5
"""Connections in the window that ``ufw limit`` admits. If the checks keep to it, so does all."""
RESERVE: Final = 30
"""Connections in the window beside the checks, if the checks show that there is no such limit."""

FALSE_ALARM_INTERVAL: Final = 2.5
"""Seconds. Clients raise one false alarm in this time, so half of the reserve stays."""
MAX_FALSE_ALARMS: Final = 3
"""False alarms that may follow each other sooner."""

MAX_PAUSE: Final = 15.0
"""Seconds between two attempts to get a server back."""
_PAUSE: Final = 0.5
_STRICT_PAUSE: Final = 1.5
"""Seconds. A trial begins only after the waiting clients have repeated their SYN."""


class Scope(NamedTuple):
    """What one budget of a server is for."""

    port: int
    """0 stands for all ports with rare checks."""
    is_strict: bool = True
    """Whether its checks would pass the strict limit, so that the server may have it."""
    size: int = STRICT_LIMIT
    """Connections in the window beside the checks."""

    @property
    def counts_syns(self) -> bool:
        """Whether a second SYN of a probe could make a check exceed the limit."""
        return self.size < STRICT_LIMIT


def scopes_of(checks: Iterable[CheckSpec]) -> Mapping[int, Scope]:
    """Return the scope of each port, given all *checks* that may connect to one server.

    ufw counts the connections to all limited ports together. So the ports with rare checks share
    their budget, if their checks would pass that. Ports without checks then have the entry 0.
    """
    by_port: dict[int, list[CheckSpec]] = {}
    for check in {check.request for check in checks}:
        by_port.setdefault(check.port, []).append(check)
    scopes = {port: _scope(port, own) for port, own in by_port.items()}
    strict = [port for port, scope in scopes.items() if scope.is_strict]
    shared = _scope(0, [check for port in strict for check in by_port[port]])
    if strict and shared.is_strict:
        scopes |= dict.fromkeys((0, *strict), shared)
    return scopes


def is_frequent(interval: float) -> bool:
    """Return whether connections at this *interval* reach the strict limit on their own."""
    return interval * STRICT_LIMIT <= WINDOW


def _scope(port: int, checks: Collection[CheckSpec]) -> Scope:
    paces = list(map(_pace, checks))
    scheduled = sum(ceil(WINDOW / pause) * connections for pause, connections in paces)
    if scheduled > STRICT_LIMIT or any(is_frequent(pause) for pause, _ in paces):
        return Scope(port, is_strict=False, size=RESERVE)
    # Without retries, the second probe after a start still needs one connection.
    retries = max([1, *(check.retry for check in checks)])
    return Scope(port, size=max(0, STRICT_LIMIT - scheduled - retries))


def _pace(check: CheckSpec) -> tuple[float, int]:
    """Return the seconds between the new connections of *check*, and their number each time."""
    # A server may close idle connections. Rare checks would pass the limit even so.
    if check.reconnect_interval and is_frequent(check.delay_loop):
        return max(check.delay_loop, min(check.reconnect_interval, KEPT_SYN_INTERVAL)), 1
    return check.delay_loop, max(1, len(check.urls))


@final
class Budget:
    """The connections that one :class:`Scope` has got beside its scheduled checks."""

    __slots__ = ("_quiet_until", "_reconnected", "_spent", "scope")

    def __init__(self, scope: Scope) -> None:
        self.scope = scope
        """A reload may replace it."""
        self._spent: list[float] = []
        self._quiet_until = self._reconnected = -inf

    def spend(self, count: int, now: float) -> bool:
        """Note *count* connections if they fit, and return whether they do."""
        if count > self._left(now):
            return False
        self._spent += [now] * count
        return True

    def has_spare(self, now: float) -> bool:
        """Return whether a routine probe would leave enough for a failure."""
        return self._left(now) > 2 * self.scope.size // 3

    def is_in_use(self, now: float) -> bool:
        """Return whether a connection still counts."""
        return self._left(now) < self.scope.size

    def _left(self, now: float) -> int:
        self._spent = [at for at in self._spent if now - at <= WINDOW]
        return self.scope.size - len(self._spent)

    def admits_reconnect(self, now: float) -> bool:
        """Return whether a client may make kept connections give way to new ones, and note that."""
        if admits := now - self._reconnected > WINDOW:
            self._reconnected = now
        return admits

    def on_false_alarm(self, now: float) -> None:
        """Note that clients have failed at a server that was well, or silent only for a while."""
        self._quiet_until = max(self._quiet_until, now) + FALSE_ALARM_INTERVAL

    def left_for_clients(self, now: float) -> int:
        """Return how many probes clients may start now, of a server that answers them."""
        used = ceil(max(0.0, self._quiet_until - now) / FALSE_ALARM_INTERVAL)
        return min(MAX_FALSE_ALARMS - used, self._left(now))

    def had_false_alarm(self, now: float) -> bool:
        """Return whether there was a false alarm in the window."""
        return now - self._quiet_until < WINDOW

    def pause(self, lasted: float) -> float:
        """Return the seconds until the next attempt at a server that has failed for *lasted*."""
        pause = max(_STRICT_PAUSE, lasted) if self.scope.is_strict else max(_PAUSE, lasted / 4)
        return min(pause, MAX_PAUSE)
