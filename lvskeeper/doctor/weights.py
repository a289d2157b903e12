"""Whether the weights of a backup would move the addresses, given its master's priority."""

from collections.abc import Iterable, Iterator
from typing import Final

from lvskeeper.core.vrrp.machine.timers import LOWEST, OWNER
from lvskeeper.core.vrrp.tracking.priority import TrackKind
from lvskeeper.doctor.findings import Finding, ok, warning
from lvskeeper.observe.views.router import InstanceView, TrackView

TOPIC: Final = "fail-over"


def weights(instances: Iterable[InstanceView]) -> Iterator[Finding]:
    """Yield what a failure on the master would do, if the master tracks what this backup does."""
    weighted = [
        (instance, track)
        for instance in instances
        if instance.state == "BACKUP" and instance.master and not instance.impairments
        if not instance.primary_only  # `check` reports such weights
        for track in instance.tracks
        if _counts(track)
    ]
    stuck = [
        (instance, track, why) for instance, track in weighted if (why := _why_not(instance, track))
    ]
    for instance, track, why in stuck:
        failure = f"{track.name} fails on the master of {instance.name}"
        text = f"if {failure}, the addresses stay there: {why}"
        yield warning(
            TOPIC, text, "(use `weight impaired` on all directors, which always moves them)"
        )
    if weighted and not stuck:
        yield ok(TOPIC, "each weight would move the addresses from the master to this backup")


def _counts(track: TrackView) -> bool:
    """Return whether *track* has a fixed weight and is healthy here; a file's weight varies."""
    fixed = bool(track.weight) and track.kind != TrackKind.FILE
    return fixed and track.well is not None and track.well != track.reverse


def _why_not(backup: InstanceView, track: TrackView) -> str:
    if backup.master_priority == OWNER:
        return f"weights do not change its priority {OWNER}"
    if not backup.preempt:
        return "this backup has nopreempt"
    lowered = max(LOWEST, backup.master_priority - abs(track.weight))
    if lowered < backup.priority:
        return ""
    premise = f"if {backup.master_priority} is its healthy priority"
    return f"{premise}, it has priority {lowered} then, this backup {backup.priority}"
