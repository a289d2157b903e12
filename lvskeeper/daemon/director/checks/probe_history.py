"""Remembers the latest probes for the flight recorder."""

from collections import deque
from collections.abc import Iterable
from typing import Final, final

from lvskeeper.core.health.spec import CheckSpec, Phase, ProbeResult
from lvskeeper.daemon.runtime.time_slice import TimeSlice
from lvskeeper.observe.views.probe_records import DirectorFlight, ProbeRecord

MAX_NOTED: Final = 4000
"""Number of recent probes, and of failed probes, that the flight recorder keeps."""
GOOD: Final = (Phase.DONE, Phase.SILENT)
"""Final phases of a probe that found no failure of the server or of the director."""
type ProbeNote = tuple[float, CheckSpec, ProbeResult]


@final
class ProbeHistory:
    """Keeps failures apart, so that many good probes do not displace them."""

    def __init__(self) -> None:
        self._latest: deque[ProbeNote] = deque(maxlen=MAX_NOTED)
        self._failed: deque[ProbeNote] = deque(maxlen=MAX_NOTED)

    def note(self, spec: CheckSpec, result: ProbeResult, now: float) -> None:
        """Remember a probe that has ended."""
        note = (now, spec, result)
        self._latest.append(note)
        if result.phase not in GOOD:
            self._failed.append(note)

    async def flight(self) -> DirectorFlight:
        """Return the remembered probes, without blocking the event loop."""
        return DirectorFlight(await _records(self._latest), await _records(self._failed))


async def _records(notes: Iterable[ProbeNote]) -> tuple[ProbeRecord, ...]:
    time_slice = TimeSlice()
    made = []
    for at, spec, result in list(notes):
        made.append(
            ProbeRecord(
                at,
                str(spec),
                result.phase in GOOD,
                result.phase.value,
                result.detail,
                result.elapsed,
            )
        )
        await time_slice.yield_if_used()
    return tuple(made)
