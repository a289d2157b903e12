"""Keeps the table of :mod:`lvskeeper.core.sync.direct_hold`; the router turns its hold on."""

import asyncio
import contextlib
from collections.abc import Container
from typing import final, override

from lvskeeper.core.fullnat.nft_parts import is_tcp
from lvskeeper.core.fullnat.takeover_hold import CLIENTS_COUNTER
from lvskeeper.core.ipvs.dialect import Traits
from lvskeeper.core.ipvs.types import ServiceKey
from lvskeeper.core.sync import direct_hold
from lvskeeper.daemon.director.base.component import Component, Director
from lvskeeper.daemon.director.base.desired_ruleset import returns_through_director
from lvskeeper.daemon.director.rules.nft_ruleset import NftRuleset
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.nft.dumps import TableReader
from lvskeeper.kernel.nft.small_table import SmallTable
from lvskeeper.kernel_names import numbered
from lvskeeper.units import Address


@final
class DirectHold(Component):
    """Holds the clients of DR and TUN, beside the hold of the *ruleset*."""

    def __init__(self, director: Director, ruleset: NftRuleset) -> None:
        super().__init__(director)
        self._ruleset = ruleset
        self._table = SmallTable(direct_hold.TABLE, "hold clients of DR and TUN at a take-over")
        self._text = ""

    @override
    def works_with(self, kernel: Traits | None) -> bool:
        return kernel is not None and not kernel.native_fullnat

    @override
    async def after_table(self, spec: DirectorSpec) -> None:
        await self._write(direct_hold.render(_held_services(spec, self._ruleset.own)))

    @override
    async def check_tables(self) -> None:
        await asyncio.to_thread(self._table.restore)

    @override
    async def remove(self) -> None:
        await self._write("")

    async def _write(self, text: str) -> None:
        if text != self._text:
            await asyncio.to_thread(self._table.write, text)
            self._text = text

    def held(self) -> tuple[int, int] | None:
        """Return the held packets of both tables; ``None`` if neither holds any."""
        found = self._ruleset.held()
        if self._text:
            with (
                contextlib.suppress(OperatorError),
                TableReader(numbered(direct_hold.TABLE)) as table,
            ):
                servers, clients = found or (0, 0)
                return servers, clients + table.counters().get(CLIENTS_COUNTER, 0)
        return found


def _held_services(spec: DirectorSpec, own: Container[Address]) -> list[ServiceKey]:
    """Return the services for which no packet after IPVS belongs to this machine's programs."""
    sync = spec.state_sync
    if sync is None or not sync.hold or not sync.by_vrrp:
        return []
    services: list[ServiceKey] = []
    for virtual in spec.virtual_servers:
        is_direct = not returns_through_director(virtual)
        has_local_server = any(server.address in own for server in virtual.servers)
        if is_direct and not has_local_server:
            services += [key for key in virtual.keys if is_tcp(key) and key.port]
    return services
