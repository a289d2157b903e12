"""Pauses between the restarts of a process that keeps ending."""

from typing import final


@final
class Backoff:
    """Doubles the pause after each restart, until a process has run long enough."""

    def __init__(self, first: float, longest: float, stable_after: float) -> None:
        """Set the shortest and longest pause, and the run time that resets them, in seconds."""
        self._first = first
        self._longest = longest
        self._stable_after = stable_after
        self._pause = first

    def next(self, lived: float) -> float:
        """Return the seconds to wait before restarting a process that ran for *lived* seconds."""
        pause = self._first if lived > self._stable_after else self._pause
        self._pause = min(pause * 2, self._longest)
        return pause
