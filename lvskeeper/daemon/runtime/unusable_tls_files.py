"""The renewed TLS files that checks cannot use, as events and as problems."""

from collections.abc import Iterable, Iterator
from typing import Final, final

from lvskeeper.daemon.runtime.reported_problems import ReportedProblems
from lvskeeper.observe.events.health import TlsFilesUnusable
from lvskeeper.observe.logs.render import Emit
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problem_kinds import ProblemKind


@final
class UnusableTlsFiles:
    """Logs each reason once, and lists it while it lasts."""

    def __init__(self, emit: Emit) -> None:
        self._emit: Final = emit
        self._reasons: Final = ReportedProblems[str]()

    def update(self, reasons: Iterable[str]) -> None:
        """Set all present *reasons*."""
        for reason in self._reasons.update(None, {reason: reason for reason in reasons}):
            self._emit(TlsFilesUnusable(reason))

    def problems(self) -> Iterator[Problem]:
        """Yield a problem for each reason."""
        for reason in self._reasons.current:
            text = f"a check keeps its old TLS files until the next reload: {reason}"
            yield Problem.headed(ProblemKind.FILE_UNUSABLE, text, TlsFilesUnusable.CURE)
