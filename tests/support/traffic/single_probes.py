"""Single probes, as the runner of the director makes them."""

import asyncio
from typing import final

from lvskeeper.core.health.spec import CheckSpec, ProbeResult
from lvskeeper.probes.closing import ClosingSockets
from lvskeeper.probes.runner import MAX_SOCKETS, ProbeRunner


@final
class Prober:
    """Makes probes, and waits for the result of each."""

    def __init__(self, limit: int = MAX_SOCKETS, on_unusable=lambda _reason: None) -> None:
        self._results: dict[int, asyncio.Future[ProbeResult]] = {}
        self._runner = ProbeRunner[int](self._on_result, limit=limit, on_unusable=on_unusable)
        self.reconnect = self._runner.reconnect
        self._number = 0

    async def probe(self, spec: CheckSpec) -> ProbeResult:
        """Return the result of one probe; a cancel drops it."""
        self._number += 1
        number = self._number
        future: asyncio.Future[ProbeResult] = asyncio.get_running_loop().create_future()
        self._results[number] = future
        self._runner.start(number, spec)
        try:
            return await future
        finally:
            del self._results[number]
            self._runner.cancel(number)

    def forget_files(self) -> None:
        """Let the runner read its files again."""
        self._runner.forget_files()

    @property
    def first_packets(self) -> int:
        """The number of connections that the probes have begun."""
        return self._runner.first_packets

    @property
    def closing(self) -> ClosingSockets:
        """The connections that the runner keeps for a greeting."""
        return self._runner._engine.closing

    async def close(self) -> None:
        """Close the runner."""
        await self._runner.close()

    def _on_result(self, number: int, result: ProbeResult) -> None:
        self._results[number].set_result(result)


async def probed(spec: CheckSpec) -> ProbeResult:
    """Return the result of one probe of *spec*."""
    prober = Prober()
    try:
        return await prober.probe(spec)
    finally:
        await prober.close()
