"""Finds probes that may have failed because a table of this kernel was full.

The kernel then drops a probe's first packet without an error, and a healthy server looks silent.
"""

import contextlib
from math import inf
from typing import Final, final

from lvskeeper.errors import OperatorError
from lvskeeper.health.evidence import CONNTRACK_FULL, NEIGHBOURS_FULL
from lvskeeper.health.spec import CheckKind, CheckSpec, Phase, ProbeResult
from lvskeeper.kernel.conntrack.client import ConntrackClient
from lvskeeper.kernel.conntrack.conntrackd import entries, entry_limit
from lvskeeper.kernel.network.rtnetlink import RouteClient

FRESH: Final = 0.05
"""Seconds for which one reading of the counters serves all failed probes."""
NEARLY_FULL: Final = 0.9
"""Below this share of conntrack's limit, its dropped packets have other causes."""


@final
class FullTables:
    """Reads the counters at the start and after failures; an old overflow costs one more probe."""

    def __init__(self) -> None:
        self._read_at = -inf
        self._was_nearly_full = False
        self._overflows: dict[str, int] = {}
        self._grown_at: dict[str, float] = {}
        self._read_counters(-inf)  # overflows before the start explain nothing

    def judge(self, spec: CheckSpec, result: ProbeResult, now: float) -> ProbeResult:
        """Return *result*, or the director's own failure if that may have caused it."""
        # A script reports a silent server in its own way
        failed_script = spec.kind is CheckKind.MISC and result.phase is Phase.STATUS
        if result.phase is not Phase.TIMEOUT and not failed_script:
            return result
        if now - self._read_at >= FRESH:
            self._read_counters(now)
        for table in (CONNTRACK_FULL, NEIGHBOURS_FULL.get(len(spec.address))):
            if table and self._grown_at.get(table, -inf) >= now - result.elapsed - FRESH:
                return ProbeResult(Phase.INTERNAL, table, result.elapsed)
        return result

    def _read_counters(self, now: float) -> None:
        self._read_at, found = now, {}
        with contextlib.suppress(OperatorError, OSError), RouteClient() as routes:
            found = {NEIGHBOURS_FULL[size]: number for size, number in routes.neighbour_overflows()}
        # The sysctls first: a request would load the module on a director that has no use for it
        nearly_full = 0 < NEARLY_FULL * entry_limit() <= entries()
        if nearly_full or self._was_nearly_full:
            with (
                contextlib.suppress(OperatorError, OSError),
                contextlib.closing(ConntrackClient()) as conntrack,
            ):
                stats = conntrack.stats()
                found[CONNTRACK_FULL] = stats.dropped - stats.insert_failed
        self._was_nearly_full = nearly_full
        for table, number in found.items():
            if number > self._overflows.get(table, 0):
                self._grown_at[table] = now
        self._overflows |= found
