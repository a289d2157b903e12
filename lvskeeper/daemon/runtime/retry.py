"""Runs a role's work. A failure is reported and does not end the role."""

from collections.abc import Awaitable, Callable, Hashable, Iterator
from typing import final

from lvskeeper.daemon.runtime.reported_problems import ReportedProblems
from lvskeeper.errors import NotStoredError, OperatorError, for_operator
from lvskeeper.observe.events import catalogue as events
from lvskeeper.observe.logs.render import Emit
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problem_kinds import ProblemKind


@final
class Retrying:
    """Runs work that may fail, and reports each failure once."""

    def __init__(self, emit: Emit) -> None:
        self._emit = emit
        self._problems = ReportedProblems[Problem]()

    @property
    def failures(self) -> Iterator[Problem]:
        """All work that failed the last time."""
        return self._problems.current

    async def guarded(self, what: Hashable, work: Callable[[], Awaitable[object]]) -> bool:
        """Do *work*; return whether it succeeded. Report repeated failures of *what* only once."""
        try:
            await work()
        except (OperatorError, OSError) as error:
            self._report(what, for_operator(error))
            return False
        self._problems.update(what, {})
        return True

    def attempt[T](self, what: str, work: Callable[[], T]) -> T | None:
        """Return the result of *work*, or ``None`` after a failure; see :meth:`guarded`."""
        try:
            result = work()
        except (OperatorError, OSError) as error:
            self._report(what, for_operator(error))
            return None
        self._problems.update(what, {})
        return result

    def _report(self, what: Hashable, error: OperatorError) -> None:
        is_file = isinstance(error, NotStoredError)
        kind = ProblemKind.FILE_UNUSABLE if is_file else ProblemKind.KERNEL_REFUSES
        failure = Problem.headed(kind, error.message, error.hint)
        if self._problems.update(what, {"failure": failure}):
            self._emit(events.UpkeepFailed(error.message, error.hint))
