"""Frees the ports that ended connections block after a move.

conntrackd copies the state of a connection, but not which side closed it. So for two minutes the
kernel would mistake a new connection from the same client port for the old one. It would bypass
IPVS and the access rules, and hang if any service has SYN cookies.
:mod:`lvskeeper.core.sync.ownership.local_ports` has the reasons for the local ports.
"""

import time
from collections.abc import Iterator
from functools import partial
from typing import Final, final, override

from lvskeeper.core.sync.effects import Task
from lvskeeper.core.sync.ownership.local_ports import TIME_WAIT
from lvskeeper.daemon.director.base.component import Component, Director, Job
from lvskeeper.daemon.director.sync.conntrack_sync import ConntrackSync
from lvskeeper.daemon.director.sync.tracked_connections import walk_entries
from lvskeeper.kernel.conntrack.tcp_states import forget_leftovers, mark_ended, replace_stuck

SHARE: Final = 0.1
"""Largest share of time for the searches: among active directors, entries arrive all the time."""
INTERVAL: Final = 1.0
"""Least seconds between two searches; a client also repeats its SYN after one."""


@final
class BlockedPorts(Component):
    """Three searches through connection tracking."""

    def __init__(self, director: Director, sync: ConntrackSync) -> None:
        super().__init__(director)
        self._sync, self._exchange = sync, sync.exchange

    @override
    def jobs(self) -> Iterator[Job]:
        yield self._sync.job(Task.FREE_CLIENT_PORTS, self._free_client_ports, INTERVAL, SHARE)
        yield self._sync.job(Task.FREE_LOCAL_PORTS, self._free_local_ports, INTERVAL)
        yield self._sync.job(Task.REPLACE_LOCAL_PORTS, self._replace_refused, INTERVAL / 2, SHARE)

    async def _free_client_ports(self) -> None:
        exchange = self._exchange
        split = exchange.claimed_split
        await walk_entries(  # conntrackd sends each entry that changes
            partial(mark_ended, split=split),
            lambda: exchange.claimed_split is split and not exchange.is_cache_withheld,
        )

    async def _free_local_ports(self) -> None:
        if deletion := self._exchange.port_deletion:
            await walk_entries(forget_leftovers, lambda: self._exchange.port_deletion is deletion)
            await self._sync.handle(partial(self._exchange.on_local_ports_freed, deletion))

    async def _replace_refused(self) -> None:
        if self._exchange.expects_refused_ports(time.monotonic()):
            self._sync.begin(Task.REPLACE_LOCAL_PORTS)
            await walk_entries(partial(replace_stuck, seconds=TIME_WAIT), lambda: True)
