"""Probes a server with several SYNs, so that the loss of one or two makes no suspect."""

import asyncio
from collections.abc import Callable, Mapping
from typing import Final, final

from lvskeeper.core.health.spec import CheckKind, CheckSpec, ForwardingPath, Phase, ProbeResult
from lvskeeper.core.redispatch.suspects import SYN_INTERVAL, SYNS, Probe
from lvskeeper.daemon.director.redispatch.uses import Target
from lvskeeper.probes.runner import ProbeRunner


@final
class Prober:
    """Runs probes. The first answer or refusal decides, and otherwise the last timeout."""

    def __init__(self, on_result: Callable[[Target, CheckSpec, ProbeResult], None]) -> None:
        self._on_result = on_result
        self._runner: Final[ProbeRunner[tuple[Target, int]]] = ProbeRunner(self._on_syn_result)
        self._timers: dict[Target, asyncio.TimerHandle] = {}
        self._specs: dict[Target, CheckSpec] = {}
        """The last SYN of each running probe."""
        self._timeouts: dict[Target, int] = {}
        """How many of its SYNs have timed out."""

    def use_marks(self, marks: Mapping[ForwardingPath, int]) -> None:
        """Use *marks* for probes that reach real servers at the virtual address."""
        self._runner.use_marks(marks)

    def start(self, probe: Probe[Target]) -> None:
        """Start *probe*; its server must have no other one."""
        self._timeouts[probe.server] = 0
        self._send(probe, 0)

    async def close(self) -> None:
        """Cancel all probes."""
        for timer in self._timers.values():
            timer.cancel()
        await self._runner.close()

    def _send(self, probe: Probe[Target], number: int) -> None:
        target, later = probe.server, SYNS - 1 - number
        spec = self._specs[target] = CheckSpec(
            CheckKind.TCP,
            *target.server,
            connect_timeout=probe.timeout + later * SYN_INTERVAL,
            source=target.source,
            way=target.way,
            half_open=True,
        )
        self._runner.start((target, number), spec)
        if later:
            loop = asyncio.get_running_loop()
            self._timers[target] = loop.call_later(SYN_INTERVAL, self._send, probe, number + 1)

    def _on_syn_result(self, syn: tuple[Target, int], result: ProbeResult) -> None:
        target = syn[0]
        if result.phase is Phase.TIMEOUT:
            self._timeouts[target] += 1
            if self._timeouts[target] < SYNS:
                return
        self._timers.pop(target).cancel()
        for number in range(SYNS):
            self._runner.cancel((target, number))
        del self._timeouts[target]
        self._on_result(target, self._specs.pop(target), result)
