"""Copies connections to the peer with conntrackd.

If conntrackd fails, the director continues to serve; only a fail-over would then lose connections.
"""

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator
from math import inf
from typing import Final, final, override

from msgspec.structs import replace

from lvskeeper.core.ipvs.dialect import Traits
from lvskeeper.core.sync.effects import Effect, News, Step, Task
from lvskeeper.core.sync.exchange import NO_SYNC, Reading
from lvskeeper.core.sync.role import SyncRole
from lvskeeper.core.sync.transfer.conntrackd import Mode, Request
from lvskeeper.daemon.director.base.component import Component, Director, Job
from lvskeeper.daemon.director.sync.check_sources import check_sources
from lvskeeper.daemon.director.sync.conntrackd_process import ConntrackdProcess
from lvskeeper.daemon.director.sync.listeners import ClientTraffic, CopyEvents
from lvskeeper.daemon.director.sync.sync_status import SyncStatus
from lvskeeper.daemon.director.sync.tracked_connections import copies_of_peer, walk_entries
from lvskeeper.daemon.director.sync.young_connections import YoungConnections
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.errors import OperatorError, for_operator
from lvskeeper.kernel.conntrack import conntrackd as kernel
from lvskeeper.kernel.conntrack.beacon import Beacon
from lvskeeper.kernel.conntrack.sentinel import Sentinel
from lvskeeper.kernel.conntrack.table_size import entries
from lvskeeper.kernel.conntrack.tcp_states import finish_handshakes

POLL_INTERVAL: Final = 1.0
READ_TIMEOUT: Final = 1.0
"""Seconds for a walk through the kernel's table that the start of conntrackd waits for."""


