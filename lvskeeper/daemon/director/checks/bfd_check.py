"""BFD_CHECK: a real server is up while a BFD session is up."""

import asyncio
from typing import Final, final

from lvskeeper.core.health.spec import CheckSpec, Phase, ProbeResult
from lvskeeper.daemon.ipc.bfd import SessionChanged, SessionStatus


@final
class BfdProber:
    """Knows the status of each session; a probe waits until the bfd role has reported it."""

    def __init__(self) -> None:
        self._known: Final[dict[str, SessionChanged]] = {}
        self._waiting: Final[dict[str, asyncio.Event]] = {}

    def note(self, change: SessionChanged) -> bool:
        """Store the status of a session; return whether it is new."""
        before = self._known.get(change.name)
        self._known[change.name] = change
        if (waiting := self._waiting.pop(change.name, None)) is not None:
            waiting.set()
        return before is None or before.status is not change.status

    async def probe(self, spec: CheckSpec) -> ProbeResult:
        """Return the result for the session of *spec*."""
        if spec.session not in self._known:
            await self._waiting.setdefault(spec.session, asyncio.Event()).wait()
        found = self._known[spec.session]
        if found.status is not SessionStatus.DOWN:
            return ProbeResult(Phase.DONE)
        return ProbeResult(Phase.CONNECT, f"the BFD session is down: {found.reason}")
