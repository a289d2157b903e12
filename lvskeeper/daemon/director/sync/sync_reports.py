"""Turns the risks and figures of state sync into text and events."""

from collections.abc import Iterable, Iterator
from typing import Final, final

from lvskeeper.core.sync.transfer.conntrackd import Figures
from lvskeeper.core.sync.transfer.readiness import Risk
from lvskeeper.observe.events import state_sync as events
from lvskeeper.observe.logs.render import Emit
from lvskeeper.observe.views.director import StateSyncView

ERROR_REPORT_INTERVAL: Final = 60.0
"""Seconds between two reports of errors."""
SKIP_SHORT_ONES: Final = "`copy_after 1` in `state_sync` would leave out short connections"


def describe_risks(risks: Iterable[Risk], failure: str, way: str, *, delays: bool) -> Iterator[str]:
    """Yield a text for each risk; *failure* is conntrackd's, and *way* leads to the peer's IPVS."""
    details = {Risk.ABSENT: failure, Risk.UNREACHED: way}
    if not delays:
        details |= dict.fromkeys((Risk.BEHIND, Risk.OVERRUN), SKIP_SHORT_ONES)
    for risk in risks:
        detail = details.get(risk)
        yield f"{risk}: {detail}" if detail else str(risk)


def full_report(view: StateSyncView, figures: Figures, entries: int) -> events.StateSyncReport:
    """Return the event with all figures; the kernel's table has so many *entries*."""
    return events.StateSyncReport(
        keeps=_tristate(view.keeps),
        reasons="; ".join(view.doubts),
        serves=_tristate(view.active),
        peer=_tristate(view.peer),
        entries=entries,
        own=figures.own,
        injected=figures.injected,
        removed=figures.removed,
        refused=figures.failed,
        unconfirmed=figures.unconfirmed,
        lost=figures.lost,
        overruns=figures.overruns,
        errors=figures.errors,
        ipvs=view.ipvs,
    )


def _tristate(known: bool | None) -> str:
    return {True: "yes", False: "no", None: "unknown"}[known]


@final
class ErrorReport:
    """Reports by how much conntrackd's error counters have grown."""

    def __init__(self, emit: Emit) -> None:
        self._emit = emit
        self._reported, self._reported_at = Figures(), 0.0

    def count_from(self, figures: Figures) -> None:
        """Note the first *figures* of a conntrackd."""
        self._reported = figures

    def poll(self, figures: Figures, now: float) -> None:
        """Report new errors, unless the last report is too recent."""
        before = self._reported
        grown = (
            figures.failed - before.failed,
            figures.overruns - before.overruns,
            figures.errors - before.errors,
        )
        if any(number > 0 for number in grown) and now - self._reported_at >= ERROR_REPORT_INTERVAL:
            self._emit(events.StateSyncProblem(*grown))
            self._reported, self._reported_at = figures, now
