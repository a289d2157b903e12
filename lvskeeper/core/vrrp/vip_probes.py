"""When a master probes its VIPs for one check, and when failed probes are a verdict."""

from collections.abc import Hashable, Iterable, Iterator
from math import inf
from typing import Final, final

PROBE_INTERVAL: Final = 30.0
RETRY_DELAY: Final = 1.0
MIN_FAILURES: Final = 6
"""Failures in a row that are a verdict. Lost packets, or the restart of a program, cause fewer."""


@final
class VipProbes[Question: Hashable]:
    """The questions of one check. They take turns, but a failed probe is repeated first."""

    def __init__(self) -> None:
        self._failures: dict[Question, int] = {}
        """The failures in a row of each question, in the order of their turns."""
        self._reasons: dict[Question, str] = {}
        """Of the first of these failures, so that a lasting problem keeps its text."""
        self._due = -inf

    def keep(self, questions: Iterable[Question]) -> None:
        """Ask only *questions* from now on; new ones have the next turns."""
        wanted = dict.fromkeys(questions, 0)
        kept = {old: count for old, count in self._failures.items() if old in wanted}
        self._failures = {new: 0 for new in wanted if new not in kept} | kept
        self._reasons = {old: reason for old, reason in self._reasons.items() if old in kept}

    def take_due(self, now: float) -> Question | None:
        """Return the question that needs a probe now."""
        if now < self._due or not self._failures:
            return None
        self._due = now + PROBE_INTERVAL
        question = min(self._failures, key=lambda it: not 0 < self._failures[it] < MIN_FAILURES)
        self._failures[question] = self._failures.pop(question)
        return question

    def failures(self, question: Question) -> int:
        """Return how many probes for *question* have failed in a row."""
        return self._failures[question]

    def reset(self, question: Question) -> None:
        """Forget the failures of *question*."""
        if self._reasons.pop(question, None) is not None:
            self._failures[question] = 0

    def on_failure(self, question: Question, reason: str, now: float) -> None:
        """Count a failed probe."""
        if question in self._failures:
            self._failures[question] += 1
            self._reasons.setdefault(question, reason)
            if self._failures[question] < MIN_FAILURES:
                self._due = now + RETRY_DELAY

    def failed(self) -> Iterator[tuple[Question, str]]:
        """Yield each question whose answer is no, with the reason."""
        return (it for it in self._reasons.items() if self._failures[it[0]] >= MIN_FAILURES)
