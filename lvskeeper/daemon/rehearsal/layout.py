"""Find out from the files which instances belong together.

No file says which interfaces of two nodes are in the same network. This module infers that from a
shared virtual address, else from a shared VRID, else from equal interface names.
"""

from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from ipaddress import ip_address, ip_network
from itertools import combinations
from typing import NamedTuple, final

from lvskeeper.core.ipvs.types import Forward, ServiceKey
from lvskeeper.daemon.rehearsal.node import Member, Node, members_of
from lvskeeper.daemon.specs.director import VirtualServerSpec
from lvskeeper.units import Address, format_address


@final
@dataclass(frozen=True, eq=False)
class AddressSet:
    """Virtual addresses that the same instances have; none for instances without addresses."""

    addresses: tuple[Address, ...]
    members: tuple[Member, ...]

    def __str__(self) -> str:
        if not self.addresses:
            return f"instance {self.members[0].name}"
        more = f" (+{len(self.addresses) - 1})" if len(self.addresses) > 1 else ""
        return format_address(self.addresses[0]) + more

    def on(self, node: Node) -> Member:
        """Return the instance of *node* that has the addresses."""
        return next(member for member in self.members if member.node is node)

    def services(self, node: Node) -> dict[ServiceKey, VirtualServerSpec]:
        """Return the virtual services of *node* at the addresses."""
        return {
            key: server
            for address in self.addresses
            for key, server in node.services.get(address, {}).items()
        }


@final
class WayBack(NamedTuple):
    """The replies for the services at *front* arrive at one of *back*, so a node needs both."""

    front: AddressSet
    back: tuple[AddressSet, ...]


@final
class Partition(NamedTuple):
    """A group of instances that is independent of all other instances."""

    members: tuple[Member, ...]
    sets: tuple[AddressSet, ...]
    routers: dict[Member, list[Member]]
    """For each instance, all instances of its virtual router: same VRID, same network."""
    ways_back: tuple[WayBack, ...]

    @property
    def nodes(self) -> tuple[Node, ...]:
        """The nodes that have one of its instances."""
        return tuple(dict.fromkeys(member.node for member in self.members))


@final
class _Classes[Item: Hashable]:
    """Equivalence classes of items that can be merged (union-find)."""

    def __init__(self, items: Iterable[Item]) -> None:
        self.of = {item: [item] for item in items}

    def merge(self, first: Item, *others: Item) -> None:
        for other in others:
            small, large = sorted((self.of[other], self.of[first]), key=len)
            if small is not large:
                large += small
                self.of.update(dict.fromkeys(small, large))


def parts_of(nodes: Sequence[Node]) -> list[Partition]:
    """Return the instances of *nodes* in independent parts."""
    members = [member for node in nodes for member in members_of(node)]
    holders: defaultdict[Address, dict[Member, None]] = defaultdict(dict)
    for member in members:
        for held in member.config.addresses:
            holders[held.address][member] = None
    routers = _routers(members, holders.values())
    sets = [*_sets(holders, routers)]
    ways = [*_ways_back(sets)]
    classes = _Classes(members)
    for member in members:
        classes.merge(*routers[member])
    for addresses in sets:
        classes.merge(*addresses.members)
    for way in ways:
        classes.merge(*(address_set.members[0] for address_set in (way.front, *way.back)))
    for group in _by(members, lambda member: (member.node, _group_name(member))):
        if _group_name(group[0]):
            classes.merge(*group)
    return [*_split(classes, members, sets, routers, ways)]


def _group_name(member: Member) -> str:
    group = member.node.groups.get(member.name)
    return group.spec.name if group else ""


def _split(
    classes: _Classes[Member],
    members: list[Member],
    sets: list[AddressSet],
    routers: dict[Member, list[Member]],
    ways: list[WayBack],
) -> Iterator[Partition]:
    sets_of, ways_of = defaultdict(list), defaultdict(list)
    for addresses in sets:
        sets_of[classes.of[addresses.members[0]][0]].append(addresses)
    for way in ways:
        ways_of[classes.of[way.front.members[0]][0]].append(way)
    for part in _by(members, lambda member: classes.of[member][0]):
        first = classes.of[part[0]][0]
        own = {member: routers[member] for member in part}
        yield Partition(tuple(part), tuple(sets_of[first]), own, tuple(ways_of[first]))


def _by(members: Iterable[Member], key: Callable[[Member], Hashable]) -> list[list[Member]]:
    found = defaultdict(list)
    for member in members:
        found[key(member)].append(member)
    return [*found.values()]


def _routers(
    members: list[Member], sharing: Iterable[Iterable[Member]]
) -> dict[Member, list[Member]]:
    """Return the virtual router of each instance; each group in *sharing* shares an address."""
    place = {member: (member.node, member.config.spec.key.interface) for member in members}
    networks = _Classes(place.values())
    same_vrid = _by(members, lambda member: member.config.spec.key[1:])
    same_both = _by(members, lambda member: member.config.spec.key)
    same_name = _by(members, lambda member: place[member][1])
    for alike in (*sharing, *same_both, *same_vrid, *same_name):
        for first, second in combinations(dict.fromkeys(place[member] for member in alike), 2):
            # Two interfaces of one node are in different networks.
            nodes = {node for node, _ in networks.of[first]}
            if nodes.isdisjoint(node for node, _ in networks.of[second]):
                networks.merge(first, second)
    routers = _by(
        members, lambda member: (networks.of[place[member]][0], member.config.spec.key[1:])
    )
    return {member: router for router in routers for member in router}


def _sets(
    holders: dict[Address, dict[Member, None]], routers: dict[Member, list[Member]]
) -> Iterator[AddressSet]:
    found = defaultdict(list)
    for address, members in holders.items():
        found[tuple(members)].append(address)
    for member, router in routers.items():
        if not member.config.addresses:
            found.setdefault(tuple(router), [])
    for same, addresses in found.items():
        yield AddressSet(tuple(addresses), same)


def _ways_back(sets: list[AddressSet]) -> Iterator[WayBack]:
    """Yield which addresses receive the replies of real servers, if other instances have them.

    These are the local addresses of FULLNAT. With NAT, a virtual address without services in the
    network of the real servers is their gateway.
    """
    set_of = {address: address_set for address_set in sets for address in address_set.addresses}
    gateways = {
        (ip_network((bytes(held.address), held.prefix), strict=False), set_of[held.address]): None
        for address_set in sets
        for held in address_set.members[0].config.addresses
        if held.address not in address_set.members[0].node.services
        and held.prefix < 8 * len(held.address)
    }
    for front in sets:
        node = front.members[0].node
        pools = {pool.name: pool.addresses for pool in node.director.pools}
        found: dict[tuple[AddressSet, ...], None] = {}
        for server in front.services(node).values():
            back = [set_of.get(local.address) for local in pools.get(server.pool, ())]
            for real in server.real_servers[:1]:
                if real.forward is Forward.NAT:
                    address = ip_address(bytes(real.address))
                    back += (address_set for network, address_set in gateways if address in network)
            found[tuple(dict.fromkeys(filter(None, back)))] = None
        yield from (WayBack(front, back) for back in found if back and front not in back)
