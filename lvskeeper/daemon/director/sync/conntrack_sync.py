"""Copies connections to the peer with conntrackd.

If conntrackd fails, the director continues to serve; only a fail-over would then lose connections.
"""

import asyncio
import contextlib
from collections.abc import Callable, Iterator
from math import inf
from pathlib import Path
from typing import Final, final

from msgspec.structs import replace

from lvskeeper.core.fullnat.conntrackd import (
    PEER_TIMEOUT,
    ExchangeRole,
    Figures,
    PeerWatch,
    refresh_pause,
)
from lvskeeper.core.fullnat.cut_off import CutOffWatch
from lvskeeper.core.fullnat.hiding import OVERRUN_REPORT_DELAY
from lvskeeper.core.fullnat.ownership import Split
from lvskeeper.core.fullnat.sync_readiness import BACKLOG, Outlook, Risk
from lvskeeper.core.ipvs.dialect import Traits
from lvskeeper.daemon.director.base.component import Component, Director, Job
from lvskeeper.daemon.director.base.desired_ruleset import copies_nat
from lvskeeper.daemon.director.sync.check_sources import check_sources
from lvskeeper.daemon.director.sync.client_traffic import ClientTraffic, PeerClients
from lvskeeper.daemon.director.sync.conntrackd_cache import ConntrackdCache
from lvskeeper.daemon.director.sync.conntrackd_process import ConntrackdProcess, Starter, State
from lvskeeper.daemon.director.sync.ended_connections import SHARE, EndedConnections
from lvskeeper.daemon.director.sync.ipvs_sync import IpvsSync
from lvskeeper.daemon.director.sync.leftover_entries import LeftoverEntries
from lvskeeper.daemon.director.sync.stale_copies import StaleCopies
from lvskeeper.daemon.director.sync.sync_reports import ErrorReport
from lvskeeper.daemon.director.sync.sync_status import Exchange, SyncStatus
from lvskeeper.daemon.director.sync.takeover_hold_report import Held
from lvskeeper.daemon.director.sync.young_connections import YoungConnections
from lvskeeper.daemon.ipc.channel import SyncRole
from lvskeeper.daemon.specs.director import DirectorSpec, StateSyncSpec
from lvskeeper.errors import OperatorError, for_operator
from lvskeeper.kernel.conntrack import conntrackd as kernel
from lvskeeper.kernel.conntrack.beacon import Beacon
from lvskeeper.kernel.conntrack.conntrackd import Request
from lvskeeper.kernel.conntrack.sentinel import Sentinel
from lvskeeper.kernel.conntrack.table_size import entries
from lvskeeper.observe.events import state_sync as events
from lvskeeper.observe.views.director import IpvsProcessView, StateSyncView
from lvskeeper.typing_compat import override
from lvskeeper.units import format_duration

STATE_SYNC_INTERVAL: Final = 1.0
"""Seconds between two polls; one poll costs some milliseconds."""
RESTART_DELAY: Final = 1.0
"""Seconds for which a new master keeps receiving before its conntrackd is restarted."""
TRANSFER_TIMEOUT: Final = 10.0
"""Longest time in seconds that a role change waits for a running transfer to end."""


