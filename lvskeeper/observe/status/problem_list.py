"""The one list of all that is wrong, which every view shows."""

from collections import Counter
from collections.abc import Iterator
from shlex import join, quote
from typing import Final, final

from msgspec import Struct
from msgspec.structs import replace

from lvskeeper.core.health.spec import Phase as ProbePhase
from lvskeeper.core.resources.states import Phase
from lvskeeper.core.vrrp.machine.timers import OWNER
from lvskeeper.core.vrrp.states import FaultKind
from lvskeeper.core.vrrp.tracking.priority import TrackId, TrackKind
from lvskeeper.observe.events.vrrp import VrrpOwnerConflict
from lvskeeper.observe.problem_kinds import BYPASSED, DROPPED, ELSEWHERE, Cost
from lvskeeper.observe.problem_kinds import ProblemKind as Kind
from lvskeeper.observe.status.causes import causes, remedy
from lvskeeper.observe.status.check_advice import check_advice
from lvskeeper.observe.status.kernel_state import Misplaced, misplaced_addresses
from lvskeeper.observe.status.masterless import ELECTION_TIMEOUT, all_unfit_for, masterless_for
from lvskeeper.observe.status.override_text import in_words as override_in_words
from lvskeeper.observe.status.peers import peer_roles
from lvskeeper.observe.status.primaries import has_joined_master, other_primaries
from lvskeeper.observe.status.state_age import virtual_age
from lvskeeper.observe.status.text_nodes import describe
from lvskeeper.observe.status.text_table import count, format_age, in_words
from lvskeeper.observe.views.director import IpvsProcessView, ProblemView, ServerView, VirtualView
from lvskeeper.observe.views.nodes import ClusterSummary
from lvskeeper.observe.views.role_title import role_title
from lvskeeper.observe.views.router import InstanceView, TrackView
from lvskeeper.observe.views.snapshot import DEATH_TIMEOUT, Snapshot
from lvskeeper.units import CONTROL

OFTEN: Final = 3
"""This many restarts indicate a persistent problem."""
MAX_OUTPUT: Final = 120
"""Characters of a script's output in a problem."""
MAX_NAMED: Final = 8
"""Real servers in a proposed command."""
NEARLY_FULL: Final = 0.8
"""Share of the conntrack table."""

_NOT_UP: Final = {
    "down": (Kind.SERVICE_DOWN, "is down"),
    "sorry": (Kind.SERVICE_DOWN, "has only its sorry server"),
    "weak": (Kind.QUORUM_LOST, "has lost its quorum"),
}
_SYMPTOMS: Final = frozenset({Kind.TWO_MASTERS, Kind.ADDRESS_CLAIMED, Kind.ADVERTS_MISSING})
_CAUSES: Final = (Kind.ADVERTS_REJECTED, Kind.PEER_FIREWALL, Kind.ADVERTS_BLOCKED)
"""The most precise one comes first."""
_HEALTH_TESTS: Final = frozenset(
    kind.name for kind in (FaultKind.SCRIPT, FaultKind.CHECK, FaultKind.PROCESS, FaultKind.REVERSED)
)
"""Their failure says that the service itself does not work on a director."""
_RANK: Final = {cost: rank for rank, cost in enumerate(Cost)}


@final
class ProblemEntry(Struct, frozen=True):
    """One problem."""

    kind: Kind
    subject: str
    """The name of what has it; empty for the daemon."""
    text: str
    cause: str = ""
    lasted: float | None = None
    remedy: str = ""
    """A better next step than the usual one of its kind."""
    affects: tuple[str, ...] = ()
    """The names of other things whose explanations show it."""
    is_idle: bool = False
    """Whether the clients that it would stop go to another director."""
    is_ordered: bool = False
    """Whether an operator has asked for it."""
    detail: str = ""
    """The text without its heading, for a problem that this one causes."""
    observed: tuple[Cost, str] | None = None
    """Its cost and effect, if they differ from the usual ones of its kind."""

    @property
    def cost(self) -> Cost:
        """What it means for clients."""
        if self.observed is not None:
            return self.observed[0]
        return Cost.RISK if self.is_idle and self.kind.cost is Cost.OUTAGE else self.kind.cost

    @property
    def effect(self) -> str:
        """The same as a sentence."""
        if self.observed is not None:
            return self.observed[1]
        return self.kind.effect if self.cost is self.kind.cost else ELSEWHERE

    @property
    def step(self) -> str:
        """What to do next."""
        return self.remedy or self.kind.step.format(self.subject)


