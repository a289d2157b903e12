"""One real server of a pool: its settings, its state, and its checks across a reload."""

from collections.abc import Hashable, Iterable
from math import inf
from typing import final

import msgspec

from lvskeeper.core.health.checker import Checker
from lvskeeper.core.health.spec import CheckSpec


@final
class Server[K: Hashable](msgspec.Struct, frozen=True):
    """A real server of the pool. *key* is the caller's name for it, unique in the pool."""

    key: K
    weight: int = 1
    checks: tuple[CheckSpec, ...] = ()
    backup: bool = False
    waits: bool = False
    """Whether it waits for its first check if it is added beside a server that is up."""


@final
class PoolServer(msgspec.Struct, eq=False, gc=False):
    """A real server with its state, for reading only."""

    configured: int
    """Its weight in the configuration."""
    checkers: tuple[Checker, ...]
    up: bool
    """Whether all its checks are up."""
    weight: int
    """Its weight while it serves, with the changes by its checks."""
    since: float
    """Since when it has been up, or down."""
    backup: bool = False
    served: bool = False
    """Whether it has got clients since it came up; only known if there are backup servers."""
    weighted_since: float = -inf
    """When its weight last rose from 0."""

    @property
    def returned(self) -> float:
        """Since when it has been up with a weight."""
        return max(self.since, self.weighted_since)


def is_tested(checkers: Iterable[Checker]) -> bool:
    """Return whether each check has a result, and repeats no failure. Agents need none."""
    return all(
        checker.spec.agent is not None or (checker.last is not None and not checker.failed)
        for checker in checkers
    )


def unique_checks(checks: tuple[CheckSpec, ...]) -> Iterable[CheckSpec]:
    """Return the first of the *checks* with each target."""
    if len(checks) < 2:
        return checks  # the usual case, and a comparison of targets takes long
    found: dict[CheckSpec, CheckSpec] = {}
    for spec in checks:
        found.setdefault(spec.target, spec)
    return found.values()


def all_up(checkers: Iterable[Checker]) -> bool:
    """Return whether all *checkers* are up."""
    for checker in checkers:  # noqa: SIM110 - all() takes twice as long
        if not checker.up:
            return False
    return True


def continued_checkers(
    checkers: tuple[Checker, ...], before: PoolServer, now: float
) -> tuple[Checker, ...]:
    """Return the checkers after a reload: a check that the server had *before* keeps its state."""
    if [checker.spec for checker in checkers] == [checker.spec for checker in before.checkers]:
        for fresh, old in zip(checkers, before.checkers, strict=True):
            old.follow(fresh.spec, now)
        return before.checkers  # the usual case, and a comparison of targets takes long
    known = {checker.spec.target: checker for checker in before.checkers}
    found = []
    for checker in checkers:
        if (same := known.get(checker.spec.target)) is not None:
            same.follow(checker.spec, now)
            found.append(same)
        else:
            if checker.spec.agent is None:
                checker.prior = before.up
            found.append(checker)
    return tuple(found)
