"""Prepares a master for a move there and back that VRRP does not report.

:mod:`lvskeeper.core.fullnat.second_master` has the reasons.
"""

import asyncio
import time
from collections.abc import Iterable, Iterator
from math import inf
from typing import Final, final

from lvskeeper.core.fullnat.conntrackd import refresh_pause
from lvskeeper.core.fullnat.second_master import IDLE_TIME, SecondMasterWatch
from lvskeeper.daemon.director.base.component import Component, Director, Job
from lvskeeper.daemon.director.sync.conntrack_sync import ConntrackSync
from lvskeeper.daemon.director.sync.ended_connections import SHARE, walk_in_thread
from lvskeeper.daemon.director.sync.ipvs_renewal import IpvsRenewal
from lvskeeper.daemon.director.sync.stuck_handshakes import StuckHandshakes
from lvskeeper.daemon.director.sync.tracked_connections import has_client_since
from lvskeeper.daemon.ipc.channel import SyncRole
from lvskeeper.kernel.conntrack.client import ConntrackClient
from lvskeeper.kernel.conntrack.conntrackd import shortest_timeout
from lvskeeper.kernel.conntrack.ended_entries import forget_short_if_older
from lvskeeper.kernel.conntrack.table_size import entries
from lvskeeper.kernel.system.sysctls import TIME_WAIT, read_number
from lvskeeper.typing_compat import override

INTERVAL, LONGEST_PAUSE = 0.5, 10.0
SEARCH_TIME: Final = 0.2
"""Seconds for one search for clients; in a large table, a sample shows them."""


@final
class SecondMaster(Component):
    """Acts when a master receives entries, or loses or finds its peer."""

    def __init__(
        self,
        director: Director,
        sync: ConntrackSync,
        renewals: Iterable[IpvsRenewal],
        handshakes: StuckHandshakes,
    ) -> None:
        super().__init__(director)
        self._sync, self._renewals, self._handshakes = sync, renewals, handshakes
        self._watch = SecondMasterWatch(lambda: refresh_pause(entries(), shortest_timeout()))
        self._freed_until = -inf

    @property
    def frees_ports(self) -> bool:
        """Whether IPVS may still count short connections that this master has deleted."""
        return time.monotonic() < self._freed_until

    def follow_role(self, role: SyncRole) -> None:
        """Note the state of VRRP."""
        self._watch.follow_role(time.monotonic(), is_alone=role.alone)

    @override
    def jobs(self) -> Iterator[Job]:
        yield Job("second master", self._follow, INTERVAL, SHARE, LONGEST_PAUSE)

    async def _follow(self) -> None:
        spec, sync = self._director.spec.state_sync, self._sync
        if not (spec and spec.tracks and spec.by_vrrp):
            return
        signs = self._watch.on_poll(sync.received, time.monotonic(), is_silent=sync.has_lost_peer)
        may_be_cut_off = sync.sends and sync.silence.may_be_cut_off
        for renewal in self._renewals:
            if signs.is_master or may_be_cut_off:
                renewal.restart_silence()
            if signs.has_sent:
                renewal.adopt_copies()
            if signs.has_left:
                renewal.follow_take_over()
        if signs.has_left:
            sync.follow_take_over()
        if spec.copy_after and signs.may_have_served:
            self._handshakes.follow_take_over()
        if spec.copy_after and signs.may_serve:
            await self._free_ports_if_idle()
        if may_be_cut_off:
            await self._search_for_clients()

    async def _search_for_clients(self) -> None:
        began = self._sync.silence.began
        if await asyncio.to_thread(has_client_since, self._director.spec, began, SEARCH_TIME):
            self._sync.silence.on_client(began)

    async def _free_ports_if_idle(self) -> None:
        """Do as :mod:`~lvskeeper.daemon.director.sync.leftover_entries` does on a backup.

        A master that still serves must keep these ports, which its servers have in TIME_WAIT.
        """
        max_timeout, has_deleted = (read_number(TIME_WAIT) or 0) - IDLE_TIME, False

        def steps(conntrack: ConntrackClient) -> Iterator[None]:
            nonlocal has_deleted
            has_deleted = yield from forget_short_if_older(conntrack, max_timeout)

        before, self._freed_until = self._freed_until, time.monotonic() + max_timeout
        await walk_in_thread(steps)
        if not has_deleted:
            self._freed_until = before
        elif not self._sync.has_lost_peer:
            await self._sync.pull(even_if_alone=True)
