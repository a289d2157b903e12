"""Runs the probes of a ``vrrp_check`` side by side, and combines their results."""

import asyncio
import errno
from collections.abc import Callable, Sequence
from itertools import count
from typing import Final, NamedTuple, final

from lvskeeper.core.health.causes import Cause, Diagnosis
from lvskeeper.core.health.spec import CheckSpec, Phase, ProbeResult
from lvskeeper.probes.dns import load_reader
from lvskeeper.probes.engine import STALL_DELAY
from lvskeeper.probes.local_ports import LocalPorts
from lvskeeper.probes.runner import ProbeRunner
from lvskeeper.probes.tls import OnUnusable
from lvskeeper.units import format_duration

EXTRA_TIMEOUT: Final = 0.15
"""Seconds. A probe's own timeout comes first, because it says what the probe has waited for."""
_NO_RESULT: Final = frozenset({Phase.INTERNAL, Phase.SILENT})
_REFUSALS: Final = frozenset({Cause.TCP_REFUSED, Cause.UDP_REFUSED})
_NO_SERVER: Final = frozenset({
    errno.ECONNREFUSED, errno.EAFNOSUPPORT, errno.EADDRNOTAVAIL, errno.ENETUNREACH, errno.EPERM,
})  # fmt: skip
"""Errors of a fallback after which the first refusal counts, as on a machine without IPv6."""


@final
class ServiceVerdict(NamedTuple):
    """Whether all probes pass, and why not."""

    well: bool | None
    """``None`` if a probe could not run, and no other fails."""
    reason: str = ""
    diagnosis: Diagnosis | None = None


type OnVerdict = Callable[[ServiceVerdict], None]


@final
class _Run(NamedTuple):
    probes: Sequence[CheckSpec]
    on_verdict: OnVerdict
    timer: asyncio.TimerHandle
    results: dict[int, tuple[CheckSpec, ProbeResult]]
    """By the index of a probe: it or its fallback, and the result of that."""
    refusals: dict[int, ProbeResult]
    """The results of the probes whose fallback has started."""


@final
class ServiceChecks:
    """Keeps TLS contexts and connections from one run to the next."""

    def __init__(self, on_unusable: OnUnusable = lambda _reasons: None) -> None:
        """*on_unusable* learns why renewed TLS files cannot be used."""
        self.runner: Final = ProbeRunner[tuple[int, int]](
            self._on_result, batches=False, on_unusable=on_unusable
        )
        self.runner.read_tcp_options(wanted=False)
        self._loop: Final = asyncio.get_running_loop()
        self._numbers: Final = count()
        self._ports: Final = LocalPorts()
        self._runs: Final[dict[int, _Run]] = {}

    def start(self, probes: Sequence[CheckSpec], limit: float, on_verdict: OnVerdict) -> None:
        """Run *probes* once, for *limit* seconds at most."""
        if any(probe.dns and probe.dns.wanted is not None for probe in probes):
            load_reader()
        number = next(self._numbers)
        timer = self._loop.call_later(limit + EXTRA_TIMEOUT, self._expire, number, limit)
        self._runs[number] = _Run(probes, on_verdict, timer, {}, {})
        for index, probe in enumerate(probes):
            self.runner.start((number, index), probe)

    def _expire(self, number: int, limit: float) -> None:
        run = self._runs[number]
        for index in {*range(len(run.probes))} - run.results.keys():
            self.runner.cancel((number, index))
            overdue = _overdue(limit, self._loop.time() - run.timer.when())
            self._on_result((number, index), overdue)

    def _on_result(self, probe_id: tuple[int, int], result: ProbeResult) -> None:
        number, index = probe_id
        run = self._runs[number]
        probe, refusal = run.probes[index], run.refusals.get(index)
        if probe.fallback is not None and refusal is not None:
            if result.errno in _NO_SERVER or result.phase is Phase.SILENT:
                result = refusal
            else:
                probe = probe.fallback
        elif probe.fallback is not None and result.cause in _REFUSALS:
            run.refusals[index] = result
            self.runner.start(probe_id, probe.fallback)
            return
        run.results[index] = probe, result
        if len(run.results) == len(run.probes):
            self._runs.pop(number).timer.cancel()
            run.on_verdict(self._verdict(run))

    def _verdict(self, run: _Run) -> ServiceVerdict:
        results = run.results.items()
        # A regular answer comes after other failures, so that it hides none of them.
        bad = [
            (found.phase in _NO_RESULT, found.cause is Cause.OTHER_ANSWER, index)
            for index, (_, found) in results
            if not found.ok
        ]
        if not bad:
            return ServiceVerdict(well=True)
        is_unknown, _, index = min(bad)
        probe, result = run.results[index]
        well = None if is_unknown else False
        reason = f"{probe}: {result.detail}"
        if result.cause is None:
            return ServiceVerdict(well, reason)
        has_hosts = probe.smtp is not None and probe.smtp.hosts  # any of them may have refused
        refusal = (
            None if has_hosts else self._ports.refusal(result.cause, probe.address, probe.port)
        )
        return ServiceVerdict(well, reason, Diagnosis(result.cause.value, refusal))


def _overdue(limit: float, late: float) -> ProbeResult:
    if late > STALL_DELAY:
        return ProbeResult(Phase.INTERNAL, "the check process got no processor time")
    return ProbeResult(Phase.TIMEOUT, f"timed out after {format_duration(limit)}")
