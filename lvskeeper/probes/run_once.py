"""Runs each of some checks once, all at the same time, and returns the results."""

import asyncio
from collections.abc import Iterable, Mapping

from lvskeeper.core.health.spec import CheckSpec, ForwardingPath, ProbeResult
from lvskeeper.probes.runner import ProbeRunner


async def run_checks(
    checks: Iterable[CheckSpec], marks: Mapping[ForwardingPath, int], *, offers: bool = False
) -> tuple[ProbeResult, ...]:
    """Return the results of *checks*, which run at the same time; *marks* as for ProbeRunner.

    With *offers*, they contain the TCP options of the servers.
    """
    checks = tuple(checks)
    loop = asyncio.get_running_loop()
    answers: list[asyncio.Future[ProbeResult]] = [loop.create_future() for _ in checks]
    runner: ProbeRunner[int] = ProbeRunner(
        lambda number, result: answers[number].set_result(result)
    )
    runner.read_tcp_options(wanted=offers)
    runner.use_marks(marks)
    try:
        for number, check in enumerate(checks):
            runner.start(number, check)
        return tuple(await asyncio.gather(*answers))
    finally:
        await runner.close()
