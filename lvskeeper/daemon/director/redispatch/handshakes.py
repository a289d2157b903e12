"""Reacts to the handshakes of clients that fail, without waiting for the check interval.

A refusal starts a probe of its server. With ``wlc`` that server has the fewest connections, and
would get nearly all new ones until its next check. A client alone cannot make a suspect of a
server that answers its probes. With ``redispatch``, an unanswered SYN starts one too, and
its client is moved.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from operator import attrgetter
from typing import Final, final, override

from lvskeeper.core.health.pool import Pool
from lvskeeper.core.health.pool_effects import PoolEffect
from lvskeeper.core.health.spec import ForwardingPath
from lvskeeper.core.ipvs.types import DestKey
from lvskeeper.core.redispatch.budget import Budget
from lvskeeper.core.redispatch.rules import TABLE, Table, Watched
from lvskeeper.core.redispatch.weights import Doubt, Refusing
from lvskeeper.daemon.director.base.component import Component, Director, Job
from lvskeeper.daemon.director.checks.health_loop import HealthLoop
from lvskeeper.daemon.director.redispatch.probing import Probing
from lvskeeper.daemon.director.redispatch.redispatcher import Redispatcher
from lvskeeper.daemon.director.redispatch.target_index import TargetIndex
from lvskeeper.daemon.director.services.virtual_servers import VirtualServers
from lvskeeper.daemon.specs.director import DirectorSpec, VirtualServerSpec
from lvskeeper.errors import OperatorError, for_operator
from lvskeeper.kernel.nft.refusals import RefusalWatch
from lvskeeper.kernel.nft.small_table import SmallTable
from lvskeeper.kernel.system.sysctls import RESCHEDULES, read_number
from lvskeeper.units import Address

POLL_INTERVAL: Final = 0.1
"""Seconds between two readings of the unanswered SYNs."""


@final
class Handshakes(Component):
    """Keeps the table that watches handshakes, and passes on what it finds.

    If the kernel cannot have that table, each server is checked at its interval. That is a problem
    only where ``redispatch`` is written.
    """

    def __init__(
        self,
        director: Director,
        virtual_servers: VirtualServers,
        health: HealthLoop,
        flush: Callable[[], Awaitable[None]],
    ) -> None:
        """*flush* applies the changes of *virtual_servers* to the kernel."""
        super().__init__(director)
        self.on_failed_client: Callable[[DestKey], None] = lambda _: None
        """Learns of each server that has refused a client."""
        self._health = health
        self._probing = Probing(director, virtual_servers, health)
        self._redispatcher = Redispatcher(director.emit, virtual_servers, self._probing, flush)
        self._table = SmallTable(TABLE, "watch the handshakes of clients")
        self._watched = Watched()
        self._watch: RefusalWatch | None = None

    def use_marks(self, marks: Mapping[ForwardingPath, int]) -> None:
        """Use *marks* for the checks and probes that reach real servers at the virtual address."""
        self._health.use_marks(marks)
        self._probing.use_marks(marks)

    def on_doubts(self, doubt: Doubt, servers: Refusing) -> None:
        """Make suspects of the *servers*; they replace the earlier ones with this *doubt*."""
        self._probing.on_doubts(doubt, servers)

    def budget(self, port: DestKey) -> Budget:
        """Return the budget of connections to *port*."""
        return self._probing.suspects.budget_of(port)

    @override
    async def after_table(self, spec: DirectorSpec) -> None:
        native = self._director.client.traits.native_fullnat
        if native:
            await self._follow(spec, lambda _: False)
            return
        # The default changes no sysctl, and does not endanger what works without it.
        if read_number(RESCHEDULES.name) != 0 and any(
            virtual.moves_clients and not virtual.redispatch for virtual in spec.virtual_servers
        ):
            with contextlib.suppress(OperatorError):
                if await self._follow(spec, attrgetter("moves_clients")):
                    return
        await self._follow(spec, attrgetter("redispatch"))

    async def _follow(
        self, spec: DirectorSpec, moves: Callable[[VirtualServerSpec], object]
    ) -> bool:
        """Watch *spec*, with ``redispatch`` where *moves* says so; return whether that works."""
        index = await asyncio.to_thread(TargetIndex, spec, moves)
        try:
            await self._watch_for(index.watched)
        except (OperatorError, OSError) as failure:
            await self._stop_watching()
            await self._redispatcher.follow(TargetIndex(spec, lambda _: False))
            if index.is_demanded:
                error = for_operator(failure)
                message = f"`redispatch` does not work: {error.message}"
                raise OperatorError(message, status=error.status, hint=error.hint) from failure
            return False
        await self._redispatcher.follow(index)
        return True

    async def _watch_for(self, watched: Watched) -> None:
        if self._watch is None and (watched.reporting or watched.paths):
            self._watch = RefusalWatch(self._on_refusal, self._probing.on_syn)
            asyncio.get_running_loop().add_reader(self._watch, self._watch.drain)
        if watched != self._watched:
            await asyncio.to_thread(self._write, watched)

    def _write(self, watched: Watched) -> None:
        table = Table(watched)
        edit = table.changes_from(Table(self._watched)) if watched.paths else None
        self._watched = watched  # also after a failure, so that the next write is not skipped
        self._table.write(table.text(), edit)

    def _on_refusal(self, address: Address, port: int) -> None:
        self._probing.on_refusal(DestKey(address, port))
        self.on_failed_client(DestKey(address, port))

    @override
    def jobs(self) -> Iterator[Job]:
        update, probing = self._redispatcher.update, self._probing
        yield Job("waiting clients", update, POLL_INTERVAL, wait=probing.is_needed.wait)
        # The pause joins the news of many servers that fail together.
        yield Job("suspects", update, share=1.0, longest=POLL_INTERVAL, wait=probing.news.wait)

    @override
    def on_health(
        self, name: str, pool: Pool[DestKey], effects: Sequence[PoolEffect[DestKey]]
    ) -> None:
        self._probing.on_health(name, effects)

    @override
    async def check_tables(self) -> None:
        await asyncio.to_thread(self._table.restore)

    async def _stop_watching(self) -> None:
        if self._watch is not None:
            asyncio.get_running_loop().remove_reader(self._watch)
            self._watch.close()
            self._watch = None
        if self._watched != Watched():
            with contextlib.suppress(OperatorError):  # a kernel without nftables has no table
                await asyncio.to_thread(self._write, Watched())

    @override
    async def close(self) -> None:
        await self._redispatcher.close()
        await self._probing.close()
        await self._stop_watching()
