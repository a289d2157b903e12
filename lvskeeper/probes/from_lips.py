"""Probes a real server from the addresses that its FULLNAT clients have."""

from collections.abc import Mapping, Sequence
from typing import Final

from lvskeeper.core.health.spec import ANYWHERE, CheckKind, CheckSpec, Phase, ProbeResult, Source
from lvskeeper.core.ipvs.types import DestKey
from lvskeeper.probes.run_once import run_checks
from lvskeeper.units import Address

ANSWER_TIMEOUT: Final = 1.5
"""Seconds; the kernel repeats the SYN after one."""
MAX_LIPS: Final = 32
"""The LIPs that probe one server; its queue of handshakes must have room for all."""
MAX_CONCURRENT_SERVERS: Final = 16


async def failing_lips(server: DestKey, lips: Sequence[Address]) -> dict[Address, str]:
    """Return the error of each of the first *lips* that *server* refuses or ignores."""
    return failures_of(await probe_from(server, lips))


async def probe_from(server: DestKey, lips: Sequence[Address]) -> dict[Address, ProbeResult]:
    """Return what a connection to *server* meets from each of the first *lips*."""
    results = await run_checks((_probe(server, Source(lip)) for lip in lips[:MAX_LIPS]), {})
    return dict(zip(lips, results, strict=False))


def failures_of(results: Mapping[Address, ProbeResult]) -> dict[Address, str]:
    """Return the errors among *results* that the director has not caused."""
    return {
        lip: "no answer" if result.phase is Phase.TIMEOUT else result.detail
        for lip, result in results.items()
        if not result.ok and result.phase is not Phase.INTERNAL
    }


async def answers_director(server: DestKey) -> bool:
    """Return whether *server* accepts a connection from this machine's own address."""
    (result,) = await run_checks([_probe(server, ANYWHERE)], {})
    return result.ok


def _probe(server: DestKey, source: Source) -> CheckSpec:
    return CheckSpec(
        CheckKind.TCP, *server, connect_timeout=ANSWER_TIMEOUT, source=source, half_open=True
    )
