"""The list of problems, and the verdict that sums it up, as text."""

from collections.abc import Iterator, Sequence
from typing import Final

from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problem_kinds import Cost, ProblemKind
from lvskeeper.observe.status.holders import has_withdrawn
from lvskeeper.observe.status.text_table import count, format_age
from lvskeeper.observe.views.director import VirtualView
from lvskeeper.observe.views.router import InstanceView
from lvskeeper.observe.views.snapshot import Snapshot

MAX_PROBLEMS: Final = 12
"""Problems that an overview lists; ``lvskeeper explain`` lists all."""


def is_served(virtual: VirtualView) -> bool:
    """Return whether real servers answer the clients of *virtual*."""
    return virtual.state in {"up", "weak"} and not virtual.silent


def is_bad(snapshot: Snapshot, problems: Sequence[Problem]) -> bool:
    """Return whether clients are not served, or whether that is unknown."""
    return bool(snapshot.silent) or any(problem.cost is Cost.OUTAGE for problem in problems)


def verdict(snapshot: Snapshot, problems: Sequence[Problem]) -> str:
    """Return the state of a director in one line."""
    text = "; ".join(_verdict(snapshot, problems))
    return text[:1].upper() + text[1:]


def _verdict(snapshot: Snapshot, problems: Sequence[Problem]) -> Iterator[str]:
    outages = {problem.kind for problem in problems if problem.cost is Cost.OUTAGE}
    # A tracker may fail by its own mistake, and a port may have had no clients.
    if outages and outages <= {ProblemKind.UNHEALTHY_MASTER, ProblemKind.VIP_PORT_GONE}:
        yield "clients may not be served"
    elif outages:
        yield "not all clients are served"
    if snapshot.silent:
        yield "a part of the daemon does not answer"
    if snapshot.router and snapshot.router.instances:
        yield _role(snapshot.router.instances)
    if virtuals := snapshot.director.virtual_servers if snapshot.director else ():
        holders = snapshot.router.holders if snapshot.router else ()
        served = sum(is_served(found) and not has_withdrawn(found, holders) for found in virtuals)
        services = count(len(virtuals), "service")
        yield f"{services} up" if served == len(virtuals) else f"{served} of {services} up"
        servers = [server.up for virtual in virtuals for server in virtual.servers]
        yield f"{sum(servers)} of {count(len(servers), 'real server')} up"
    yield count(len(problems), "problem") if problems else "no problem"


def _role(instances: Sequence[InstanceView]) -> str:
    states = [instance.role for instance in instances]
    if len(set(states)) == 1:
        return states[0]
    return f"MASTER of {states.count('MASTER')} of {len(states)} instances"


def headline(problem: Problem, delay: float = 0.0) -> str:
    """Return what is wrong, why, and for how long; its view is *delay* seconds old."""
    lasted = "" if problem.lasted is None else f" (for {format_age(problem.lasted + delay)})"
    return f"{problem.sentence}{lasted}"


def problem_lines(
    problems: Sequence[Problem],
    delay: float = 0.0,
    limit: int | None = MAX_PROBLEMS,
    *,
    is_explained: bool = False,
) -> Iterator[str]:
    """Yield each of the first *limit* problems with its cost for clients and the next step.

    With *is_explained*, no step leads to ``explain``, because the reader has come from there.
    """
    for problem in problems[:limit]:
        yield f"PROBLEM: {headline(problem, delay)}"
        yield f"  {problem.effect}"
        if not (is_explained and problem.kind.is_explained and problem.has_usual_remedy):
            yield f"  -> {problem.remedy}"
    if limit is not None and len(problems) > limit:
        yield f"and {len(problems) - limit} more: `lvskeeper explain` lists all problems"


def briefly(problems: Sequence[Problem]) -> str:
    """Return the worst problem and the number of the others, for one line."""
    if not problems:
        return ""
    more = f" (and {len(problems) - 1} more)" if len(problems) > 1 else ""
    return f"PROBLEM: {problems[0].text}{more}"
