"""Finds in a configuration what the table of handshakes must watch, and which servers to probe."""

from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence
from functools import cached_property
from operator import attrgetter
from typing import Final, NamedTuple, final

from msgspec import Struct
from msgspec.structs import replace

from lvskeeper.core.health.spec import ANYWHERE, CheckKind, CheckSpec
from lvskeeper.core.ipvs.types import TRANSLATING, DestKey, Forward, Protocol, ServiceKey
from lvskeeper.core.redispatch.budget import Scope, scopes_of
from lvskeeper.core.redispatch.paths import Handshake, Method, Path, Tunnel, tunnels_of
from lvskeeper.core.redispatch.probe_state import Target
from lvskeeper.core.redispatch.rules import Watched
from lvskeeper.daemon.director.base.desired_ipvs import server_key
from lvskeeper.daemon.director.base.desired_ruleset import needs_conntrack
from lvskeeper.daemon.specs.director import DirectorSpec, RealServerSpec, VirtualServerSpec
from lvskeeper.units import NO_ADDRESS, Address

MAX_HOSTS: Final = 4096
"""Addresses whose members stay indexed; the probes in advance ask for each address only once."""
_CONNECTING: Final = frozenset({CheckKind.TCP, CheckKind.HTTP, CheckKind.SSL, CheckKind.SMTP})


class PoolMember(NamedTuple):
    """A real server in a virtual server, and the target that stands for it."""

    virtual: str
    key: DestKey
    """Its key in the pool, whose port may differ from the port that clients reach."""
    service: DestKey | None
    """``None`` with :attr:`Method.NAT`, where one member stands for all services of a group."""
    target: Target
    port: int = 0
    """The port of the virtual server for which the target stands; 0 for all."""


type Route = tuple[Address, DestKey]
"""The VIP and the server of a :class:`Handshake`."""


@final
class _Host(Struct):
    """The members at one address, with ``redispatch`` and without."""

    scopes: Mapping[int, Scope]
    by_target: dict[Target, list[PoolMember]] = {}
    by_server: dict[tuple[str, DestKey], dict[Target, None]] = {}
    by_port: dict[int, dict[Target, None]] = {}
    """By the port whose refusals concern them; 0 stands for any."""
    by_route: dict[Route, list[PoolMember]] = {}
    """Only those with ``redispatch``."""

    def add(self, member: PoolMember, port: int) -> None:
        self.by_target.setdefault(member.target, []).append(member)
        self.by_server.setdefault((member.virtual, member.key), {})[member.target] = None
        self.by_port.setdefault(port, {})[member.target] = None


