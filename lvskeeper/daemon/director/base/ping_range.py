"""``net.ipv4.ping_group_range``: PING_CHECK and UDP_CHECK need lvskeeper's group in it."""

import os
from pathlib import Path
from typing import Final, final

from msgspec import Struct

from lvskeeper.core.health.spec import CheckKind
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.kernel.system.sysctls import ROOT, State
from lvskeeper.observe.events import catalogue as events
from lvskeeper.observe.events.event import Event

PING_RANGE: Final = "net/ipv4/ping_group_range"
_NAME: Final = PING_RANGE.replace("/", ".")
_CONSEQUENCE: Final = "PING_CHECK does not work, and UDP_CHECK cannot judge silent servers"


@final
class PingFinding(Struct, frozen=True):
    """The result, and the event to report."""

    state: State
    event: Event | None = None


def pings(spec: DirectorSpec) -> bool:
    """Return whether any check of *spec* sends pings."""
    return any(
        check.pings
        for virtual in spec.virtual_servers
        for server in virtual.real_servers
        for check in server.checks
        # Skip plain TCP_CHECKs, the most common kind, because the `pings` property is slower.
        if check.kind is not CheckKind.TCP or check.way is not None
    )


def allow_ping(*, set_allowed: bool, root: Path = ROOT) -> PingFinding:
    """Extend the range to this process's group, if *set_allowed* permits that."""
    path = root / PING_RANGE
    group = os.getegid()
    try:
        found = path.read_text(encoding="ascii")
        low, high = map(int, found.split())
    except OSError, ValueError:
        return PingFinding(State.MISSING)
    if low <= group <= high:
        return PingFinding(State.OK)
    wanted = f"{min(low, group)} {max(high, group)}" if low <= high else f"{group} {group}"
    is_now = " ".join(found.split())
    if not set_allowed:
        event = events.SysctlWrong(_NAME, is_now, wanted, _CONSEQUENCE)
        return PingFinding(State.WRONG, event)
    try:
        path.write_text(f"{wanted}\n", encoding="ascii")
    except OSError as error:
        value = f"{is_now} {error.strerror or error}"
        event = events.SysctlWrong(_NAME, value, wanted, _CONSEQUENCE)
        return PingFinding(State.FAILED, event)
    return PingFinding(State.SET, events.SysctlSet(_NAME, is_now, wanted))
