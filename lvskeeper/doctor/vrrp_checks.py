"""Run each tracked ``vrrp_check`` once."""

import asyncio
import os
from collections.abc import Iterator, Sequence

from lvskeeper.core.health.causes import Cause
from lvskeeper.daemon.specs.router import TrackedCheck
from lvskeeper.doctor.findings import Finding, Needs, note, ok, problem, warning
from lvskeeper.observe.status.check_advice import check_advice
from lvskeeper.probes.service_check import ServiceChecks, ServiceVerdict
from lvskeeper.units import format_address


def vrrp_checks(needs: Needs) -> Iterator[Finding]:
    """Yield the result of each."""
    checks = needs.router.checks if needs.router else ()
    verdicts = asyncio.run(_run(checks)) if checks else ()
    vips = {format_address(place.address) for place in needs.vips}
    for check, (well, reason, diagnosis) in zip(checks, verdicts, strict=True):
        name = f"vrrp_check {check.name}"
        if well is None and os.geteuid():  # the daemon has other rights, such as that to ping
            yield note(
                "checks", f"{name} cannot run as this user: {reason}", "(run doctor as root)"
            )
        elif well is None:
            yield problem("checks", f"{name} cannot run: {reason}")
        elif well:
            yield ok("checks", f"{name} passes")
        elif check.spec.primary_only and diagnosis and diagnosis.cause == Cause.OTHER_ANSWER:
            yield ok("checks", f"{name} finds a replica here: {reason}")
        else:
            advice = check_advice(diagnosis, vips=vips) or "repair the service, or the check"
            yield warning("checks", f"{name} fails: {reason}", f"({advice})")


async def _run(checks: Sequence[TrackedCheck]) -> list[ServiceVerdict]:
    running = ServiceChecks()

    def start(check: TrackedCheck) -> asyncio.Future[ServiceVerdict]:
        verdict = asyncio.Future[ServiceVerdict]()
        running.start(check.probes, check.spec.limit, verdict.set_result)
        return verdict

    try:
        return await asyncio.gather(*map(start, checks))
    finally:
        await running.runner.close()
