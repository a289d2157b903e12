"""Decides in which mode conntrackd runs, what it sends, and when the peer must send again.

Each second the IPVS process applies the effects of :meth:`Exchange.begin_poll`, and while
conntrackd runs also of :meth:`Exchange.on_reading` and :meth:`Exchange.end_poll`. It must apply
each effect before it takes the next, whose decision depends on the result. A new role can
come between any two effects. docs/design/architecture.md has the invariants.
"""

from collections.abc import Iterator
from math import inf
from typing import Final, NamedTuple, final

from msgspec.structs import replace

from lvskeeper.core.ipvs.types import Protocol
from lvskeeper.core.sync.bypass.renewal import Moves, Renewals
from lvskeeper.core.sync.effects import Effect, News, Step, Task
from lvskeeper.core.sync.ownership.local_ports import TIME_WAIT, LocalPorts
from lvskeeper.core.sync.ownership.missed_ends import EndSearch, Phase
from lvskeeper.core.sync.ownership.split import Claim, Split
from lvskeeper.core.sync.ownership.withholding import Withholding
from lvskeeper.core.sync.peer import Peer
from lvskeeper.core.sync.role import Role, SyncRole
from lvskeeper.core.sync.spec import StateSyncSpec
from lvskeeper.core.sync.transfer.cache import Cache
from lvskeeper.core.sync.transfer.conntrackd import Figures, Mode, Request
from lvskeeper.core.sync.transfer.hiding import OVERRUN_REPORT_DELAY
from lvskeeper.core.sync.transfer.readiness import BACKLOG, Outlook, Risk
from lvskeeper.core.sync.transfer.resends import Resends, refresh_pause

RESTART_DELAY: Final = 1.0
"""Seconds for which a new master keeps receiving before its conntrackd is restarted."""
TRANSFER_TIMEOUT: Final = 10.0
"""Longest time in seconds that a new mode waits for a running transfer to end."""
NO_SYNC: Final = StateSyncSpec(tracks=False)


@final
class Reading(NamedTuple):
    """What conntrackd and the kernel show; the flags cover the time since the last reading."""

    figures: Figures = Figures()
    entries: int = 0
    shortest_timeout: float = inf
    beacon: int | None = None
    """The number of the master's beacon, which was taken before the figures."""
    has_new_sources: bool = False
    """Whether a reload has changed the addresses of checks, which conntrackd leaves out."""
    has_client: bool = False
    has_written_copies: bool = False
    """Whether a program, conntrackd or lvskeeper, has written the copy of a client's connection."""
    has_deleted_copies: bool = False


