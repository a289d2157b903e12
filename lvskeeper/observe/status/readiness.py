"""Whether a director is healthy, and serves or could take over."""

from collections.abc import Collection, Iterator
from typing import Final

from lvskeeper.observe.problem_kinds import ProblemKind as Kind
from lvskeeper.observe.status.served import served_instances
from lvskeeper.observe.views.director import IpvsProcessView
from lvskeeper.observe.views.snapshot import Snapshot

HANDED_OVER: Final = "handed_over"
"""No kind of problem, but it can be ignored like one."""


def obstacles(snapshot: Snapshot, ignored: Collection[str] = ()) -> Iterator[str]:
    """Yield why the director is not ready, apart from the *ignored* kinds of problems."""
    for problem in snapshot.problems:
        kind = problem.kind
        if kind.stops_ready and not (problem.is_ordered or kind.value in ignored):
            yield f"{problem.sentence} [{kind.value}]"
    router, director = snapshot.router, snapshot.director
    instances = router.instances if router else ()
    virtuals = director.virtual_servers if director else ()
    if not (instances or virtuals) or snapshot.daemon.applied_age is None:
        yield "it serves nothing yet"
    has_order = any(found.handover for found in instances) or (director and director.handover)
    if has_order and HANDED_OVER not in ignored:
        yield f"it is handed over; `lvskeeper handover --cancel` ends that [{HANDED_OVER}]"
    for served in served_instances(router) if router else ():
        if not served.decided:
            yield f"the election of instance {served.name} is not over: {served.why}"
    for resource in (found for instance in instances for found in instance.resources):
        if resource.state not in {"started", "stopped"}:
            yield f"resource {resource.name} is {resource.state}"
    if director is not None:
        yield from _of_start(director, ignored)


def _of_start(director: IpvsProcessView, ignored: Collection[str]) -> Iterator[str]:
    for virtual in director.virtual_servers:
        checks = (check for server in virtual.servers for check in server.checks)
        if not virtual.suspends and any(check.state == "unknown" for check in checks):
            yield f"the first checks of {virtual.name} have no result yet"
    sync = director.state_sync
    if sync and sync.keeps is None and Kind.SYNC_CUTS.value not in ignored:
        yield f"state_sync has not caught up with the peer yet [{Kind.SYNC_CUTS.value}]"