@final
class TargetIndex:
    """The real servers that can become suspects, by everything that names them in a report.

    With ``redispatch`` a probe goes to the port of the clients. Without it, only a refusal starts
    one, and it goes to the port of a check. The members are found only when they are needed.
    """

    def __init__(
        self,
        spec: DirectorSpec,
        moves: Callable[[VirtualServerSpec], object] = attrgetter("moves_clients"),
    ) -> None:
        """Read *spec*; *moves* selects those with ``redispatch``. It may take long."""
        self._spec = spec
        self.in_advance: dict[Target, None] = {}
        """The targets whose path a probe must measure; for the others a check does that."""
        self._probed_in_advance: set[str] = set()
        self._hosts: dict[Address, _Host] = {}
        self._targets: dict[str, list[Target]] = {}
        self._paths: set[Path] = set()
        self._tunnels: set[Tunnel] = set()
        self._nat_servers: set[DestKey] = set()
        virtuals = list(filter(moves, spec.virtual_servers))
        self._moving = {virtual.name for virtual in virtuals}
        self.is_demanded = any(virtual.redispatch for virtual in virtuals)
        """Whether the keyword is written for one of them."""
        for virtual in virtuals:
            self._add(virtual)
        self.watched = Watched(
            reporting=frozenset(_reporting(spec, self._moving)),
            paths=frozenset(self._paths),
            tunnels=frozenset(self._tunnels),
            services=_services(virtuals),
            cookies=_services(virtual for virtual in virtuals if virtual.syn_proxy),
            tracked=_services(filter(needs_conntrack, virtuals)),
            servers=frozenset(self._nat_servers),
        )

    def of(self, handshake: Handshake) -> list[PoolMember]:
        """Return the members that *handshake* may belong to; usually there is one."""
        server = handshake.server
        return self._host(server.address).by_route.get((handshake.vip, server), [])

    def of_target(self, target: Target) -> Sequence[PoolMember]:
        """Return the members of *target*, with ``redispatch`` and without."""
        return self._host(target.server.address).by_target.get(target, ())

    def targets_of(self, virtual: str, key: DestKey) -> Iterable[Target]:
        """Return the targets that stand for the real server *key* of *virtual*."""
        return self._host(key.address).by_server.get((virtual, key), ())

    def exists(self, target: Target) -> bool:
        """Return whether *target* has a member."""
        return target in self.in_advance or bool(self.of_target(target))

    def in_virtual(self, name: str) -> Iterable[Target]:
        """Return the targets of the real servers of the virtual server *name*."""
        if name not in self._targets:
            virtual = self._virtuals[name]
            self._targets[name] = [
                member.target
                for server in virtual.real_servers
                for member in self._members(virtual, server)
            ]
        return self._targets[name]

    def refusing(self, server: DestKey) -> Mapping[Target, bool]:
        """Return the targets to probe if *server* has refused a client, and if at another port."""
        by_port = self._host(server.address).by_port
        any_port = {target: target.server != server for target in by_port.get(0, ())}
        return any_port | dict.fromkeys(by_port.get(server.port, ()), False)

    def moves_clients(self, member: PoolMember) -> bool:
        """Return whether *member* has ``redispatch``."""
        return member.virtual in self._moving

    def probes_in_advance(self, name: str) -> bool:
        """Return whether the virtual server *name* has a target in :attr:`in_advance`."""
        return name in self._probed_in_advance

    def scope(self, port: DestKey) -> Scope:
        """Return the scope of the budget that *port* draws on."""
        scopes = self._host(port.address).scopes
        return scopes.get(port.port) or scopes.get(0) or Scope(port.port)

    @cached_property
    def _virtuals(self) -> dict[str, VirtualServerSpec]:
        return {virtual.name: virtual for virtual in self._spec.virtual_servers}

    @cached_property
    def _servers(self) -> dict[Address, list[tuple[VirtualServerSpec, RealServerSpec]]]:
        found: dict[Address, list[tuple[VirtualServerSpec, RealServerSpec]]] = {}
        for virtual in self._spec.virtual_servers:
            for server in virtual.real_servers:
                found.setdefault(server.address, []).append((virtual, server))
        return found

    def _host(self, address: Address) -> _Host:
        if (host := self._hosts.get(address)) is not None:
            return host
        servers = self._servers.get(address, ())
        checks = (check for _, server in servers for check in server.checks)
        # A script often connects to the port of its server.
        host = _Host(
            scopes_of(check for check in checks if check.script or connects_to(check, address))
        )
        for virtual, server in servers:
            for member in self._members(virtual, server):
                if self.moves_clients(member):
                    end, vip = member.target.server, member.service
                    host.add(member, end.port)
                    route = vip.address if vip else NO_ADDRESS, end
                    host.by_route.setdefault(route, []).append(member)
                else:
                    host.add(member, server.port)
        if len(self._hosts) >= MAX_HOSTS:
            self._hosts.clear()
        self._hosts[address] = host
        return host

    def _members(self, virtual: VirtualServerSpec, server: RealServerSpec) -> Iterable[PoolMember]:
        if virtual.name in self._moving:
            return dict.fromkeys(_moving_members(virtual, server))
        return filter(None, [_plain_member(virtual, server)])

    def _add(self, virtual: VirtualServerSpec) -> None:
        tracked, ways = needs_conntrack(virtual), {}
        keys = {key.port: key for key in virtual.keys}.values()
        for server in virtual.real_servers:
            ways[server.forward, server.tunnel, len(server.address)] = server
            ends = [_end(server, key) for key in keys]
            if server.forward in TRANSLATING and not tracked:
                self._nat_servers.update(ends)
            checked = [check.port for check in server.checks if connects_to(check, server.address)]
            if virtual.redispatch or any(end.port not in checked for end in ends):
                self._probed_in_advance.add(virtual.name)
                for member in _moving_members(virtual, server):
                    self.in_advance[member.target] = None
        for server in ways.values():
            method, tunnel = _method(server, tracked=tracked), server.tunnel
            for size in {len(key.address) for key in virtual.keys}:
                path = Path(method, size, len(server.address))
                self._paths.add(path)
                if method is Method.TRACKED and virtual.syn_proxy:
                    self._paths.add(path._replace(method=Method.COOKIE))
                if method is Method.TUN:
                    self._tunnels.update(tunnels_of(path, tunnel.kind, tunnel.port, tunnel.flags))


