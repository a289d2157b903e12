"""Programs that each connection must pass; see :mod:`lvskeeper.core.fullnat.handshakes`."""

import asyncio
import time
from collections.abc import Iterator, Mapping
from typing import ClassVar, Final, NamedTuple, final, override

from lvskeeper.core.fullnat.handshakes import FAILED, FAMILIES, PASSED, Bypasses, Proof, table_text
from lvskeeper.core.ipvs.types import DestKey
from lvskeeper.daemon.director.base.component import Director, Job
from lvskeeper.daemon.director.programs.attached_programs import SHARE, AttachedPrograms
from lvskeeper.kernel.bpf.program_set import ProgramSet
from lvskeeper.kernel.nft.dumps import TableReader
from lvskeeper.kernel.nft.small_table import SmallTable
from lvskeeper.kernel_names import numbered
from lvskeeper.observe.events import programs as events
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problem_kinds import ProblemKind
from lvskeeper.observe.status.text_table import in_words
from lvskeeper.units import Address

POLL_INTERVAL: Final = 1.0
MAX_POLL_INTERVAL: Final = 2.0
"""Longest time between two polls, in seconds, when thousands of servers make them slow."""


@final
class Cause(NamedTuple):
    """Why packets miss the programs, and what to do."""

    text: str
    hint: str


_OTHER_WAY: Final = Cause(
    "their packets use other devices than the route to the server names",
    "Look for policy routing, IPsec, or replies that arrive elsewhere; `lvskeeper trace` shows it.",
)


class ProvenPrograms[P: ProgramSet](AttachedPrograms[P]):
    """Counts the handshakes of real servers, and reports those that miss the programs."""

    PROOF: ClassVar[Proof]
    LOSS: ClassVar[str]
    """The consequence of missing the programs, worded to follow "connections to SERVER"."""

    def __init__(self, director: Director) -> None:
        super().__init__(director)
        self._table = SmallTable(self.PROOF.table, f"count handshakes for {self._object.keyword}")
        self._counted: Mapping[DestKey, bool] = {}
        self._lips: frozenset[Address] = frozenset()
        self._bypasses = Bypasses()
        self._failing: dict[DestKey, Cause] = {}
        """The cause for each server."""

    @override
    def jobs(self) -> Iterator[Job]:
        yield from super().jobs()
        name = f"handshakes of {self._object.keyword}"
        yield Job(
            name, self._poll, POLL_INTERVAL, SHARE, MAX_POLL_INTERVAL, when=self._director.is_steady
        )

    @override
    async def check_tables(self) -> None:
        await asyncio.to_thread(self._table.restore)

    @override
    def problems(self) -> Iterator[Problem]:
        yield from super().problems()
        yield from self._failures()

    @override
    async def remove(self) -> None:
        await self._count({})
        await super().remove()

    @override
    async def close(self) -> None:
        """Also remove the counting table: the next version's programs may not stamp packets."""
        await super().close()
        await self._count({})

    @override
    def _on_way_changed(self) -> None:
        self._bypasses.on_repair()

    def _foreseen(self) -> dict[DestKey, Cause]:
        """Return the servers that are known to fail even before a client has tried them."""
        return {}

    async def _count(
        self, servers: Mapping[DestKey, bool], lips: frozenset[Address] = frozenset()
    ) -> None:
        """Count the handshakes of *servers* from now on."""
        if (servers, lips) != (self._counted, self._lips):
            text = await asyncio.to_thread(table_text, self.PROOF, servers, lips) if servers else ""
            await asyncio.to_thread(self._table.write, text)
            self._counted, self._lips, self._bypasses = servers, lips, Bypasses()

    async def _poll(self) -> None:
        if self._counted:
            self._bypasses.on_counts(*await asyncio.to_thread(self._read), time.monotonic())
        self._evaluate()

    def _evaluate(self) -> None:
        before = set(self._failures())
        self._failing = {key: self._cause(key) for key in self._bypasses.servers} | self._foreseen()
        for failure in set(self._failures()) - before:
            self._emit(events.ProgramsBypassed(self._object.keyword, failure.text, failure.remedy))
        if before and not self._failing:
            self._emit(events.ProgramsPassed(self._object.keyword))

    def _read(self) -> tuple[dict[DestKey, int], dict[DestKey, int]]:
        with TableReader(numbered(self.PROOF.table)) as table:
            failed = _counts(table, FAILED)
            return failed, _counts(table, PASSED) if failed or self._failing else {}

    def _cause(self, server: DestKey) -> Cause:
        if self._problem is not None:
            return Cause(self._problem.message, self._problem.hint)
        ways = self._ways.get(server.address, frozenset())
        found = (obstacle for obstacle in self._obstacles if obstacle.device in ways)
        return next(
            (Cause(first.text, first.hint) for first in found),
            _OTHER_WAY,
        )

    def _failures(self) -> Iterator[Problem]:
        for cause in dict.fromkeys(self._failing.values()):
            servers = sorted(str(key) for key, found in self._failing.items() if found == cause)
            text = f"connections to {in_words(servers)} {self.LOSS}: {cause.text}"
            yield Problem.headed(
                ProblemKind.FEATURE_FAILS, text, cause.hint, heading=self._object.keyword
            )


def _counts(table: TableReader, name: str) -> dict[DestKey, int]:
    return {
        DestKey(Address(found.key[:size]), int.from_bytes(found.key[size:][:2])): found.packets
        for size in FAMILIES
        for found in table.elements(f"{name}{size}")
    }
