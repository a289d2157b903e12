"""Whether the real servers agree with the configuration about PROXY headers."""

import asyncio
from collections.abc import Iterator
from typing import Final

from lvskeeper.core.health.spec import CheckSpec
from lvskeeper.core.ipvs.types import DestKey
from lvskeeper.daemon.director.programs.proxy_headers import header_servers
from lvskeeper.doctor.findings import Finding, Needs, problem, sampled
from lvskeeper.observe.problem_kinds import ProblemKind
from lvskeeper.probes.proxy_mismatch import Mismatch, misses_header, refuses_header

MAX_SERVERS: Final = 200
"""The limit of examined servers with ``proxy_protocol``, and of checks without a header."""
_PART: Final = "proxy_protocol"


def proxy_servers(needs: Needs) -> Iterator[Finding]:
    """Yield the real servers that do not expect the header that they get, or miss one."""
    if (spec := needs.director) is None:
        return
    sending = [key for key, expects in header_servers(spec).items() if expects and key.port]
    checks = [
        (check, not server.proxy_protocol and server.port in {0, check.port})
        for virtual in spec.virtual_servers
        for server in virtual.real_servers
        for check in server.checks
        if not check.proxy_header
    ]
    yield from sampled(_PART, MAX_SERVERS, len(sending), "real servers that get the header")
    if sending:  # a file without the keyword gets no line about it
        yield from sampled(_PART, MAX_SERVERS, len(checks), "checks without the header")
    for server, found in asyncio.run(_examine(sending[:MAX_SERVERS], checks[:MAX_SERVERS])).items():
        finding = problem(_PART, f"{server}: {found.text}", f"({found.hint})")
        yield finding.about(ProblemKind.PROXY_MISMATCH, str(server))


async def _examine(
    sending: list[DestKey], checks: list[tuple[CheckSpec, bool]]
) -> dict[DestKey, Mismatch]:
    questions = [
        *((key, refuses_header(key)) for key in sending),
        *(
            (DestKey(check.address, check.port), misses_header(check, of_clients=own))
            for check, own in checks
        ),
    ]
    answers = await asyncio.gather(*(question for _, question in questions))
    return {key: answer for (key, _), answer in zip(questions, answers, strict=True) if answer}
