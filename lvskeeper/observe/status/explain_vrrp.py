"""Explain the state of a VRRP instance, and what would change it."""

from collections.abc import Iterable
from typing import Final

from lvskeeper.core.vrrp.machine.timers import LOWEST, OWNER
from lvskeeper.core.vrrp.states import FaultKind
from lvskeeper.core.vrrp.tracking.priority import TrackKind
from lvskeeper.observe.status.explain import Explanation, Reason
from lvskeeper.observe.status.handover_text import order_text
from lvskeeper.observe.status.kernel_state import missing_addresses, placement
from lvskeeper.observe.status.masterless import masterless_for
from lvskeeper.observe.status.text_resources import resource_reasons
from lvskeeper.observe.status.text_table import count, format_age, in_words
from lvskeeper.observe.views.router import InstanceView, RouterView, TrackView
from lvskeeper.units import CONTROL

_ACCEPTED: Final = (
    "the kernel accepts the refused entry; lvskeeper retries every 10 s, and after each change of "
    "interfaces and addresses"
)
CURES: Final = {
    FaultKind.INTERFACE_DOWN: "the interface is up and has a carrier",
    FaultKind.INTERFACE_MISSING: "the interface exists",
    FaultKind.BASE_INTERFACE_DOWN: "the interface below the virtual device is up",
    FaultKind.NO_SOURCE: "the interface has an address of this family, or the configured source "
    "address",
    FaultKind.DUPLICATE_VRID: "no other instance on this interface has the same VRID",
    FaultKind.NO_PEER: "the configuration has a unicast peer",
    FaultKind.NO_SOCKET: "the socket for adverts can be opened; lvskeeper retries every second",
    FaultKind.NO_IPV6: "IPv6 is enabled on the interface (net.ipv6.conf.*.disable_ipv6 is 0) and "
    "its MTU is at least 1280",
    FaultKind.REFUSED: _ACCEPTED,
    FaultKind.PARTLY_REFUSED: _ACCEPTED,
    FaultKind.CONFIGURATION: "the configuration is corrected and reloaded",
    FaultKind.TRACKED_INTERFACE: "the tracked interface is up",
    FaultKind.SCRIPT: "the script succeeds as many times in a row as `rise` requires",
    FaultKind.CHECK: "the check passes as many times in a row as `rise` requires",
    FaultKind.NOT_PRIMARY: "the database here is promoted; lvskeeper never does that",
    FaultKind.FILE: "the number in the tracked file no longer means a fault",
    FaultKind.PROCESS: "as many processes run as the tracker requires",
    FaultKind.BFD: "the BFD session is up; `lvskeeper explain bfd NAME` shows why it is not",
    FaultKind.REVERSED: "what it tracks fails, or `reverse` is removed",
    FaultKind.RESOURCE: "its start succeeds here, or on the next master",
    FaultKind.SERVICE: "this director has the quorum again, or no peer can serve more",
    FaultKind.GROUP: "the other members of the sync group have no fault",
    FaultKind.GROUP_IMPAIRED: "the other members of the sync group have no impairment",
    FaultKind.DIRECTOR: "the IPVS process responds; the supervisor restarts a stuck process",
    FaultKind.MAINTENANCE: "the maintenance ends",
    FaultKind.SILENT_LINK: "the link works, or no other director has a better one",
    FaultKind.UNUSABLE_LINK: "the link works, or no other director has a better one",
    FaultKind.NO_IP: "its adverts or pings pass again, or no other director gets an answer either",
    FaultKind.HANDOVER: "an operator runs `lvskeeper handover --cancel`, or the machine reboots",
    FaultKind.MUTE: "the firewall lets IP protocol 112 out; the event vrrp_send_failed has the "
    "cause, and lvskeeper retries every second",
}
"""What ends each fault."""


