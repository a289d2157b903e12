"""Carries the election's questions and answers, and waits for them at a command or a stop."""

import asyncio
import contextlib
from collections.abc import Callable, Collection
from math import inf
from typing import Final, final, override

from lvskeeper.core.election import effects as out
from lvskeeper.core.election.inquiry import QUESTION_INTERVAL, SERVICES_TIMEOUT
from lvskeeper.core.election.peers import Doubt
from lvskeeper.core.vrrp.states import State
from lvskeeper.core.vrrp.types import InstanceKey
from lvskeeper.core.vrrp.wire import peer_message as wire
from lvskeeper.daemon.ipc.channel import NeedReadiness, Readiness
from lvskeeper.daemon.router.base.component import Component, DirectorMessage, Shared
from lvskeeper.units import Address

REPEATS: Final = 3
"""How often a question is sent within its timeout."""
ORDERS_TIMEOUT: Final = 7.0
"""Seconds for a peer to fetch the orders; one more question must fit into the command's time."""
MORE_ANSWERS_DELAY: Final = 0.02
"""Seconds after the first answers in which a third director can answer, too."""
STOP_ANSWER_TIMEOUT: Final = 0.15
"""Seconds that a stop waits for a peer's answer. Other programs give none."""
READINESS_INTERVAL: Final = 0.2
"""Least seconds between two requests to the IPVS process, however often the peers ask."""


@final
class PeerQuestions(Component):
    """Passes on questions and answers, and fetches what this director serves for them."""

    def __init__(self, shared: Shared) -> None:
        super().__init__(shared)
        self._send: Final = shared.send
        self._news: Final = asyncio.Event()
        self._fetched_at = -inf
        self._fetch: asyncio.Handle | None = None

    @override
    def on_peer_message(self, key: InstanceKey, message: wire.PeerMessage, source: Address) -> None:
        if message.kind in {wire.QUESTION, wire.ANSWER}:
            now = self._driver.now
            self._driver.execute(self._election.on_message(key, message, source, now), now)
            self._news.set()

    @override
    def on_election(self, effect: out.Effect) -> None:
        if isinstance(effect, out.NeedServices) and self._fetch is None:
            # The last answer may be older than a reload. The supervisor always answers.
            when = max(self._loop.time(), self._fetched_at + READINESS_INTERVAL)
            self._fetch = self._loop.call_at(when, self._send, NeedReadiness())

    @override
    def on_director(self, message: DirectorMessage) -> None:
        if not isinstance(message, Readiness) or self._fetch is None:
            return
        self._fetch, self._fetched_at = None, self._loop.time()
        with self._driver.turn() as now:
            effects = self._election.on_services(message.served, message.problem, now)
            self._driver.execute(effects, now)
        self._news.set()

    @override
    async def before_planned_stop(self) -> None:
        """Let peers that are ready take the addresses before the stop removes them."""
        # A script for the stop must begin before the peer's `notify_master`, as under keepalived.
        specs = (runtime.config.spec for runtime in self._instances.masters())
        if masters := [spec.key for spec in specs if State.INIT not in spec.scripted]:
            since = await self._query(masters, STOP_ANSWER_TIMEOUT)
            ready = self._election.successors(self._present(masters), since, self._loop.time())
            await self._driver.resign_early(filter(self._instances.is_master, ready))

    @override
    def close(self) -> None:
        if self._fetch is not None:
            self._fetch.cancel()

    async def doubts(self, keys: Collection[InstanceKey]) -> list[Doubt]:
        """Return what speaks against a handover of *keys*.

        A peer that has just started gets the time to fetch the operators' orders.
        """
        until = self._loop.time() + ORDERS_TIMEOUT
        while True:
            found = await self._doubts_now(keys)
            is_early = any(doubt.lacks_orders for doubt in found)
            if not is_early or self._loop.time() >= until:
                return found
            await asyncio.sleep(QUESTION_INTERVAL / 2)

    async def _doubts_now(self, keys: Collection[InstanceKey]) -> list[Doubt]:
        since, election = await self._query(keys, QUESTION_INTERVAL), self._election

        def query(now: float) -> None:
            self._driver.execute(election.query_services(self._present(keys), now), now)

        def is_done(now: float) -> bool:
            return election.have_services(self._present(keys), since, now)

        answers = (election.answers(key, self._loop.time(), since).values() for key in keys)
        if any(last.condition.able for found in answers for last in found):
            await self._repeat(query, is_done, SERVICES_TIMEOUT - QUESTION_INTERVAL)
        with self._driver.turn() as now:
            self._driver.execute(election.review(now), now)
            return [*filter(None, (election.doubt(key, since, now) for key in self._present(keys)))]

    async def _query(self, keys: Collection[InstanceKey], seconds: float) -> float:
        """Ask for the conditions of *keys*, and wait for the answers; return when that began."""
        since, election = self._loop.time(), self._election

        def missing(now: float) -> list[InstanceKey]:
            return [key for key in self._present(keys) if not election.answers(key, now, since)]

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
        return [key for key in keys if key in self._instances.machines]
