"""Sends the SYNs of a probe; with several, the loss of one or two makes no suspect."""

import asyncio
from collections.abc import Callable, Mapping
from typing import Final, final

from lvskeeper.core.health.spec import CheckKind, CheckSpec, ForwardingPath, Phase, ProbeResult
from lvskeeper.core.redispatch.probe_state import SYNS, Probe, Target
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
        self._missing: dict[Target, int] = {}
        """How many of its SYNs have not timed out."""

    def use_marks(self, marks: Mapping[ForwardingPath, int]) -> None:
        """Use *marks* for probes that reach real servers at the virtual address."""
        self._runner.use_marks(marks)

    def start(self, probe: Probe) -> None:
        """Start *probe*; its target must have no other one."""
        self._missing[probe.target] = probe.syns
        self._send(probe, 0)

    def cancel(self, target: Target) -> None:
        """End the probe of *target* without a result."""
        if (timer := self._timers.pop(target, None)) is not None:
            timer.cancel()
        for number in range(SYNS):
            self._runner.cancel((target, number))
        del self._missing[target], self._specs[target]

    async def close(self) -> None:
        """Cancel all probes."""
        for timer in self._timers.values():
            timer.cancel()
        await self._runner.close()

    def _send(self, probe: Probe, number: int) -> None:
        target, later = probe.target, probe.syns - 1 - number
        spec = self._specs[target] = CheckSpec(
            CheckKind.TCP,
            *target.server,
            connect_timeout=probe.timeout + later * probe.interval,
            source=target.source,
            way=target.way,
            half_open=True,
        )
        self._runner.start((target, number), spec)
        if later:
            loop = asyncio.get_running_loop()
            self._timers[target] = loop.call_later(probe.interval, self._send, probe, number + 1)

    def _on_syn_result(self, syn: tuple[Target, int], result: ProbeResult) -> None:
        target = syn[0]
        if result.phase is Phase.TIMEOUT:
            self._missing[target] -= 1
            if self._missing[target]:
                return
        spec = self._specs[target]
        self.cancel(target)
        self._on_result(target, spec, result)
