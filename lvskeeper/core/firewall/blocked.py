"""Finds the rules of other programs that stop every client of a virtual service.

A rule that admits some clients, from one network or up to a rate, is the administrator's choice and
not reported. What nft does not list completely is assumed to let packets pass.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import Any, Final, final

from msgspec import Struct
from msgspec.structs import replace

from lvskeeper.core.firewall.blocking_rule import BlockingRule
from lvskeeper.core.firewall.listing import FirewallTable
from lvskeeper.core.firewall.match import Elements, contains, field_name
from lvskeeper.core.firewall.packets import HOOKS, ServicePath, packets_of
from lvskeeper.core.firewall.passage import Stop, pass_table
from lvskeeper.core.firewall.programs import (
    Direction,
    command_for,
    command_without_flowtable,
    owner_of,
)
from lvskeeper.core.firewall.rule_text import rule_text
from lvskeeper.core.ipvs.types import Family, ServiceKey
from lvskeeper.units import format_address

_TARGETS: Final = {"ip daddr": Family.INET, "ip6 daddr": Family.INET6}

ZONE: Final = "filter_IN_"
"""How the names of the chains of firewalld's zones begin."""

_EFFECTS: Final = {
    Direction.REQUEST: "drops the requests",
    Direction.FORWARDED: "drops the requests to the real servers",
    Direction.REPLY: "drops the replies",
}
_AFTER_SYN: Final = "drops the TCP requests after their SYN"
"""Conntrack sees no replies with DR and TUN, and cannot skip packets by a mark set later."""
_BY_ADDRESS: Final = "(give the virtual server an address and a port instead of the fwmark)"
_OFFLOADS: Final = "sends replies with the real server's address"
"""A flowtable bypasses IPVS, which would translate the source address."""


def blocking_rules(
    tables: Sequence[FirewallTable],
    paths: Iterable[ServicePath],
    clients: frozenset[str] = frozenset(),
) -> tuple[BlockingRule, ...]:
    """Return the rules in *tables* that stop all clients of any of the *paths*.

    *clients* are the interfaces where clients may arrive; an empty set stands for any.
    """
    examiner = _Examiner(tables, clients)
    found: dict[BlockingRule, dict[str, None]] = {}
    for path in paths:
        if (obstacle := examiner.find_obstacle(path)) is not None:
            found.setdefault(_describe(obstacle, path), {})[str(path.service)] = None
    return tuple(replace(rule, services=tuple(names)) for rule, names in found.items())


def drops_replies(
    tables: Sequence[FirewallTable],
    paths: Iterable[ServicePath],
    clients: frozenset[str] = frozenset(),
) -> bool:
    """Return whether a rule drops the replies of any of the *paths*, and not the requests."""
    examiner = _Examiner(tables, clients)
    found = map(examiner.find_obstacle, paths)
    return any(
        obstacle is not None and obstacle.effect == _EFFECTS[Direction.REPLY] for obstacle in found
    )


@final
class _Obstacle(Struct, frozen=True):
    """The first place that stops a service."""

    stop: Stop
    direction: Direction
    effect: str


