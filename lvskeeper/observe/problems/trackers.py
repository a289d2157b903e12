"""Problems of what a VRRP instance needs or tracks."""

from collections.abc import Iterable, Iterator
from typing import Final

from msgspec.structs import replace

from lvskeeper.core.vrrp.states import FaultKind
from lvskeeper.core.vrrp.tracking.priority import TrackId, TrackKind
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problem_kinds import ProblemKind as Kind
from lvskeeper.observe.status.check_advice import check_advice
from lvskeeper.observe.status.text_table import in_words
from lvskeeper.observe.views.router import InstanceView, TrackView
from lvskeeper.units import CONTROL

MAX_OUTPUT: Final = 120
"""Characters of a script's output in a problem."""
_HEALTH_TESTS: Final = frozenset(
    kind.name for kind in (FaultKind.SCRIPT, FaultKind.CHECK, FaultKind.PROCESS, FaultKind.REVERSED)
)
"""Their failure says that the service itself does not work on a director."""


def of_trackers(instance: InstanceView, vips: set[str]) -> Iterator[Problem]:
    """Yield the faults of *instance*, and what lowers its priority; *vips* are of all instances."""
    if not _is_only_unchecked(instance):  # the problem of the check says what follows from it
        yield from _of_faults(instance, vips)
    yield from _of_weights(instance, vips)


def _is_only_unchecked(instance: InstanceView) -> bool:
    """Return whether all faults of *instance* come from checks that cannot run."""
    failed = [track for track in instance.tracks if track.is_check and track.well is False]
    return (
        {*instance.fault_kinds.values()} == {FaultKind.CHECK.name}
        and bool(failed)
        and all(track.cannot_run for track in failed)
    )


def with_results(problem: Problem, instances: Iterable[InstanceView]) -> Problem:
    """Add to the *problem* of a check that cannot run what it does to the instances."""
    name = str(TrackId(TrackKind.CHECK, problem.subject))
    names, results = [], []
    for instance in instances:
        for track in (track for track in instance.tracks if track.name == name):
            names.append(instance.name)
            problem = replace(problem, remedy=check_advice(track.diagnosis) or problem.remedy)
            if name in instance.lowered_by:
                results.append(f"{instance.name} has priority {instance.priority}")
            elif track.well is False and _is_only_unchecked(instance):
                state = "in FAULT" if instance.faults else "impaired"
                results.append(f"{instance.name} is {state}")
    text = f"{problem.text}; so instance {in_words(results)}" if results else problem.text
    return replace(problem, text=text, affects=tuple(names))


def _of_faults(instance: InstanceView, vips: set[str]) -> Iterator[Problem]:
    name, who = instance.name, f"instance {instance.name}"
    runs = [
        f"{track.name}: {_last_run(track)}"
        for track in instance.tracks
        if track.failure and not track.weight
    ]
    steps = (_track_advice(track, vips) for track in instance.tracks if not track.weight)
    advice = next(filter(None, steps), "")
    outputs = _outputs(instance.tracks)
    impairments = "; ".join([*instance.impairments, *runs]) if instance.impairments else ""
    if instance.faults and not instance.is_replica:
        text = f"{who} is in FAULT"
        runs += _missing_source(instance)
        yield Problem.of(
            Kind.INSTANCE_FAULT,
            name,
            text,
            "; ".join([*instance.faults, *runs]),
            None if instance.primary_only else instance.for_seconds,  # a replica is in FAULT too
            remedy=advice,
            outputs=outputs,
        )
    elif instance.held and not _HEALTH_TESTS.isdisjoint(instance.fault_kinds.values()):
        text = f"{who} is master although it is impaired"
        yield Problem.of(
            Kind.UNHEALTHY_MASTER, name, text, impairments, remedy=advice, outputs=outputs
        )
    elif impairments:
        text = f"{who} is impaired"
        yield Problem.of(
            Kind.INSTANCE_IMPAIRED, name, text, impairments, remedy=advice, outputs=outputs
        )
    elif instance.restrained and not instance.handover:
        text = f"{who} does not take over"
        yield Problem.of(Kind.TAKEOVER_HELD, name, text, instance.restrained)


def _track_advice(track: TrackView, vips: set[str]) -> str:
    if track.primary_only and track.failure and not track.is_check:
        return "Repair the database here. If it is a healthy replica, let the script exit with 1."
    return check_advice(track.diagnosis, vips=vips)


def _of_weights(instance: InstanceView, vips: set[str]) -> Iterator[Problem]:
    name, who = instance.name, f"instance {instance.name}"
    for track in instance.tracks:
        # The number in a file is a choice of the operator. A service has problems of its own, and
        # so has a check that cannot run.
        is_elsewhere = track.value or track.decision or track.cannot_run
        if track.name in instance.lowered_by and not is_elsewhere:
            advice = check_advice(track.diagnosis, vips=vips)
            text = f"{track.name} fails, and {who} is {instance.state} with priority"
            yield Problem.of(
                Kind.TRACKER_FAILS,
                name,
                f"{text} {instance.priority}",
                _last_run(track),
                remedy=_why_it_stays(instance, advice) if instance.held else advice,
                outputs=_outputs([track]),
            )


def _missing_source(instance: InstanceView) -> Iterator[str]:
    if FaultKind.NO_SOURCE.name not in instance.fault_kinds.values():
        return
    if source := instance.configured_source:
        yield f"unicast_src_ip or mcast_src_ip is {source}, which this machine does not have"
    else:
        yield f"{instance.interface} needs an IPv{instance.family} address of its own"


def _last_run(track: TrackView) -> str:
    """Return how a script has failed, with the last line of its output."""
    return ": ".join((track.failure, *_outputs([track])))


def _outputs(tracks: Iterable[TrackView]) -> tuple[str, ...]:
    lines = (track.output.strip().rpartition("\n")[2] for track in tracks if track.failure)
    return tuple(CONTROL.sub(" ", line)[:MAX_OUTPUT] for line in lines if line)


def _why_it_stays(master: InstanceView, advice: str) -> str:
    needs = f"a priority above {master.priority} and no nopreempt"
    if not master.preempt:
        needs += ", which this director has"
    if master.group:
        needs += ", and only if it wins in each member of the sync group"
    return (
        f"{advice or 'Repair what it tests.'} A peer takes over only with {needs}; "
        "`weight impaired` always moves the addresses to a healthy peer."
    )