def list_problems(snapshot: Snapshot) -> list[ProblemEntry]:
    """Return all that is wrong, the worst first."""
    problems = _with_causes([*_with_suspects([*_problems(snapshot)])])
    return sorted(problems, key=lambda problem: _RANK[problem.cost])


def _with_suspects(problems: list[ProblemEntry]) -> Iterator[ProblemEntry]:
    """Make one problem of a server that refuses the LIPs, and so is a suspect."""
    refusing, suspects = (
        {problem.subject for problem in problems if problem.kind is kind}
        for kind in (Kind.LIPS_REFUSED, Kind.SERVER_SUSPECT)
    )
    for problem in problems:
        if problem.kind is Kind.LIPS_REFUSED and problem.subject in suspects:
            yield replace(problem, observed=BYPASSED)
        elif problem.kind is not Kind.SERVER_SUSPECT or problem.subject not in refusing:
            yield problem


def _with_causes(problems: list[ProblemEntry]) -> Iterator[ProblemEntry]:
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
            yield replace(problem, remedy=cause.step)
        elif problem.kind is not Kind.ADVERTS_MISSING:  # they do arrive
            text = f"instance {problem.subject} has two masters"
            yield replace(problem, text=text, cause=cause.detail, remedy=cause.step)


def _problems(snapshot: Snapshot) -> Iterator[ProblemEntry]:
    yield from _of_processes(snapshot)
    yield from map(_of_addresses, misplaced_addresses(snapshot))
    instances = snapshot.router.instances if snapshot.router else ()
    vips = {address for instance in instances for address in instance.addresses}
    for instance in instances:
        yield from _of_resources(instance)
        yield from _of_instance(instance, vips)
        yield from _of_election(instance, snapshot)
        if instance.lacks:
            text = (
                f"instance {instance.name} lacks {in_words(instance.lacks)}, which its master has"
            )
            yield ProblemEntry(Kind.ADDRESSES_DIFFER, instance.name, text)
    yield from (
        _of_refusal(refusal, snapshot)
        for refusal in snapshot.refusals
        if not _is_counted(refusal, snapshot.director)
    )
    if snapshot.director:
        yield from _of_services(snapshot.director, snapshot)
        yield from _of_servers(_checked(snapshot.director))
        yield from _of_ipvs_process(snapshot.director)
    for session in snapshot.bfd.sessions if snapshot.bfd else ():
        if session.purpose == "configured" and session.state != "UP":
            text = f"BFD session {session.name} is down"
            yield ProblemEntry(
                Kind.BFD_DOWN, session.name, text, session.reason, session.for_seconds
            )
    if snapshot.cluster:
        yield from _of_cluster(snapshot.cluster)
    yield from _of_peers(snapshot)
    yield from _of_daemon(snapshot)


def _of_peers(snapshot: Snapshot) -> Iterator[ProblemEntry]:
    instances = snapshot.router.instances if snapshot.router else ()
    for rule in snapshot.peers_blocked:
        names = (
            found.name for found in instances if (found.interface, found.family) == rule.adverts_of
        )
        text = "a firewall stops the other directors"
        yield ProblemEntry(
            Kind.PEER_FIREWALL, rule.chain, text, str(rule), remedy=rule.advice, affects=(*names,)
        )
    for role in peer_roles(snapshot):
        if role.obstacle:
            remedy = "" if role.state else "Give all directors the same instances, and reload."
            yield ProblemEntry(
                Kind.PEER_UNFIT, role.peer, str(role), remedy=remedy, affects=role.instances
            )