@final
class Exchange:
    """State sync on one director. The other parts read its attributes."""

    def __init__(self) -> None:
        self.spec = NO_SYNC
        self.has_services = False
        """False on a mere gateway, which has no address at which its clients could be seen."""
        self.mode: Mode | None = None
        self.is_running = False
        self.figures, self.read_at = Figures(), -inf
        self.role, self.peer, self.cache, self.outlook = Role(), Peer(), Cache(), Outlook()
        self.withholding, self.local_ports = Withholding(self.peer), LocalPorts()
        self.search, self.claim = EndSearch(Phase.DONE), Claim(-inf)
        """Threads stop when their search or claim is replaced."""
        self.renewals: Final = {protocol: Renewals() for protocol in Protocol}
        self._resends: Final = Resends()
        self._refresh_interval, self._arrived, self._shared_at = inf, 0, -inf

    # -- what the other parts ask

    @property
    def wanted_mode(self) -> Mode:
        """The mode for the present role; :attr:`mode` follows it with a restart."""
        if self.role.vrrp.master:
            return Mode.MASTER
        return Mode.BACKUP if self.spec.by_vrrp and not self.role.vrrp.others else Mode.NODE

    @property
    def sends(self) -> bool:
        """Whether conntrackd sends this director's connections, and will go on with that."""
        return self.is_running and Mode.BACKUP not in {self.mode, self.wanted_mode}

    @property
    def is_split(self) -> bool:
        """Whether this director of a pair is master of only some instances."""
        return self.spec.is_pair and self.role.vrrp.masters > 0 and not self.role.vrrp.alone

    @property
    def has_peers_copies(self) -> bool:
        """False for a master of all instances, which makes the copies its own."""
        return self.spec.tracks and (self.mode is not Mode.MASTER or self.is_split)

    @property
    def needs_beacon(self) -> bool:
        """Whether to keep a beacon, because conntrackd has every connection of the pair."""
        is_master = self.is_running and self.mode is Mode.MASTER and self.role.vrrp.alone
        is_late = not {Risk.OVERRUN, Risk.DELAYED}.isdisjoint(self.outlook.risks or ())
        return self.spec.is_managed_pair and is_master and self.cache.is_complete and not is_late

    @property
    def keeps(self) -> bool | None:
        """Whether a fail-over would keep the connections; ``None`` while unknown."""
        if self.outlook.risks:
            return False
        waits = self.is_running and self.spec.tracks and self.wanted_mode is not self.mode
        waits |= self.mode is Mode.BACKUP and self.read_at < self.outlook.ready_at
        return None if waits or self.outlook.risks is None else True

    @property
    def moves(self) -> Moves:
        """When the clients have changed directors, with or without a change of the role."""
        role, peer = self.role, self.peer
        changed_at, lost_at = max(role.changed_at, peer.stopped_at), max(role.lost_at, peer.sent_at)
        return Moves(changed_at, lost_at, self._shared_at, role.vrrp.alone)

    @property
    def _expects_hidden(self) -> bool:
        return bool(self.spec.copy_after and not self.spec.external and self.mode is Mode.MASTER)

    def allows_hiding(self, now: float) -> bool:
        """Return whether conntrackd will not list the kernel's table unless it is asked to."""
        return self._expects_hidden and self.cache.hiding.is_allowed(now)

    def expects_refused_ports(self, now: float) -> bool:
        """Return whether servers may have local ports in TIME_WAIT that only the peer knows."""
        spec, role = self.spec, self.role
        since = max(role.gained_at, self.peer.may_have_served_at if spec.copy_after else -inf)
        is_recent = since >= role.lost_at and now < since + TIME_WAIT
        return spec.is_pair and not spec.may_split and is_recent

    # -- the file and VRRP

    def on_spec(self, spec: StateSyncSpec | None) -> list[Task]:
        """Note new settings, which need a new conntrackd."""
        self.spec, self.mode, self.is_running = spec or NO_SYNC, self.mode if spec else None, False
        self.outlook, self.peer.is_present = Outlook(), None
        self.stop_search()
        return self._free_client_ports()

    def on_role(self, new: SyncRole, now: float) -> list[Task | News]:
        """Note a message of the router. The first one is no take-over."""
        old, is_first = self.role.vrrp, not self.role.is_known
        effects: list[Task | News] = [News.LOST_INSTANCE] if new.has_lost(old) else []
        if self.role.follow(new, now):
            self.local_ports.follow_role(serves=new.serves)
            effects += Task.POLL, *self._free_client_ports()
        self.cache.needs_rebuild |= is_first or new.master != old.master or new.alone > old.alone
        if (new.masters, new.alone) != (old.masters, old.alone):
            effects += self._renew_claim(now)
        self.claim.owes_all = new.masters > 0 and (self.claim.owes_all or new.masters < old.masters)
        self._watch_for_clients(now, sends=is_first or self.mode is not Mode.BACKUP)
        if new.serves:
            self.stop_search()
        if new.master > old.master and not is_first and self.spec is not NO_SYNC:
            effects.append(News.TOOK_OVER)
        return effects

    def _watch_for_clients(self, now: float, *, sends: bool) -> None:
        watches = self.role.vrrp.alone and self.spec.is_managed_pair and self.has_services
        self.withholding.follow_role(now, watches=watches, sends=sends)

    def _free_client_ports(self) -> list[Task]:
        serves = self.spec.tracks and self.wanted_mode is not Mode.BACKUP
        return [Task.FREE_CLIENT_PORTS] if serves else []

    # -- a poll

    def begin_poll(self, now: float, *, may_start: bool) -> Iterator[Effect]:
        """Start a missing conntrackd, unless it has failed a moment ago."""
        if self.peer.is_master(now) or self.withholding.awaits_client:
            self._shared_at = now
        if self.expects_refused_ports(now):
            yield Task.REPLACE_LOCAL_PORTS
        if may_start and not self.is_running:
            yield from self._start()

    def on_reading(self, reading: Reading, now: float) -> Iterator[Effect]:
        """Follow the peer and the clients, and bring conntrackd in line with the role."""
        before, new, cache = self.figures, reading.figures, self.cache
        own = max(new.own, min(cache.withheld or 0, reading.entries))
        self.figures, self.read_at = replace(new, own=own), now
        self._arrived = new.injected + new.updated - before.injected - before.updated
        self._refresh_interval = refresh_pause(reading.entries, reading.shortest_timeout)
        cache.lacks_entries |= self._arrived > 0
        if new.overruns > before.overruns:
            cache.hiding.on_overrun(now)
            if self.mode is Mode.MASTER:
                yield from self._renew_claim(now + OVERRUN_REPORT_DELAY)
        yield from self._follow_peer(reading, now, has_packets=new.received > before.received)
        is_due = self._resends.take_refresh(own, reading.shortest_timeout, now)
        if is_due and self.peer.is_present and not self.withholding.is_active:
            self.outlook.on_refresh(own, now)
            yield from self._send_all()
        yield from self._follow_transfer(reading, now)
        yield from self._follow_mode(now, has_new_sources=reading.has_new_sources)

    def _follow_peer(self, reading: Reading, now: float, *, has_packets: bool) -> Iterator[Effect]:
        peer, withholding, cache = self.peer, self.withholding, self.cache
        was_gone, was_lasting = peer.is_present is False, withholding.is_lasting
        has_clients = reading.has_written_copies and self._arrived > 0
        has_changed = peer.on_packets(now, has_packets=has_packets, has_clients=has_clients)
        alone_since = self.role.alone_since if self.spec.is_pair else inf
        peer.on_entries(self._arrived, alone_since, self._refresh_interval, now)
        cache.needs_rebuild |= peer.stopped_at == now and cache.lacks_entries
        self._resends.must_pull |= withholding.on_poll(now, has_client=reading.has_client)
        if withholding.is_lasting and not was_lasting:
            yield News.WITHHOLDS
        self._watch_for_clients(now, sends=self.mode is not Mode.BACKUP)
        if self.role.vrrp.alone and withholding.is_active != (cache.withheld is not None):
            cache.needs_rebuild = True
        if self.role.vrrp.serves:
            withholds = withholding.is_active and bool(self.spec.copy_after)
            self.local_ports.follow_master(now, sends=self.sends, withholds=withholds)
        if has_changed and peer.is_present:
            # It may have restarted, or have missed more than conntrackd can retransmit.
            yield from (News.PEER_FOUND, *self.rebuild_cache())
            if self.mode is Mode.BACKUP:
                self.outlook.expect_transfer(now)
                self._resends.must_pull |= was_gone  # the request at the start was lost
        elif has_changed:
            yield News.PEER_LOST
            yield from self._search_missed_ends()

    def _follow_transfer(self, reading: Reading, now: float) -> Iterator[Effect]:
        peer, search, resends = self.peer, self.search, self._resends
        peer.has_sent_beacon |= reading.beacon is not None
        waits = self.spec.is_managed_pair and self.mode is Mode.BACKUP and peer.awaits_transfer(now)
        if waits or search.delays_readiness(now):
            self.outlook.expect_transfer(now)
        beacon = None if self.role.vrrp.serves else reading.beacon
        if search.on_poll(beacon, self.figures, now, has_peer=bool(peer.is_present)):
            resends.must_pull = True
        if search.phase in {Phase.MARK, Phase.DELETE}:
            yield Task.FIND_MISSED_ENDS
        resends.has_lost_copies |= reading.has_deleted_copies
        resends.has_lost_copies &= not self.role.vrrp.alone
        resends.plan_pull(reading.entries, now)
        if resends.has_lost_copies:
            self.outlook.on_deleted_copies(now)

    def _follow_mode(self, now: float, *, has_new_sources: bool) -> Iterator[Effect]:
        if self.wanted_mode is Mode.BACKUP and self.mode is not Mode.BACKUP:
            yield Step.COPY_YOUNG  # the peer holds their packets meanwhile
            if self.withholding.owes_transfer(self.role.since, now):
                yield from self._send_all(as_node=True) if self.withholding.take_transfer() else ()
                return
        if self.spec.external:  # it has the administrator's filter, so only a flush silences it
            self.mode = self.wanted_mode
            self.cache.needs_rebuild |= self.mode is Mode.BACKUP and self.figures.own > 0
        if has_new_sources or self._is_restart_due(now):
            yield from self._start()
        elif self.cache.needs_rebuild and self.wanted_mode is self.mode:
            yield from self.rebuild_cache()

    def _is_restart_due(self, now: float) -> bool:
        # A restart loses the messages that are on their way.
        age = now - self.role.since
        if self.wanted_mode is Mode.BACKUP:
            is_busy = self.figures.unconfirmed > BACKLOG and bool(self.peer.is_present)
        else:
            is_busy = self._arrived > BACKLOG or age < RESTART_DELAY
        return self.wanted_mode is not self.mode and (not is_busy or age >= TRANSFER_TIMEOUT)

    def end_poll(self, now: float, *, was_flushed: bool) -> Iterator[Effect]:
        """Do what needs the new mode; *was_flushed* says that a backup's table was emptied."""
        if was_flushed:
            self.outlook.expect_transfer(now, flushed=True)
        if self._resends.take_pull() or was_flushed:
            yield Request.PULL_FROM_PEER
        if self.cache.hiding.take_report(now) and self._expects_hidden:
            yield Step.REPORT_ALL
        if self.cache.hiding.is_listing_due(now):
            self.cache.hiding.postpone_listing(now)
            yield Step.FIND_HIDDEN
        yield from self._free_local_ports(now)
        yield from self._free_client_ports() if self._arrived > 0 else ()
        if not (self.sends and self.peer.is_present and self.figures.unconfirmed <= BACKLOG):
            self.claim.postpone(now)

    # -- conntrackd's process

    def _start(self) -> Iterator[Effect]:
        yield from self._search_missed_ends()
        if self.withholding.is_active and self.is_running:
            # This stops FREE_CLIENT_PORTS, whose changes the new conntrackd would send.
            yield from self.cache.flush(stays_empty=True, withheld=self.figures.own)
        yield Step.START

    def _search_missed_ends(self) -> Iterator[Effect]:
        has_gap = self.mode is Mode.BACKUP or not self.is_running
        if has_gap and self.spec.is_managed_pair and self.wanted_mode is Mode.BACKUP:
            self.search = EndSearch()
            yield Step.READ_COPIES

    def stop_search(self) -> None:
        """Give up the search for missed ends."""
        self.search = EndSearch(Phase.DONE)

    def on_started(self, mode: Mode, figures: Figures, now: float) -> list[Effect]:
        """Note that conntrackd runs; it has missed what the peer sent meanwhile."""
        self.peer.on_start(now, after_gap=not self.is_running)
        if mode is Mode.BACKUP and not self.is_running:
            self.outlook.expect_transfer(now)
        self.mode, self.figures, self.is_running = mode, figures, True
        self.cache.is_new = self._resends.must_pull = True
        has_entries = figures.injected + figures.updated > 0
        return [*self.rebuild_cache(), *(self._free_client_ports() if has_entries else ())]

    def on_lost(self, now: float) -> list[Effect]:
        """Note that conntrackd has failed. In a wrong mode, it must not wake up again."""
        self.is_running = False
        # During the hold, its socket may still have the entries that held packets wait for.
        holds = self.mode is Mode.BACKUP and now < self.role.since + self.spec.hold
        return [] if holds or self.mode is self.wanted_mode else [Step.KILL]

    # -- conntrackd's cache

    def rebuild_cache(self) -> list[Effect]:
        """Decide again which connections are this director's own, and send them."""
        cache, can_send = self.cache, self.mode is not Mode.BACKUP
        cache.needs_rebuild = False
        # The beacon must not be reported before the other entries.
        first = (
            [Step.REMOVE_BEACON] if self.spec.is_managed_pair and (cache.is_new or can_send) else []
        )
        # After it has given way, its conntrackd is a master's until the restart.
        has_given_way = cache.withheld is not None and not self.role.vrrp.masters
        if can_send and (self.withholding.is_active or has_given_way):
            return [*first, *cache.flush(stays_empty=True, withheld=self.figures.own)]
        return [*first, Step.FILL]

    def on_fill(self, now: float, *, has_hidden: bool) -> Iterator[Effect]:
        """Fill the cache; a master's kernel with *has_hidden* connections must not be listed."""
        cache, was_withheld = self.cache, self.cache.withheld is not None
        if has_hidden:
            yield from cache.report_all(now)
        else:
            cache.hiding.on_listing()
            if self.mode is Mode.MASTER and (self.claim.owes_all or not self.is_split):
                yield from cache.list_all()
            elif self.role.is_known or self.mode is Mode.BACKUP:
                yield from cache.flush(stays_empty=self.mode is Mode.MASTER)
        yield from self._renew_claim(now)
        yield from self._send_all()
        yield from self._free_client_ports() if was_withheld else ()

    def _send_all(self, *, as_node: bool = False) -> Iterator[Effect]:
        # Except just after a claim, the cache of a pair's NODE can have entries of the peer.
        is_own = self.mode is Mode.MASTER or as_node or not self.role.is_known
        if is_own and self.mode is not Mode.BACKUP:
            yield Request.SEND_BULK

    # -- local ports

    def _free_local_ports(self, now: float) -> Iterator[Effect]:
        ports = self.local_ports
        if ports.is_owed and self.spec.tracks and self.mode is Mode.BACKUP:
            if self.spec.copy_after:  # otherwise there are hardly any
                self.outlook.expect_transfer(now)
            # The renewal must first see these connections, because IPVS has entries for them.
            if not any(found.awaits_pass(self.moves) for found in self.renewals.values()):
                ports.deletion = ports.deletion or object()
        if ports.deletion:
            yield Task.FREE_LOCAL_PORTS

    def on_local_ports_freed(self, deletion: object, now: float) -> Iterator[Effect]:
        """Ask for all entries, which replaces the copies that have got a wrong port."""
        if deletion is self.local_ports.deletion:
            self.local_ports.deletion, self.local_ports.is_owed = None, False
            self._resends.must_pull = True
            if self.spec.copy_after and self.mode is Mode.BACKUP:
                self.outlook.expect_transfer(now)
            yield Task.POLL

    # -- a master of some instances

    def _renew_claim(self, since: float) -> list[Task]:
        old, self.claim = self.claim, Claim(since, owes_all=self.claim.owes_all)
        return self._free_client_ports() if old.split else []

    def is_claim_due(self, now: float) -> bool:
        """Return whether to read the addresses, and to call :meth:`on_split`."""
        return self.is_split and self.sends and (self.cache.is_empty or now >= self.claim.due_at)

    def on_split(self, claim: Claim, split: Split, _now: float) -> Iterator[Effect]:
        """Empty the cache for a new *split*, before the kernel reports this director's part."""
        if claim is self.claim and self.is_running and split != claim.sent:
            claim.split, claim.owes_all = split, False
            yield from (*self._free_client_ports(), *self.cache.flush(stays_empty=False))

    def on_reported(self, claim: Claim, entries: int, now: float) -> Iterator[Effect]:
        """Send a new part: a report only updates the peer's entry, which may have a wrong port."""
        claim.due_at = now + self._refresh_interval
        if claim is self.claim and self.is_running and claim.split != claim.sent:
            claim.sent = claim.split
            self.outlook.on_refresh(entries, now)
            yield from self._send_all(as_node=True)
