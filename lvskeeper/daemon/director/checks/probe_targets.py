"""Joins the checks with the same request and timing into one target, even across virtual servers.

A reload changes the targets in slices, while results keep arriving.
"""

from collections.abc import Mapping
from collections.abc import Set as AbstractSet
from typing import Final, final

import msgspec

from lvskeeper.core.health.checker import Checker
from lvskeeper.core.health.pool import Pool
from lvskeeper.core.health.spec import CheckSpec
from lvskeeper.core.ipvs.types import DestKey
from lvskeeper.daemon.runtime.time_slice import TimeSlice

STEPS: Final = 64
"""Checks that a reload handles between two readings of the clock."""


@final
class Member(msgspec.Struct, eq=False, gc=False):
    """One of the checks that share a target."""

    name: str
    """Name of the virtual server."""
    key: DestKey
    """The real server."""
    pool: Pool[DestKey]
    checker: Checker
    age: int
    """Number of the reload that *pool* belongs to."""


@final
class Target(msgspec.Struct, eq=False):
    """One target, which is probed once for all its checks."""

    spec: CheckSpec
    members: list[Member]
    age: int
    """Number of the last reload that contains it."""
    probe: Probe | None = None
    """The running probe."""


@final
class Probe(msgspec.Struct, eq=False):
    """One probe, and the checks that get its result."""

    target: Target
    members: list[Member]
    age: int
    """Number of the last reload that contained its target when it started."""


@final
class ProbeTargets:
    """The targets of all virtual servers."""

    def __init__(self) -> None:
        self.pools: Mapping[str, Pool[DestKey]] = {}
        self.by_spec: Final[dict[CheckSpec, Target]] = {}
        self.age = 0
        """Number of the last reload."""

    async def remove_checks(self, same: AbstractSet[str]) -> dict[Target, None]:
        """Remove the checks of all but the *same* virtual servers; return the changed targets."""
        changed: dict[Target, None] = {}
        time_slice = TimeSlice()
        for number, target in enumerate(list(self.by_spec.values())):
            members = [member for member in target.members if member.name in same]
            if len(members) < len(target.members):
                target.members = members
                changed[target] = None
            target.age = self.age
            if number % STEPS == 0:
                await time_slice.yield_if_used()
        return changed

    async def add_checks(
        self,
        before: Mapping[str, Pool[DestKey]],
        same: AbstractSet[str],
        changed: dict[Target, None],
    ) -> tuple[list[Checker], list[CheckSpec]]:
        """Add the checks of all but the *same* virtual servers to their targets.

        The targets are added to *changed*. Returns the checks that are new since *before*, and
        all checks of files.
        """
        fresh: list[Checker] = []
        files: list[CheckSpec] = []
        time_slice = TimeSlice()
        for name, pool in self.pools.items():
            old = before.get(name)
            for number, (key, checker) in enumerate(pool.checkers):
                if number % STEPS == 0:
                    await time_slice.yield_if_used()
                if checker.spec.file is not None:
                    files.append(checker.spec)
                if name in same:
                    continue
                changed[self._join(Member(name, key, pool, checker, self.age))] = None
                # Several reloads in a row must not postpone the first probe again and again.
                if checker.fresh and (old is None or not old.has(key, checker)):
                    fresh.append(checker)
        return fresh, files

    def renew(self, member: Member) -> bool:
        """Update *member*, which is from before a reload; return whether its check still exists."""
        pool = self.pools.get(member.name)
        if pool is None or not pool.has(member.key, member.checker):
            return False
        member.pool, member.age = pool, self.age
        return True

    def _join(self, member: Member) -> Target:
        """Add *member* to the checks of its target, and return the target."""
        key = member.checker.spec.request
        target = self.by_spec.get(key)
        if target is None:
            target = self.by_spec[key] = Target(key, [member], self.age)
        else:
            target.members.append(member)
        return target
