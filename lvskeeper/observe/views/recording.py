"""The flight recording: events, VRRP inputs and probes of the last minutes.

The file is JSON, compressed with gzip. ``lvskeeper replay FILE`` replays the VRRP part.
"""

import gzip
from pathlib import Path
from typing import final

import msgspec

from lvskeeper.core.vrrp.recording import Segment
from lvskeeper.observe.events.event_ring import Entry
from lvskeeper.observe.views.probe_records import FORM, DirectorFlight


@final
class RouterFlight(msgspec.Struct, frozen=True):
    """All inputs of the VRRP state machines."""

    segments: tuple[Segment, ...] = ()


@final
class Flight(msgspec.Struct, frozen=True):
    """Content of the file."""

    form: int
    version: str
    """Version of the daemon."""
    reason: str
    time: float
    """Time of writing, in seconds since 1970."""
    at: float
    """Monotonic time of writing, in seconds."""
    events: tuple[Entry, ...]
    lost: int
    """Number of events that were dropped because they came too fast."""
    director: DirectorFlight | None
    router: RouterFlight | None
    problems: tuple[str, ...] = ()
    """Reasons for missing parts."""

    def moment(self, at: float) -> float:
        """Return the time of day for the monotonic time *at*."""
        return self.time + at - self.at


def read_flight(path: Path) -> Flight:
    """Return the recording at *path*.

    Raises ``OSError`` if it cannot be read, and ``ValueError`` if it is not a recording.
    """
    with gzip.open(path) as file:
        flight = msgspec.json.decode(file.read(), type=Flight)
    if flight.form != FORM:
        raise ValueError(
            f"the recording has format {flight.form}, this version reads format {FORM}"
        )
    return flight
