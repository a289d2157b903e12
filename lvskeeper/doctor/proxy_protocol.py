"""Whether the real servers agree with the configuration about PROXY headers."""

import asyncio
from collections.abc import Iterator
from itertools import islice
from typing import Final

from lvskeeper.core.ipvs.types import DestKey
from lvskeeper.daemon.director.programs.proxy_headers import header_servers
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.doctor.findings import Finding, Needs, problem
from lvskeeper.probes.proxy_mismatch import Mismatch, misses_header, refuses_header

MAX_SERVERS: Final = 200
"""The limit of examined servers with ``proxy_protocol``, and of checks without a header."""
_PART: Final = "proxy_protocol"


def proxy_servers(needs: Needs) -> Iterator[Finding]:
    """Yield the real servers that do not expect the header that they get, or miss one."""
    if needs.director is not None:
        for server, found in asyncio.run(_examine(needs.director)).items():
            yield problem(_PART, f"{server}: {found.text}", f"({found.hint})")


async def _examine(spec: DirectorSpec) -> dict[DestKey, Mismatch]:
    sending = (key for key, expects in header_servers(spec).items() if expects and key.port)
    checks = (
        (check, not server.proxy_protocol and server.port in {0, check.port})
        for virtual in spec.virtual_servers
        for server in virtual.real_servers
        for check in server.checks
        if not check.proxy_header
    )
    questions = [
        *((key, refuses_header(key)) for key in islice(sending, MAX_SERVERS)),
        *(
            (DestKey(check.address, check.port), misses_header(check, of_clients=own))
            for check, own in islice(checks, MAX_SERVERS)
        ),
    ]
    answers = await asyncio.gather(*(question for _, question in questions))
    return {key: answer for (key, _), answer in zip(questions, answers, strict=True) if answer}
