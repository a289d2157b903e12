"""Pool, schedule and runner joined as the director joins them, against servers that come and go."""

import asyncio
import contextlib

import pytest
from support.harness.replace_fields import replace
from support.traffic.http_servers import answer, http, serving, tcp

from lvskeeper.core.health.checker import Checker
from lvskeeper.core.health.pool import Pool
from lvskeeper.core.health.pool_effects import (
    PoolEffect,
    ProbeFailed,
    QuorumGained,
    QuorumLost,
    QuorumPresent,
    ServerDown,
    ServerUp,
)
from lvskeeper.core.health.pool_server import Server
from lvskeeper.core.health.schedule import Wheel
from lvskeeper.core.health.spec import Phase, ProbeResult, QuorumSpec
from lvskeeper.probes.runner import ProbeRunner

pytestmark = [pytest.mark.asyncio, pytest.mark.steady_clock]

Check = tuple[str, Checker]


class Watch:
    """The least director: starts probes when they are due, and collects effects."""

    def __init__(self, pool: Pool[str]) -> None:
        self.pool = pool
        self.effects: list[PoolEffect[str]] = pool.start()
        self._schedule = Wheel[Check]()
        self._runner = ProbeRunner[Check](self._on_result)
        for check in pool.checkers:
            self._schedule.add(check, check[1].due)

    def _on_result(self, check: Check, result: ProbeResult) -> None:
        self.effects += self.pool.on_result(*check, result, asyncio.get_running_loop().time())
        self._schedule.add(check, check[1].due)

    async def run(self, seconds: float) -> None:
        loop = asyncio.get_running_loop()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                while True:
                    for check in self._schedule.pop_due(loop.time(), 100):
                        check[1].on_start(loop.time())
                        self._runner.start(check, check[1].spec)
                    await asyncio.sleep(0.01)

    async def close(self) -> None:
        await self._runner.close()


async def test_a_server_leaves_when_it_stops_and_returns_when_it_starts() -> None:
    page = answer(b"HTTP/1.0 200 OK\r\n\r\n")
    async with contextlib.AsyncExitStack() as second, serving(page) as first_port:
        port = await second.enter_async_context(serving(page))
        checks = [
            replace(spec, delay_loop=0.1, delay_before_retry=0.05)
            for spec in (http(first_port), tcp(port))
        ]
        pool = Pool(
            [Server(name, 1, (check,)) for name, check in zip("ab", checks, strict=True)],
            QuorumSpec(2),
            asyncio.get_running_loop().time(),
        )
        watch = Watch(pool)
        await watch.run(0.6)
        assert watch.effects == [QuorumPresent(2, 2)]
        assert {checker.state.value for _, checker in pool.checkers} == {"up"}

        watch.effects.clear()
        await second.aclose()
        await watch.run(0.8)
        failed, down, lost = watch.effects
        assert isinstance(failed, ProbeFailed)
        assert (failed.attempt, failed.attempts) == (1, 2)
        assert isinstance(down, ServerDown)
        assert (down.key, down.result.phase, down.attempts) == ("b", Phase.CONNECT, 2)
        assert lost == QuorumLost(1, 2)

        watch.effects.clear()
        server = await asyncio.start_server(lambda _r, w: w.close(), "127.0.0.1", port)
        async with server:
            await watch.run(0.8)
        up, gained = watch.effects[:2]
        assert isinstance(up, ServerUp)
        assert up.key == "b"
        assert gained == QuorumGained(2, 2)
        await watch.close()
