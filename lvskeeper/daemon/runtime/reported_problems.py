"""Report a problem once, however often it is found, until it is gone."""

from collections.abc import Hashable, Iterator, Mapping
from typing import Any, final


@final
class ReportedProblems[Report]:
    """Remembers which problems were reported, separately for each owner.

    An owner is whatever is checked as a whole: a device, a service, a step of the maintenance.
    """

    def __init__(self) -> None:
        self._known: dict[Hashable, Mapping[Any, Report]] = {}

    @property
    def current(self) -> Iterator[Report]:
        """The reports of all problems that are not gone."""
        return (report for known in self._known.values() for report in known.values())

    def update(self, owner: Hashable, problems: Mapping[Any, Report]) -> list[Report]:
        """Set the current *problems* of *owner*; return the reports of the new ones.

        A problem that is gone is forgotten, so that it is reported again when it returns. Only the
        keys are compared: a key that contains the reason reports each new reason.
        """
        known = self._known.pop(owner, {})
        if problems:
            self._known[owner] = dict(problems)
        return [report for key, report in problems.items() if key not in known]
