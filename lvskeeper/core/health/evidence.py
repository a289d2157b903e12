"""What the checks of a virtual server prove about its quorum, and how recently."""

from collections.abc import Iterable
from math import inf
from typing import Any, NamedTuple, final

from lvskeeper.core.health.spec import Phase
lazy from lvskeeper.core.health.checker import Checker
lazy from lvskeeper.core.health.pool import Pool


@final
class Evidence(NamedTuple):
    """Whether a director can serve a virtual server. Times are monotonic seconds."""

    served: bool
    since: float
    """When *served* last changed."""
    checked: float | None
    """Probes that began at this time or later confirm it; ``None`` if there were none yet."""


def is_served(pool: Pool[Any]) -> bool:
    """Return whether *pool* is served, and no lack of resources here blocks its checks."""
    return pool.is_served and _blocked_at(pool) == -inf


def last_checked(pools: Iterable[Pool[Any]], now: float) -> float | None:
    """Return ``Evidence.checked`` of *pools*, which count as served only if all of them are."""
    pools = list(pools)
    failed = [
        _blocked_at(pool) if pool.is_served else _failing_at(pool, now)
        for pool in pools
        if not is_served(pool)
    ]
    found = max(failed) if failed else min((_serving_at(pool, now) for pool in pools), default=now)
    return None if found == -inf else found


def _blocked_at(pool: Pool[Any]) -> float:
    """Return since when a lack of resources has blocked checks of all servers that are up."""
    found = []
    for server in pool.servers.values():
        if server.up:
            found.append(max(map(_stopped_at, server.checkers), default=-inf))
            if found[-1] == -inf:
                break
    return min(found, default=-inf)


def _stopped_at(checker: Checker) -> float:
    last = checker.last
    if last is None or not last.shortage:
        return -inf
    # A shortage counts only after all retries, like a failure, so a brief one moves no VIP.
    return checker.last_at - last.elapsed if checker.broken > checker.spec.retry else -inf


def _serving_at(pool: Pool[Any], now: float) -> float:
    """Return since when enough servers have passed all their checks."""
    backups = pool.backups_serve
    passed = [
        (
            min((_began(checker, passed=True) for checker in server.checkers), default=now),
            server.weight,
        )
        for server in pool.servers.values()
        if server.up and server.backup is backups
    ]
    missing = 1 if backups else pool.lose_below
    for began, weight in sorted(passed, reverse=True):
        missing -= weight
        if missing <= 0:
            return began
    return -inf


def _failing_at(pool: Pool[Any], now: float) -> float:
    """Return since when all failed servers have failed again; weights of 0 need no check."""
    failed = [
        max(_began(checker, passed=False) for checker in server.checkers)
        for server in pool.servers.values()
        if not server.up
    ]
    return min((began for began in failed if began > -inf), default=-inf if failed else now)


def _began(checker: Checker, *, passed: bool) -> float:
    """Return when the last probe began if its outcome equals *passed*, else minus infinity."""
    last = checker.last
    if last is None or last.phase is Phase.INTERNAL:
        return -inf
    # Some servers never answer, and are up as long as no error comes.
    healthy = checker.up if last.phase is Phase.SILENT else last.ok
    return checker.last_at - last.elapsed if healthy is passed else -inf
