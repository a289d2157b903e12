"""Keeps the eBPF programs of TOA at the devices that lead to real servers with FULLNAT.

If they cannot work, the real servers see LIPs, and everything else continues.
"""

from functools import partial
from pathlib import Path
from typing import Final, final

from lvskeeper.daemon.director.programs.attached_programs import AttachedPrograms
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.daemon.specs.needed_programs import need_of
from lvskeeper.fullnat.toa import ServerPlace, ToaTables
from lvskeeper.ipvs.types import Family, Forward, ServiceKey
from lvskeeper.kernel.bpf.objects import TOA
from lvskeeper.kernel.bpf.toa import HOOK, DirectorPrograms
from lvskeeper.observe.events import programs as events
from lvskeeper.observe.logs.render import Emit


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
            (key, server.address, server.port or key.port): server.toa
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
class ToaPrograms:
    """The programs of TOA, with the tables of the configuration."""

    def __init__(self, emit: Emit, run_dir: Path) -> None:
        self._emit = emit
        self._wanted = ToaTables()
        self.programs: AttachedPrograms[DirectorPrograms] = AttachedPrograms(
            HOOK,
            run_dir / TOA.keyword,
            partial(DirectorPrograms, run_dir),
            emit,
            events.ToaUnavailable,
            on_attached=self._on_attached,
        )
        self.look: Final = self.programs.look
        self.expect_change: Final = self.programs.expect_change
        self.close: Final = self.programs.close
        self.remove: Final = self.programs.remove
        self.refusals: Final = self.programs.refusals

    async def apply(self, spec: DirectorSpec) -> None:
        """Change the programs to what *spec* needs; report if they cannot work."""
        if (need := need_of(TOA, spec)) is None:
            await self.programs.remove()
            return
        wanted = self._wanted = toa_tables(spec)
        await self.programs.want(lambda programs: programs.fill(wanted), need.servers)

    def counters(self) -> dict[str, int] | None:
        """Return the counters; ``None`` if no virtual server uses TOA, or it does not work."""
        return self.programs.use("counters", DirectorPrograms.counters)

    def _on_attached(self, devices: int) -> None:
        self._emit(events.ToaAttached(len(self._wanted.services), devices))