def of_mistake(mistake: ProblemView) -> ProblemEntry:
    """Return the problem for a warning about the configuration."""
    off = f"Then reload. If it is intended, add `warnings_off {mistake.part}` to global_defs."
    remedy = mistake.hint and f"{mistake.hint} {off}"
    return ProblemEntry(Kind.FILE_MISTAKE, mistake.part, mistake.text, remedy=remedy)


def _of_daemon(snapshot: Snapshot) -> Iterator[ProblemEntry]:
    daemon = snapshot.daemon
    yield from map(of_mistake, daemon.mistakes)
    if daemon.state_problem:
        text = "the state directory keeps no events or orders"
        remedy = "Let the daemon's user write there, and run `lvskeeper restart`."
        yield ProblemEntry(Kind.FILE_UNUSABLE, "", text, daemon.state_problem, remedy=remedy)
    if daemon.reload_result not in {"", "applied"}:
        text = f"the last reload, {format_age(daemon.reload_age)} ago, has failed"
        yield ProblemEntry(Kind.RELOAD_FAILED, "", text, daemon.last_reload)
    if snapshot.web_problem:
        yield ProblemEntry(Kind.WEB_FAILS, "", f"web_listen: {snapshot.web_problem}")
    if daemon.snmp_problem:
        yield ProblemEntry(Kind.SNMP_FAILS, "", f"SNMP: {daemon.snmp_problem}")


def _of_processes(snapshot: Snapshot) -> Iterator[ProblemEntry]:
    for problem in snapshot.problems:
        yield ProblemEntry(Kind.PROCESS_SILENT, problem.role, problem.message)
    for role in snapshot.daemon.roles:
        if role.deaths >= OFTEN:
            text = f"the {role_title(role.name)} has died {role.deaths} times in the last"
            yield ProblemEntry(
                Kind.PROCESS_DIES, role.name, f"{text} {DEATH_TIMEOUT / 60:g} minutes"
            )


def _of_addresses(found: Misplaced) -> ProblemEntry:
    kind = Kind.ADDRESS_MISSING if found.is_missing else Kind.ADDRESS_ON_BACKUP
    return ProblemEntry(kind, found.names[0], found.text, affects=found.names)


def _of_election(instance: InstanceView, snapshot: Snapshot) -> Iterator[ProblemEntry]:
    name, who = instance.name, f"instance {instance.name}"
    if (lasted := instance.masterless_for) is not None:
        yield from _of_silence(instance, lasted, snapshot.cluster)
    elif (lasted := all_unfit_for(instance, snapshot.cluster)) is not None:
        yield ProblemEntry(Kind.NO_MASTER, name, f"no director is master of {who}", "", lasted)
    elif (lasted := masterless_for(instance)) is not None and not instance.lacks_adverts:
        text = f"{who} is BACKUP, but gets no adverts with virtual_router_id {instance.vrid}"
        yield ProblemEntry(Kind.MASTER_UNKNOWN, name, text, instance.moving, lasted)
    for other, lasted in other_primaries(instance, snapshot.cluster):
        cause = f"its check passes here, but {other} has the addresses"
        if instance.held:
            cause = f"its check passes here and on {other}; this director has the addresses"
        yield ProblemEntry(Kind.TWO_PRIMARIES, name, f"{who} has two primaries", cause, lasted)
    if instance.held and any(peer.address == instance.source for peer in instance.advertising):
        text = f"{who} receives adverts from its own address {instance.source}"
        yield ProblemEntry(Kind.OWN_ADVERTS_ARRIVE, name, text)
    if instance.fast is False:
        text = f"BFD does not watch the master of {who}"
        yield ProblemEntry(Kind.FAST_FAILOVER_OFF, name, text)
    if (instance.base, instance.priority) == (OWNER, OWNER - 1) and not instance.terms:
        text = f"another router has priority {OWNER} in {who} too"
        yield ProblemEntry(Kind.FILE_MISTAKE, name, text, remedy=VrrpOwnerConflict.CURE)


