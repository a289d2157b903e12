"""The one list of all that is wrong, which the log and every view show."""

from collections.abc import Iterable, Iterator
from typing import Final

from msgspec.structs import replace

from lvskeeper.core.firewall.blocking_rule import BlockingRule
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problem_kinds import Cost
from lvskeeper.observe.problem_kinds import ProblemKind as Kind
from lvskeeper.observe.problems.daemon import of_daemon
from lvskeeper.observe.problems.peers import of_peers
from lvskeeper.observe.problems.router import of_bfd, of_router
from lvskeeper.observe.views.snapshot import Snapshot
lazy from lvskeeper.observe.problems.ipvs import of_ipvs

_SYMPTOMS: Final = frozenset({Kind.TWO_MASTERS, Kind.ADDRESS_CLAIMED, Kind.ADVERTS_MISSING})
_CAUSES: Final = (Kind.ADVERTS_REJECTED, Kind.PEER_FIREWALL, Kind.ADVERTS_BLOCKED)
"""The most precise one comes first."""
_MISMATCHES: Final = frozenset({Kind.ADDRESS_MISSING, Kind.ADDRESS_ON_BACKUP, Kind.FIREWALL})
_RANK: Final = {cost: rank for rank, cost in enumerate(Cost)}


def with_list(snapshot: Snapshot, blocking: Iterable[BlockingRule] = ()) -> Snapshot:
    """Return *snapshot* with all that is wrong, the worst first.

    It keeps the problems that *snapshot* has already, and adds those that its views show.
    *blocking* are the rules of this machine that stop what the directors send each other.
    """
    router, director = snapshot.router, snapshot.director
    found = [
        *(of_router(router, snapshot.cluster) if router else ()),
        *(of_ipvs(director, router.holders if router else ()) if director else ()),
        *snapshot.problems,
        *(of_bfd(snapshot.bfd) if snapshot.bfd else ()),
        *of_peers(snapshot, blocking),
        *of_daemon(snapshot.daemon),
    ]
    problems = sorted(_with_causes(_without_repeats(found)), key=lambda found: _RANK[found.cost])
    mismatches = (problem.sentence for problem in problems if problem.kind in _MISMATCHES)
    return replace(snapshot, problems=tuple(problems), mismatches=tuple(mismatches))


def _without_repeats(problems: list[Problem]) -> list[Problem]:
    """Leave out what two processes have both found."""
    if any(problem.kind is Kind.CONNTRACK_FULL for problem in problems):  # that has the numbers
        problems = [p for p in problems if (p.kind, p.subject) != (Kind.TABLE_FULL, "conntrack")]
    first: dict[tuple[object, ...], Problem] = {}
    for problem in problems:
        first.setdefault((problem.kind, problem.subject, problem.text, problem.cause), problem)
    return [*first.values()]


def _with_causes(problems: list[Problem]) -> Iterator[Problem]:
    """Give each symptom of missing adverts their known cause, so that it names no other one."""
    known = {
        name: problem
        for kind in reversed(_CAUSES)
        for problem in problems
        if problem.kind is kind
        for name in (problem.subject, *problem.affects)
    }
    for problem in problems:
        if problem.kind is Kind.NO_PRIMARY and problem.subject in known:
            continue  # the silence proves nothing
        cause = known.get(problem.subject) if problem.kind in _SYMPTOMS else None
        if cause is None:
            yield problem
        elif cause.kind is not Kind.ADVERTS_REJECTED:
            yield replace(problem, remedy=cause.remedy)
        elif problem.kind is not Kind.ADVERTS_MISSING:  # they do arrive
            text = f"instance {problem.subject} has two masters"
            yield replace(problem, text=text, cause=cause.text, remedy=cause.remedy)
