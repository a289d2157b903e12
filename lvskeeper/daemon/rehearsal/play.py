"""Play the failures of one part, and measure what each does to the clients."""

from collections.abc import Callable, Collection, Iterable, Iterator
from math import inf
from typing import Final, NamedTuple, final

from lvskeeper.core.ipvs.types import ServiceKey
from lvskeeper.core.vrrp.machine import effects as fx
from lvskeeper.daemon.rehearsal.failures import Failure, Kind, fail, failures_of, repair
from lvskeeper.daemon.rehearsal.layout import AddressSet, Partition
from lvskeeper.daemon.rehearsal.network import Network
from lvskeeper.daemon.rehearsal.node import Member, Node
from lvskeeper.daemon.rehearsal.roles import follows_primary
from lvskeeper.daemon.rehearsal.simulation import Entry, Saved, Simulation


@final
class Outcome(NamedTuple):
    """What one failure did to one set of addresses."""

    failure: Failure
    addresses: AddressSet
    before: tuple[Member, ...]
    holders: tuple[Member, ...]
    """The instances that had the addresses just before the repair, and that clients could reach."""
    after: tuple[Member, ...]
    """The reachable instances that had the addresses after the repair."""
    outage: float
    """Seconds in which clients got no answer; infinite if that lasted until the repair."""
    outage_after: float
    """Seconds in which clients got no answer after the repair."""
    priorities: dict[Member, int]
    """The priorities of the running instances before the repair."""
    story: list[tuple[Member, Entry]]
    """What the instances did until the repair."""
    missing_services: tuple[ServiceKey, ...] = ()
    """Virtual services that the new master does not have."""
    stranded_gateway: AddressSet | None = None
    """Addresses that the new master needs for replies, and does not have."""
    primary: Node | None = None
    """If the addresses follow a database: the node that has its primary after the failure."""


@final
class SimulationResult:
    """The outcomes of all failures of *part*, from each state that is normal for it."""

    def __init__(self, part: Partition, progress: Callable[[], None] = lambda: None) -> None:
        self.part: Final = part
        self.network: Final = Network(part)
        self._simulation = Simulation(part, self.network)
        self.stable = True
        """Whether the routers keep their states while nothing fails."""
        states = map(self._started, _start_orders(part))
        saved = {(state.holds, state.primary): state for state in states}
        self.normal: Final = [holds for holds, _ in saved]
        """The instances that have their addresses while nothing fails, in each possible state."""
        self.failures: Final = [*failures_of(part)]
        self.outcomes: Final[list[Outcome]] = []
        for state in saved.values():
            for failure in self.failures:
                if failure.is_possible(state.primary):
                    self.outcomes.extend(self._play(failure, state))
                progress()

    def _started(self, order: tuple[Node, ...]) -> Saved:
        simulation = Simulation(self.part, self.network, order[0])
        for node in order:
            simulation.start(node)
            if not simulation.run_until_stable():
                self.stable = False
        return simulation.save()

    def _play(self, failure: Failure, state: Saved) -> Iterator[Outcome]:
        simulation, sets = self._simulation, self.part.sets
        simulation.restore(state)
        fail(failure, self.part, simulation)
        simulation.run_until_stable()
        middle, held = simulation.elapsed, frozenset(simulation.holds)
        log, simulation.log = simulation.log, {}
        holders = {address_set: self._reachable(address_set) for address_set in sets}
        priorities = {
            member: simulation.routers[member.node].instances[member.config.spec.key].priority
            for member in self.part.members
            if member.node in simulation.routers
        }
        disturbed = _disturbed(failure, held - state.holds)
        repair(failure, self.part, simulation)
        simulation.run_until_stable()
        for addresses in sets:
            if failure.kind is Kind.SERVERS and not addresses.services(failure.nodes[0]):
                continue
            members, story = addresses.members, _story(addresses, log)
            before = tuple(member for member in members if member in state.holds)
            primary = simulation.primary if follows_primary(addresses) else None
            serving = [member for member in members if primary is None or member.node is primary]
            able = [member for member in serving if not failure.disables(member)]
            missing = _missing_services(addresses, before, holders[addresses])
            stranded = self._stranded_gateway(addresses, state.holds, holders)
            has_no_end = missing or stranded or disturbed & {*members}
            yield Outcome(
                failure=failure,
                addresses=addresses,
                before=before,
                holders=holders[addresses],
                after=self._reachable(addresses),
                outage=inf if has_no_end else _outage(story, able, state.holds, 0.0),
                outage_after=_outage(_story(addresses, simulation.log), serving, held, middle),
                priorities={
                    member: priorities[member] for member in members if member in priorities
                },
                story=story,
                missing_services=missing,
                stranded_gateway=stranded,
                primary=primary,
            )

    def _reachable(self, addresses: AddressSet) -> tuple[Member, ...]:
        holds, down = self._simulation.holds, self._simulation.down
        return tuple(
            member
            for member in addresses.members
            if member in holds
            and not (down and any((member.node, link) in down for link in member.links))
        )

    def _stranded_gateway(
        self,
        addresses: AddressSet,
        normal: Collection[Member],
        holders: dict[AddressSet, tuple[Member, ...]],
    ) -> AddressSet | None:
        """Return the addresses for replies that were on the same node, and no longer are."""
        for front, back in self.part.ways_back:
            if front is addresses and holders[front]:
                was = {member.node for member in front.members if member in normal}
                now = {member.node for member in holders[front]}
                beside = any(
                    member.node in was
                    for address_set in back
                    for member in address_set.members
                    if member in normal
                )
                if beside and not any(
                    member.node in now for address_set in back for member in holders[address_set]
                ):
                    return back[0]
        return None


def _disturbed(failure: Failure, new_holders: Iterable[Member]) -> set[Member]:
    """Return the instances that took over behind a silent link, and draw packets on another."""
    return {
        member
        for member in new_holders
        if failure.kind is Kind.SILENT_LINK
        and failure.disables(member)
        and member.links - {failure.name}
    }


def _start_orders(part: Partition) -> Iterator[tuple[Node, ...]]:
    """Yield one start order per node, with that node first, because a master may stay master.

    The first order starts with the node of the highest priority.
    """
    members = sorted(part.members, key=lambda member: -member.config.spec.priority)
    nodes = [*dict.fromkeys(member.node for member in members)]
    for first in nodes:
        yield first, *(node for node in nodes if node is not first)


def _story(addresses: AddressSet, log: dict[Member, list[Entry]]) -> list[tuple[Member, Entry]]:
    found = [(member, entry) for member in addresses.members for entry in log.get(member, ())]
    return sorted(found, key=lambda candidate: candidate[1].at)


def _outage(
    story: list[tuple[Member, Entry]], able: Collection[Member], held: Collection[Member], at: float
) -> float:
    """Return the seconds after *at* in which none of *able* had the addresses.

    *held* are the instances that had them at *at*.
    """
    serving, total = {member for member in able if member in held}, 0.0
    for member, entry in story:
        if not serving:
            total += entry.at - at
        at = entry.at
        if isinstance(entry.what, fx.HoldAddresses) and member in able:
            serving.add(member)
        elif isinstance(entry.what, fx.ReleaseAddresses):
            serving.discard(member)
    return total if serving else inf


def _missing_services(
    addresses: AddressSet, before: tuple[Member, ...], holders: tuple[Member, ...]
) -> tuple[ServiceKey, ...]:
    if not before or not holders or before == holders:
        return ()
    there = addresses.services(holders[0].node)
    return tuple(key for key in addresses.services(before[0].node) if key not in there)