def explain_instance(instance: InstanceView, router: RouterView, delay: float = 0.0) -> Explanation:
    """Explain *instance*; the views were taken *delay* seconds ago."""
    since = instance.for_seconds
    how = f"{instance.name} ({instance.key})"
    if since is None:
        how += f" is {instance.role}"
    else:
        how += f" has been {instance.role} for {format_age(since + delay)}"
    match instance.state:
        case "MASTER":
            because, changes = _master(instance, delay), _master_changes(instance)
        case "BACKUP":
            because, changes = _backup(instance, router, delay), _backup_changes(instance, delay)
        case "FAULT":
            because, changes = _fault(instance), _fault_changes(instance)
        case _:
            because, changes = _init(instance), _init_changes(instance)
    if instance.handover is not None:
        because = (*because, Reason(f"it was {order_text(instance.handover, delay)}"))
        if not instance.primary_only:  # then the order moves no address
            changes = (*changes, _cure(FaultKind.HANDOVER.value, FaultKind.HANDOVER))
    because = (
        *because,
        *_in_kernel(instance),
        *([Reason(instance.moving)] if instance.moving else []),
        *(Reason(f"{track.name}: {track.decision}") for track in instance.tracks if track.decision),
        *_last_runs(instance, delay),
        *resource_reasons(instance, delay),
        *map(Reason, (*instance.order_notes, *instance.link_notes)),
        *(
            Reason(
                f"BFD session {name} is DOWN; that is no failure, because the neighbour ended it"
            )
            for name in instance.ended_sessions
        ),
    )
    return Explanation(Reason(f"{how}.", because), tuple(changes))


def _last_runs(instance: InstanceView, delay: float) -> Iterable[Reason]:
    """Yield the result and the output of the last run of each script and check."""
    for track in instance.tracks:
        if result := track.failure or track.result:
            what = "count" if track.kind == TrackKind.PROCESS else "last run"
            yield Reason(f"the {what} of {track.name}: {result}", _lines(track.output))
    for run in instance.notify_runs:
        text = f"the last run of {run.name}, {format_age(run.age + delay)} ago: {run.result}"
        yield Reason(text, _lines(run.output))


def _lines(output: str) -> tuple[Reason, ...]:
    return tuple(Reason(CONTROL.sub(" ", line)) for line in output.splitlines())


def _in_kernel(instance: InstanceView) -> Iterable[Reason]:
    """Yield on which interfaces the kernel has the addresses of *instance*."""
    yield from map(Reason, placement(instance))
    if instance.held and not instance.accepts:
        yield Reason("its addresses do not respond to ping, because of vrrp_strict or no_accept")
    if instance.held and (missing := missing_addresses(instance)):
        yield Reason(f"the kernel does not have {in_words(missing)}")


def _entered(instance: InstanceView) -> Iterable[Reason]:
    if instance.cause:
        yield Reason(f"it changed from {instance.before} to {instance.state}: {instance.cause}")


def priority_text(instance: InstanceView) -> str:
    """Return the effective priority, with its terms if tracking changes it."""
    if instance.impairments:
        return f"{instance.priority} instead of {instance.base}, because it is impaired"
    if instance.handover and instance.held and instance.priority == LOWEST:
        return f"{LOWEST} instead of {instance.base}, because it offers its role to a peer"
    if not instance.terms:
        return str(instance.priority)
    terms = ""
    for term in instance.terms:
        sign = "-" if term.value < 0 else "+"
        terms += f" {sign} {abs(term.value)} ({term.name})"
    return f"{instance.priority} = {instance.base}{terms}"


def _impaired(instance: InstanceView) -> Iterable[Reason]:
    if instance.impairments:
        yield Reason(
            "it is impaired, so it serves only while no healthy director does",
            tuple(map(Reason, instance.impairments)),
        )


