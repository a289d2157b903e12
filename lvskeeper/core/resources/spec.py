"""The settings of a resource, and the pauses between its attempts."""

from typing import Final, final

from msgspec import Struct

FIRST_PAUSE: Final = 1.0
"""Seconds until a failed command runs again; the pause doubles with each failure."""
LONGEST_PAUSE: Final = 15.0
MAX_DOUBLINGS: Final = 5


def doubled(seconds: float, times: int) -> float:
    """Return *seconds*, doubled so many *times*, but at most :data:`MAX_DOUBLINGS` times."""
    return seconds * 2.0 ** min(times, MAX_DOUBLINGS)


def pause_after(failures: int) -> float:
    """Return the seconds until the next attempt."""
    return min(doubled(FIRST_PAUSE, failures - 1), LONGEST_PAUSE)


@final
class ResourceSpec(Struct, frozen=True):
    """A ``vrrp_resource`` without its commands. Times are in seconds."""

    name: str
    has_check: bool
    has_stop: bool
    interval: float
    timeout: float
    attempts: int
    warmup: float = 0.0
    """How long checks may fail after a start.

    With 0, nothing waits for the first check, and there is neither the state STARTED nor a
    probation.
    """

    @property
    def time_to_give_way(self) -> float:
        """How long a master keeps the role after the resource has ended for good."""
        if_starts_fail = sum(pause_after(failures) for failures in range(1, self.attempts))
        if not self.has_check:
            return if_starts_fail
        time_to_work = self.warmup or self.attempts * self.interval
        if_checks_fail = self.interval + time_to_work
        if self.has_stop:  # the failed check is repeated before the restart
            if_checks_fail += FIRST_PAUSE
        return max(if_starts_fail, if_checks_fail)
