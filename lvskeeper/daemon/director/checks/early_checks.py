"""Checks a real server as soon as it refuses clients, without waiting for the check interval.

With ``wlc`` such a server has the fewest connections, and would get nearly all new ones until its
next probe. A refusal only makes a check due, so no client can take a healthy server out of service.
"""

import asyncio
from collections.abc import Callable
from typing import final

from lvskeeper.core.ipvs.types import TRANSLATING, Protocol
from lvskeeper.daemon.director.base.component import Component, Director
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.nft.refusals import TABLE, RefusalWatch, table_text
from lvskeeper.kernel.nft.small_table import SmallTable
from lvskeeper.typing_compat import override
from lvskeeper.units import Address


@final
class EarlyChecks(Component):
    """Receives the kernel's reports of connections that the configured real servers refuse.

    If the kernel cannot report refusals, each server is checked only at its usual interval.
    """

    def __init__(self, director: Director, on_refusal: Callable[[Address], None]) -> None:
        super().__init__(director)
        self._on_refusal = on_refusal
        self._table = SmallTable(TABLE, "report refusals")
        self._servers: frozenset[Address] = frozenset()
        self._watch: RefusalWatch | None = None

    @override
    async def before_table(self, spec: DirectorSpec) -> None:
        """Receive reports for the servers of *spec* whose replies pass this machine."""
        servers = frozenset(
            server.address
            for virtual in spec.virtual_servers
            if any(key.protocol is Protocol.TCP for key in virtual.keys)
            for server in virtual.real_servers
            if server.forward in TRANSLATING and server.checks
        )
        try:
            if self._watch is None and servers:
                self._watch = RefusalWatch(lambda address, _: self._on_refusal(address))
                asyncio.get_running_loop().add_reader(self._watch, self._watch.drain)
            if servers != self._servers:
                text = await asyncio.to_thread(table_text, servers) if servers else ""
                await asyncio.to_thread(self._table.write, text)
                self._servers = servers
        except (OperatorError, OSError):
            await self.close()

    @override
    async def check_tables(self) -> None:
        await asyncio.to_thread(self._table.restore)

    @override
    async def close(self) -> None:
        if self._watch is not None:
            asyncio.get_running_loop().remove_reader(self._watch)
            self._watch.close()
            self._watch = None
            self._servers = frozenset()
            await asyncio.to_thread(self._table.write, "")