def _master(instance: InstanceView, delay: float) -> Iterable[Reason]:
    yield from _entered(instance)
    yield from _impaired(instance)
    yield Reason(f"its priority is {priority_text(instance)}")
    if not (instance.contention or instance.claims):
        yield Reason("no other master advertises")
    if instance.addresses:
        held = in_words(instance.addresses)
        announced = "not announced yet"
        if instance.contention:
            announced = "it sends no gratuitous ARP beside another master"
        if instance.announced is not None:
            announced = f"last announced {format_age(instance.announced + delay)} ago"
        yield Reason(f"it has {held}; {announced}")
    if instance.counters.lost:
        times = count(instance.counters.lost, "time")
        yield Reason(f"other programs removed its addresses {times}; lvskeeper restored them")


def _master_changes(instance: InstanceView) -> Iterable[str]:
    yield from _cures(instance)
    if instance.impairments:
        yield "if a healthy director is there, lvskeeper offers it the addresses every 10 s"
        return
    if instance.primary_only:
        yield "a switchover of the database: no peer with `primary_only` preempts"
    elif instance.priority == OWNER:
        yield f"only a fault or a stop: it owns its addresses (priority {OWNER})"
    else:
        yield (
            f"an advert with a priority above {instance.priority}, or with the same priority from "
            f"an address above {instance.source}"
        )
    yield from _what_if_fails(instance)


def _backup(instance: InstanceView, router: RouterView, delay: float) -> Iterable[Reason]:
    yield from _entered(instance)
    yield from _impaired(instance)
    priority = f"its priority is {priority_text(instance)}"
    if instance.restrained:
        yield Reason(f"it does not take over, because {instance.restrained}")
    if not instance.master:
        weaker = instance.advertising
        for peer in weaker:
            yield Reason(f"{peer.address} is master with the lower priority {peer.priority}")
        if not weaker:
            yield Reason("no master advertises")
        yield Reason(priority)
        if instance.waits:
            yield from _held_back(instance, router)
        return
    last = format_age((instance.master_age or 0.0) + delay)
    yield Reason(
        f"{instance.master} is master with priority {instance.master_priority}; last advert {last} "
        "ago"
    )
    yield Reason(f"{priority}: {_compare(instance, delay)}")
    if instance.fast is False:
        yield Reason("BFD does not watch the master, so a fail-over relies on adverts")
    for track in instance.tracks:
        if (gain := _gain(track)) > 0:
            yield Reason(f"{_describe_failure(track)}, which lowers the priority by {gain}")


def _compare(instance: InstanceView, delay: float) -> str:
    if instance.priority < instance.master_priority:
        return "lower than the master's"
    if instance.priority == instance.master_priority:
        return "the same as the master's, and a backup does not replace an equal master"
    if instance.handover or not instance.preempt:
        why = "the handover" if instance.handover else _no_preemption(instance)
        return f"higher than the master's, but {why} keeps the master"
    if instance.pending:
        return f"higher than the master's, but it waits for {in_words(instance.pending)}"
    if instance.preempt_left is not None:
        left = format_age(max(0.0, instance.preempt_left - delay))
        return f"higher than the master's, but `preempt_delay` keeps the master for {left}"
    return f"higher than the master's{'' if instance.restrained else ', so it takes over soon'}"


def _no_preemption(instance: InstanceView) -> str:
    return "`primary_only`" if instance.primary_only else "`nopreempt`"


def _held_back(instance: InstanceView, router: RouterView) -> Iterable[Reason]:
    others = [
        Reason(f"{other.name} is {other.state}{_briefly(other)}")
        for other in router.instances
        if other.group == instance.group and other.name != instance.name and not other.waits
    ]
    yield Reason(f"it waits for the other members of sync group {instance.group}", tuple(others))


def _briefly(other: InstanceView) -> str:
    if other.faults:
        return f": {', '.join(other.faults)}"
    return f": {other.master} is master" if other.master else ""


def _when_it_takes_over(instance: InstanceView, delay: float) -> Iterable[str]:
    if instance.restrained:
        yield "if that reason ends, or the master fails, it takes over"
    elif instance.moving and masterless_for(instance) is not None:
        yield "the other director gets the same file, or no longer has these addresses"
    elif instance.due is not None:
        left = format_age(max(0.0, instance.due - delay))
        if instance.master:
            yield (
                f"if {instance.master} resigns, or sends no advert for "
                f"{format_age(instance.master_down)} ({left} left), it takes over"
            )
        else:
            yield f"it takes over in {left} unless a master advertises"