def _of_silence(
    instance: InstanceView, lasted: float, cluster: ClusterSummary | None
) -> Iterator[ProblemEntry]:
    """Yield the problem of an instance that is no primary, and receives no adverts."""
    name, who = instance.name, f"instance {instance.name}"
    if not has_joined_master(instance, cluster):
        cause = "its check does not pass here, and no master advertises"
        yield ProblemEntry(Kind.NO_PRIMARY, name, f"{who} finds no primary", cause, lasted)
    elif lasted > ELECTION_TIMEOUT:  # before that, the peer's report may be out of date
        text = f"{who} gets no adverts of its master"
        yield ProblemEntry(Kind.MASTER_UNKNOWN, name, text, "", lasted, Kind.ADVERTS_MISSING.step)


def _is_only_unchecked(instance: InstanceView) -> bool:
    """Return whether all faults of *instance* come from checks that cannot run."""
    failed = [track for track in instance.tracks if track.is_check and track.well is False]
    return (
        {*instance.fault_kinds.values()} == {FaultKind.CHECK.name}
        and bool(failed)
        and all(track.cannot_run for track in failed)
    )


def _of_unchecked(problem: ProblemEntry, snapshot: Snapshot) -> ProblemEntry:
    """Add to the *problem* of a check that cannot run what it does to the instances."""
    name = str(TrackId(TrackKind.CHECK, problem.subject))
    names, results = [], []
    for instance in snapshot.router.instances if snapshot.router else ():
        for track in (track for track in instance.tracks if track.name == name):
            names.append(instance.name)
            problem = replace(problem, remedy=check_advice(track.diagnosis))
            if name in instance.lowered_by:
                results.append(f"{instance.name} has priority {instance.priority}")
            elif track.well is False and _is_only_unchecked(instance):
                state = "in FAULT" if instance.faults else "impaired"
                results.append(f"{instance.name} is {state}")
    text = f"{problem.text}; so instance {in_words(results)}" if results else problem.text
    return replace(problem, text=text, affects=tuple(names))


def _of_instance(instance: InstanceView, vips: set[str]) -> Iterator[ProblemEntry]:
    name, who = instance.name, f"instance {instance.name}"
    if instance.contention:
        text = f"{who} has two masters"
        yield ProblemEntry(
            Kind.TWO_MASTERS, name, text, instance.contention, instance.contention_for
        )
    elif instance.claims:
        text = f"another machine answers for an address of {who}, and no advert of it arrives"
        yield ProblemEntry(Kind.ADDRESS_CLAIMED, name, text, in_words(instance.claims))
    if not _is_only_unchecked(instance):  # the problem of the check says what follows from it
        yield from _of_faults(instance, vips)
    yield from _of_weights(instance, vips)


def _of_faults(instance: InstanceView, vips: set[str]) -> Iterator[ProblemEntry]:
    name, who = instance.name, f"instance {instance.name}"
    runs = [
        f"{track.name}: {_last_run(track)}"
        for track in instance.tracks
        if track.failure and not track.weight
    ]
    steps = (_track_advice(track, vips) for track in instance.tracks if not track.weight)
    advice = next(filter(None, steps), "")
    impairments = "; ".join([*instance.impairments, *runs]) if instance.impairments else ""
    if instance.faults and not instance.is_replica:
        text = f"{who} is in FAULT"
        runs += _missing_source(instance)
        yield ProblemEntry(
            Kind.INSTANCE_FAULT,
            name,
            text,
            "; ".join([*instance.faults, *runs]),
            None if instance.primary_only else instance.for_seconds,  # a replica is in FAULT too
            advice,
        )
    elif instance.held and not _HEALTH_TESTS.isdisjoint(instance.fault_kinds.values()):
        text = f"{who} is master although it is impaired"
        yield ProblemEntry(Kind.UNHEALTHY_MASTER, name, text, impairments, remedy=advice)
    elif impairments:
        text = f"{who} is impaired"
        yield ProblemEntry(Kind.INSTANCE_IMPAIRED, name, text, impairments, remedy=advice)
    elif instance.restrained and not instance.handover:
        text = f"{who} does not take over"
        yield ProblemEntry(Kind.TAKEOVER_HELD, name, text, instance.restrained)


