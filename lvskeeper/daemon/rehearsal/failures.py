"""The things that can fail, and what their failure and their repair do to a simulation."""

from collections import Counter
from collections.abc import Iterator
from enum import Enum
from math import inf
from typing import Final, NamedTuple, assert_never, final

from lvskeeper.core.vrrp.machine import events as ev
from lvskeeper.core.vrrp.states import Fault, FaultKind
from lvskeeper.core.vrrp.tracking.priority import FAILED, Status, Track, TrackKind
from lvskeeper.daemon.rehearsal.layout import Partition
from lvskeeper.daemon.rehearsal.node import Member, Node, status_of
from lvskeeper.daemon.rehearsal.roles import role_status, role_tracks
from lvskeeper.daemon.rehearsal.simulation import Simulation
from lvskeeper.daemon.specs.router import ResourceConfig

RESTART_DELAY: Final = 0.1
"""Seconds from the death of the VRRP process until its successor sends priority 0 for it."""
_RESOURCE: Final = Fault(FaultKind.RESOURCE)


@final
class Kind(Enum):
    """A kind of failure; the value describes it."""

    TRACK = "{track} {name} fails on {node}"
    SERVICE = "{node} cannot reach the real servers of {name}"
    SERVERS = "{node} cannot reach the real servers"
    """The real servers of virtual servers that no instance tracks."""
    START = "resource {name} does not start on {node}"
    LINK = "{name} of {node} loses its link"
    SILENT_LINK = "{name} of {node} keeps its carrier, but passes no packets"
    POWER = "{node} loses power"
    STOP = "lvskeeper is stopped on {node}"
    CRASH = "the VRRP process of {node} dies"
    SWITCHOVER = "the database switches over from {node}"
    DATABASE = "the database crashes on {node}"
    STALE = "the database returns on {node} as a stale primary"


_OF_DATABASE: Final = (Kind.SWITCHOVER, Kind.DATABASE, Kind.STALE)


@final
class Failure(NamedTuple):
    """One thing that fails: on one node, or the same tracked object on several."""

    kind: Kind
    nodes: tuple[Node, ...]
    name: str = ""
    track: TrackKind | None = None

    def __str__(self) -> str:
        several = "both" if len(self.nodes) == 2 else "all"
        node = self.nodes[0].name if self.single else several
        track = self.track.value if self.track else ""
        return self.kind.value.format(node=node, name=self.name, track=track)

    @property
    def single(self) -> bool:
        """Whether one node fails."""
        return len(self.nodes) == 1

    def is_possible(self, primary: Node | None) -> bool:
        """Return whether it can happen while the database has its primary on *primary*."""
        if self.kind is Kind.SWITCHOVER:
            return primary in self.nodes
        if self.kind is Kind.STALE:
            return primary not in self.nodes
        return True

    def track_of(self, member: Member) -> Track | None:
        """Return the entry with which *member* tracks the failing object, if it does."""
        what = self.track, self.name
        return next(
            (track for track in member.tracks if (track.id.kind, track.id.name) == what), None
        )

    def disables(self, member: Member) -> bool:
        """Return whether clients of *member* get no answer until the repair."""
        if member.node not in self.nodes or self.kind is Kind.CRASH:
            return False
        if self.kind in _OF_DATABASE:
            return False  # clients depend on where the primary is
        if self.kind is Kind.SILENT_LINK:
            return self.name in member.needed_links
        if self.kind is Kind.START:
            return any(config.spec.name == self.name for config in member.resources)
        if self.track is None:
            return True
        return bool(self.track_of(member)) or (self.kind is Kind.LINK and self.name in member.links)


@final
class _Result(NamedTuple):
    """A new status of a tracked object, *after* seconds since the failure."""

    after: float
    node: Node
    track: Track
    status: Status


