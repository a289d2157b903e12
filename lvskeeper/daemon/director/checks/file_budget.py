"""How many of the open files of the IPVS process are left for its checks."""

from typing import Final

from lvskeeper.core.redispatch import suspects
from lvskeeper.core.redispatch.probe_state import SYNS
from lvskeeper.probes.closing import MAX_CLOSING
from lvskeeper.probes.half_open import MAX_SPARE
from lvskeeper.probes.runner import MAX_SOCKETS

OTHER_FILES: Final = 256 + MAX_CLOSING + 4 * MAX_SPARE + suspects.MAX_PROBES * SYNS
"""Open files that the IPVS process needs apart from its checks."""
WANTED_FILES: Final = OTHER_FILES + MAX_SOCKETS


def room_for_checks(limit: int) -> int:
    """Return how many of *limit* open files the running probes and kept connections may use."""
    return max(1, limit - OTHER_FILES)
