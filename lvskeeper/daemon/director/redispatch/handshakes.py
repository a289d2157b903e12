"""Reacts to the handshakes of clients that fail, without waiting for the check interval.

A refusal starts a probe of its server. With ``wlc`` that server has the fewest connections, and
would get nearly all new ones until its next check. A client alone cannot make a suspect of a
server that answers its probes. With ``redispatch``, an unanswered SYN starts one too, and
its client is moved.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from typing import Final, final, override

from lvskeeper.core.health.pool import Pool
from lvskeeper.core.health.pool_effects import PoolEffect
from lvskeeper.core.health.spec import ForwardingPath
from lvskeeper.core.ipvs.types import DestKey
from lvskeeper.core.redispatch.rules import TABLE, Table, Watched
from lvskeeper.core.redispatch.weights import Refusing
from lvskeeper.daemon.director.base.component import Component, Director, Job
from lvskeeper.daemon.director.checks.health_loop import HealthLoop
from lvskeeper.daemon.director.redispatch.probing import Probing
from lvskeeper.daemon.director.redispatch.redispatcher import Redispatcher
from lvskeeper.daemon.director.redispatch.target_index import TargetIndex
from lvskeeper.daemon.director.services.virtual_servers import VirtualServers
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.errors import OperatorError, for_operator
from lvskeeper.kernel.nft.refusals import RefusalWatch
from lvskeeper.kernel.nft.small_table import SmallTable
from lvskeeper.units import Address

POLL_INTERVAL: Final = 0.1
"""Seconds between two readings of the unanswered SYNs."""


@final
class Handshakes(Component):
    """Keeps the table that watches handshakes, and passes on what it finds.

    If the kernel cannot have that table, each server is checked at its interval. That is a problem
    only for a configuration with ``redispatch``.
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

    def on_refused_lips(self, servers: Refusing) -> None:
        """Make suspects of the *servers*, which refuse the LIPs."""
        self._probing.on_refused_lips(servers)

    @override
    async def after_table(self, spec: DirectorSpec) -> None:
        native = self._director.client.traits.native_fullnat
        index = await asyncio.to_thread(TargetIndex, spec, redispatch=not native)
        try:
            await self._watch_for(index.watched)
        except (OperatorError, OSError) as failure:
            await self._stop_watching()
            await self._redispatcher.follow(TargetIndex(DirectorSpec()))
            if index.by_target:
                error = for_operator(failure)
                message = f"`redispatch` does not work: {error.message}"
                raise OperatorError(message, status=error.status, hint=error.hint) from failure
        else:
            await self._redispatcher.follow(index)

    async def _watch_for(self, watched: Watched) -> None:
        if self._watch is None and watched.reporting:
            self._watch = RefusalWatch(self._on_refusal)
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