def failures_of(part: Partition) -> Iterator[Failure]:
    """Yield each single failure that concerns *part*, then the checks that fail on all nodes."""
    roles = role_tracks(part)
    single = [
        failure
        for node in part.nodes
        for failure in _failures_of_node(part, node, roles.get(node, []))
    ]
    if len(roles) > 1:
        yield from (Failure(kind, (node,)) for node in roles for kind in _OF_DATABASE)
    yield from single
    checks = Counter(
        (failure.name, failure.track) for failure in single if failure.kind is Kind.TRACK
    )
    for (name, kind), count in checks.items():
        if count == len(part.nodes) > 1:
            yield Failure(Kind.TRACK, part.nodes, name, kind)


def _failures_of_node(part: Partition, node: Node, roles: list[Track]) -> Iterator[Failure]:
    members = [member for member in part.members if member.node is node]
    tracked = {
        (track.id.name, track.id.kind): None
        for member in members
        for track in member.tracks
        if track not in roles
    }
    links = {name for name, kind in tracked if kind is TrackKind.INTERFACE}
    for member in members:
        links |= member.links | {member.config.spec.key.interface}
    for name, kind in tracked:
        if kind is not TrackKind.INTERFACE:
            yield Failure(
                Kind.SERVICE if kind is TrackKind.SERVICE else Kind.TRACK, (node,), name, kind
            )
    for name in dict.fromkeys(found.spec.name for member in members for found in member.resources):
        yield Failure(Kind.START, (node,), name)
    serves = any(address_set.services(node) for address_set in part.sets)
    if serves and not any(member.config.spec.services for member in members):
        yield Failure(Kind.SERVERS, (node,))
    for name in sorted(links - {""}):
        yield Failure(Kind.LINK, (node,), name, TrackKind.INTERFACE)
    for name in sorted({name for member in members for name in member.needed_links}):
        yield Failure(Kind.SILENT_LINK, (node,), name)
    for whole in (Kind.POWER, Kind.STOP, Kind.CRASH):
        yield Failure(whole, (node,))


def fail(failure: Failure, part: Partition, simulation: Simulation) -> None:  # noqa: C901 - one case a kind
    """Let *failure* happen, and wait until the routers have been informed."""
    node = failure.nodes[0]
    match failure.kind:
        case Kind.TRACK | Kind.SERVICE:
            for after, other, track in _notices(failure, part):
                simulation.wait(after - simulation.elapsed)
                simulation.set_status(other, track.id, status_of(track, failed=True))
        case Kind.SERVERS:
            pass
        case Kind.START:
            _give_way(failure, simulation)
        case Kind.LINK:
            watchers = [*simulation.watchers(node, failure.name)]
            simulation.set_link(node, failure.name, up=False)
            _time_out(watchers, simulation)
        case Kind.SILENT_LINK:
            _fall_silent(node, failure.name, part, simulation)
        case Kind.POWER:
            watchers = [*simulation.watchers(node, None)]
            simulation.kill(node)
            simulation.remove_addresses(node, resign=False)
            _time_out(watchers, simulation)
            _play_in_order(_promotion(node, simulation), simulation)
        case Kind.SWITCHOVER | Kind.DATABASE | Kind.STALE:
            _play_in_order(_new_roles(failure, simulation), simulation)
        case Kind.STOP:
            simulation.stop(node)
        case Kind.CRASH:
            simulation.kill(node)
            simulation.wait(RESTART_DELAY)
            simulation.remove_addresses(node, resign=True)
            simulation.wait(node.spec.startup_delay)
            simulation.start(node)
        case _:
            assert_never(failure.kind)


def repair(failure: Failure, part: Partition, simulation: Simulation) -> None:
    """End *failure*."""
    node = failure.nodes[0]
    match failure.kind:
        case Kind.TRACK | Kind.SERVICE:
            for _, other, track in _notices(failure, part):
                simulation.set_status(other, track.id, status_of(track, failed=False))
        case Kind.START:
            pass  # a director that has given way does not take the role back
        case Kind.LINK:
            simulation.set_link(node, failure.name, up=True)
        case Kind.SILENT_LINK:
            simulation.set_silent(node, failure.name, silent=False)
        case Kind.POWER | Kind.STOP:
            simulation.start(node)
        case Kind.SERVERS | Kind.CRASH:
            pass
        case Kind.SWITCHOVER | Kind.DATABASE | Kind.STALE:
            for track in simulation.roles[node]:
                simulation.set_status(node, track.id, role_status(track, is_primary=False))
        case _:
            assert_never(failure.kind)


