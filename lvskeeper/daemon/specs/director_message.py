"""The IPVS process's spec in compact form, which describes similar real servers only once.

Most real servers of a virtual server differ only in their address. Sharing their description keeps
the message small, and saves the loader from creating an object for each of them.
"""

from collections.abc import Iterable, Iterator, Sequence
from itertools import repeat
from typing import Final, final

import msgspec
from msgspec.structs import replace

from lvskeeper.core.health.spec import CheckSpec, ForwardingPath
from lvskeeper.daemon.specs.director import DirectorSpec, RealServerSpec, VirtualServerSpec
from lvskeeper.units import Address

MAX_CHECKED_VIPS: Final = 16
"""Most virtual addresses of a group at which ``check_vip`` checks each real server."""

type Addresses = tuple[tuple[Address, ...], ...]
"""For each description of real servers in a virtual server, the addresses of these servers."""
type Expanded = dict[str, tuple[VirtualServerSpec, Addresses, VirtualServerSpec]]
"""By name: a virtual server's compact spec, its addresses, and the expanded spec."""


@final
class DirectorMessage(msgspec.Struct, frozen=True):
    """A ``DirectorSpec`` with the addresses of its real servers split off."""

    spec: DirectorSpec = DirectorSpec()
    """The spec, whose real servers have no address; nor do checks of the server itself."""
    addresses: tuple[Addresses, ...] = ()
    """The addresses of the real servers, for each virtual server."""

    def expand(self) -> DirectorSpec:
        """Return the spec with all real servers."""
        return replace(self.spec, virtual_servers=tuple(self.virtual_servers()))

    def virtual_servers(self, known: Expanded | None = None) -> Iterator[VirtualServerSpec]:
        """Yield the virtual servers with all their real servers.

        Unchanged ones come from *known*, which is then updated: a reload changes few of many.
        """
        marked, made = self._header_ports(), {}
        for virtual, addresses in zip(self.spec.virtual_servers, self.addresses, strict=True):
            found = known.get(virtual.name) if known else None
            if found is None or found[:2] != (virtual, addresses):
                checked = virtual.addresses[:MAX_CHECKED_VIPS]
                servers = _servers(virtual.real_servers, addresses, checked)
                checks = [check for server in virtual.real_servers for check in server.checks]
                if any(check.proxy_header is None for check in checks):
                    # The headers depend on other virtual servers, so do not cache this one.
                    servers = (_with_headers(server, marked) for server in servers)
                    yield replace(virtual, real_servers=tuple(servers))
                    continue
                found = virtual, addresses, replace(virtual, real_servers=tuple(servers))
            made[virtual.name] = found
            yield found[2]
        if known is not None:
            known.clear()
            known.update(made)

    def _header_ports(self) -> set[tuple[Address, int]]:
        return {
            (address, server.port or key.port)
            for virtual, addresses in zip(self.spec.virtual_servers, self.addresses, strict=True)
            for server, places in zip(virtual.real_servers, addresses, strict=True)
            if server.proxy_protocol
            for address in places
            for key in virtual.keys
        }


def read_director(encoded: msgspec.Raw) -> DirectorSpec:
    """Return the spec of an *encoded* message."""
    return msgspec.json.decode(encoded, type=DirectorMessage).expand()


def _servers(
    alike: Iterable[RealServerSpec], addresses: Addresses, virtual: Sequence[Address]
) -> Iterator[RealServerSpec]:
    for server, places in zip(alike, addresses, strict=True):
        # Expand one check at a time for all servers; tens of thousands of short lists would be
        # slower.
        columns = [
            [
                replace(check, address=check.address or address, way=_fitting(way, address))
                for address in places
            ]
            for check in server.checks
            for way in _ways(check, virtual)
        ]
        rows = zip(*columns, strict=True) if columns else repeat(())
        for address, checks in zip(places, rows, strict=False):
            yield replace(server, address=address, checks=checks)


def _with_headers(server: RealServerSpec, marked: set[tuple[Address, int]]) -> RealServerSpec:
    """Return *server*, with a header for checks of other ports whose target is in *marked*."""
    checks = (
        replace(check, proxy_header=(check.address, check.port) in marked)
        if check.proxy_header is None
        else check
        for check in server.checks
    )
    return replace(server, checks=tuple(checks))


def _ways(check: CheckSpec, virtual: Sequence[Address]) -> Iterable[ForwardingPath | None]:
    """Return how the packets of *check* reach real servers; each way becomes a check of its own."""
    if check.way is None or not virtual:
        return (None,)
    return [replace(check.way, address=address) for address in virtual]


def _fitting(way: ForwardingPath | None, server: Address) -> ForwardingPath | None:
    """Return *way*, but ``None`` if a tunnel leads to a *server* of the other address family."""
    return way if way is None or len(way.address) == len(server) else None