@final
class ConntrackSync(Component):
    """Reads the statistics of conntrackd, and makes it send what the peer needs."""

    def __init__(
        self,
        director: Director,
        ipvs: IpvsSync,
        young: YoungConnections,
        *,
        held: Callable[[], Held | None],
        awaits_renewal: Callable[[], bool] = lambda: False,
        start: Starter = kernel.start,
        spare_dir: Path | None = None,
    ) -> None:
        """*ipvs* manages the sync daemons of IPVS, *held* reads the counters of held packets.

        *awaits_renewal* says whether the renewal of IPVS has yet to read the ended connections.
        """
        super().__init__(director)
        self._young = young
        self._process = ConntrackdProcess(self._emit, director.run_dir, start, spare_dir)
        self._cache = ConntrackdCache(self._process, young)
        self._status = SyncStatus(self._emit, self._process, ipvs, young, held)
        self.cut_off: Final = CutOffWatch()
        self._traffic, self._peer_clients = ClientTraffic(), PeerClients()
        self._errors = ErrorReport(self._emit)
        self._polling = asyncio.Lock()
        self._spec: StateSyncSpec | None = None
        self._wanted: StateSyncSpec | None = None
        self._must_switch = False
        """Whether the next poll switches to ``_wanted``; a reload does not wait for conntrackd."""
        self._applied = DirectorSpec()
        self._copies_nat = False
        self._reloaded = False
        """Whether a reload may have changed the check addresses that conntrackd leaves out."""
        self._active: bool | None = None
        self._others = False
        """Whether this director is master of other instances than the followed one."""
        self._is_alone = self._role_changed = False
        self._masters = 0
        self._has_lost = False
        """Whether the peer may lack connections of an instance that it has taken."""
        self.reassigned_at = -inf
        """When an instance last moved, or conntrackd lists the table; it may lie ahead."""
        self._role_since = -inf
        self._new_role = asyncio.Event()
        self._sentinel, self._beacon = Sentinel(), Beacon()
        self._stale = StaleCopies(ipvs, lambda: self._applied)
        self._ended = EndedConnections(lambda: self._withholds)
        self._leftovers, self._awaits_renewal = LeftoverEntries(), awaits_renewal
        self.received = 0
        """Entries and their changes that have come from the peer."""
        self._receiving = False
        """Whether more than BACKLOG entries arrived between the last two polls."""
        self._watch = PeerWatch()
        self._figures = Figures()
        self._figures_at = -inf
        self._next_refresh = 0.0

    @property
    def _running(self) -> bool:
        return self._process.state is State.RUNNING

    @property
    def sends(self) -> bool:
        """Whether conntrackd sends this director's connections, and will go on with that."""
        if self._spec is None or not self._running:
            return False
        return ExchangeRole.BACKUP not in {self._process.part, self._part(self._spec)}

    @property
    def is_drained(self) -> bool:
        """Whether the peer is there, and has confirmed all but the latest messages."""
        return bool(self._watch.there) and self._figures.unconfirmed <= BACKLOG

    @property
    def has_lost_peer(self) -> bool:
        """Whether the peer's conntrackd has been silent for ``PEER_TIMEOUT``."""
        return self._watch.there is False

    @property
    def awaits_claim(self) -> bool:
        """Whether conntrackd has nothing to send until the reports after :meth:`forget_own`."""
        return self._cache.awaits_claim

    @property
    def _withholds(self) -> bool:
        """Whether this master keeps its entries from the peer, because it may be cut off."""
        return self._cache.withheld is not None

    @property
    def is_backup(self) -> bool:
        """Whether conntrackd only receives."""
        return self._spec is not None and self._process.part is ExchangeRole.BACKUP

    @property
    def allows_hiding(self) -> bool:
        """Whether conntrackd will not list the kernel's table before lvskeeper asks for it."""
        return self._lists_late and self._cache.hiding.is_allowed(asyncio.get_running_loop().time())

    @property
    def _lists_late(self) -> bool:
        """Whether conntrackd's configuration expects hidden connections."""
        spec, is_master = self._spec, self._process.part is ExchangeRole.MASTER
        return bool(spec and spec.copy_after and not spec.external and is_master)

    @property
    def is_split(self) -> bool:
        """Whether this director of a pair is master of only some instances."""
        spec = self._spec
        return bool(spec and spec.tracks and spec.by_vrrp and self._masters) and not self._is_alone

    @property
    def has_connections(self) -> bool:
        """Whether the connections of the peer have arrived here."""
        return self._spec is not None and self._status.outlook.is_filled

    @override
    def works_with(self, kernel: Traits | None) -> bool:
        return True

    @override
    async def after_table(self, spec: DirectorSpec) -> None:
        # Even without state sync, stop a conntrackd that an earlier IPVS process left.
        self._must_switch |= spec.state_sync is None or spec.state_sync != self._wanted
        self._wanted, self._applied, self._reloaded = spec.state_sync, spec, True
        self._copies_nat = copies_nat(spec)
        self._process.retry_at_once()
        if self._must_switch:
            self._new_role.set()
            self._free_ports()  # a take-over can come before the configuration of a new process

    def _free_ports(self) -> None:
        """Have the ports of ended connections freed, unless this director only receives."""
        spec = self._wanted
        if spec is not None and spec.tracks and self._part(spec) is not ExchangeRole.BACKUP:
            self._ended.due.set()

    @override
    def jobs(self) -> Iterator[Job]:
        yield Job("state sync", self.poll, wait=self._wait_for_poll)
        yield Job(
            "ended connections",
            self._ended.free_ports,
            STATE_SYNC_INTERVAL,
            share=SHARE,
            wait=self._ended.due.wait,
        )
        yield Job("stale copies", self._stale.work, STATE_SYNC_INTERVAL, wait=self._stale.due.wait)
        leftovers = self._leftovers
        yield Job(
            "leftover entries", leftovers.delete, STATE_SYNC_INTERVAL, wait=leftovers.due.wait
        )

    async def _wait_for_poll(self) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(STATE_SYNC_INTERVAL):
                await self._new_role.wait()
        self._new_role.clear()

    @override
    async def describe(self, view: IpvsProcessView) -> IpvsProcessView:
        return replace(view, state_sync=self.view(view.taken))

    def view(self, now: float) -> StateSyncView | None:
        """Return the state at the time *now*; ``None`` if state sync is not configured."""
        return None if self._spec is None else self._status.view(self._exchange(self._spec), now)

    def _exchange(self, spec: StateSyncSpec) -> Exchange:
        return Exchange(
            spec=spec,
            figures=self._figures,
            figures_at=self._figures_at,
            peer=self._watch.there,
            active=self._active,
            wanted_part=self._part(spec),
            from_peer=self._from_peer(),
            withholds=self._withholds,
            copies_nat=self._copies_nat,
        )

    def _from_peer(self) -> int:
        # conntrackd's counters alone are inexact: some entries arrive as updates, and some expire.
        # But they are an upper limit, which matters if the kernel's table has only this machine's
        # own connections.
        if self._spec and self._spec.copy_after and self._process.part is ExchangeRole.MASTER:
            return 0  # the others are short connections of its own
        own = 0 if self._active is False else self._figures.own
        return max(
            min(entries() - own - self._sentinel.placed - self._beacon.placed, self.received), 0
        )

    def follow_role(self, role: SyncRole) -> None:
        """Process whether this director is master of the followed instance, of others, or of all.

        After a take-over, the connections from the peer become this director's own, so that a
        restarted peer receives them. A director that stops being master must stop sending at once.
        """
        active, others, now = role.master, role.others, asyncio.get_running_loop().time()
        self._role_changed |= role.alone and not self._is_alone
        if (role.masters, role.alone) != (self._masters, self._is_alone):
            self._note_reassignment()
        self._is_alone = role.alone
        self._has_lost = role.masters > 0 and (self._has_lost or role.masters < self._masters)
        self._masters = role.masters
        self._watch_for_clients()
        if active or others:
            self._stale.stop()
        if active and self._active is False and self._spec is not None:
            self._status.report_take_over(self._exchange(self._spec), now)
            self._young.resume()
        if (active, others) != (self._active, self._others):
            self._role_changed |= active is not self._active
            # The first role is no take-over: this director has served all the time.
            self._role_since = -inf if self._active is None else now
            self._active, self._others = active, others
            self._leftovers.follow_role(is_backup=not (active or others))
            self._new_role.set()
            self._free_ports()

    def _watch_for_clients(self) -> None:
        # A mere gateway has no address at which its clients could be seen.
        if watches := self._is_alone and self._uses_beacon and bool(self._applied.virtual_servers):
            self._peer_clients.start()
        else:
            self._peer_clients.stop()
        self.cut_off.follow_role(
            asyncio.get_running_loop().time(),
            is_alone=watches,
            sends=self._active is None or not self.is_backup,  # the first role is no take-over
        )
        if self.cut_off.may_be_cut_off:
            self._traffic.start(self._applied)

    async def _follow_cut_off(self, now: float, *, has_packets: bool, has_entries: bool) -> None:
        watch, traffic = self.cut_off, self._traffic
        if traffic.has_arrived():
            watch.on_client()
        was_known = watch.has_second_master
        has_entries = self._peer_clients.take(self._applied, has_entries=has_entries)
        if watch.on_poll(now, has_packets=has_packets, has_entries=has_entries):
            await self._process.control.query(Request.PULL_FROM_PEER)
        if watch.has_second_master and not was_known:
            self._emit(events.StateSyncWithholds(self._figures.own))
        if not (watch.may_be_cut_off and traffic.spec is self._applied):
            await traffic.stop()
        self._watch_for_clients()
        self._role_changed |= self._is_alone and watch.withholds != self._withholds

    def follow_take_over(self) -> None:
        """Make the peer's connections this master's own, although its role has not changed."""
        self._role_changed |= self._cache.lacks_copies

    def _note_reassignment(self, delay: float = 0) -> None:
        self.reassigned_at = asyncio.get_running_loop().time() + delay
        if self._ended.follow_split(None):
            self._free_ports()

    def _part(self, spec: StateSyncSpec) -> ExchangeRole:
        if self._active:
            return ExchangeRole.MASTER
        return ExchangeRole.BACKUP if spec.by_vrrp and not self._others else ExchangeRole.NODE

    def _is_time_for(self, part: ExchangeRole, now: float) -> bool:
        """Return whether to restart conntrackd for *part* now; a restart loses data in transit."""
        if part is self._process.part:
            return False
        if part is ExchangeRole.BACKUP:
            busy = self._figures.unconfirmed > BACKLOG and bool(self._watch.there)
        else:
            busy = self._receiving or now - self._role_since < RESTART_DELAY
        return not busy or now - self._role_since >= TRANSFER_TIMEOUT

    @override
    def report(self) -> None:
        """Report the current state; nothing if state sync is not configured."""
        if self._spec is not None:
            self._status.report(self._exchange(self._spec))

    async def poll(self) -> None:
        """Start conntrackd if needed, report changes, and refresh the peer when due.

        Raises nothing: a failure is reported once, and retried after a pause.
        """
        async with self._polling:
            self._process.reap()
            if self._must_switch:
                self._must_switch, wanted = False, self._wanted
                await self._process.switch_to(wanted)
                self._spec, self._watch, self._status.outlook = wanted, PeerWatch(), Outlook()
                await self.close()
            if self._spec is None:
                return
            now = asyncio.get_running_loop().time()
            received = self.received
            try:
                if not self._running and now >= self._process.next_try:
                    await self._come_up(self._spec)
                if self._running:
                    beacon = self._take_beacon()
                    await self._take_figures(now)
                    await self._follow_stale(beacon, now)
                    await self._follow_part(self._spec, now)
                    if await self._cache.follow_hiding(now, lists_late=self._lists_late):
                        await self._register_own()
                    await self._follow_leftovers(self._spec, now)
                    if self.received != received:
                        self._free_ports()
            except (OperatorError, OSError) as error:
                self._process.lose(for_operator(error), now)
                self._kill_in_wrong_role(self._spec)
            self._status.update(self._exchange(self._spec), now)
            self._offer_beacon()

    def _kill_in_wrong_role(self, spec: StateSyncSpec) -> None:
        # During the hold, its socket may still have the entries that held packets wait for.
        holds = self.is_backup and asyncio.get_running_loop().time() < self._role_since + spec.hold
        if self._process.part is not self._part(spec) and not holds:
            self._process.kill()

    @property
    def _uses_beacon(self) -> bool:
        # An external conntrackd would send the backup's deletions, and may leave out connections.
        spec = self._spec
        return bool(spec and spec.tracks and spec.by_vrrp and not spec.external)

    def _offer_beacon(self) -> None:
        """Keep a beacon exactly while conntrackd has every connection of the pair."""
        is_complete = self._cache.is_complete and not self._role_changed
        is_complete &= {Risk.OVERRUN, Risk.DELAYED}.isdisjoint(self._status.outlook.risks or ())
        is_master = self._running and self._process.part is ExchangeRole.MASTER
        if self._uses_beacon and is_master and self._is_alone and is_complete:
            self._beacon.place()
        elif self._beacon.placed:
            self._beacon.take()

    def _take_beacon(self) -> int | None:
        beacon = self._beacon.take() if self._uses_beacon and self.is_backup else None
        self.received -= beacon is not None
        return beacon

    async def _note_gap(self) -> None:
        if self._spec and self._uses_beacon and self._part(self._spec) is ExchangeRole.BACKUP:
            await self._stale.note_gap()

    async def _follow_stale(self, beacon: int | None, now: float) -> None:
        self._watch.has_beacon |= beacon is not None
        waits = self.is_backup and self._watch.awaits_transfer(now)
        if (waits and self._uses_beacon) or self._stale.delays_readiness(now):
            self._status.outlook.on_refill(now)
        if self._stale.on_poll(beacon, self._figures, now, has_peer=bool(self._watch.there)):
            await self._process.control.query(Request.PULL_FROM_PEER)

    async def pull(self, *, even_if_alone: bool = False) -> None:
        """Ask the peer for all its connections. :meth:`poll` reports a failed conntrackd."""
        async with self._polling:
            if self._running and (even_if_alone or not self._is_alone):
                with contextlib.suppress(OperatorError, OSError):
                    await self._process.control.query(Request.PULL_FROM_PEER)

    async def forget_own(self, split: Split, since: float) -> None:
        """Empty conntrackd's cache for a *split*, if :attr:`reassigned_at` is still *since*."""
        async with self._polling:
            if self._running and self.reassigned_at == since:
                self._has_lost = False
                self._ended.follow_split(split)
                self._free_ports()
                await self._cache.empty()

    async def replace_copies(self, since: float) -> None:
        """Send conntrackd's cache, if :attr:`reassigned_at` is still *since*."""
        async with self._polling:
            if self._running and self.reassigned_at == since:
                self._status.outlook.on_refresh(entries(), asyncio.get_running_loop().time())
                await self._process.control.query(Request.SEND_BULK)

    def note_deleted_copies(self) -> None:
        """Note that copies are missing here, and that it is too early for another :meth:`pull`."""
        self._status.outlook.on_deleted_copies(asyncio.get_running_loop().time())

    @override
    async def remove(self) -> None:
        """Stop lvskeeper's conntrackd; an external one keeps running."""
        async with self._polling:
            await self._process.switch_to(None)
            self._spec = self._wanted = None
            await self.close()

    @override
    async def close(self) -> None:
        self._stale.stop()
        self._sentinel.remove()
        self._beacon.close()
        self._peer_clients.stop()
        await self._traffic.stop()

    async def _come_up(self, spec: StateSyncSpec) -> None:
        self._watch = PeerWatch()
        await self._start(spec)
        if self._process.part is ExchangeRole.BACKUP:
            self._status.outlook.on_refill(asyncio.get_running_loop().time())

    async def _find_sources(self) -> bool:
        """Update the source addresses of checks; return whether they have changed."""
        before, self._reloaded = self._process.left_out, False
        self._process.left_out = await asyncio.to_thread(check_sources, self._applied)
        return self._process.left_out != before

    async def _start(self, spec: StateSyncSpec) -> None:
        await self._find_sources()
        if self.is_backup or not self._running:
            await self._note_gap()
        if self.cut_off.withholds and self._running:  # the new one must find no search under way
            await self._cache.withhold(self._figures.own)
        self._figures = await self._process.start(spec, self._part(spec))
        self._errors.count_from(self._figures)
        self.received += self._figures.injected + self._figures.updated
        await self._register_own(is_new=True)
        # Request what the peer sent while this conntrackd was not running.
        await self._process.control.query(Request.PULL_FROM_PEER)

    async def _follow_part(self, spec: StateSyncSpec, now: float) -> None:
        part = self._part(spec)
        if part is ExchangeRole.BACKUP and part is not self._process.part:
            # The peer holds their packets meanwhile. A failure must not delay the change.
            with contextlib.suppress(OperatorError):
                await self._young.copy_all()
            if not spec.external and self.cut_off.owes_transfer(self._role_since, now):
                if self.cut_off.take_transfer():
                    await self._process.control.query(Request.SEND_BULK)
                return
        if spec.external:
            self._process.part = part
            # An external conntrackd has the administrator's filter, so the only way to stop it from
            # sending entries is to flush them.
            if self._role_changed or (part is ExchangeRole.BACKUP and self._figures.own):
                await self._register_own()
        elif self._is_time_for(part, now) or (self._reloaded and await self._find_sources()):
            await self._start(spec)
        elif self._role_changed and part is self._process.part:
            await self._register_own()

        if self._process.part is not ExchangeRole.BACKUP:
            self._sentinel.remove()
        elif self._sentinel.was_flushed():
            self._status.outlook.on_refill(now, flushed=True)
            await self._process.control.query(Request.PULL_FROM_PEER)

    async def _register_own(self, *, is_new: bool = False) -> None:
        """Reset which connections conntrackd treats as its own, and send them to the peer.

        With *is_new*, it has just started, and has registered the kernel's whole table.
        """
        self._role_changed = False
        if self._uses_beacon and (is_new or not self.is_backup):
            self._beacon.take()  # it must not be reported before the other entries
        was_withheld = self._withholds
        # After it has given way, its conntrackd is a master's until the restart.
        if not self.is_backup and (self.cut_off.withholds or (was_withheld and not self._masters)):
            await self._cache.withhold(self._figures.own)
            return
        await self._cache.fill(
            is_new=is_new,
            knows_role=self._active is not None,
            peer_serves=self.is_split and not self._has_lost,
        )
        self._note_reassignment()
        await self._send_own()
        if was_withheld:
            self._free_ports()

    async def _follow_leftovers(self, spec: StateSyncSpec, now: float) -> None:
        leftovers = self._leftovers
        if not (spec.tracks and (leftovers.is_pending or leftovers.needs_copies)):
            return
        if not self.is_backup:  # conntrackd would send the deletions
            return
        if spec.copy_after:  # otherwise there are hardly any
            self._status.outlook.on_refill(now)
        if leftovers.needs_copies:
            await self._process.control.query(Request.PULL_FROM_PEER)
            leftovers.needs_copies = False
        elif not self._awaits_renewal():
            leftovers.due.set()

    async def _send_own(self) -> None:
        part = self._process.part
        if part is ExchangeRole.MASTER or (part is ExchangeRole.NODE and self._active is None):
            await self._process.control.query(Request.SEND_BULK)

    async def _take_figures(self, now: float) -> None:
        before, figures = self._figures, await self._process.control.figures()
        withheld = min(self._cache.withheld or 0, entries())
        figures = replace(figures, own=max(figures.own - self._beacon.placed, withheld))
        self._figures, self._figures_at = figures, now
        arrived = figures.injected + figures.updated - before.injected - before.updated
        self.received += max(arrived, 0)
        self._cache.lacks_copies |= arrived > 0
        self._receiving = arrived > BACKLOG
        has_packets = figures.received > before.received
        await self._follow_cut_off(now, has_packets=has_packets, has_entries=arrived > 0)
        if figures.overruns > before.overruns:
            self._cache.hiding.on_overrun(now)
            if self._process.part is ExchangeRole.MASTER:
                self._note_reassignment(OVERRUN_REPORT_DELAY)
        was_silent = self.has_lost_peer
        news = self._watch.on_figures(figures, now)
        if news is True:
            self._emit(events.StateSyncPeerFound(figures.own))
            # The peer may have restarted, or have missed more than conntrackd can retransmit.
            await self._register_own()
            if self._process.part is ExchangeRole.BACKUP:
                self._status.outlook.on_refill(now)
                if was_silent:  # the request at the start was lost
                    await self._process.control.query(Request.PULL_FROM_PEER)
        elif news is False:
            self._emit(events.StateSyncPeerLost(format_duration(PEER_TIMEOUT), figures.own))
            if self.is_backup:
                await self._note_gap()
        self._errors.poll(figures, now)
        if now >= self._next_refresh:
            await self._refresh(now)
        self._process.shorten_log()

    async def _refresh(self, now: float) -> None:
        """Restart the timeouts of this director's entries in the peer's kernel.

        Packets renew the timeouts only on this director, so the copies on an idle peer would expire
        before a fail-over.
        """
        if self._next_refresh and self._watch.there and not self.cut_off.withholds:
            self._status.outlook.on_refresh(self._figures.own, now)
            await self._send_own()
        self._next_refresh = now + refresh_pause(self._figures.own, kernel.shortest_timeout())
