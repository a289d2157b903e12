"""The accepted differences. docs/keepalived.md has a row for each, in these words."""

from typing import Final

from lvskeeper.daemon.notify.script_queue import ORDER_TIMEOUT
from timelines.stories import Step, Story
from timelines.timeline import EARLY, LATE, ORDER, Difference, Event

IN_ORDER: Final = "several notify scripts of one instance, group or server"
LIMITS: Final = (IN_ORDER,)


def limit_of(story: Story, step: Step, own: list[Event], difference: Difference) -> str | None:
    """Return the limit that explains *difference*, or None. *own* has lvskeeper's events."""
    kind, event, before, _, excess = difference
    delayed = {EARLY: before, ORDER: before, LATE: event}.get(kind)
    limits = {
        IN_ORDER: delayed and _has_waited(delayed, own) and excess <= ORDER_TIMEOUT,
    }
    return next((name for name in LIMITS if limits[name]), None)


def _has_waited(script: Event, events: list[Event]) -> bool:
    """Return whether another script of the same subject had started just before *script*."""
    return script.is_script and any(
        (other.machine, other.subject) == (script.machine, script.subject)
        and 0 < script.time - other.time < 2 * ORDER_TIMEOUT
        for other in events
        if other.is_script
    )
