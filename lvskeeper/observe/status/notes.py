"""What is no problem, but often surprises people: why the addresses move or stay."""

from collections.abc import Iterator
from typing import Final

from lvskeeper.core.vrrp.states import Cause, FaultKind
from lvskeeper.observe.status.text_table import in_words
from lvskeeper.observe.views.router import InstanceView
from lvskeeper.observe.views.snapshot import Snapshot

MAX_LEAVING: Final = 8


def note_lines(snapshot: Snapshot) -> Iterator[str]:
    """Yield a line for each note."""
    instances = snapshot.router.instances if snapshot.router else ()
    names: dict[str, list[str]] = {}
    for instance in instances:
        if not instance.primary_only and (why := _why_backup(instance)):
            names.setdefault(why, []).append(instance.name)
    yield from (f"note: BACKUP of {in_words(found)} {why}" for why, found in names.items())
    is_watched = any(instance.tracks or instance.resources for instance in instances)
    if instances and snapshot.director and not (is_watched or snapshot.director.virtual_servers):
        yield "note: nothing is tracked, so the VIPs stay when a program fails: see vrrp_check"
    if any(map(_never_started, instances)):
        yield (
            "note: if the script passes by hand, mind that it gets no login environment and may "
            "run as another user; if only notify_master starts the service, use `weight impaired`"
        )
    if snapshot.router and (refused := snapshot.router.refused_tuning):
        yield (
            f"note: the router process runs without {in_words(refused)}, so a busy machine may "
            "delay adverts"
        )
    leaving = snapshot.director.leaving if snapshot.director else ()
    for server in leaving[:MAX_LEAVING]:
        yield f"note: {server.real_server} leaves {server.virtual_server}: {server}"
    if (more := len(leaving) - MAX_LEAVING) > 0:
        yield f"note: {more} more are leaving; `lvskeeper status -o json` lists them"
    if failure := snapshot.daemon.mail_failure:
        yield f"note: smtp_server has not taken the last mail: {failure}"


def _never_started(instance: InstanceView) -> bool:
    """Return whether a script has kept *instance* in FAULT from its start."""
    is_first = instance.state == "FAULT" and instance.before == "INIT" and not instance.primary_only
    return is_first and FaultKind.SCRIPT.name in instance.fault_kinds.values()


def _why_backup(instance: InstanceView) -> str:
    """Return why an instance is a backup, if its file suggests otherwise."""
    is_held = instance.restrained or instance.handover or instance.impairments
    if instance.state != "BACKUP" or not instance.master or is_held:
        return ""
    if instance.priority > instance.master_priority:
        if not instance.preempt:
            return "despite the higher priority, because of nopreempt"
        if instance.preempt_left:
            return "despite the higher priority, until preempt_delay has passed"
        if instance.group:
            return "despite the higher priority, until its whole sync group can take over"
    elif instance.cause == Cause.HIGHER_PRIORITY.value and not instance.preempt:
        text = "since a higher priority took over: nopreempt works only on the director that "
        # A master whose resource fails gives way in the same manner.
        return "" if instance.resources else text + "returns, with `state BACKUP`"
    return ""
