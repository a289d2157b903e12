"""Keeps the eBPF programs of TOA at the devices that lead to real servers with FULLNAT.

If they cannot work, the real servers see LIPs, and everything else continues.
"""

from typing import final, override

from msgspec.structs import replace

from lvskeeper.core.fullnat.handshakes import OF_TOA
from lvskeeper.core.fullnat.toa import ServerPlace, ToaTables
from lvskeeper.core.ipvs.types import Family, Forward, ServiceKey
from lvskeeper.daemon.director.programs.proven_programs import ProvenPrograms
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.kernel.bpf.toa import DirectorPrograms
from lvskeeper.observe.events import programs as events
from lvskeeper.observe.views.director import IpvsProcessView


def toa_tables(spec: DirectorSpec) -> ToaTables:
    """Return which connections of *spec* carry the client's address."""
    services: dict[ServiceKey, int] = {}
    exceptions: dict[ServerPlace, int] = {}
    for virtual in spec.virtual_servers:
        usual = next((server.toa for server in virtual.servers if server.toa), 0)
        if not usual:
            continue
        services |= dict.fromkeys(virtual.keys, usual)
        exceptions |= {
            (key, *server.key_in(key)): server.toa
            for server in virtual.servers
            if server.toa != usual and server.forward is Forward.FULLNAT
            for key in virtual.keys
            if key.family is Family.of(server.address)
        }
    if not services:
        return ToaTables()
    local = frozenset(item.address for pool in spec.pools for item in pool.addresses)
    return ToaTables(local, services, exceptions)


@final
class ToaPrograms(ProvenPrograms[DirectorPrograms]):
    """The programs of TOA, with the tables of the configuration."""

    PROGRAMS = DirectorPrograms
    UNAVAILABLE = events.ToaUnavailable
    PROOF = OF_TOA
    LOSS = "miss the programs, so the server may see a local address"
    _services = 0

    @override
    async def before_table(self, spec: DirectorSpec) -> None:
        if (need := await self._need_of(spec)) is None:
            await self.remove()
            return
        wanted = toa_tables(spec)
        self._services = len(wanted.services)
        await self._attach(lambda programs: programs.fill(wanted), need.servers)
        await self._count(
            {
                server.key_in(key): True
                for virtual in spec.virtual_servers
                for server in virtual.servers
                for key in virtual.keys
                if server.toa
            },
            wanted.local,
        )

    @override
    async def describe(self, view: IpvsProcessView) -> IpvsProcessView:
        return replace(await super().describe(view), toa=self.counters())

    @override
    def _on_attached(self, devices: int) -> None:
        self._emit(events.ToaAttached(self._services, devices))
