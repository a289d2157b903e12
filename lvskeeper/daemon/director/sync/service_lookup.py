"""Finds the service of a connection: neither IPVS's list nor connection tracking names it."""

from typing import final

from lvskeeper.core.ipvs.sync_messages import OpenConnection
from lvskeeper.core.ipvs.types import TRANSLATING, DestKey, Family, Forward, Protocol, ServiceKey
from lvskeeper.daemon.specs.director import DirectorSpec


@final
class ServiceLookup:
    """The services and real servers of one configuration."""

    def __init__(self, spec: DirectorSpec) -> None:
        self._forwards: dict[tuple[ServiceKey, bytes], Forward] = {}
        self._ports = {
            (key.address, key.port) for virtual in spec.virtual_servers for key in virtual.keys
        }
        self._marks: dict[DestKey, ServiceKey] = {}
        self._found: dict[tuple[Protocol, DestKey, DestKey], tuple[Forward, int] | None] = {}
        for virtual in spec.virtual_servers:
            for server in virtual.servers:
                for key in virtual.keys:
                    self._forwards[key, server.address] = server.forward
                    if key.fwmark:
                        # Only NAT changes the port.
                        port = server.port if server.forward in TRANSLATING else 0
                        self._marks[DestKey(server.address, port)] = key

    def connection(
        self, protocol: Protocol, client: DestKey, virtual: DestKey, server: DestKey
    ) -> OpenConnection | None:
        """Return the connection with these ends; ``None`` if it belongs to no service."""
        path = protocol, virtual, server
        if path not in self._found:
            key = self.service(*path)
            self._found[path] = key and (self._forwards[key, server.address], key.fwmark)
        found = self._found[path]
        return found and OpenConnection(protocol, client, virtual, server, *found)

    def names_port(self, connection: OpenConnection) -> bool:
        """Return whether a service has this very address and port, and not a mark or all ports."""
        return connection.virtual in self._ports

    def service(self, protocol: Protocol, virtual: DestKey, server: DestKey) -> ServiceKey | None:
        """Return the service that leads from *virtual* to *server*."""
        family, marked = Family.of(virtual.address), self._marks.get(server)
        if marked is None and server.port == virtual.port:
            marked = self._marks.get(DestKey(server.address, 0))
        # The kernel uses this order.
        for key in (
            marked,
            ServiceKey(family, protocol, *virtual),
            ServiceKey(family, protocol, virtual.address, 0),
        ):
            if key is not None and (key, server.address) in self._forwards:
                return key
        return None
