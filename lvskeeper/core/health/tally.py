"""Counts the probes of each kind: their results and durations."""

from bisect import bisect_left
from dataclasses import dataclass, field
from typing import Final, final

from lvskeeper.core.health.spec import CheckKind, Phase, ProbeResult

BOUNDS: Final = (0.001, 0.005, 0.025, 0.1, 0.5, 2.5, 10.0)
"""Upper limits of the duration classes, in seconds."""


@final
@dataclass(slots=True)
class KindTally:
    """The probes of one kind so far."""

    good: int = 0
    bad: int = 0
    broken: int = 0
    """Probes that the director could not make."""
    silent: int = 0
    """Probes with neither an answer nor an error, where none was required."""
    seconds: float = 0.0
    """Total duration, without broken ones."""
    lengths: list[int] = field(default_factory=lambda: [0] * (len(BOUNDS) + 1))
    """Number of probes in each duration class; the last class has no upper limit."""


@final
class ProbeTally:
    """All probes since the role started."""

    def __init__(self) -> None:
        self.kinds: dict[CheckKind, KindTally] = {}
        self.after_refusals = 0
        """How often a server was probed at once because it had refused a client."""

    def note(self, kind: CheckKind, result: ProbeResult) -> None:
        """Count a probe."""
        tally = self.kinds.get(kind)
        if tally is None:
            tally = self.kinds[kind] = KindTally()
        phase = result.phase
        if phase is Phase.DONE:
            tally.good += 1
        elif phase is Phase.INTERNAL:
            tally.broken += 1
            return
        elif phase is Phase.SILENT:
            tally.silent += 1
        else:
            tally.bad += 1
        elapsed = result.elapsed
        tally.seconds += elapsed
        tally.lengths[bisect_left(BOUNDS, elapsed)] += 1
