"""The accepted differences. docs/reference/keepalived.md has a row for each, in these words."""

from itertools import takewhile
from math import inf
from typing import Final

from lvskeeper.daemon.notify.fifo_reader import EXIT_TIMEOUT
from lvskeeper.daemon.notify.script_queue import ORDER_TIMEOUT
from versus_keepalived.script_timing.stories import OUTCOMES, OWNER, Step, Story
from versus_keepalived.script_timing.timeline import (
    EARLY,
    EXTRA,
    LATE,
    MISSING,
    ORDER,
    READER,
    Difference,
    Event,
)

IN_ORDER: Final = "several notify scripts of one instance, group or server"
READER_RESTART: Final = "a reload restarts the reader of a FIFO"
FAST_START: Final = "a start with `state MASTER`, without `notify_backup`, `notify` or a FIFO"
FAST_OWNER: Final = (
    "priority 255 after a fault or with `state BACKUP`, without `notify_backup`, `notify` or a FIFO"
)
OWNER_GROUP: Final = "a sync group with priority 255 starts, and tracks no script"
MEMBER_FAULT: Final = "the first result of a script that one member of a sync group tracks is bad"
LONG_CHECK: Final = "a tracked script runs for longer than its `interval`, within its `timeout`"
LAST_ADVERT: Final = "priority 255 takes over from a master at once"
NO_RESULT: Final = "a tracker with a weight has no result yet"
PRIORITY_LINE: Final = "a reload, with `notify_priority_changes`"
LIMITS: Final = (
    IN_ORDER, READER_RESTART, FAST_START, FAST_OWNER, OWNER_GROUP, MEMBER_FAULT, LONG_CHECK,
    LAST_ADVERT, NO_RESULT, PRIORITY_LINE,
)  # fmt: skip


def limit_of(story: Story, step: Step, own: list[Event], difference: Difference) -> str | None:
    """Return the limit that explains *difference*, or None. *own* has lvskeeper's events."""
    kind, event, before, _, excess = difference
    file, is_early = step.file, kind in {EARLY, ORDER}
    delayed = before if is_early else event if kind == LATE else None
    is_owner, is_start = file.priority == OWNER, step.action == "start"
    is_here = event.machine == step.machine
    # The old master's scripts are as early as the new master's
    hurries = is_early and not _has_backup_script(story) and step.action != "stop"
    limits = {
        IN_ORDER: delayed and _has_waited(delayed, own) and excess <= ORDER_TIMEOUT,
        READER_RESTART: step.action == "reload"
        and delayed
        and delayed.machine == step.machine
        and (delayed.is_line or delayed.text == READER)
        and excess <= EXIT_TIMEOUT,
        FAST_START: hurries and step.action != "check" and file.state == "MASTER",
        FAST_OWNER: hurries and is_owner,
        OWNER_GROUP: is_start
        and is_owner
        and story.grouped
        and not file.tracks
        and is_here
        and _is_owners_start(file.state, difference),
        MEMBER_FAULT: is_start
        and story.grouped
        and kind == EXTRA
        and is_here
        and event.subject == "two"
        and "fault" in event.text.lower(),
        LONG_CHECK: before
        and before.is_check
        and excess <= (_skipped_seconds if kind == LATE else _overlap_seconds)(story, step),
        LAST_ADVERT: is_owner and is_here and kind == EXTRA and "RX_LOWER_PRI" in event.text,
        NO_RESULT: is_start
        and kind == LATE
        and file.tracks
        and story.check.weight
        and excess <= story.check.seconds(step.outcome, first=True),
        PRIORITY_LINE: step.action == "reload"
        and kind in {EXTRA, MISSING}
        and "_PRIORITY " in event.text,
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


def _has_backup_script(story: Story) -> bool:
    scripts = story.scripts | (story.group_scripts if story.grouped else {})
    return bool(story.fifo or scripts.keys() & {"notify_backup", "notify"})


def _is_owners_start(state: str, difference: Difference) -> bool:
    kind, text = difference.kind, difference.event.text.lower()
    if state == "MASTER":
        return kind == EXTRA and difference.event.subject == "both" and "master" in text
    return not state and (kind in {EARLY, ORDER} or (kind == MISSING and "backup" in text))


def _overlap_seconds(story: Story, step: Step) -> float:
    """Return for how long keepalived still gets results of runs that began before *step*."""
    if step.action != "check":
        return -inf
    earlier = takewhile(lambda other: other is not step, story.steps)
    outcome = [other.outcome for other in earlier if other.machine == step.machine][-1]
    seconds = min(OUTCOMES[outcome][0], story.check.timeout)
    return seconds if seconds > story.check.interval else -inf


def _skipped_seconds(story: Story, step: Step) -> float:
    """Return how much later the status can change because no runs of the check overlap."""
    check = story.check
    if min(OUTCOMES[step.outcome][0], check.timeout) <= check.interval:
        return 0.0
    runs = check.rise if check.passes(step.outcome) else check.fall
    return (runs - 1) * (check.timeout - check.interval) + ORDER_TIMEOUT
