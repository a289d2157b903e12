"""Finds in a configuration what the table of handshakes must watch, and which servers to probe."""

from collections.abc import Iterable, Iterator
from typing import NamedTuple, TypeAlias, final

from msgspec.structs import replace

from lvskeeper.core.health.spec import ANYWHERE, ForwardingPath, Source
from lvskeeper.core.ipvs.types import TRANSLATING, DestKey, Forward, Protocol
from lvskeeper.core.redispatch.paths import Handshake, Method, Path, Tunnel, tunnels_of
from lvskeeper.core.redispatch.rules import Watched
from lvskeeper.daemon.director.base.desired_ipvs import server_key
from lvskeeper.daemon.director.base.desired_ruleset import needs_conntrack
from lvskeeper.daemon.director.checks.health_loop import CONNECTING
from lvskeeper.daemon.specs.director import DirectorSpec, RealServerSpec, VirtualServerSpec
from lvskeeper.units import NO_ADDRESS, Address


class Target(NamedTuple):
    """What a probe asks: a port of a server, reached as its checks reach it."""

    server: DestKey
    source: Source
    way: ForwardingPath | None


class Use(NamedTuple):
    """A real server in a virtual server with ``redispatch``."""

    virtual: str
    key: DestKey
    """Its key in the pool, whose port may differ from the port that clients reach."""
    service: DestKey | None
    """``None`` with :attr:`Method.NAT`, where one use stands for all services of a group."""
    target: Target


Route: TypeAlias = tuple[Address, DestKey]
"""The VIP and the server of a :class:`Handshake`."""


@final
class Uses:
    """The real servers with ``redispatch``, by everything that names them in a report."""

    def __init__(self, spec: DirectorSpec, *, redispatch: bool = True) -> None:
        """Read *spec*; without *redispatch*, as if it lacked that keyword. It may take long."""
        self._by_route: dict[Route, list[Use]] = {}
        self.by_target: dict[Target, list[Use]] = {}
        self.by_address: dict[Address, list[Target]] = {}
        self._paths: set[Path] = set()
        self._tunnels: set[Tunnel] = set()
        virtuals = [item for item in spec.virtual_servers if redispatch and item.redispatch]
        for virtual in virtuals:
            self._add(virtual)
        for target in self.by_target:
            self.by_address.setdefault(target.server.address, []).append(target)
        self.watched = Watched(
            reporting=frozenset(_reporting(spec)),
            paths=frozenset(self._paths),
            tunnels=frozenset(self._tunnels),
            services=_services(virtuals),
            cookies=_services(virtual for virtual in virtuals if virtual.syn_proxy),
            tracked=_services(filter(needs_conntrack, virtuals)),
            servers=frozenset(server for vip, server in self._by_route if not vip),
        )

    def of(self, handshake: Handshake) -> list[Use]:
        """Return the uses that *handshake* may belong to; usually there is one."""
        return self._by_route.get((handshake.vip, handshake.server), [])

    def _add(self, virtual: VirtualServerSpec) -> None:
        tracked = needs_conntrack(virtual)
        for server in virtual.real_servers:
            method, uses = _method(server, tracked=tracked), set()
            for key in virtual.keys:
                path = Path(method, len(key.address), len(server.address))
                self._paths.add(path)
                if method is Method.TRACKED and virtual.syn_proxy:
                    self._paths.add(path._replace(method=Method.COOKIE))
                if method is Method.TUN:
                    tunnel = server.tunnel
                    self._tunnels.update(tunnels_of(path, tunnel.kind, tunnel.port, tunnel.flags))
                # DR and TUN cannot change the port.
                end = server.key_in(key) if path.translates else DestKey(server.address, key.port)
                service = None if method is Method.NAT else DestKey(key.address, key.port)
                target = _target(server, end, key.address)
                use = Use(virtual.name, server_key(server), service, target)
                if use not in uses:
                    uses.add(use)
                    vip = service.address if service else NO_ADDRESS
                    self._by_route.setdefault((vip, end), []).append(use)
                    self.by_target.setdefault(target, []).append(use)


def _method(server: RealServerSpec, *, tracked: bool) -> Method:
    if server.forward in TRANSLATING:
        return Method.TRACKED if tracked else Method.NAT
    return Method.TUN if server.forward is Forward.TUN else Method.DR


def _target(server: RealServerSpec, end: DestKey, vip: Address) -> Target:
    """Return how to probe *end*, with the source and the ``check_vip`` of a check of *server*."""
    checks = [
        check
        for check in server.checks
        if check.kind in CONNECTING and check.address == server.address
    ]
    if not checks:
        return Target(end, ANYWHERE, None)
    check = next((check for check in checks if check.way and check.way.address == vip), checks[0])
    # The SYNs of a probe overlap, so they cannot share a configured port.
    source = replace(check.source, port=0) if check.source.port else check.source
    return Target(end, source, check.way)


def _services(virtuals: Iterable[VirtualServerSpec]) -> frozenset[DestKey]:
    return frozenset(DestKey(key.address, key.port) for item in virtuals for key in item.keys)


def _reporting(spec: DirectorSpec) -> Iterator[Address]:
    """Yield the servers whose refusals pass this machine, and start a check or a probe."""
    for virtual in spec.virtual_servers:
        if any(key.protocol is Protocol.TCP for key in virtual.keys):
            for server in virtual.real_servers:
                if server.forward in TRANSLATING and (server.checks or virtual.redispatch):
                    yield server.address
