"""What a resource counts through all its states: failures, crashes and doubts."""

from typing import Final, final

from lvskeeper.core.resources.spec import LONGEST_PAUSE, pause_after

MIN_CRASHES: Final = 3
"""How many crashes of a program are a problem, if no :data:`QUIET_TIME` lies between them."""
QUIET_TIME: Final = 1800.0
"""Seconds without a crash after which the earlier crashes no longer count."""
FREE_DOUBTS: Final = 2
"""How many commands in a row a doubt may cause without a longer pause."""


@final
class Failures:
    """The attempts that have failed in a row.

    Failed starts and checks count on a master, which gives way after ``attempts`` of them. Failed
    stops count elsewhere, and only lengthen the pause.

    A program is on probation while its last passed check came soon after its start. With an
    interval of 10 s, one that ends at 25 s counts as a failed start. Its next run keeps that
    failure until a check passes 60 s after the new start, so a crash loop uses up the attempts.
    """

    def __init__(self) -> None:
        self.count = 0
        self._was_on_probation = False
        """Whether the last passed check came so soon after a start that it proves little."""

    def add(self) -> None:
        """Count one failure."""
        self.count += 1

    def use_up(self, attempts: int) -> None:
        """Count a failure that further *attempts* would only repeat."""
        self.count = max(self.count, attempts)

    def on_working(self, *, is_on_probation: bool) -> None:
        """Forget the failures, unless this may be a crash loop, in which each run begins well."""
        may_be_crash_loop = self._was_on_probation and is_on_probation
        if not may_be_crash_loop:
            self.count = 0
        self._was_on_probation = is_on_probation

    def on_broken(self) -> None:
        """Count an end during the probation as a failed start."""
        if self._was_on_probation:
            self.count += 1


@final
class Crashes:
    """How often a program that worked has had to be restarted. This moves no role."""

    def __init__(self) -> None:
        self._count = 0
        self._last_at: float | None = None

    def add(self, now: float) -> None:
        """Count one crash."""
        self._count = self._recent(now) + 1
        self._last_at = now

    def repeated(self, now: float) -> int:
        """Return the number of recent crashes, or 0 if they are too few to be a problem."""
        recent = self._recent(now)
        return recent if recent >= MIN_CRASHES else 0

    def _recent(self, now: float) -> int:
        if self._last_at is None or now >= self._last_at + QUIET_TIME:
            return 0
        return self._count


@final
class Doubts:
    """The signs that another director has started the resource too.

    Each asks for an early command. The pause before it grows while they go on, so that two
    lasting masters do not use up the quota of an API.
    """

    def __init__(self) -> None:
        self.is_open = False
        """Whether no command has begun since the last doubt."""
        self._commands = 0
        """How many commands in a row have answered a doubt."""
        self._last_at: float | None = None

    @property
    def pause(self) -> float:
        """The seconds from the end of the last command to the early one."""
        return pause_after(max(1, self._commands - FREE_DOUBTS))

    def add(self, now: float) -> None:
        """Note a doubt."""
        if self._last_at is not None and now - self._last_at > LONGEST_PAUSE:
            self._commands = 0
        self.is_open = True
        self._last_at = now

    def on_command(self) -> None:
        """Note that a command begins, which answers each earlier doubt."""
        if self.is_open:
            self._commands += 1
        self.is_open = False