@final
class _Examiner:
    """Finds obstacles, and caches them: most services differ only in fields that no rule tests."""

    def __init__(self, tables: Sequence[FirewallTable], clients: frozenset[str]) -> None:
        self._tables = tables
        self._clients = clients
        statements = [
            (table, statement)
            for table in tables
            for chain in table.chains.values()
            for rule in chain.rules
            for statement in rule.statements
        ]
        self._targets: dict[Family, list[tuple[object, Elements]]] = {
            family: [] for family in Family
        }
        """The values that rules compare the destination address with."""
        names: set[str] = set()
        for table, statement in statements:
            match = statement.get("match", {"left": None})
            family = _TARGETS.get(field_name(match["left"]))
            if family is None:
                names.update(_named(statement))
            else:
                self._targets[family].append((match["right"], table.elements))
        self._by_address = not names.isdisjoint(_TARGETS)
        self._by_port = "th dport" in names
        self._known: dict[object, _Obstacle | None] = {}

    def find_obstacle(self, path: ServicePath) -> _Obstacle | None:
        """Return what stops all clients of *path*."""
        service = path.service
        seen = (
            service.family, service.protocol, bool(service.fwmark),
            service.address if self._by_address else self._compared(service),
            service.port if self._by_port else None,
            path.forward, path.device, path.tracked, path.proxied,
        )  # fmt: skip
        if seen not in self._known:
            self._known[seen] = self._find(path)
        return self._known[seen]

    def _compared(self, service: ServiceKey) -> tuple[bool | None, ...]:
        if not service.address:
            return ()
        text = format_address(service.address)
        targets = self._targets[service.family]
        return tuple(contains(right, text, elements) for right, elements in targets)

    def _find(self, path: ServicePath) -> _Obstacle | None:
        family = "ip" if path.service.family is Family.INET else "ip6"
        tables = [table for table in self._tables if table.family in {"inet", family}]
        for direction, packet in packets_of(path, self._clients):
            offloads = None
            for table in tables:
                for passage in pass_table(table, HOOKS[direction], packet):
                    if not passage.passes and passage.stop is not None:
                        late = direction is Direction.REQUEST and "invalid" in packet["ct state"]
                        effect = _AFTER_SYN if late else _EFFECTS[direction]
                        return _Obstacle(passage.stop, direction, effect)
                    offloads = offloads or passage.offloaded
            # The kernel offloads no connection whose sequence numbers it translates.
            offloaded = offloads is not None and path.tracked and not path.proxied
            if offloads is not None and offloaded and _shortens(offloads, path):
                return _Obstacle(offloads, direction, _OFFLOADS)
        return None


def _shortens(stop: Stop, path: ServicePath) -> bool:
    """Return whether the flowtable of a rule has the interface of the real servers."""
    rule = stop.rule
    names = (
        [statement["flow"]["flowtable"] for statement in rule.statements if "flow" in statement]
        if rule
        else []
    )
    return any(
        path.device in stop.table.flowtables.get(name.lstrip("@"), (path.device,)) for name in names
    )


def _describe(obstacle: _Obstacle, path: ServicePath) -> BlockingRule:
    stop, effect = obstacle.stop, obstacle.effect
    table, base, rule = stop.table, stop.base, stop.rule
    program = owner_of(table.family, table.name, stop.chain.name, table.chains)
    chain_path = table.family, table.name, base.name
    if effect == _OFFLOADS:
        handle = rule.handle if rule else 0
        command = command_without_flowtable(program, (*chain_path[:2], stop.chain.name), handle)
    elif effect == _AFTER_SYN:
        command = _BY_ADDRESS
    else:
        command = command_for(
            path.traffic(obstacle.direction), program, chain_path, zone=zone_of(stop)
        )
    return describe_stop(stop, effect, command)


def describe_stop(stop: Stop, effect: str, command: str) -> BlockingRule:
    """Return the finding about *stop*, without services."""
    table, rule = stop.table, stop.rule
    program = owner_of(table.family, table.name, stop.chain.name, table.chains)
    text = "policy drop" if rule is None else rule.text or rule_text(rule.statements)
    chain = f"{table.family} {table.name} {stop.chain.name}"
    return BlockingRule(program.value, chain, text, effect, (), command)


def zone_of(stop: Stop) -> str:
    """Return the zone of firewalld that decided last, empty for other programs."""
    chains = stop.table.chains
    zones = (name for name in reversed(stop.visited) if f"{name}_allow" in chains)
    names = (zone.removeprefix(ZONE) for zone in zones if zone.startswith(ZONE))
    return next((name for name in names if not name.startswith("policy_")), "")


def _named(value: Any) -> Iterator[str]:
    """Yield the fields of packets that an expression uses."""
    if isinstance(value, dict):
        if name := field_name(value):
            yield name
        else:
            yield from _named(tuple(value.values()))
    elif isinstance(value, list | tuple):
        for element in value:
            yield from _named(element)
