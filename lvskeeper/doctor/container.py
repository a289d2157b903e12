"""What the configuration cannot have in an unprivileged container."""

import math
import resource
from collections.abc import Iterator
from dataclasses import replace
from typing import Final

from lvskeeper.daemon.specs.common import ProcessClass
from lvskeeper.daemon.specs.needed_programs import needed_programs
from lvskeeper.doctor.findings import Finding, Needs, note, problem, warning
from lvskeeper.kernel.system.container import cannot_have

_NICE_BASE: Final = 20
"""``RLIMIT_NICE`` allows the nice values down to this number minus the limit."""


def refused(needs: Needs) -> Iterator[Finding]:
    """Yield what *needs* asks for in vain."""
    if needs.ipvs:
        what = "IPVS"
        if needs.director and (programs := needed_programs(needs.director, native=False)):
            what += f", nor eBPF for {', '.join(program.keyword for program in programs)}"
        error = cannot_have(what)
        report = problem if needs.given else note
        yield report("container", error.message, f"({error.hint})")
    if needs.conntrackd:
        error = cannot_have("state_sync, because conntrackd needs the host's root")
        yield problem("container", error.message, "(remove state_sync: a VIP needs none)")
    for process, wanted, late in (
        ("the router process", needs.router.scheduling if needs.router else None, "adverts"),
        ("the BFD process", needs.bfd_scheduling, "BFD and fast_failover"),
    ):
        if wanted and (lost := " and ".join(_lost(wanted))):
            yield warning(
                "container",
                f"in this unprivileged container, {process} runs without {lost}, so a "
                f"busy host may delay {late}",
                "(choose intervals that allow for that, or use a VM)",
            )


def possible(needs: Needs) -> Needs:
    """Return *needs* without what :func:`refused` reports, for which no other advice helps."""
    return replace(
        needs, ipvs=False, director=None, fullnat=frozenset(), cookies=False, toa=False,
        connections=0, conntrackd=False, lips=(), behind={}, real_time=False, locks_memory=False,
    )  # fmt: skip


def _lost(wanted: ProcessClass) -> Iterator[str]:
    """Yield the settings beyond the resource limits, which only the host can raise."""
    if wanted.rr_priority > _limit(resource.RLIMIT_RTPRIO):
        yield "real-time priority"
    if wanted.nice < min(0, _NICE_BASE - _limit(resource.RLIMIT_NICE)):
        yield f"nice {wanted.nice}"
    if wanted.lock_memory and (limit := _limit(resource.RLIMIT_MEMLOCK)) < math.inf:
        yield f"locked memory beyond {limit / 1024:.0f} KiB"


def _limit(kind: int) -> float:
    soft, _ = resource.getrlimit(kind)
    return math.inf if soft == resource.RLIM_INFINITY else soft
