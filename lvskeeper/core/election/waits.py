"""The waits of one instance: for the master's state, and to find out whether a master is there.

The first is part of its condition, so the order ends it if the master fails. The second comes
before a take-over from a master that sends no adverts, and takes a moment.
"""

from math import inf
from typing import Final, NamedTuple, final

from lvskeeper.core.election.fitness import FULL, Facts
from lvskeeper.core.vrrp.machine.effects import StateChanged
from lvskeeper.core.vrrp.machine.instance import Instance
from lvskeeper.core.vrrp.machine.timers import FIRST_ADVERT
from lvskeeper.core.vrrp.states import Cause, State

CATCH_UP_TIMEOUT: Final = 60.0
"""Seconds. A switch port with spanning tree may need 50 s before it forwards."""
PROBES: Final = 3
PROBE_TIMEOUT: Final = 0.1
"""Seconds for the answer to one probe."""
PROBE_INTERVAL: Final = 1.0
"""Seconds from an answer to the next probe."""
MAX_DECISION_DELAY: Final = 1.0
"""Seconds. A decision that is later than planned by this much starts a new take-over."""


class Delay(NamedTuple):
    """A take-over that is due must wait."""

    until: float
    reason: str = ""
    """Empty while it only finds out whether a master is there."""
    probes: bool = False
    """Whether to probe now which machine has the address."""


_NO_DELAY: Final = Delay(until=-inf)


@final
class Waiting:
    """The times that the waits of one instance depend on."""

    def __init__(self) -> None:
        self.up_since: float | None = None
        """When the instance left INIT or FAULT."""
        self.lacking: tuple[str, ...] = ()
        """What it lacks of the master's state, also after the wait has expired."""
        self._recovered_at = self._master_until = -inf
        self._lacking_since: float | None = None
        self._delay = _NO_DELAY
        self._probes = 0

    def on_change(self, change: StateChanged, now: float) -> None:
        """Note a transition."""
        self._lacking_since = None
        if change.old is State.FAULT:
            self._recovered_at = now
        elif change.old is State.MASTER:
            self._master_until = now
        if change.new in {State.INIT, State.FAULT}:
            self.up_since = None
        elif self.up_since is None:
            self.up_since = now

    def reason(self, facts: Facts, now: float) -> str:
        """Return why this director should not replace a master that works."""
        self.lacking = facts.lacking(self._recovered_at)
        if not self.lacking:
            self._lacking_since = None
            return facts.problem
        if self._lacking_since is None:
            self._lacking_since = now
        if facts.problem:
            return facts.problem
        if now - self._lacking_since >= CATCH_UP_TIMEOUT:
            return ""
        return f"it does not have the master's {' and '.join(self.lacking)} yet"

    def delayed_for(self, now: float) -> str:
        """Return why its take-over is delayed; empty if it is not."""
        return self._delay.reason if self._is_delayed(now) else ""

    def _is_delayed(self, now: float) -> bool:
        """Return whether the take-over that was delayed last is still open."""
        return now < self._delay.until + MAX_DECISION_DELAY

    def for_first_answer(self, instance: Instance, now: float) -> Delay | None:
        """Return the time for a new master to answer; priority 255 would take over before that."""
        until = self._recovered_at + PROBE_TIMEOUT
        may_be_replaced = now - self._master_until > instance.spec.interval
        return Delay(until) if may_be_replaced and now < until else None

    def delay(
        self, instance: Instance, facts: Facts, now: float, *, first: Delay | None, answered: bool
    ) -> Delay | None:
        """Return how long the take-over of *instance*, which is due, must wait.

        *first* is a delay for another reason. *answered* says whether the last probe had an answer.
        """
        if not self._is_delayed(now):
            self._delay = _NO_DELAY
            self._probes = 0
        delay = first or self._find_master(instance, facts, now, answered=answered)
        self._delay = delay or _NO_DELAY
        return delay

    def _find_master(
        self, instance: Instance, facts: Facts, now: float, *, answered: bool
    ) -> Delay | None:
        weaker = instance.discarded
        is_known = weaker is not None and not weaker.is_over(now)
        if is_known or instance.due_cause in {Cause.PRIORITY_ZERO, Cause.START}:
            return None
        listened = (self.up_since or 0.0) + FIRST_ADVERT * instance.spec.interval
        is_kept_back = instance.standing is not None and instance.standing.own.is_kept_back
        if is_kept_back and now < listened:
            return Delay(min(listened, now + PROBE_TIMEOUT))
        if not facts.conntrack_full:
            return None
        # A full table may hide the master's adverts.
        if answered:
            self._probes = 0
            return Delay(now + PROBE_INTERVAL, f"{FULL}, and another machine has the address")
        self._probes += 1
        if self._probes > PROBES:
            return None
        return Delay(now + PROBE_TIMEOUT, self._delay.reason, probes=True)