def _end(server: RealServerSpec, key: ServiceKey) -> DestKey:
    """Return where the clients of *key* reach *server*; DR and TUN cannot change the port."""
    port = server.port if server.forward in TRANSLATING else 0
    return DestKey(server.address, port or key.port)


def _moving_members(virtual: VirtualServerSpec, server: RealServerSpec) -> Iterator[PoolMember]:
    """Yield the member of *server* with ``redispatch`` for each service; some may be equal."""
    translates = server.forward in TRANSLATING
    shows_service = not translates or needs_conntrack(virtual)
    by_port = len({key.port for key in virtual.keys}) > 1 and not (translates and server.port)
    for key in virtual.keys:
        service = DestKey(key.address, key.port) if shows_service else None
        target = _target(server, _end(server, key), key.address)
        yield PoolMember(virtual.name, server_key(server), service, target, key.port * by_port)


def _method(server: RealServerSpec, *, tracked: bool) -> Method:
    if server.forward in TRANSLATING:
        return Method.TRACKED if tracked else Method.NAT
    return Method.TUN if server.forward is Forward.TUN else Method.DR


def connects_to(check: CheckSpec, address: Address) -> bool:
    """Return whether *check* opens a TCP connection to its port at *address*."""
    elsewhere = check.smtp is not None and check.smtp.hosts
    return check.kind in _CONNECTING and check.address == address and not elsewhere


def _target(server: RealServerSpec, end: DestKey, vip: Address) -> Target:
    """Return how to probe *end*, with the source and the ``check_vip`` of a check of *server*."""
    checks = [check for check in server.checks if connects_to(check, server.address)]
    if not checks:
        return Target(end, ANYWHERE, None)
    return _like(
        next((check for check in checks if check.way and check.way.address == vip), checks[0]), end
    )


def _like(check: CheckSpec, end: DestKey) -> Target:
    # The SYNs of a probe overlap, so they cannot share a configured port.
    source = replace(check.source, port=0) if check.source.port else check.source
    return Target(end, source, check.way)


def _plain_member(virtual: VirtualServerSpec, server: RealServerSpec) -> PoolMember | None:
    """Return the member of *server* without ``redispatch``, if its refusals can be acted on."""
    checks = [check for check in server.checks if connects_to(check, server.address)]
    has_others = len(virtual.real_servers) > 1 or virtual.sorry_server is not None
    if not (checks and server.forward in TRANSLATING and has_others):
        return None
    if not _has_tcp(virtual):
        return None
    check = next((check for check in checks if check.port == server.port), checks[0])
    target = _like(check, DestKey(server.address, check.port))
    return PoolMember(virtual.name, server_key(server), None, target)


def _has_tcp(virtual: VirtualServerSpec) -> bool:
    return any(key.protocol is Protocol.TCP for key in virtual.keys)


def _services(virtuals: Iterable[VirtualServerSpec]) -> frozenset[DestKey]:
    return frozenset(DestKey(key.address, key.port) for item in virtuals for key in item.keys)


def _reporting(spec: DirectorSpec, moving: Container[str]) -> Iterator[Address]:
    """Yield the servers whose refusals pass this machine, and may start a probe."""
    for virtual in spec.virtual_servers:
        if _has_tcp(virtual):
            for server in virtual.real_servers:
                if server.forward in TRANSLATING and (server.checks or virtual.name in moving):
                    yield server.address
