"""Finds that another program keeps undoing what lvskeeper sets. Callers pass the current time."""

from collections.abc import Iterator
from typing import Final, final

import msgspec

from lvskeeper.observe.events.event_ring import Entry
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problem_kinds import ProblemKind

REPAIRS: Final = 3
"""This many repairs in a row make a problem."""
MIN_GAP: Final = 4.0
"""Seconds within which further repairs follow from the same change."""
MAX_GAP: Final = 660.0
"""Seconds up to which two repairs are in a row; a job of cron may run every ten minutes."""
MIN_QUIET: Final = 60.0
"""Seconds without a repair that end the problem, unless the repairs were rarer than that."""

SUBJECTS: Final = {
    "drift_repaired": ("the IPVS table", "repaired"),
    "ruleset_repaired": ("the nftables rules", "difference"),
    "programs_repaired": ("the eBPF programs", "devices"),
    "vip_lost": ("the virtual addresses", "lost"),
    "vip_stray": ("the virtual addresses", "address"),
}
"""For each event of a repair: what was changed, and the field that has the details."""


@final
class _Series(msgspec.Struct):
    last: float
    cause: str
    repairs: int = 1
    longest_gap: float = 0.0

    @property
    def end(self) -> float:
        """When it is over, unless another repair follows."""
        if self.repairs < REPAIRS:
            return self.last + MAX_GAP
        return self.last + max(MIN_QUIET, 2 * self.longest_gap)


@final
class ReturningDrift:
    """Counts the repairs of all processes."""

    def __init__(self) -> None:
        self._series: dict[str, _Series] = {}

    def note(self, entry: Entry) -> None:
        """Count *entry* if it reports a repair."""
        if entry.event not in SUBJECTS:
            return
        subject, detail = SUBJECTS[entry.event]
        fields = msgspec.json.decode(entry.fields)
        cause = f"the last repair: {fields.get(detail, 'unknown')}"
        cause += f", changed by {fields['by']}" if "by" in fields else ""
        series = self._series.get(subject)
        if series is None or entry.at > series.end:
            self._series[subject] = _Series(entry.at, cause)
        elif (gap := entry.at - series.last) >= MIN_GAP:
            longest = max(gap, series.longest_gap)
            self._series[subject] = _Series(entry.at, cause, series.repairs + 1, longest)

    def problems(self, now: float) -> Iterator[Problem]:
        """Yield a problem for each thing that keeps being changed."""
        for subject, series in self._series.items():
            if series.repairs >= REPAIRS and now <= series.end:
                text = f"another program keeps changing {subject}, {series.repairs} times so far"
                yield Problem.of(ProblemKind.DRIFT_RETURNS, subject, text, series.cause)
