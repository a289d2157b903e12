"""Finds the real servers and the checks that a target stands for."""

from collections.abc import Collection, Iterator
from typing import final

from lvskeeper.core.health.checker import Checker
from lvskeeper.core.health.pool_server import PoolServer
from lvskeeper.core.ipvs.types import DestKey
from lvskeeper.core.redispatch.budget import Scope
from lvskeeper.core.redispatch.probe_state import Target
from lvskeeper.daemon.director.redispatch.target_index import PoolMember, TargetIndex, connects_to
from lvskeeper.daemon.director.services.virtual_servers import VirtualServers
from lvskeeper.daemon.specs.director import DirectorSpec


@final
class ProbedServers:
    """Implements :class:`~lvskeeper.core.redispatch.suspects.Servers`.

    During a reload, :attr:`index` may name servers that no longer exist.
    """

    def __init__(self, virtual_servers: VirtualServers) -> None:
        self._virtual_servers = virtual_servers
        self.index = TargetIndex(DirectorSpec())

    def is_down(self, member: PoolMember) -> bool:
        """Return whether the checks have taken the server of *member* down."""
        server = self._server(member)
        return server is not None and not server.up

    def is_up(self, target: Target) -> bool:
        """Return whether a server of *target* is up."""
        return not all(map(self.is_down, self.index.of_target(target)))

    def checkers(self, target: Target) -> Iterator[Checker]:
        """Yield the checks of the servers of *target* that open a connection to their address."""
        for member in self.index.of_target(target):
            if (server := self._server(member)) is not None:
                address = target.server.address
                yield from (
                    checker for checker in server.checkers if connects_to(checker.spec, address)
                )

    def scope(self, port: DestKey) -> Scope:
        """Return the scope of the budget that *port* draws on."""
        return self.index.scope(port)

    def neighbours(self, targets: Collection[Target]) -> Collection[Target]:
        """Return the other targets in the virtual servers of *targets*."""
        names = {member.virtual for target in targets for member in self.index.of_target(target)}
        found = (target for name in sorted(names) for target in self.index.in_virtual(name))
        return dict.fromkeys(target for target in found if target not in targets)

    def _server(self, member: PoolMember) -> PoolServer | None:
        virtual = self._virtual_servers.get(member.virtual)
        return virtual.pool.servers.get(member.key) if virtual else None
