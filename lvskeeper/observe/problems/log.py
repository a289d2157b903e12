"""Turns the changes of the list of problems into events. Callers pass the current time."""

from collections import Counter
from collections.abc import Sequence
from typing import Final, NamedTuple, final

from msgspec.structs import replace

from lvskeeper.observe.events.problems import ProblemBegan, ProblemEnded
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problem_kinds import ProblemKind
from lvskeeper.observe.views.snapshot import Snapshot
from lvskeeper.units import format_duration

CONFIRM_DELAY: Final = 1.0
"""Seconds between two lists that must both show a change: the views are not of one instant."""
SETTLE_DELAY: Final = 30.0
"""Seconds in which a new process has yet to find the problems that its predecessor knew."""
MAX_LINES: Final = 200
"""Events for one list; the journal drops what exceeds 10,000 lines in 30 seconds."""

type _Key = tuple[str, str]
"""The kind and the subject, by which a reader of the log knows a problem."""


@final
class _Logged(NamedTuple):
    line: ProblemBegan
    since: float


@final
class ProblemLog:
    """Knows what the log says, and returns the events that make it say what the list does."""

    def __init__(self) -> None:
        self._logged: dict[_Key, _Logged] = {}
        self._differs_since: dict[_Key, float] = {}

    @property
    def is_behind(self) -> bool:
        """Whether the last list had changes that the log lacks, so that another one is needed."""
        return bool(self._differs_since)

    def update(self, snapshot: Snapshot, now: float) -> list[ProblemBegan | ProblemEnded]:
        """Return the events for the list of *snapshot*: the worst new problems first."""
        lines = _lines(snapshot.problems)
        changed = [key for key, line in lines.items() if not self._says(key, line)]
        changed += [key for key in self._logged if key not in lines]
        for key in lines.keys() - changed:  # its end has the latest text
            self._logged[key] = self._logged[key]._replace(line=lines[key])
        self._differs_since = {key: self._differs_since.get(key, now) for key in changed}
        is_whole = _is_whole(snapshot)
        due = [
            key
            for key, since in self._differs_since.items()
            if now - since >= CONFIRM_DELAY
            # What a process does not report has not ended.
            and (key in lines or is_whole or key[0] == ProblemKind.PROCESS_SILENT)
        ]
        return [self._log(key, lines.get(key)) for key in due[:MAX_LINES]]

    def _says(self, key: _Key, line: ProblemBegan) -> bool:
        if key not in self._logged:
            return False
        said = self._logged[key].line
        return (said.cost, said.count, said.ordered) == (line.cost, line.count, line.ordered)

    def _log(self, key: _Key, line: ProblemBegan | None) -> ProblemBegan | ProblemEnded:
        changed_at = self._differs_since.pop(key)
        if line is not None:
            since = self._logged[key].since if key in self._logged else changed_at
            self._logged[key] = _Logged(line, since)
            return line
        said, since = self._logged.pop(key)
        return ProblemEnded(
            *key, said.cost, said.text, said.remedy, format_duration(changed_at - since)
        )


def _lines(problems: Sequence[Problem]) -> dict[_Key, ProblemBegan]:
    """Return one line for each kind and subject, with the worst of their problems."""
    counts = Counter((problem.kind.value, problem.subject) for problem in problems)
    lines: dict[_Key, ProblemBegan] = {}
    for problem in problems:
        if (key := (problem.kind.value, problem.subject)) not in lines:
            lines[key] = ProblemBegan(
                *key,
                problem.cost.value,
                replace(problem, cause=problem.plain_cause).sentence,
                problem.remedy,
                counts[key] if counts[key] > 1 else None,
                problem.is_ordered or None,
            )
    return lines


def _is_whole(snapshot: Snapshot) -> bool:
    ages = (role.age for role in snapshot.daemon.roles if role.deaths and role.age is not None)
    return not snapshot.silent and all(age >= SETTLE_DELAY for age in ages)
