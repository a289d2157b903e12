"""Whether the real servers with FULLNAT accept connections from the LIPs."""

import asyncio
from collections.abc import Iterator, Mapping, Sequence
from itertools import islice
from typing import Final

from lvskeeper.core.health.spec import Phase, ProbeResult
from lvskeeper.core.ipvs.types import DestKey
from lvskeeper.daemon.director.redispatch.refused_lips import FullnatServers, refusals_of
from lvskeeper.doctor.findings import Finding, Needs, note, ok, problem, sampled
from lvskeeper.observe.problem_kinds import ProblemKind
from lvskeeper.probes.from_lips import (
    MAX_CONCURRENT_SERVERS,
    MAX_LIPS,
    answers_director,
    failures_of,
    probe_from,
)
from lvskeeper.units import Address

MAX_SERVERS: Final = 200

LIPS: Final = ProblemKind.LIPS_REFUSED.heading


def refused_lips(needs: Needs) -> Iterator[Finding]:
    """Yield the real servers that answer this director, but not its LIPs."""
    if needs.director is None or not (servers := FullnatServers(needs.director)).members:
        return
    chosen = islice(servers.members, MAX_SERVERS)
    lips = {server: here for server in chosen if (here := servers.lips_here(server))}
    if not lips:
        text = "none is here now; run doctor on the master to test them at the real servers"
        yield note(LIPS, text)
        return
    yield from sampled(LIPS, MAX_SERVERS, len(servers.members), "real servers")
    yield from sampled(LIPS, MAX_LIPS, max(map(len, lips.values())), "LIPs")
    results = asyncio.run(_examine(lips))
    verdicts = {server: failures_of(of_lips) for server, of_lips in results.items()}
    for found in refusals_of(verdicts):
        yield problem(LIPS, found.text, f"({found.remedy})").about(found.kind, found.subject)
    unsent = {
        result.detail
        for of_lips in results.values()
        for result in of_lips.values()
        if result.phase is Phase.INTERNAL
    }
    for why in sorted(unsent):
        yield note(LIPS, f"not all can be tested at the real servers: {why}")
    if verdicts and not unsent and not any(verdicts.values()):
        yield ok(LIPS, f"all real servers that answer ({len(verdicts)}) accept them")


async def _examine(
    lips: Mapping[DestKey, Sequence[Address]],
) -> dict[DestKey, dict[Address, ProbeResult]]:
    """Return the results at each server that runs; a failed LIP gets a second try."""
    results: dict[DestKey, dict[Address, ProbeResult]] = {}
    limit = asyncio.Semaphore(MAX_CONCURRENT_SERVERS)

    async def examine(server: DestKey) -> None:
        async with limit:
            first = await probe_from(server, lips[server])
            failed = failures_of(first)
            if not failed or await answers_director(server):
                results[server] = first | await probe_from(server, [*failed])

    await asyncio.gather(*map(examine, lips))
    return results
