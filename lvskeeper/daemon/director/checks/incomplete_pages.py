"""Logs pages of a wrong length; as in keepalived, they do not fail the check."""

from collections.abc import Mapping
from typing import final

from lvskeeper.core.health.checker import Checker
from lvskeeper.core.health.pool import Pool
from lvskeeper.core.ipvs.types import DestKey
from lvskeeper.observe.events import health as events
from lvskeeper.observe.logs.render import Emit

type _Id = tuple[str, DestKey, Checker]


@final
class IncompletePages:
    """Logs the first incomplete page of each check."""

    def __init__(self, emit: Emit) -> None:
        self._emit = emit
        self._reported: set[_Id] = set()

    def follow(self, pools: Mapping[str, Pool[DestKey]]) -> None:
        """Forget the reports of checks that are no longer in *pools*."""
        self._reported = {
            (name, key, checker)
            for name, key, checker in self._reported
            if name in pools and pools[name].has(key, checker)
        }

    def note(self, name: str, key: DestKey, checker: Checker, remark: str) -> None:
        """Process what is wrong with a page that a check of *key* has received."""
        if (name, key, checker) not in self._reported:
            self._reported.add((name, key, checker))
            self._emit(events.PageIncomplete(name, str(key), str(checker.spec), remark))
