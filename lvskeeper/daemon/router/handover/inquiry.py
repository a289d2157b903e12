"""Carries the election's questions and answers, and waits for them at a command or a stop."""

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Callable, Collection
from typing import Final, final

from lvskeeper.core.election.inquiry import QUESTION_INTERVAL, SERVICES_TIMEOUT
from lvskeeper.core.election.peers import Doubt
from lvskeeper.core.election.waits import LACKS
from lvskeeper.core.vrrp.types import InstanceKey
from lvskeeper.core.vrrp.wire import peer_message as wire
from lvskeeper.core.vrrp.wire.validate import Received
from lvskeeper.daemon.ipc.channel import Readiness
from lvskeeper.daemon.router.driver import VrrpDriver
from lvskeeper.daemon.router.instance import SocketKey

REPEATS: Final = 3
"""How often a question is sent within its timeout."""
ORDERS_TIMEOUT: Final = 7.0
"""Seconds for a peer to fetch the orders; one more question must fit into the command's time."""
MORE_ANSWERS_DELAY: Final = 0.02
"""Seconds after the first answers in which a third director can answer, too."""


@final
class Inquiry:
    """*served* returns what this director serves."""

    def __init__(self, driver: VrrpDriver, served: Callable[[], Awaitable[Readiness]]) -> None:
        self._driver: Final = driver
        self._election: Final = driver.election
        self._served: Final = served
        self._loop: Final = asyncio.get_running_loop()
        self._news: Final = asyncio.Event()
        self._fetching: asyncio.Task[None] | None = None
        driver.on_need_services = self._fetch_soon

    def close(self) -> None:
        """Give no more answers."""
        if self._fetching is not None:
            self._fetching.cancel()

    async def successors(self, keys: Collection[InstanceKey], seconds: float) -> list[InstanceKey]:
        """Return those *keys* that a peer could take over."""
        since = await self._query(keys, seconds)
        return self._election.successors(self._present(keys), since, self._loop.time())

    async def doubts(self, keys: Collection[InstanceKey]) -> list[Doubt]:
        """Return what speaks against a handover of *keys*.

        A peer that has just started gets the time to fetch the operators' orders.
        """
        until, lacks_orders = self._loop.time() + ORDERS_TIMEOUT, LACKS.format("orders")
        while True:
            found = await self._doubts_now(keys)
            is_early = any(doubt.problem.endswith(lacks_orders) for doubt in found)
            if not is_early or self._loop.time() >= until:
                return found
            await asyncio.sleep(QUESTION_INTERVAL / 2)

    async def _doubts_now(self, keys: Collection[InstanceKey]) -> list[Doubt]:
        since, election = await self._query(keys, QUESTION_INTERVAL), self._election

        def query(now: float) -> None:
            self._driver.execute(election.inquiry.query_services(self._present(keys), now), now)

        def is_done(now: float) -> bool:
            return election.peers.have_services(self._present(keys), since, now)

        if election.peers.successors(self._present(keys), since, self._loop.time()):
            await self._repeat(query, is_done, SERVICES_TIMEOUT - QUESTION_INTERVAL)
        with self._driver.turn() as now:
            self._driver.execute(election.review(now), now)
            return election.doubts(self._present(keys), since, now)

    async def _query(self, keys: Collection[InstanceKey], seconds: float) -> float:
        """Ask for the conditions of *keys*, and wait for the answers; return when that began."""
        since, election = self._loop.time(), self._election

        def missing(now: float) -> list[InstanceKey]:
            return election.peers.unanswered(self._present(keys), since, now)

        def query(now: float) -> None:
            self._driver.execute(election.query(missing(now), now), now)

        if keys and await self._repeat(query, lambda now: not missing(now), seconds):
            await asyncio.sleep(MORE_ANSWERS_DELAY)
        return since

    async def _repeat(
        self, query: Callable[[float], None], is_done: Callable[[float], bool], seconds: float
    ) -> bool:
        for _ in range(REPEATS):
            with self._driver.turn() as now:
                query(now)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(seconds / REPEATS):
                    while not is_done(self._loop.time()):
                        self._news.clear()
                        await self._news.wait()
                return True
        return False

    def _present(self, keys: Collection[InstanceKey]) -> list[InstanceKey]:
        """Return those *keys* that no reload has removed meanwhile."""
        return [key for key in keys if key in self._driver.core.instances]

    def on_packet(self, socket: SocketKey, packet: Received) -> None:
        """Handle a packet that may be a question or an answer; the driver is in a turn."""
        runtime = self._driver.runtime_at(socket, wire.vrid_of(packet))
        message = runtime and wire.unseal(packet, runtime.config.rules, time.time())
        if runtime is None or message is None or message.kind not in {wire.QUESTION, wire.ANSWER}:
            return
        now = self._driver.now
        if message.kind == wire.QUESTION:
            self._driver.restraint.measure(now)
        self._driver.execute(
            self._election.on_message(runtime.key, message, packet.source, now), now
        )
        self._news.set()

    def _fetch_soon(self) -> None:
        if self._fetching is None or self._fetching.done():
            self._fetching = self._loop.create_task(self._fetch())

    async def _fetch(self) -> None:
        own = await self._served()
        with self._driver.turn() as now:
            self._driver.execute(self._election.on_services(own.served, own.problem, now), now)
        self._news.set()
