"""Find out whether a real server and ``proxy_protocol`` disagree about the header."""

from typing import Final, NamedTuple, final

from msgspec.structs import replace

from lvskeeper.core.health.spec import CheckKind, CheckSpec, Exchange, Phase, Regex
from lvskeeper.core.ipvs.types import DestKey
from lvskeeper.probes.proxy_header import SIGNATURE
from lvskeeper.probes.run_once import run_checks

CLOSE_TIMEOUT: Final = 1.0
"""Seconds in which a server that does not know the header closes the connection."""
_NO_ANSWER: Final = Exchange(expect=b"\0no server sends this\0")
_ANY_ANSWER: Final = Exchange(regex=Regex("."))
_BROKEN: Final = SIGNATURE + b"\x70\0\0\0"
"""A header of version 7."""
_EXCHANGING: Final = frozenset({CheckKind.HTTP, CheckKind.SSL, CheckKind.SMTP})


@final
class Mismatch(NamedTuple):
    """What is wrong with a real server, and what to do."""

    text: str
    hint: str


UNEXPECTED: Final = Mismatch(
    "it closes the connection after a PROXY header, so it does not seem to expect one",
    "Switch the PROXY protocol on for this port of the real server, or remove proxy_protocol.",
)
MISSED: Final = Mismatch(
    "its check passes only after a PROXY header, but its clients' connections have none",
    "Add `proxy_protocol v2`, or switch the PROXY protocol off for this port of the real server.",
)
MISSED_BY_CHECK: Final = Mismatch(
    "this port wants a PROXY header, but the check sends none",
    "Write `proxy_protocol v2` into the block of the check.",
)


async def refuses_header(server: DestKey) -> Mismatch | None:
    """Examine a server that gets headers; these contain QUIT, so an unaware server closes."""
    check = CheckSpec(CheckKind.TCP, *server, CLOSE_TIMEOUT, exchange=_NO_ANSWER, proxy_header=True)
    (result,) = await run_checks([check], {})
    if result.phase not in {Phase.STATUS, Phase.BODY}:
        return None
    # Some servers greet and then close anyway. If such a server parses headers, it does not greet
    # after a broken header.
    right = replace(check, exchange=_ANY_ANSWER)
    broken = replace(check, exchange=replace(_ANY_ANSWER, send=_BROKEN), proxy_header=False)
    after_right, after_broken = await run_checks([right, broken], {})
    return None if after_right.ok and not after_broken.ok else UNEXPECTED


async def misses_header(check: CheckSpec, *, of_clients: bool) -> Mismatch | None:
    """Examine a server that gets no header: if *check* fails, repeat it with a header.

    *of_clients* says that clients use the same port, also without a header.
    """
    if check.way is not None or not (check.kind in _EXCHANGING or check.exchange):
        return None
    (result,) = await run_checks([check], {})
    if result.ok or result.phase in {Phase.CONNECT, Phase.INTERNAL}:
        return None
    (result,) = await run_checks([replace(check, proxy_header=True)], {})
    if not result.ok:
        return None
    return MISSED if of_clients else MISSED_BY_CHECK