def _new_roles(failure: Failure, simulation: Simulation) -> list[_Result]:
    """Return the results that follow a failure of the database."""
    node = failure.nodes[0]
    if failure.kind is Kind.STALE:
        return _as_primary(node, simulation)
    results = []
    for track in simulation.roles[node]:
        is_silent = failure.kind is Kind.DATABASE and track.primary_only
        status = FAILED if is_silent else role_status(track, is_primary=False)
        results.append(_Result(node.notice_time(track.id), node, track, status))
    return results + _promotion(node, simulation)


def _promotion(lost: Node, simulation: Simulation) -> list[_Result]:
    """If *lost* has the primary, promote the next node at once; return the results there."""
    nodes = [*simulation.roles]
    if lost is not simulation.primary or lost not in nodes or len(nodes) == 1:
        return []
    simulation.primary = nodes[(nodes.index(lost) + 1) % len(nodes)]
    return _as_primary(simulation.primary, simulation)


def _as_primary(node: Node, simulation: Simulation) -> list[_Result]:
    return [
        _Result(node.rise_time(track.id), node, track, role_status(track, is_primary=True))
        for track in simulation.roles[node]
    ]


def _play_in_order(results: list[_Result], simulation: Simulation) -> None:
    for after, node, track, status in sorted(results, key=lambda result: result.after):
        simulation.wait(after - simulation.elapsed)
        simulation.set_status(node, track.id, status)


def _resource(failure: Failure) -> ResourceConfig:
    return next(
        found for found in failure.nodes[0].spec.resources if found.spec.name == failure.name
    )


def _give_way(failure: Failure, simulation: Simulation) -> None:
    """Let the resource end on a master, which then fails to start it again."""
    config = _resource(failure)
    if any(map(failure.disables, simulation.holds)):
        simulation.wait(config.spec.time_to_give_way)
        simulation.give(failure.nodes[0], config.holder, ev.Faulted(_RESOURCE))


def _fall_silent(node: Node, link: str, part: Partition, simulation: Simulation) -> None:
    watchers = [*simulation.watchers(node, link)]
    # The heartbeats need a second link; the files show only the links of instances.
    is_watched = len(part.nodes) > 1 and all(other.spec.watch for other in part.nodes)
    simulation.set_silent(node, link, silent=True)
    if is_watched and node.links - {link}:
        simulation.watch_links(part)
    else:
        _time_out(watchers, simulation)


def has_reporting_peer(failure: Failure, part: Partition) -> bool:
    """Return whether another node tracks the failing virtual server; if not, nothing reacts."""
    return any(
        member.node not in failure.nodes and failure.track_of(member) for member in part.members
    )


def _notices(failure: Failure, part: Partition) -> list[tuple[float, Node, Track]]:
    """Return each node that notices the failure of a tracked object, with the delay in seconds."""
    if failure.kind is Kind.SERVICE and not has_reporting_peer(failure, part):
        return []
    found = {
        (member.node, track.id): (member.node.notice_time(track.id), member.node, track)
        for member in part.members
        if member.node in failure.nodes and (track := failure.track_of(member))
    }
    return sorted(
        (candidate for candidate in found.values() if candidate[0] < inf),
        key=lambda candidate: candidate[0],
    )


def _time_out(watchers: list[tuple[float, Member, Member]], simulation: Simulation) -> None:
    for after, backup, master in sorted(watchers, key=lambda watcher: watcher[0]):
        simulation.wait(after - simulation.elapsed)
        simulation.lose_master(backup, master)
