"""The IPVS process's part of a flight recording.

This module is separate from ``recording``, so that the writer does not import the VRRP recording.
"""

from typing import Final, final

import msgspec

FORM: Final = 1
"""Version of the file format."""
LEVEL: Final = 1
"""Compression level; low, because the supervisor must not be busy for long."""


@final
class ProbeRecord(msgspec.Struct, frozen=True):
    """One probe."""

    at: float
    """Monotonic time of the result, in seconds."""
    check: str
    ok: bool
    phase: str
    detail: str
    took: float


@final
class DirectorFlight(msgspec.Struct, frozen=True):
    """Latest probe results of the IPVS process, and the latest failed ones from a longer period."""

    latest: tuple[ProbeRecord, ...] = ()
    bad: tuple[ProbeRecord, ...] = ()