def _backup_changes(instance: InstanceView, delay: float) -> Iterable[str]:
    yield from _cures(instance)
    yield from _when_it_takes_over(instance, delay)
    if instance.waits:
        yield f"no member of sync group {instance.group} receives adverts of a master"
    if instance.master and instance.priority <= instance.master_priority:
        if instance.preempt:
            yield f"its priority rises above {instance.master_priority}"
        for track in instance.tracks:
            if (gain := _gain(track)) > 0:
                yield f"if {_cured(track)}, its priority rises to {instance.priority + gain}"
    elif instance.master and not (instance.preempt or instance.primary_only):
        yield "if `nopreempt` is removed from the configuration, it takes over"
    yield from _what_if_fails(instance)


def _fault(instance: InstanceView) -> Iterable[Reason]:
    yield from (Reason(fault) for fault in instance.faults)
    if instance.is_replica:
        yield Reason("that is healthy; scripts, metrics and JSON get the state FAULT for it")
    if instance.primary_only:
        yield from (Reason(f"{peer.address} is master") for peer in instance.advertising)
    if instance.masterless_for is not None:
        yield Reason("no master advertises")
    yield from _waiting(instance)


def _fault_changes(instance: InstanceView) -> Iterable[str]:
    yield from _cures(instance)
    if instance.primary_only:
        yield "then it takes over, unless a master advertises"
    else:
        yield "without faults it becomes BACKUP, and takes over if no better master advertises"


def _cures(instance: InstanceView) -> Iterable[str]:
    for text, kind in sorted(instance.fault_kinds.items()):
        if kind in FaultKind.__members__:  # the daemon may be newer than this command
            yield _cure(text, FaultKind[kind])


def _cure(text: str, kind: FaultKind) -> str:
    return f"{text}: this ends when {CURES[kind]}"


def _init(instance: InstanceView) -> Iterable[Reason]:
    waiting = list(_waiting(instance))
    return waiting or [
        Reason(
            "it does not take part in VRRP yet, or not any more: the daemon is starting or stopping"
        )
    ]


def _init_changes(instance: InstanceView) -> Iterable[str]:
    if instance.pending:
        yield "when the first results arrive, it becomes BACKUP or FAULT"


def _waiting(instance: InstanceView) -> Iterable[Reason]:
    return (Reason(f"it waits for the first result of {name}") for name in instance.pending)


def _gain(track: TrackView) -> int:
    """Return how much the priority rises when *track* succeeds; 0 for files and their numbers."""
    if not track.weight or track.well is None or track.kind == TrackKind.FILE:
        return 0
    well = track.well != track.reverse
    return 0 if well else abs(track.weight)


def _describe_failure(track: TrackView) -> str:
    return f"{track.name} {'succeeds (`reverse`)' if track.reverse else 'has failed'}"


def _cured(track: TrackView) -> str:
    return f"{track.name} {'fails' if track.reverse else 'succeeds again'}"


def _what_if_fails(instance: InstanceView) -> Iterable[str]:
    """Yield the effect of each tracked item that succeeds now and could fail."""
    if instance.base == OWNER:
        return
    for track in instance.tracks:
        if track.well is None or track.well == track.reverse or track.kind == TrackKind.FILE:
            continue
        turns = f"{track.name} {'succeeds' if track.reverse else 'fails'}"
        if track.decision:
            turns = f"{track.name} has no quorum, and a peer can serve more"
        if track.primary_only:
            yield f"if {track.name} no longer passes, it gives up the addresses"
        elif track.impairs:
            yield f"if {turns}, it is impaired, and leaves the addresses to a healthy director"
        elif not track.weight:
            yield f"if {turns}, it goes to FAULT"
        else:
            lowered = max(1, instance.priority - abs(track.weight))
            yield f"if {turns}, its priority drops to {lowered}"