@final
class ConntrackSync(Component):
    """Gives the :class:`~lvskeeper.core.sync.exchange.Exchange` its inputs, and applies effects."""

    def __init__(
        self,
        director: Director,
        process: ConntrackdProcess,
        young: YoungConnections,
        status: SyncStatus,
    ) -> None:
        super().__init__(director)
        self.exchange: Final = status.exchange
        self._process, self._young, self._status = process, young, status
        self._traffic, self._events = ClientTraffic(), CopyEvents()
        self._sentinel, self._beacon = Sentinel(), Beacon()
        self._polling = asyncio.Lock()
        self._due = {task: asyncio.Event() for task in Task}
        self._applied = DirectorSpec()
        self._must_switch = self._reloaded = False
        """What the next poll has to follow; a reload does not wait for conntrackd."""

    @override
    def works_with(self, kernel: Traits | None) -> bool:
        return True

    @override
    async def after_table(self, spec: DirectorSpec) -> None:
        # Even without state sync, stop a conntrackd that an earlier IPVS process left.
        if spec.state_sync is None or spec.state_sync != self._applied.state_sync:
            self._must_switch = True
            self.begin(Task.POLL)
        self._applied, self._reloaded = spec, True
        self.exchange.on_services(has_any=bool(spec.virtual_servers))
        self._process.retry_at_once()

    @override
    def jobs(self) -> Iterator[Job]:
        yield Job(Task.POLL.value, self.poll, wait=self._wait_for_poll)

    def job(
        self, task: Task, work: Callable[[], Awaitable[None]], every: float, share: float = inf
    ) -> Job:
        """Return the job that does the *work* of *task*; after a failure, the task stays due."""

        async def run() -> None:
            self._due[task].clear()
            try:
                await work()
            except BaseException:
                self.begin(task)
                raise

        return Job(task.value, run, every, share, wait=self._due[task].wait)

    async def _wait_for_poll(self) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(POLL_INTERVAL):
                await self._due[Task.POLL].wait()
        self._due[Task.POLL].clear()

    @override
    async def remove(self) -> None:
        """Stop lvskeeper's conntrackd; an external one keeps running."""
        async with self._polling:
            self._applied = DirectorSpec()
            await self._switch()

    @override
    async def close(self) -> None:
        self.exchange.stop_search()
        self._sentinel.remove()
        self._beacon.close()
        self._events.follow(written=False, deleted=False)
        await self._traffic.stop()

    # -- inputs

    def follow_role(self, role: SyncRole) -> None:
        """Process a report of VRRP."""
        for effect in self.exchange.on_role(role, time.monotonic()):
            self.begin(effect)
        self._listen()

    async def handle(self, event: Callable[[float], Iterable[Effect]]) -> None:
        """Apply the effects of an *event* between two polls."""
        async with self._polling, self._noting_failure():
            await self._apply(event(time.monotonic()))

    @contextlib.asynccontextmanager
    async def _noting_failure(self) -> AsyncIterator[None]:
        began = time.monotonic()
        try:
            yield
        except (OperatorError, OSError) as error:
            self._process.lose(for_operator(error), began)
            await self._apply(self.exchange.on_lost(time.monotonic()))

    async def poll(self) -> None:
        """Read, and apply. A failure of conntrackd is reported once, and retried after a pause."""
        async with self._polling:
            exchange, process = self.exchange, self._process
            process.reap()
            if self._must_switch:
                await self._switch()
            if exchange.spec is NO_SYNC:
                return
            now = time.monotonic()
            async with self._noting_failure():
                await self._apply(exchange.begin_poll(now, may_start=now >= process.next_try))
                if exchange.is_running:
                    await self._apply(exchange.on_reading(await self._read(), now))
                    await self._apply(exchange.end_poll(now, was_flushed=self._was_flushed()))
            process.shorten_log()
            self._status.update(now)
            if exchange.needs_beacon:
                self._beacon.place()
            elif self._beacon.placed:
                self._beacon.take()
            if not (exchange.awaits_client and self._traffic.spec is self._applied):
                await self._traffic.stop()
            self._listen()

    async def _switch(self) -> None:
        self._must_switch, spec = False, self._applied.state_sync
        await self._process.switch_to(spec)
        await self._apply(self.exchange.on_spec(spec))
        await self.close()

    def _listen(self) -> None:
        exchange = self.exchange
        self._events.follow(written=exchange.watches_clients, deleted=exchange.peer_may_serve)
        if exchange.awaits_client:
            self._traffic.start(self._applied)

    async def _read(self) -> Reading:
        beacon = self._beacon.take() if self.exchange.gets_beacon else None
        figures = await self._process.control.figures()
        if self._beacon.placed:  # it is no connection
            figures = replace(figures, own=figures.own - 1)
        return Reading(
            figures,
            entries(),
            kernel.shortest_timeout(),
            beacon,
            has_new_sources=self._reloaded and await self._find_sources(),
            has_client=self._traffic.has_arrived(),
            has_written_copies=self._events.take_written(self._applied),
            has_deleted_copies=self._events.take_deleted(),
        )

    async def _find_sources(self) -> bool:
        """Update the source addresses of checks; return whether they have changed."""
        before, self._reloaded = self._process.left_out, False
        self._process.left_out = await asyncio.to_thread(check_sources, self._applied)
        return self._process.left_out != before

    def _was_flushed(self) -> bool:
        if self.exchange.mode is Mode.BACKUP:
            return self._sentinel.was_flushed()
        self._sentinel.remove()
        return False

    # -- effects

    def begin(self, effect: Task | News) -> None:
        """Apply an effect that nothing waits for."""
        if isinstance(effect, Task):
            self._due[effect].set()
        elif effect is News.LOST_INSTANCE:
            self._young.follow_loss()
        else:
            self._status.report_news(effect)
            if effect is News.TOOK_OVER:
                self._young.resume()

    async def _apply(self, effects: Iterable[Effect]) -> None:
        for effect in effects:
            if isinstance(effect, Request):
                await self._process.control.query(effect)
            elif isinstance(effect, Step):
                await self._take_step(effect)
            else:
                self.begin(effect)

    async def _take_step(self, step: Step) -> None:
        exchange, young, until = self.exchange, self._young, time.monotonic() + READ_TIMEOUT
        match step:
            case Step.START:
                await self._find_sources()
                figures = await self._process.start(exchange.spec, mode := exchange.wanted_mode)
                self._status.errors.count_from(figures)
                await self._apply(exchange.on_started(mode, figures, time.monotonic()))
            case Step.KILL:
                self._process.kill()
            case Step.FILL:
                async with young.suspended():
                    has_hidden = exchange.mode is Mode.MASTER and await young.has_hidden()
                    await self._apply(exchange.on_fill(time.monotonic(), has_hidden=has_hidden))
            case Step.FIND_HIDDEN:
                if not await young.has_hidden():
                    await self._apply(exchange.rebuild_cache())
            case Step.REPORT_ALL:
                young.report_all()
            case Step.COPY_YOUNG:
                with contextlib.suppress(OperatorError):  # a failure must not delay the new mode
                    await walk_entries(finish_handshakes, lambda: time.monotonic() < until)
                    await young.copy_all()
                    await self._process.control.figures()  # gives it time to send before a restart
            case Step.REMOVE_BEACON:
                self._beacon.take()
            case Step.READ_COPIES:
                search = exchange.search  # a new role may replace it meanwhile
                copies = copies_of_peer(self._applied, until)
                with contextlib.suppress(OperatorError):
                    search.on_copies(await asyncio.to_thread(list, copies))
