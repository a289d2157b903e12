"""Lets checks reach real servers with DR or TUN at the virtual address (``check_vip``).

If a server fails at the VIP but not at its own address, this module finds the cause.
"""

import asyncio
import contextlib
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import islice
from typing import Final, final, override

from lvskeeper.core.health.checker import Checker
from lvskeeper.core.health.pool import Pool
from lvskeeper.core.health.pool_effects import PoolEffect, ProbeFailed, ServerDown
from lvskeeper.core.health.spec import CheckSpec, ForwardingPath, Phase
from lvskeeper.core.health.vip_findings import comparisons, find_cause, is_about_vip
from lvskeeper.core.ipvs.types import DestKey
from lvskeeper.daemon.director.base.component import Director, Job
from lvskeeper.daemon.director.programs.attached_programs import AttachedPrograms
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.kernel.bpf.obstacles import Obstacle, receiving_devices
from lvskeeper.kernel.bpf.vip_check import VipCheckPrograms, give_marks
from lvskeeper.kernel.netlink.tc_codec import INGRESS
from lvskeeper.observe.events import vips as events
from lvskeeper.observe.events.programs import ProgramsBypassed, ProgramsPassed
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problem_kinds import ProblemKind
from lvskeeper.probes.run_once import run_checks

MAX_CONCURRENT_PROBES: Final = 32
"""Most servers that are examined at a time; if many fail together, the rest wait."""
TRIAL_INTERVAL: Final = 2.0
"""Seconds between two tests of whether replies get past another program's filter."""


@final
class VipChecks(AttachedPrograms[VipCheckPrograms]):
    """The programs for the configured checks, and the causes of their failures."""

    PROGRAMS = VipCheckPrograms
    UNAVAILABLE = events.VipChecksUnavailable
    AT_LOOPBACK = False

    def __init__(
        self, director: Director, use_marks: Callable[[Mapping[ForwardingPath, int]], None]
    ) -> None:
        """*use_marks* gets the firewall marks for the packets of checks."""
        super().__init__(director)
        self._use_marks = use_marks
        self._marks: dict[ForwardingPath, int] = {}
        self._proven: tuple[Obstacle, ...] = ()
        """The obstacles that replies are known to get past on their way to the programs."""
        self._hidden: Problem | None = None
        self._failed: asyncio.Queue[tuple[str, DestKey, Checker]] = asyncio.Queue()

    @override
    async def before_table(self, spec: DirectorSpec) -> None:
        """Prepare for the checks of *spec*, which have not started yet."""
        if (need := await self._need_of(spec)) is None:
            self._use_marks({})
            self._hidden = None
            await self._detach_all()
            return
        ways = dict.fromkeys(
            check.way
            for virtual in spec.virtual_servers
            for server in virtual.real_servers
            for check in server.checks
            if check.way is not None
        )
        marks = self._marks = give_marks(ways, self._marks)
        self._on_way_changed()
        await self._attach(lambda programs: programs.fill(marks), need.servers)

    @override
    def jobs(self) -> Iterator[Job]:
        yield from super().jobs()
        yield Job("causes of failed checks", self._explain_failures)
        yield Job("way of checks", self._probe_path, TRIAL_INTERVAL, when=self._director.is_steady)

    @override
    def problems(self) -> Iterator[Problem]:
        yield from super().problems()
        if self._hidden is not None:
            yield self._hidden

    @override
    def _find_optional(self) -> frozenset[int]:
        # A server may route replies from the VIP through another network, so they may arrive at any
        # device.
        return receiving_devices()

    def _unverified_filters(self) -> list[Obstacle]:
        """Return what may hide replies from the programs, so that healthy servers would fail."""
        return [
            obstacle
            for obstacle in self._obstacles
            if obstacle.side == INGRESS and obstacle not in self._proven
        ]

    @override
    def _on_way_changed(self) -> None:
        self._proven = tuple(obstacle for obstacle in self._proven if obstacle in self._obstacles)
        self._use_marks({} if self._unverified_filters() else self._marks)

    async def _probe_path(self) -> None:
        """Use the virtual address again when a server behind each obstacle has answered there."""
        hidden = None
        for obstacle in self._unverified_filters():
            checks = (
                check
                for virtual in self._director.spec.virtual_servers
                for server in virtual.real_servers
                for check in server.checks
                if check.way is not None and obstacle.device in self._ways.get(check.address, ())
            )
            results = await run_checks(list(islice(checks, MAX_CONCURRENT_PROBES)), self._marks)
            if any(result.phase is Phase.DONE for result in results):
                self._proven += (obstacle,)
                self._on_way_changed()
            else:
                text = f"checks go to the servers' own addresses: {obstacle.text}"
                hidden = Problem.headed(
                    ProblemKind.FEATURE_FAILS, text, obstacle.hint, heading=self._object.keyword
                )
        if hidden != self._hidden:
            self._hidden, keyword = hidden, self._object.keyword
            self._emit(
                ProgramsBypassed(keyword, hidden.text, hidden.remedy)
                if hidden
                else ProgramsPassed(keyword)
            )

    @override
    def on_health(
        self, name: str, pool: Pool[DestKey], effects: Sequence[PoolEffect[DestKey]]
    ) -> None:
        """Queue a diagnosis for each server of the virtual server *name* that went down."""
        if self._problem or self._unverified_filters():
            return
        for effect in effects:
            match effect:
                case (
                    ServerDown(key=key, check=check, result=result)
                    | ProbeFailed(key=key, check=check, result=result)
                ) if is_about_vip(check, result):
                    for checker in pool.servers[key].checkers:
                        if checker.spec == check and not checker.up:
                            self._failed.put_nowait((name, key, checker))
                case _:
                    pass

    async def _explain_failures(self) -> None:
        """Wait for failures, and find their causes; the checks go on meanwhile."""
        group = [await self._failed.get()]
        while len(group) < MAX_CONCURRENT_PROBES and not self._failed.empty():
            group.append(self._failed.get_nowait())
        with contextlib.suppress(OSError):  # the failure is still reported, without a cause
            await asyncio.gather(*(self._explain(*failure) for failure in group))

    async def _explain(self, name: str, key: DestKey, checker: Checker) -> None:
        spec, failure, started = checker.spec, checker.last, time.monotonic()
        if failure is None or spec.way is None:
            return
        usual, ping = await run_checks(comparisons(spec), self._marks)
        refused = self._refuses(spec, started - failure.elapsed)
        found = find_cause(spec, failure, usual, ping, refused=refused)
        if found is None or checker.up:
            return
        checker.cause, checker.remedy = found.text, found.remedy(spec.address)
        self._emit(events.VipUnanswered(name, str(key), str(spec), found.text, found.command))

    def _refuses(self, spec: CheckSpec, since: float) -> bool:
        if self._loaded is None or spec.way is None:
            return False
        return self._loaded.refuses(spec.address, spec.way, since)
