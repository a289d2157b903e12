"""Keeps the table of :mod:`lvskeeper.core.sync.bypass.reused_ports` beside SYN cookies."""

import asyncio
from typing import final, override

from lvskeeper.core.sync.bypass import reused_ports
from lvskeeper.daemon.director.base.component import Component, Director
from lvskeeper.daemon.director.rules.nft_ruleset import NftRuleset
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.kernel.nft.small_table import SmallTable


@final
class ReusedPorts(Component):
    """A service with a rate needs no table, because conntrack sees its SYNs."""

    def __init__(self, director: Director, ruleset: NftRuleset) -> None:
        super().__init__(director)
        self._ruleset = ruleset
        self._table = SmallTable(reused_ports.TABLE, "free the ports of clients behind SYN cookies")

    @override
    async def after_table(self, spec: DirectorSpec) -> None:
        proxies = self._ruleset.cookies.proxied.values()
        is_needed = spec.state_sync is not None and any(not proxy.above for proxy in proxies)
        await asyncio.to_thread(self._table.write, reused_ports.render() if is_needed else "")

    @override
    async def check_tables(self) -> None:
        await asyncio.to_thread(self._table.restore)

    @override
    async def remove(self) -> None:
        await asyncio.to_thread(self._table.write, "")
