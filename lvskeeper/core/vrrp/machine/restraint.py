"""Decides whether a backup delays a take-over from a working master, in deviation from VRRP.

A director that knows that it has a problem never takes the addresses from a working master. A
director that lacks the master's connections or orders waits for them, for a limited time. Neither
waits if there is no master, or if the master has lowered its priority after a failure.
"""

from enum import Enum, auto
from math import inf
from typing import Final, NamedTuple, final

CATCH_UP_TIMEOUT: Final = 60.0
"""Seconds. A switch port with spanning tree may need 50 s before it forwards."""
DECISION_INTERVAL: Final = 0.25
"""Seconds between two decisions while it waits."""
PROBES: Final = 3
PROBE_TIMEOUT: Final = 0.1
"""Seconds for the answer to one probe."""
PROBE_INTERVAL: Final = 1.0
"""Seconds from an answer to the next probe."""
FIRST_ADVERT: Final = 1.25
"""Advert intervals within which a starting backup receives an advert of a master."""
MAX_DECISION_DELAY: Final = 1.0
"""Seconds. A decision that is later than planned by this much starts a new take-over."""


@final
class Master(Enum):
    """What the backup knows of the master that it would replace."""

    HEALTHY = auto()
    """Its adverts arrive, and its priority has not fallen."""
    LEAVING = auto()
    """It has resigned, is impaired, or has lowered its priority."""
    UNKNOWN = auto()
    """The backup has not listened for an advert interval yet."""
    SILENT = auto()
    """No advert arrives."""
    ANSWERING = auto()
    """No advert arrives, but a machine has answered the last probe for the address."""


class Obstacles(NamedTuple):
    """The reasons why this director should not take over, as text."""

    problem: str = ""
    lacking: str = ""
    """The master's state that this director has not received yet."""
    may_miss_adverts: bool = False


class Wait(NamedTuple):
    """The take-over waits."""

    until: float
    reason: str = ""
    """Empty while it only finds out whether a master is there."""
    probes: bool = False
    """Whether to probe now which machine has the address."""


@final
class Restraint:
    """Decides how long one instance delays its take-over."""

    def __init__(self) -> None:
        self._wait = Wait(-inf)
        self._lacking_since = inf
        self._probes = 0

    def reason(self, now: float) -> str:
        """Return why it waits; empty if it does not."""
        return self._wait.reason if now < self._wait.until + MAX_DECISION_DELAY else ""

    def decide(
        self, master: Master, obstacles: Obstacles, now: float, for_links: Wait | None = None
    ) -> Wait | None:
        """Return how long a take-over that is due must wait; ``None`` lets it proceed.

        *for_links* is the decision of ``watch_links``, which comes first.
        """
        if now >= self._wait.until + MAX_DECISION_DELAY:
            self._wait, self._lacking_since, self._probes = Wait(-inf), inf, 0
        wait = for_links or self._choose(master, obstacles, now)
        self._wait = wait or Wait(-inf)
        return wait

    def _choose(self, master: Master, obstacles: Obstacles, now: float) -> Wait | None:
        problem, lacking, may_miss_adverts = obstacles
        match master:
            case Master.HEALTHY if problem:
                return Wait(now + DECISION_INTERVAL, problem)
            case Master.HEALTHY if lacking:
                self._lacking_since = min(self._lacking_since, now)
                reason = f"it does not have the master's {lacking} yet"
                return (
                    Wait(now + DECISION_INTERVAL, reason)
                    if now - self._lacking_since < CATCH_UP_TIMEOUT
                    else None
                )
            case Master.UNKNOWN if problem or lacking:
                return Wait(now + PROBE_TIMEOUT)
            case Master.ANSWERING if may_miss_adverts:
                self._probes = 0
                return Wait(now + PROBE_INTERVAL, f"{problem}, and another machine has the address")
            case Master.SILENT if may_miss_adverts and self._probes < PROBES:
                self._probes += 1
                return Wait(now + PROBE_TIMEOUT, self._wait.reason, probes=True)
            case _:
                return None
