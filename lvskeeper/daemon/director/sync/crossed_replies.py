"""Corrects the entries of IPVS that have got the replies of another connection.

:mod:`lvskeeper.core.fullnat.shared_ports` has the reasons.
"""

import asyncio
import contextlib
from collections.abc import Callable, Iterable, Iterator
from typing import Final, final, override

from lvskeeper.core.fullnat.nft_parts import TABLE
from lvskeeper.core.fullnat.shared_ports import OTHERS, RESETS, Correction, Flow, correction
from lvskeeper.core.ipvs.sync_messages import OpenConnection
from lvskeeper.daemon.director.base.component import Component, Director, Job
from lvskeeper.daemon.director.sync.ipvs_sync import IpvsSync
from lvskeeper.daemon.director.sync.service_lookup import ServiceLookup
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.kernel.conntrack.client import ConntrackClient
from lvskeeper.kernel.conntrack.stages import find_connection
from lvskeeper.kernel.nft.crossings import read_crossed
from lvskeeper.kernel.nft.dumps import TableReader
from lvskeeper.kernel_names import numbered

INTERVAL: Final = 1.0
"""Seconds between two readings of the resets, after which IPVS forgets a connection in 10 s."""
SLOW_ROUNDS: Final = 10
"""The other replies are read in every tenth round, unless ``lvs_timeouts`` are short.

Most connections have ended by then, and need no correction.
"""


@final
class CrossedReplies(Component):
    """Reads what the rules have noted, and tells IPVS through *sync*."""

    def __init__(self, director: Director, has_rules: Callable[[], bool], sync: IpvsSync) -> None:
        super().__init__(director)
        self._has_rules, self._sync = has_rules, sync
        self._table: Final = TableReader(numbered(TABLE))
        self._is_needed: Final = asyncio.Event()
        self._handled: Final[dict[str, dict[Flow, float]]] = {RESETS: {}, OTHERS: {}}
        """By set: the seconds that each flow had left when it was last read."""
        self._services: ServiceLookup | None = None
        self._rounds_left = 0

    @override
    async def after_table(self, spec: DirectorSpec) -> None:
        self._services = None
        if self._has_rules():
            self._is_needed.set()
        else:
            self._is_needed.clear()

    @override
    def jobs(self) -> Iterator[Job]:
        yield Job("crossed replies", self._look, INTERVAL, wait=self._is_needed.wait)

    @override
    async def close(self) -> None:
        self._is_needed.clear()
        self._table.close()

    async def _look(self) -> None:
        await self._correct(RESETS)
        if self._rounds_left <= 0:
            await self._correct(OTHERS)
            timeouts = self._director.client.timeouts()
            shortest = min(timeouts.tcp_fin, timeouts.udp)
            self._rounds_left = min(SLOW_ROUNDS, int(shortest / 3 / INTERVAL))
        self._rounds_left -= 1

    async def _correct(self, name: str) -> None:
        noted, handled = read_crossed(self._table, name), self._handled[name]
        if new := [flow for flow, left in noted.items() if left > handled.get(flow, 0)]:
            due = await asyncio.to_thread(lambda: {it[0]: it[1] for it in self._examine(new)})
            for kind in {Correction.RENEW, Correction.END}.intersection(due.values()):
                # Conntrack is asked again just before each message: a client may reuse its port.
                again = self._examine([flow for flow in due if due[flow] is kind])
                connections = (connection for _, now, connection in again if now is kind)
                await self._sync.send_to_own_kernel(connections, ended=kind is Correction.END)
            noted = {flow: noted[flow] for flow in noted if due.get(flow) is not Correction.WAIT}
        self._handled[name] = noted

    def _examine(self, flows: Iterable[Flow]) -> Iterator[tuple[Flow, Correction, OpenConnection]]:
        """Ask conntrack about the *flows*, and yield those of a service. It blocks."""
        services = self._services = self._services or ServiceLookup(self._director.spec)
        with contextlib.closing(ConntrackClient()) as conntrack:
            for flow in flows:
                entry = find_connection(conntrack, flow)
                if entry and (connection := services.connection(*flow, entry.server)):
                    due = correction(flow.protocol, entry.stage, is_copy=entry.is_copy)
                    yield flow, due, connection
