"""The problems of the IPVS process. It lists them itself, because its view may be very large."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import Final

from msgspec.structs import replace

from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problem_kinds import BYPASSED, DROPPED
from lvskeeper.observe.problem_kinds import ProblemKind as Kind
from lvskeeper.observe.problems.servers import of_servers
from lvskeeper.observe.problems.services import of_addresses, of_firewalls, of_service
from lvskeeper.observe.status.text_table import format_age
from lvskeeper.observe.views.director import IpvsProcessView
from lvskeeper.observe.views.router import Holder

NEARLY_FULL: Final = 0.8
"""Share of the conntrack table."""


def of_ipvs(director: IpvsProcessView, holders: Sequence[Holder]) -> list[Problem]:
    """Return the problems of *director*; *holders* are the VRRP instances of this machine."""
    # With ha_suspend, the checks pause while the addresses are elsewhere.
    checked = [v for v in director.virtual_servers if not (v.suspends and v.devices == {})]
    problems = [
        *of_addresses(director, holders),
        *_of_components(director),
        *of_firewalls(director, holders),
        *(problem for virtual in checked for problem in of_service(virtual, holders)),
        *of_servers(checked),
        *_of_capacity(director),
    ]
    return [*_with_suspects(problems)]


def _of_components(director: IpvsProcessView) -> Iterator[Problem]:
    """Yield what the components have found, each with the virtual servers that it affects."""
    if not director.refusals:
        return
    users: defaultdict[str, list[str]] = defaultdict(list)
    subjects = {problem.subject for problem in director.refusals}
    for virtual in director.virtual_servers:
        servers = (server.name for server in virtual.servers)
        for part in subjects & {virtual.pool, *virtual.addresses, *virtual.services, *servers}:
            users[part].append(virtual.name)
    every = tuple(virtual.name for virtual in director.virtual_servers)
    for problem in director.refusals:
        yield replace(problem, affects=tuple(users[problem.subject]) or every)


def _of_capacity(director: IpvsProcessView) -> Iterator[Problem]:
    if director.checks_late:
        text = f"checks start {format_age(director.checks_late)} late, because there are too many"
        yield Problem.of(Kind.CHECKS_LATE, "", text)
    for pool in director.pools:
        if pool.state != "roomy":
            problem = Problem.of(
                Kind.PORTS_RUN_OUT,
                pool.name,
                f"local addresses {pool.name} are {pool.state} toward {pool.place}",
                f"{pool.used} of {pool.capacity} ports are in use",
                affects=tuple(v.name for v in director.virtual_servers if v.pool == pool.name),
            )
            yield problem.observed(*DROPPED) if pool.state == "exhausted" else problem
    entries, limit = director.conntrack_entries, director.conntrack_limit
    if director.conntrack_drops or (entries and limit and entries > NEARLY_FULL * limit):
        text = f"the conntrack table has {entries} of {limit} entries"
        problem = Problem.of(Kind.CONNTRACK_FULL, "", text)
        yield problem.observed(*DROPPED) if director.conntrack_drops else problem
    if director.state_sync is not None and director.state_sync.keeps is False:
        cause = "; ".join(director.state_sync.doubts)
        yield Problem.of(Kind.SYNC_CUTS, "", "a fail-over would cut connections", cause)


def _with_suspects(problems: list[Problem]) -> Iterator[Problem]:
    """Make one problem of a server that refuses the LIPs, and so is a suspect."""
    refusing, suspects = (
        {problem.subject for problem in problems if problem.kind is kind}
        for kind in (Kind.LIPS_REFUSED, Kind.SERVER_SUSPECT)
    )
    for problem in problems:
        if problem.kind is Kind.LIPS_REFUSED and problem.subject in suspects:
            yield problem.observed(*BYPASSED)
        elif problem.kind is not Kind.SERVER_SUSPECT or problem.subject not in refusing:
            yield problem