def _track_advice(track: TrackView, vips: set[str]) -> str:
    if track.primary_only and track.failure and not track.is_check:
        return "Repair the database here. If it is a healthy replica, let the script exit with 1."
    return check_advice(track.diagnosis, vips=vips)


def _of_weights(instance: InstanceView, vips: set[str]) -> Iterator[ProblemEntry]:
    name, who = instance.name, f"instance {instance.name}"
    for track in instance.tracks:
        # The number in a file is a choice of the operator. A service has problems of its own, and
        # so has a check that cannot run.
        is_elsewhere = track.value or track.decision or track.cannot_run
        if track.name in instance.lowered_by and not is_elsewhere:
            advice = check_advice(track.diagnosis, vips=vips)
            text = f"{track.name} fails, and {who} is {instance.state} with priority"
            yield ProblemEntry(
                Kind.TRACKER_FAILS,
                name,
                f"{text} {instance.priority}",
                _last_run(track),
                remedy=_why_it_stays(instance, advice) if instance.held else advice,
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
    line = CONTROL.sub(" ", track.output.strip().rpartition("\n")[2])[:MAX_OUTPUT]
    return f"{track.failure}: {line}" if line else track.failure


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


def _of_resources(instance: InstanceView) -> Iterator[ProblemEntry]:
    for resource in instance.resources:
        who, lasted = (
            f"resource '{resource.name}' of instance {instance.name}",
            resource.for_seconds,
        )
        if resource.repeated_crashes:
            text = f"{who} keeps crashing, {resource.repeated_crashes} times so far"
            yield ProblemEntry(Kind.RESOURCE_CRASHES, instance.name, text)
        if resource.is_overdue:
            kind, text = Kind.RESOURCE_FAILS, f"{who} is still starting, and has passed no check"
        elif resource.state == Phase.STARTING.value and resource.failures:
            kind, text = Kind.RESOURCE_FAILS, f"{who} does not start"
        elif resource.state == Phase.STARTED.value and resource.failures:
            kind, text = Kind.RESOURCE_FAILS, f"{who} has failed soon after its previous start"
        elif resource.state == Phase.STOPPING.value and resource.failures:
            kind, text = Kind.RESOURCE_STAYS, f"{who} does not stop"
        elif resource.gave_way:
            kind, text = Kind.RESOURCE_GAVE_WAY, f"{who} has failed to start here"
        else:
            continue
        # A resource runs only on the master, so its check may ask the VIP.
        advice = check_advice(resource.diagnosis)
        yield ProblemEntry(kind, instance.name, text, resource.failure, lasted, advice)


def _of_refusal(refusal: ProblemView, snapshot: Snapshot) -> ProblemEntry:
    kind = refusal.known_kind
    affects: list[str] = []
    if snapshot.director and refusal in snapshot.director.refusals:
        affects += (
            virtual.name
            for virtual in snapshot.director.virtual_servers
            if refusal.part in {"", virtual.pool, *virtual.addresses}
            or refusal.part in virtual.services
            or any(server.name == refusal.part for server in virtual.servers)
        )
    elif snapshot.router and not refusal.part:
        affects += (instance.name for instance in snapshot.router.instances if instance.fault_kinds)
    text = f"{refusal.heading} {refusal.text}"
    subject = refusal.part or refusal.keyword
    problem = ProblemEntry(
        kind, subject, text, remedy=refusal.hint, affects=tuple(affects), detail=refusal.text
    )
    return _of_unchecked(problem, snapshot) if kind is Kind.CHECK_CANNOT_RUN else problem


def _is_counted(refusal: ProblemView, director: IpvsProcessView | None) -> bool:
    """Return whether *refusal* is a full conntrack table, which *director* has with its numbers."""
    is_conntrack = refusal.known_kind is Kind.TABLE_FULL and refusal.part == "conntrack"
    return is_conntrack and director is not None and _is_conntrack_full(director)


def _is_conntrack_full(director: IpvsProcessView) -> bool:
    entries, limit = director.conntrack_entries, director.conntrack_limit
    return director.conntrack_drops or bool(entries and limit and entries > NEARLY_FULL * limit)


def _holders(virtual: VirtualView, snapshot: Snapshot) -> list[InstanceView]:
    """Return the instances that may bring the clients of *virtual*."""
    instances = snapshot.router.instances if snapshot.router else ()
    addresses = set(virtual.addresses)
    return [
        instance
        for instance in instances
        if not addresses or not addresses.isdisjoint(instance.addresses)
    ]


def _gets_clients(virtual: VirtualView, snapshot: Snapshot) -> bool:
    """Return whether clients come to this director for *virtual*; in doubt they do."""
    if holders := _holders(virtual, snapshot):
        return any(instance.held for instance in holders)
    return not (virtual.announce or virtual.suspends) or virtual.devices != {}


def has_withdrawn(virtual: VirtualView, snapshot: Snapshot) -> bool:
    """Return whether a lost quorum has removed the addresses of *virtual*, perhaps by a script."""
    is_away = bool(virtual.addresses) and virtual.devices == {} and not virtual.suspends
    return virtual.state == "weak" and is_away and not _holders(virtual, snapshot)


def _checked(director: IpvsProcessView) -> list[VirtualView]:
    """Return the services whose checks do not pause."""
    return [
        virtual
        for virtual in director.virtual_servers
        if not (virtual.suspends and virtual.devices == {})
    ]


def _of_services(director: IpvsProcessView, snapshot: Snapshot) -> Iterator[ProblemEntry]:
    virtuals = director.virtual_servers
    for rule in director.blocking:
        services = set(rule.services)
        stopped = [virtual for virtual in virtuals if not services.isdisjoint(virtual.services)]
        yield ProblemEntry(
            Kind.FIREWALL,
            rule.chain,
            "a firewall stops clients",
            str(rule),
            remedy=rule.advice,
            affects=tuple(virtual.name for virtual in stopped),
            is_idle=not any(_gets_clients(virtual, snapshot) for virtual in stopped),
        )
    for virtual in _checked(director):
        name = virtual.name
        if virtual.state != "up":
            kind, words = _NOT_UP[virtual.state]
            if has_withdrawn(virtual, snapshot):
                kind, words = Kind.SERVICE_DOWN, f"{words}, and so its address"
            yield ProblemEntry(
                kind,
                name,
                f"{name} {words}",
                _why_not_up(virtual),
                virtual_age(virtual),
                remedy=_order_to_end(virtual),
                is_idle=not _gets_clients(virtual, snapshot),
                is_ordered=virtual.override is not None,
            )
        elif out := _missing_spares(virtual):
            cause = f"{in_words(out)}: under an order, and down"
            yield ProblemEntry(Kind.NO_SPARE, name, f"{name} has no spare server", cause)
        if virtual.silent and virtual.state != "down":
            text, is_idle = (
                f"no client of {name} gets a reply",
                not _gets_clients(virtual, snapshot),
            )
            yield ProblemEntry(
                Kind.SERVICE_SILENT, name, text, remedy=remedy(virtual), is_idle=is_idle
            )
        if virtual.flooded and (cookies := virtual.cookies):
            cause = f"{cookies.cause}, so all clients get cookies"
            text = f"{name} is in a SYN flood"
            yield ProblemEntry(Kind.SYN_FLOOD, name, text, cause, cookies.for_seconds)
        for cause in causes(virtual):
            yield ProblemEntry(Kind.SERVICE_IN_DOUBT, name, f"{name}: {cause}")


def _order_to_end(virtual: VirtualView) -> str:
    """Return the next step if an order keeps a healthy server from *virtual*, which is not up."""
    if virtual.override:
        return f"To end that, run `lvskeeper enable {quote(virtual.name)}`."
    names = [
        server.name
        for server in virtual.servers
        if server.up and server.override and server.override.weight < server.configured
    ]
    if not names or virtual.blocked:
        return ""
    command = join(["lvskeeper", "undrain", *names[:MAX_NAMED], "--vs", virtual.name])
    return f"An order keeps clients from a healthy server. To end it, run `{command}`."


def _missing_spares(virtual: VirtualView) -> list[str]:
    """Return the servers in maintenance, if one more failure would leave too few others."""
    weights = sorted(server.configured for server in virtual.servers if server.up)
    if sum(weights[:-1]) >= max(1, virtual.lose_below):
        return []
    return [server.name for server in virtual.servers if server.is_taken_out and not server.up]


def _why_not_up(virtual: VirtualView) -> str:
    if virtual.blocked:
        return virtual.blocked
    if virtual.override is not None:
        return override_in_words(virtual.override)
    up = sum(server.up for server in virtual.servers)
    text = f"{up} of {count(len(virtual.servers), 'real server')} up"
    if virtual.state == "down":
        return f"{text}, and none has a weight" if up else text
    return f"{text}; serving weight {virtual.live}, quorum {virtual.gain_at}"


def _of_servers(virtuals: list[VirtualView]) -> Iterator[ProblemEntry]:
    failing = [
        (virtual, server)
        for virtual in virtuals
        for server in virtual.servers
        if (server.suspect or not server.up) and not server.is_taken_out
    ]
    # A server that fails in many services for one reason is one problem.
    services = Counter((server.name, _why(server)) for _, server in failing)
    for virtual, server in sorted(failing, key=lambda pair: pair[1].for_seconds):
        if not (number := services.pop((server.name, _why(server)), 0)):
            continue
        name, where = server.name, virtual.name + (f" and {number - 1} more" if number > 1 else "")
        if server.up and (view := server.redispatch):
            text = f"{name} is a suspect in {where}"
            yield ProblemEntry(Kind.SERVER_SUSPECT, name, text, view.failure, view.for_seconds)
        else:
            remedy = next((check.remedy for check in server.failing if check.remedy), "")
            is_udp = all(service.startswith("udp ") for service in virtual.services)
            steps = (check_advice(check.diagnosis, is_udp=is_udp) for check in server.failing)
            remedy = remedy or next(filter(None, steps), "")
            text = f"{name} is down in {where}"
            yield ProblemEntry(
                Kind.SERVER_DOWN, name, text, _why(server), server.for_seconds, remedy
            )


def _why(server: ServerView) -> str:
    if server.refused:
        return f"the kernel refuses: {server.refused}"
    return "; ".join(
        f"{check.name} {'cannot run' if check.phase == ProbePhase.INTERNAL.value else 'fails'}: "
        f"{check.cause or check.reason or 'no result'}"
        for check in server.failing
    )


def _of_ipvs_process(director: IpvsProcessView) -> Iterator[ProblemEntry]:
    if director.checks_late:
        text = f"checks start {format_age(director.checks_late)} late, because there are too many"
        yield ProblemEntry(Kind.CHECKS_LATE, "", text)
    for pool in director.pools:
        if pool.state != "roomy":
            yield ProblemEntry(
                Kind.PORTS_RUN_OUT,
                pool.name,
                f"local addresses {pool.name} are {pool.state} toward {pool.place}",
                f"{pool.used} of {pool.capacity} ports are in use",
                affects=tuple(
                    virtual.name
                    for virtual in director.virtual_servers
                    if virtual.pool == pool.name
                ),
                observed=DROPPED if pool.state == "exhausted" else None,
            )
    if _is_conntrack_full(director):
        entries, limit = director.conntrack_entries, director.conntrack_limit
        text = f"the conntrack table has {entries} of {limit} entries"
        observed = DROPPED if director.conntrack_drops else None
        yield ProblemEntry(Kind.CONNTRACK_FULL, "", text, observed=observed)
    if director.state_sync is not None and director.state_sync.keeps is False:
        cause = "; ".join(director.state_sync.doubts)
        yield ProblemEntry(Kind.SYNC_CUTS, "", "a fail-over would cut connections", cause)


def _of_cluster(cluster: ClusterSummary) -> Iterator[ProblemEntry]:
    for name, answers in cluster.answers.items():
        if not answers:
            yield ProblemEntry(Kind.PEER_SILENT, name, f"no answer from {name}")
    for difference in cluster.differences:
        yield ProblemEntry(Kind.NODES_DIFFER, difference.names, describe(difference))
