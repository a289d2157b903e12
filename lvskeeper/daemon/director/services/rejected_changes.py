"""Remembers the changes that the kernel rejected: when to retry them, and what was reported."""

import errno
from collections.abc import Iterable, Sequence
from collections.abc import Set as AbstractSet
from typing import Final, final

from msgspec import Struct, field
from msgspec.structs import replace

from lvskeeper.core.ipvs.operation import AddDest, AddService, Operation
from lvskeeper.core.ipvs.types import DestKey, ServiceKey
from lvskeeper.daemon.runtime.backoff import Backoff
from lvskeeper.daemon.runtime.reported_problems import ReportedProblems
from lvskeeper.kernel.ipvs.client import Failure
from lvskeeper.observe.events import catalogue as events

FIRST_RETRY_DELAY: Final = 1.0
"""Seconds until the first retry; each further pause is twice as long."""

MAX_RETRY_DELAY: Final = 60.0
"""Longest pause in seconds; the kernel logs each attempt to use a scheduler without a module."""


@final
class _Rejected(Struct):
    """The rejected changes of one service."""

    operations: dict[Operation, Failure] = field(default_factory=dict)
    """The changes, with the reason for each."""
    due: float = 0.0
    """Time of the next attempt, monotonic."""
    backoff: Backoff = field(
        default_factory=lambda: Backoff(FIRST_RETRY_DELAY, MAX_RETRY_DELAY, MAX_RETRY_DELAY)
    )

    @property
    def absent(self) -> bool:
        """Whether the service itself is rejected, and so all its real servers."""
        return any(isinstance(operation, AddService) for operation in self.operations)

    def covers(self, operation: Operation) -> bool:
        """Return whether *operation* was rejected, or depends on a rejected one."""
        return operation in self.operations or self.absent


@final
class RejectedChanges:
    """The rejected changes of all services."""

    def __init__(self) -> None:
        self._rejected: dict[ServiceKey, _Rejected] = {}
        self._reported = ReportedProblems[events.OperationRefused]()

    @property
    def services(self) -> AbstractSet[ServiceKey]:
        """The services with rejected changes."""
        return self._rejected.keys()

    def covers(self, operation: Operation) -> bool:
        """Return whether *operation* repeats a rejected change."""
        rejected = self._rejected.get(operation.service)
        return rejected is not None and rejected.covers(operation)

    def is_due(self, operation: Operation, now: float) -> bool:
        """Return whether to send *operation* now: at once, unless it was rejected before."""
        rejected = self._rejected.get(operation.service)
        return rejected is None or now >= rejected.due or not rejected.covers(operation)

    def of(self, key: ServiceKey) -> AbstractSet[Operation]:
        """Return the rejected changes of *key*."""
        rejected = self._rejected.get(key)
        return rejected.operations.keys() if rejected else frozenset()

    def reasons(self, keys: Iterable[ServiceKey]) -> tuple[str, ...]:
        """Return the rejected changes of *keys* in words, each with the reason."""
        return tuple(
            text
            for key in keys
            if key in self._rejected
            for text in sorted(map(_in_words, self._rejected[key].operations.values()))
        )

    def absent(self, key: ServiceKey) -> str | dict[DestKey, str]:
        """Return why each missing real server of *key* was rejected, or why the service was."""
        rejected = self._rejected.get(key)
        found = {}
        if rejected:
            for operation, failure in rejected.operations.items():
                if isinstance(operation, AddService):
                    return _in_words(failure)
                if isinstance(operation, AddDest):
                    found[operation.destination.key] = _in_words(failure)
        return found

    def forget(self, keys: Iterable[ServiceKey]) -> None:
        """Forget the rejected changes of *keys*."""
        for key in keys:
            if self._rejected.pop(key, None) is not None:
                self._reported.update(key, {})

    def update(
        self,
        keys: AbstractSet[ServiceKey],
        waiting: Iterable[Operation],
        failures: Sequence[Failure],
        now: float,
    ) -> list[events.OperationRefused]:
        """Update the rejected changes of *keys* after an attempt; return the events to report.

        *waiting* are the missing changes that were not tried, and *failures* the changes that the
        kernel has just rejected.
        """
        old = {key: self._rejected.pop(key) for key in self._rejected.keys() & keys}
        for operation in waiting:
            rejected = old.get(operation.service)
            if rejected is not None and operation in rejected.operations:
                again = self._rejected.setdefault(
                    operation.service, replace(rejected, operations={})
                )
                again.operations[operation] = rejected.operations[operation]
        for key, operations in _causes(failures).items():
            rejected = self._rejected.get(key) or replace(
                old.get(key) or _Rejected(), operations={}
            )
            rejected.operations |= operations
            rejected.due = now + rejected.backoff.next(0)
            self._rejected[key] = rejected
        return [
            report
            for key in old.keys() | (self._rejected.keys() & keys)
            for report in self._reported.update(key, self._reports(key))
        ]

    def _reports(self, key: ServiceKey) -> dict[str, events.OperationRefused]:
        rejected = self._rejected.get(key)
        return {
            str(operation): events.OperationRefused(str(operation), failure.message)
            for operation, failure in (rejected.operations if rejected else {}).items()
        }


def _in_words(failure: Failure) -> str:
    return f"{failure.operation}: {failure.reason}"


def _causes(failures: Iterable[Failure]) -> dict[ServiceKey, dict[Operation, Failure]]:
    """Return the rejected operations by service, without the real servers of a rejected service."""
    absent = {
        failure.operation.service
        for failure in failures
        if isinstance(failure.operation, AddService)
    }
    causes: dict[ServiceKey, dict[Operation, Failure]] = {}
    for failure in failures:
        key = failure.operation.service
        if failure.errno != errno.ESRCH or key not in absent:
            causes.setdefault(key, {})[failure.operation] = failure
    return causes
