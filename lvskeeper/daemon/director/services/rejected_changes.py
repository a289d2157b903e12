"""Remembers the changes that the kernel refused: when to retry them, and what was reported."""

import errno
from collections.abc import Iterable, Sequence
from collections.abc import Set as AbstractSet
from typing import Final, final

from msgspec import Struct, field
from msgspec.structs import replace

from lvskeeper.daemon.runtime.backoff import Backoff
from lvskeeper.daemon.runtime.reported_problems import ReportedProblems
from lvskeeper.ipvs.operation import AddDest, AddService, Operation
from lvskeeper.ipvs.types import DestKey, ServiceKey
from lvskeeper.kernel.ipvs.client import Failure
from lvskeeper.observe.events import catalogue as events

FIRST_PAUSE: Final = 1.0
"""Seconds until the first retry; each further pause is twice as long."""

LONGEST_PAUSE: Final = 60.0
"""Seconds. The kernel logs each attempt to use a scheduler whose module is missing."""


@final
class _Refused(Struct):
    """The refused changes of one service."""

    operations: dict[Operation, str] = field(default_factory=dict)
    """The changes, with the reason for each."""
    due: float = 0.0
    """Time of the next attempt, monotonic."""
    backoff: Backoff = field(
        default_factory=lambda: Backoff(FIRST_PAUSE, LONGEST_PAUSE, LONGEST_PAUSE)
    )

    @property
    def absent(self) -> bool:
        """Whether the service itself is refused, and so all its real servers."""
        return any(isinstance(operation, AddService) for operation in self.operations)

    def covers(self, operation: Operation) -> bool:
        """Return whether *operation* was refused, or depends on a refused one."""
        return operation in self.operations or self.absent


@final
class RefusedChanges:
    """The refused changes of all services."""

    def __init__(self) -> None:
        self._refused: dict[ServiceKey, _Refused] = {}
        self._reported = ReportedProblems()

    @property
    def services(self) -> AbstractSet[ServiceKey]:
        """The services with refused changes."""
        return self._refused.keys()

    def covers(self, operation: Operation) -> bool:
        """Return whether *operation* repeats a refused change."""
        refused = self._refused.get(operation.service)
        return refused is not None and refused.covers(operation)

    def is_due(self, operation: Operation, now: float) -> bool:
        """Return whether to send *operation* now: at once, unless it was refused before."""
        refused = self._refused.get(operation.service)
        return refused is None or now >= refused.due or not refused.covers(operation)

    def of(self, key: ServiceKey) -> AbstractSet[Operation]:
        """Return the refused changes of *key*."""
        refused = self._refused.get(key)
        return refused.operations.keys() if refused else frozenset()

    def reasons(self, keys: Iterable[ServiceKey]) -> tuple[str, ...]:
        """Return the refused changes of *keys* in words, each with the reason."""
        return tuple(
            text
            for key in keys
            if key in self._refused
            for text in sorted(_in_words(*item) for item in self._refused[key].operations.items())
        )

    def absent(self, key: ServiceKey) -> str | dict[DestKey, str]:
        """Return the real servers that *key* lacks, or why it is absent itself."""
        refused = self._refused.get(key)
        found = {}
        for operation, reason in refused.operations.items() if refused else ():
            if isinstance(operation, AddService):
                return _in_words(operation, reason)
            if isinstance(operation, AddDest):
                found[operation.destination.key] = _in_words(operation, reason)
        return found

    def forget(self, keys: Iterable[ServiceKey]) -> None:
        """Forget the refused changes of *keys*."""
        for key in keys:
            if self._refused.pop(key, None) is not None:
                self._reported.update(key, {})

    def update(
        self,
        keys: AbstractSet[ServiceKey],
        waiting: Iterable[Operation],
        failures: Sequence[Failure],
        now: float,
    ) -> list[events.OperationRefused]:
        """Update the refused changes of *keys* after an attempt; return the events to report.

        *waiting* are missing changes that were not tried, *failures* those that the kernel refused
        now.
        """
        old = {key: self._refused.pop(key) for key in self._refused.keys() & keys}
        for operation in waiting:
            refused = old.get(operation.service)
            if refused is not None and operation in refused.operations:
                again = self._refused.setdefault(operation.service, replace(refused, operations={}))
                again.operations[operation] = refused.operations[operation]
        for key, operations in _causes(failures).items():
            refused = self._refused.get(key) or replace(old.get(key) or _Refused(), operations={})
            refused.operations |= operations
            refused.due = now + refused.backoff.next(0)
            self._refused[key] = refused
        return [
            report
            for key in old.keys() | (self._refused.keys() & keys)
            for report in self._reported.update(key, self._reports(key))
        ]

    def _reports(self, key: ServiceKey) -> dict[str, events.OperationRefused]:
        refused = self._refused.get(key)
        return {
            str(operation): events.OperationRefused(str(operation), reason)
            for operation, reason in (refused.operations if refused else {}).items()
        }


def _in_words(operation: Operation, reason: str) -> str:
    why = reason.removeprefix(f"cannot {operation}: ")
    return f"{operation}: {why}"


def _causes(failures: Iterable[Failure]) -> dict[ServiceKey, dict[Operation, str]]:
    """Return the refused operations by service, without the real servers of a refused service."""
    absent = {each.operation.service for each in failures if isinstance(each.operation, AddService)}
    causes: dict[ServiceKey, dict[Operation, str]] = {}
    for failure in failures:
        key = failure.operation.service
        if failure.errno != errno.ESRCH or key not in absent:
            causes.setdefault(key, {})[failure.operation] = failure.message
    return causes
