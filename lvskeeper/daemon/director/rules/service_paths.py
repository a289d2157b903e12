"""Finds the rules of firewalls on this machine that stop the configured services."""

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Final, final

from msgspec import Struct
from msgspec.structs import replace

from lvskeeper.core.firewall.blocked import blocking_rules, drops_replies
from lvskeeper.core.firewall.blocking_rule import BlockingRule
from lvskeeper.core.firewall.listing import FirewallTable
from lvskeeper.core.firewall.packets import ServicePath
from lvskeeper.core.firewall.programs import TRACK
from lvskeeper.core.ipvs.types import Forward
from lvskeeper.daemon.director.base.desired_ipvs import uses_fullnat
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.kernel.netlink.rtnetlink import RouteClient
from lvskeeper.units import Address

MAX_SERVERS: Final = 8
"""Real servers per virtual server whose route is read; others probably use the same interfaces."""

LOOPBACK: Final = "lo"
_OF_GUESTS: Final = re.compile(
    r"(docker\d|br-[0-9a-f]{12}$|virbr|vnet|lxcbr|lxdbr|incusbr|cni|podman|veth|cali|flannel)"
)
"""Interfaces towards containers and virtual machines on this machine."""


@final
class Ways(Struct, frozen=True):
    """The interfaces that the packets of services use."""

    servers: Mapping[Address, str]
    """By real server; ``lo`` if it is this machine, empty without a route."""
    clients: frozenset[str]
    """Where clients may arrive; empty if that is unknown."""


def read_ways(spec: DirectorSpec) -> Ways:
    """Read the routes to the real servers of *spec*. Raises :class:`OperatorError`."""
    addresses = {
        server.address
        for virtual in spec.virtual_servers
        for server in virtual.servers[:MAX_SERVERS]
    }
    with RouteClient() as client:
        names = {link.index: link.name for link in client.links() if link.up}
        servers = {address: names.get(client.way_out(address), "") for address in addresses}
    possible = {name for name in names.values() if name != LOOPBACK and not _OF_GUESTS.match(name)}
    # Leave out the servers' interfaces: rules often admit everything there, but few clients arrive
    # there.
    return Ways(servers, frozenset(possible - {*servers.values()} or possible))


def find_blocking(
    spec: DirectorSpec, tables: Sequence[FirewallTable], ways: Ways, *, tracked: bool
) -> tuple[BlockingRule, ...]:
    """Return the rules in *tables* that stop all clients of services of *spec*.

    *tracked* is whether ``net.ipv4.vs.conntrack`` is 1.
    """
    found = blocking_rules(tables, _paths(spec, ways, tracked=tracked), ways.clients)
    if ("conntrack", 0) not in spec.sysctls:
        return found
    instruction = "(remove `conntrack 0` from `ipvs_sysctls`, then lvskeeper reload)"
    return tuple(
        replace(rule, command=instruction) if rule.command == TRACK else rule for rule in found
    )


def needs_tracking(spec: DirectorSpec, tables: Sequence[FirewallTable], ways: Ways) -> bool:
    """Return whether replies of *spec* only pass if connection tracking knows the connections.

    Without tracking, a firewall treats the replies of plain NAT as invalid.
    """

    def dropped(*, tracked: bool) -> bool:
        paths = _paths(spec, ways, tracked=tracked, plain=True)
        return drops_replies(tables, paths, ways.clients)

    return dropped(tracked=False) and not dropped(tracked=True)


def _paths(
    spec: DirectorSpec, ways: Ways, *, tracked: bool, plain: bool = False
) -> Iterator[ServicePath]:
    """Yield the paths of all services, or only the ones with *plain* NAT."""
    for virtual in spec.virtual_servers:
        if plain and (virtual.syn_proxy or uses_fullnat(virtual)):
            continue
        methods = dict.fromkeys(
            (_method(server.forward, ways.servers.get(server.address, "")))
            for server in virtual.servers[:MAX_SERVERS]
        )
        proxied = virtual.syn_proxy is not None and virtual.syn_proxy.is_always
        for key in virtual.keys:
            for forward, device in methods:
                yield ServicePath(key, forward, device, tracked, proxied)


def _method(forward: Forward, device: str) -> tuple[Forward, str]:
    if device == LOOPBACK:
        return Forward.LOCAL, ""
    return (Forward.NAT if forward is Forward.FULLNAT else forward), device
