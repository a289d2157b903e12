"""Decides in which mode conntrackd runs, what it sends, and when the peer must send again.

Each second the IPVS process applies the effects of :meth:`Exchange.begin_poll`, and while
conntrackd runs also of :meth:`Exchange.on_reading` and :meth:`Exchange.end_poll`.

A method that returns a list has made all its changes when it returns. But a request or a step takes
time: a new role can come meanwhile, and a failure skips the rest. So an event whose decisions must
wait for one is a generator. It assigns no field, and only calls such methods in their order, each
when the effects before it are applied. docs/design/architecture.md has the invariants.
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
from lvskeeper.core.sync.transfer.readiness import BACKLOG, Facts, Outlook, Risk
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
    """State sync on one director. The IPVS process calls its methods, and writes no field."""

    def __init__(self) -> None:
        self.spec = NO_SYNC
        self.mode: Mode | None = None
        self.is_running = False
        self.figures = Figures()
        self.read_at: float | None = None
        self.role: Final = Role()
        self.peer: Final = Peer()
        self.cache: Final = Cache()
        self.outlook = Outlook()
        self.withholding: Final = Withholding(self.peer)
        self.local_ports: Final = LocalPorts()
        self.search = EndSearch(Phase.DONE)
        self.claim = Claim(since=-inf)
        """Threads stop when their search or claim is replaced."""
        self.renewals: Final = {protocol: Renewals() for protocol in Protocol}
        self._resends: Final = Resends()
        self._has_services = False
        """False on a mere gateway, which has no address at which its clients could be seen."""
        self._arrived = 0
        """How many entries the peer has sent between the last two readings."""
        self._refresh_interval = inf
        """Seconds; nothing is refreshed before the first reading."""
        self._shared_at = -inf
        """When the peer may last have had clients too; :class:`Moves` takes the latest time."""

    # -- what the other parts ask

    @property
    def is_master(self) -> bool:
        """Whether this director is master of the instance that the sync follows."""
        return self.role.vrrp.master

    @property
    def serves(self) -> bool:
        """Whether this director is master of any instance."""
        return self.role.vrrp.serves

    @property
    def has_peer(self) -> bool | None:
        """Whether the peer's conntrackd is there; ``None`` while unknown."""
        return self.peer.is_present

    @property
    def peer_may_serve(self) -> bool:
        """Whether VRRP leaves an instance to the peer of a pair."""
        return self.spec.is_pair and not self.role.vrrp.alone

    @property
    def wanted_mode(self) -> Mode:
        """The mode for the present role; :attr:`mode` follows it with a restart."""
        if self.is_master:
            return Mode.MASTER
        if self.spec.by_vrrp and not self.serves:
            return Mode.BACKUP
        return Mode.NODE

    @property
    def sends(self) -> bool:
        """Whether conntrackd sends this director's connections, and will go on with that."""
        return self.is_running and Mode.BACKUP not in {self.mode, self.wanted_mode}

    @property
    def watches_clients(self) -> bool:
        """Whether this is a master of all instances, which may be cut off from its clients."""
        return self.withholding.watches

    @property
    def awaits_client(self) -> bool:
        """Whether only a client's packet can show that this master is not cut off."""
        return self.withholding.awaits_client

    @property
    def is_cache_withheld(self) -> bool:
        """Whether conntrackd's cache was emptied because no client arrives."""
        return self.cache.withheld is not None

    @property
    def is_split(self) -> bool:
        """Whether this director of a pair is master of only some instances."""
        return self.peer_may_serve and self.role.vrrp.masters > 0

    @property
    def has_peers_copies(self) -> bool:
        """False for a master of all instances, which makes the copies its own."""
        return self.spec.tracks and (self.mode is not Mode.MASTER or self.is_split)

    @property
    def needs_beacon(self) -> bool:
        """Whether to keep a beacon, because conntrackd has every connection of the pair."""
        is_only_master = self.is_running and self.mode is Mode.MASTER and self.role.vrrp.alone
        is_late = Risk.OVERRUN in self.risks or Risk.DELAYED in self.risks
        has_all = self.cache.is_complete and not is_late
        return self.spec.is_managed_pair and is_only_master and has_all

    @property
    def gets_beacon(self) -> bool:
        """Whether the beacon of a master can arrive here."""
        return self.spec.is_managed_pair and self.mode is Mode.BACKUP

    @property
    def risks(self) -> tuple[Risk, ...]:
        """The known reasons why a fail-over would cut connections."""
        return self.outlook.risks or ()

    @property
    def keeps(self) -> bool | None:
        """Whether a fail-over would keep the connections; ``None`` while unknown."""
        if self.outlook.risks is None:
            return None
        if self.outlook.risks:
            return False
        awaits_restart = self.is_running and self.spec.tracks and self.wanted_mode is not self.mode
        is_new_backup = self.mode is Mode.BACKUP and self.outlook.is_too_early(self.read_at)
        if awaits_restart or is_new_backup:
            return None
        return True

    @property
    def moves(self) -> Moves:
        """When the clients have changed directors, with or without a change of the role."""
        return Moves(
            changed_at=max(self.role.changed_at, self.peer.stopped_at),
            lost_at=max(self.role.lost_at, self.peer.sent_at),
            shared_at=self._shared_at,
            is_alone=self.role.vrrp.alone,
        )

    @property
    def _expects_hidden(self) -> bool:
        return bool(self.spec.copy_after) and not self.spec.external and self.mode is Mode.MASTER

    def allows_hiding(self, now: float) -> bool:
        """Return whether conntrackd will not list the kernel's table unless it is asked to."""
        return self._expects_hidden and self.cache.hiding.is_allowed(now)

    def expects_refused_ports(self, now: float) -> bool:
        """Return whether servers may have local ports in TIME_WAIT that only the peer knows."""
        if not self.spec.is_pair or self.spec.may_split:
            return False
        peer_served_until = self.role.gained_at
        if self.spec.copy_after:
            peer_served_until = max(peer_served_until, self.peer.may_have_served_at)
        has_served_since = peer_served_until >= self.role.lost_at
        return has_served_since and now < peer_served_until + TIME_WAIT

    # -- the file and VRRP

    def on_services(self, *, has_any: bool) -> None:
        """Note whether the file has a virtual server."""
        self._has_services = has_any

    def on_spec(self, spec: StateSyncSpec | None) -> list[Task]:
        """Note new settings, which need a new conntrackd."""
        self.spec = spec or NO_SYNC
        if spec is None:
            self.mode = None
        self.is_running = False
        self.outlook = Outlook()
        self.peer.is_present = None
        self.stop_search()
        return self._free_client_ports()

    def on_role(self, new: SyncRole, now: float) -> list[Task | News]:
        """Note a message of the router. The first one is no take-over."""
        old = self.role.vrrp
        is_first = not self.role.is_known
        effects: list[Task | News] = []
        if new.has_lost(old):
            effects.append(News.LOST_INSTANCE)
        if self.role.follow(new, now):
            self.local_ports.follow_role(serves=new.serves)
            effects += [Task.POLL, *self._free_client_ports()]
        has_gained_all = new.alone and not old.alone
        if is_first or new.master != old.master or has_gained_all:
            self.cache.needs_rebuild = True
        effects += self._follow_instances(old, new, now)
        self._watch_for_clients(now, sends=is_first or self.mode is not Mode.BACKUP)
        if new.serves:
            self.stop_search()
        has_taken_over = new.master and not old.master and not is_first
        if has_taken_over and self.spec is not NO_SYNC:
            effects.append(News.TOOK_OVER)
        return effects

    def _watch_for_clients(self, now: float, *, sends: bool) -> None:
        watches = self.role.vrrp.alone and self.spec.is_managed_pair and self._has_services
        self.withholding.follow_role(now, watches=watches, sends=sends)

    def _free_client_ports(self) -> list[Task]:
        if self.spec.tracks and self.wanted_mode is not Mode.BACKUP:
            return [Task.FREE_CLIENT_PORTS]
        return []

    # -- a poll

    def begin_poll(self, now: float, *, may_start: bool) -> Iterator[Effect]:
        """Start a missing conntrackd, unless it has failed a moment ago."""
        self._note_sharing(now)
        if self.expects_refused_ports(now):
            yield Task.REPLACE_LOCAL_PORTS
        if may_start and not self.is_running:
            yield from self._start()

    def on_reading(self, reading: Reading, now: float) -> Iterator[Effect]:
        """Follow the peer and the clients, and bring conntrackd in line with the role."""
        has_packets = reading.figures.received > self.figures.received
        yield from self._note_figures(reading, now)
        yield from self._follow_peer(reading, now, has_packets=has_packets)
        yield from self._refresh(reading, now)
        yield from self._follow_search(reading, now)
        self._follow_lost_copies(reading, now)
        yield from self._follow_mode(now, has_new_sources=reading.has_new_sources)

    def end_poll(self, now: float, *, was_flushed: bool) -> Iterator[Effect]:
        """Do what needs the new mode; *was_flushed* says that a backup's table was emptied."""
        yield from self._pull(now, was_flushed=was_flushed)
        yield from self._report_lost_events(now)
        yield from self._retry_listing(now)
        yield from self._free_local_ports(now)
        if self._arrived > 0:
            yield from self._free_client_ports()
        self._postpone_claim(now)

    def on_facts(self, facts: Facts, now: float) -> bool:
        """Judge the result of a poll; return whether the :attr:`risks` have changed."""
        return self.outlook.on_poll(facts, now)

    def _note_sharing(self, now: float) -> None:
        if self.peer.is_master(now) or self.awaits_client:
            self._shared_at = now

    def _note_figures(self, reading: Reading, now: float) -> list[Task]:
        before, new = self.figures, reading.figures
        withheld = min(self.cache.withheld or 0, reading.entries)
        self.figures = replace(new, own=max(new.own, withheld))
        self.read_at = now
        self._arrived = new.injected + new.updated - before.injected - before.updated
        self._refresh_interval = refresh_pause(reading.entries, reading.shortest_timeout)
        if self._arrived > 0:
            self.cache.lacks_entries = True
        if new.overruns > before.overruns:
            self.cache.hiding.on_overrun(now)
            if self.mode is Mode.MASTER:
                return self._renew_claim(now + OVERRUN_REPORT_DELAY)
        return []

    # -- the peer and the clients

    def _follow_peer(self, reading: Reading, now: float, *, has_packets: bool) -> Iterator[Effect]:
        was_gone = self.has_peer is False
        has_changed = self._note_peer(reading, now, has_packets=has_packets)
        yield from self._follow_clients(reading, now)
        if not has_changed:
            return
        if self.has_peer:
            yield News.PEER_FOUND
            # It may have restarted, or have missed more than conntrackd can retransmit.
            yield from self.rebuild_cache()
            self._expect_peers_entries(now, was_gone=was_gone)
        else:
            yield News.PEER_LOST
            yield from self._search_missed_ends()

    def _note_peer(self, reading: Reading, now: float, *, has_packets: bool) -> bool:
        """Return whether :attr:`has_peer` has changed."""
        peer = self.peer
        has_clients = reading.has_written_copies and self._arrived > 0
        has_changed = peer.on_packets(now, has_packets=has_packets, has_clients=has_clients)
        # Only in a pair do the peer's entries show a second master.
        alone_since = self.role.alone_since if self.spec.is_pair else inf
        peer.on_entries(self._arrived, alone_since, self._refresh_interval, now)
        has_just_given_way = peer.stopped_at == now
        if has_just_given_way and self.cache.lacks_entries:
            self.cache.needs_rebuild = True
        return has_changed

    def _follow_clients(self, reading: Reading, now: float) -> list[News]:
        withholding = self.withholding
        news = []
        was_lasting = withholding.is_lasting
        asks_peer = withholding.on_poll(now, has_client=reading.has_client)
        if asks_peer:
            self._resends.must_pull = True
        if withholding.is_lasting and not was_lasting:
            news.append(News.WITHHOLDS)
        self._watch_for_clients(now, sends=self.mode is not Mode.BACKUP)
        is_cache_outdated = withholding.is_active != self.is_cache_withheld
        if self.role.vrrp.alone and is_cache_outdated:
            self.cache.needs_rebuild = True
        if self.serves:
            withholds = withholding.is_active and bool(self.spec.copy_after)
            self.local_ports.follow_master(now, sends=self.sends, withholds=withholds)
        return news

    # -- transfers

    def _expect_peers_entries(self, now: float, *, was_gone: bool) -> None:
        if self.mode is Mode.BACKUP:
            self.outlook.expect_transfer(now)
            if was_gone:  # the request at the start was lost
                self._resends.must_pull = True

    def _refresh(self, reading: Reading, now: float) -> list[Request]:
        own = self.figures.own
        is_due = self._resends.take_refresh(own, reading.shortest_timeout, now)
        if is_due and self.has_peer and not self.withholding.is_active:
            self.outlook.on_refresh(own, now)
            return self._send_all()
        return []

    def _follow_search(self, reading: Reading, now: float) -> list[Task]:
        if reading.beacon is not None:
            self.peer.has_sent_beacon = True
        awaits_beacon = self.gets_beacon and self.peer.awaits_transfer(now)
        if awaits_beacon or self.search.delays_readiness(now):
            self.outlook.expect_transfer(now)
        beacon = None if self.serves else reading.beacon
        asks_peer = self.search.on_poll(beacon, self.figures, now, has_peer=bool(self.has_peer))
        if asks_peer:
            self._resends.must_pull = True
        if self.search.phase in {Phase.MARK, Phase.DELETE}:
            return [Task.FIND_MISSED_ENDS]
        return []

    def _follow_lost_copies(self, reading: Reading, now: float) -> None:
        resends = self._resends
        if self.role.vrrp.alone:
            resends.has_lost_copies = False
        elif reading.has_deleted_copies:
            resends.has_lost_copies = True
        resends.plan_pull(reading.entries, now)
        if resends.has_lost_copies:
            self.outlook.on_deleted_copies(now)

    def _pull(self, now: float, *, was_flushed: bool) -> list[Request]:
        if was_flushed:
            self.outlook.expect_transfer(now, flushed=True)
        is_planned = self._resends.take_pull()
        if is_planned or was_flushed:
            return [Request.PULL_FROM_PEER]
        return []

    def _send_all(self, *, as_node: bool = False) -> list[Request]:
        # Except just after a claim, the cache of a pair's NODE can have entries of the peer.
        is_own = self.mode is Mode.MASTER or as_node or not self.role.is_known
        if is_own and self.mode is not Mode.BACKUP:
            return [Request.SEND_BULK]
        return []

    # -- conntrackd's process

    def _follow_mode(self, now: float, *, has_new_sources: bool) -> Iterator[Effect]:
        is_giving_way = self.wanted_mode is Mode.BACKUP and self.mode is not Mode.BACKUP
        if is_giving_way:
            yield Step.COPY_YOUNG  # the peer holds their packets meanwhile
            if self.withholding.owes_transfer(self.role.since, now):
                if self.withholding.take_transfer():
                    yield from self._send_all(as_node=True)
                return
        if self.spec.external:
            self._switch_external()
        if has_new_sources or self._is_restart_due(now):
            yield from self._start()
        elif self.cache.needs_rebuild and self.wanted_mode is self.mode:
            yield from self.rebuild_cache()

    def _switch_external(self) -> None:
        # It has the administrator's filter, so only a flush silences it.
        self.mode = self.wanted_mode
        if self.mode is Mode.BACKUP and self.figures.own > 0:
            self.cache.needs_rebuild = True

    def _is_restart_due(self, now: float) -> bool:
        if self.wanted_mode is self.mode:
            return False
        age = now - self.role.since
        if age >= TRANSFER_TIMEOUT:
            return True
        # A restart loses the messages that are on their way.
        if self.wanted_mode is Mode.BACKUP:
            is_sending = self.has_peer and self.figures.unconfirmed > BACKLOG
            return not is_sending
        is_receiving = self._arrived > BACKLOG or age < RESTART_DELAY
        return not is_receiving

    def _start(self) -> Iterator[Effect]:
        yield from self._search_missed_ends()
        if self.withholding.is_active and self.is_running:
            # This stops FREE_CLIENT_PORTS, whose changes the new conntrackd would send.
            yield from self._withhold_cache()
        yield Step.START

    def _search_missed_ends(self) -> list[Step]:
        has_gap = self.mode is Mode.BACKUP or not self.is_running
        if has_gap and self.spec.is_managed_pair and self.wanted_mode is Mode.BACKUP:
            self.search = EndSearch()
            return [Step.READ_COPIES]
        return []

    def stop_search(self) -> None:
        """Give up the search for missed ends."""
        self.search = EndSearch(Phase.DONE)

    def on_started(self, mode: Mode, figures: Figures, now: float) -> list[Effect]:
        """Note that conntrackd runs; it has missed what the peer sent meanwhile."""
        self.peer.on_start(now, after_gap=not self.is_running)
        if mode is Mode.BACKUP and not self.is_running:
            self.outlook.expect_transfer(now)
        self.mode = mode
        self.figures = figures
        self.is_running = True
        self.cache.is_new = True
        self._resends.must_pull = True
        effects = self.rebuild_cache()
        has_peers_entries = figures.injected + figures.updated > 0
        if has_peers_entries:
            effects += self._free_client_ports()
        return effects

    def on_lost(self, now: float) -> list[Effect]:
        """Note that conntrackd has failed. In a wrong mode, it must not wake up again."""
        self.is_running = False
        # During the hold, its socket may still have the entries that held packets wait for.
        holds = self.mode is Mode.BACKUP and now < self.role.since + self.spec.hold
        if holds or self.mode is self.wanted_mode:
            return []
        return [Step.KILL]

    # -- conntrackd's cache

    def rebuild_cache(self) -> list[Effect]:
        """Decide again which connections are this director's own, and send them."""
        self.cache.needs_rebuild = False
        effects: list[Effect] = []
        can_send = self.mode is not Mode.BACKUP
        # The beacon must not be reported before the other entries.
        if self.spec.is_managed_pair and (self.cache.is_new or can_send):
            effects.append(Step.REMOVE_BEACON)
        # After it has given way, its conntrackd is a master's until the restart.
        has_given_way = self.is_cache_withheld and self.role.vrrp.masters == 0
        if can_send and (self.withholding.is_active or has_given_way):
            effects += self._withhold_cache()
        else:
            effects.append(Step.FILL)
        return effects

    def _withhold_cache(self) -> list[Effect]:
        return self.cache.flush(stays_empty=True, withheld=self.figures.own)

    def on_fill(self, now: float, *, has_hidden: bool) -> Iterator[Effect]:
        """Fill the cache; a master's kernel with *has_hidden* connections must not be listed."""
        was_withheld = self.is_cache_withheld
        yield from self._fill_cache(now, has_hidden=has_hidden)
        yield from self._renew_claim(now)
        yield from self._send_all()
        if was_withheld:
            yield from self._free_client_ports()

    def _fill_cache(self, now: float, *, has_hidden: bool) -> list[Effect]:
        if has_hidden:
            return self.cache.report_all(now)
        self.cache.hiding.on_listing()
        must_send_all = self.claim.owes_all or not self.is_split
        if self.mode is Mode.MASTER and must_send_all:
            return self.cache.list_all()
        if self.role.is_known or self.mode is Mode.BACKUP:
            return self.cache.flush(stays_empty=self.mode is Mode.MASTER)
        return []

    def _report_lost_events(self, now: float) -> list[Step]:
        is_due = self.cache.hiding.take_report(now)
        if is_due and self._expects_hidden:
            return [Step.REPORT_ALL]
        return []

    def _retry_listing(self, now: float) -> list[Step]:
        if self.cache.hiding.is_listing_due(now):
            self.cache.hiding.postpone_listing(now)
            return [Step.FIND_HIDDEN]
        return []

    # -- local ports

    @property
    def port_deletion(self) -> object | None:
        """Stands for the deletion of local ports that may run now; any other one must end."""
        return self.local_ports.deletion

    def _free_local_ports(self, now: float) -> list[Task]:
        ports = self.local_ports
        if ports.is_owed and self.spec.tracks and self.mode is Mode.BACKUP:
            if self.spec.copy_after:  # otherwise there are hardly any
                self.outlook.expect_transfer(now)
            # The renewal must first see these connections, because IPVS has entries for them.
            awaits_renewal = any(found.awaits_pass(self.moves) for found in self.renewals.values())
            if ports.deletion is None and not awaits_renewal:
                ports.deletion = object()
        if ports.deletion is None:
            return []
        return [Task.FREE_LOCAL_PORTS]

    def on_local_ports_freed(self, deletion: object, now: float) -> list[Task]:
        """Ask for all entries, which replaces the copies that have got a wrong port."""
        if deletion is not self.local_ports.deletion:
            return []
        self.local_ports.deletion = None
        self.local_ports.is_owed = False
        self._resends.must_pull = True
        if self.spec.copy_after and self.mode is Mode.BACKUP:
            self.outlook.expect_transfer(now)
        return [Task.POLL]

    # -- a master of some instances

    @property
    def claimed_split(self) -> Split | None:
        """Where the addresses are for the present claim; ``None`` until :meth:`on_split`."""
        return self.claim.split

    def _follow_instances(self, old: SyncRole, new: SyncRole, now: float) -> list[Task]:
        if new.masters == 0:
            self.claim.owes_all = False
        elif new.masters < old.masters:
            self.claim.owes_all = True
        if new.masters != old.masters or new.alone != old.alone:
            return self._renew_claim(now)
        return []

    def _renew_claim(self, since: float) -> list[Task]:
        old = self.claim
        self.claim = Claim(since, owes_all=old.owes_all)
        if old.split is None:
            return []
        return self._free_client_ports()

    def _postpone_claim(self, now: float) -> None:
        is_peer_up_to_date = self.sends and self.has_peer and self.figures.unconfirmed <= BACKLOG
        if not is_peer_up_to_date:
            self.claim.postpone(now)

    def is_claim_due(self, now: float) -> bool:
        """Return whether to read the addresses, and to call :meth:`on_split`."""
        if not (self.is_split and self.sends):
            return False
        return self.cache.is_empty or now >= self.claim.due_at

    def _is_current(self, claim: Claim) -> bool:
        return claim is self.claim and self.is_running

    def on_split(self, claim: Claim, split: Split, _now: float) -> list[Effect]:
        """Empty the cache for a new *split*, before the kernel reports this director's part."""
        if not self._is_current(claim) or split == claim.sent:
            return []
        claim.split = split
        claim.owes_all = False
        return [*self._free_client_ports(), *self.cache.flush(stays_empty=False)]

    def on_reported(self, claim: Claim, entries: int, now: float) -> list[Request]:
        """Send a new part: a report only updates the peer's entry, which may have a wrong port."""
        claim.due_at = now + self._refresh_interval
        if not self._is_current(claim) or claim.split == claim.sent:
            return []
        claim.sent = claim.split
        self.outlook.on_refresh(entries, now)
        return self._send_all(as_node=True)
