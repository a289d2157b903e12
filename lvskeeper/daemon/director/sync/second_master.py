"""Prepares a master for a move there and back that VRRP does not report.

:mod:`lvskeeper.core.fullnat.second_master` has the reasons.
"""

import time
from collections.abc import Iterable, Iterator
from itertools import takewhile
from math import inf
from typing import final

from lvskeeper.core.fullnat.conntrackd import refresh_pause
from lvskeeper.core.fullnat.second_master import SecondMasterWatch
from lvskeeper.daemon.director.base.component import Component, Director, Job
from lvskeeper.daemon.director.sync.conntrack_sync import ConntrackSync
from lvskeeper.daemon.director.sync.ended_connections import SHARE, walk_in_thread
from lvskeeper.daemon.director.sync.ipvs_renewal import IpvsRenewal
from lvskeeper.daemon.director.sync.stuck_handshakes import StuckHandshakes
from lvskeeper.daemon.ipc.channel import SyncRole
from lvskeeper.kernel.conntrack.conntrackd import shortest_timeout
from lvskeeper.kernel.conntrack.ended_entries import forget_leftovers
from lvskeeper.kernel.conntrack.table_size import entries
from lvskeeper.kernel.system.sysctls import TIME_WAIT, read_number
from lvskeeper.typing_compat import override

INTERVAL, LONGEST_PAUSE = 0.5, 10.0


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
        self._has_served = False
        """Whether it may have short connections, whose local ports the peer does not know."""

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
        for renewal in self._renewals:
            if signs.is_master or sync.cut_off.may_be_cut_off:
                renewal.restart_silence()
            if signs.has_sent:
                renewal.adopt_copies()
            if signs.has_left:
                renewal.follow_take_over()
        if signs.has_left:
            sync.follow_take_over()
        if spec.copy_after and signs.may_have_served:
            self._handshakes.follow_take_over()
        if spec.copy_after and self._has_served and sync.cut_off.withholds:
            await self._free_ports()
        self._has_served = sync.sends and not sync.cut_off.withholds

    async def _free_ports(self) -> None:
        """Do as :mod:`~lvskeeper.daemon.director.sync.leftover_entries` does on a backup.

        A master that serves must keep these ports, which its servers have in TIME_WAIT.
        """
        sync, watch = self._sync, self._sync.cut_off
        self._freed_until = time.monotonic() + (read_number(TIME_WAIT) or 0)
        await walk_in_thread(
            lambda conntrack: takewhile(lambda _: watch.withholds, forget_leftovers(conntrack))
        )
        if watch.withholds and not sync.has_lost_peer:
            await sync.pull(even_if_alone=True)
