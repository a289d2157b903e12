"""Decides which entries of IPVS to renew, so that IPVS deletes no connection that is in use.

An expiring entry of IPVS deletes the conntrack entry with the same client and virtual server. A
copy from the peer translates its packets past IPVS, so they do not restart that timer. A copy has
an entry of IPVS if this director has served the connection before, or if a sync daemon runs.

A sync message restarts the timer. But it also creates a missing entry, and replaces an entry with
another real server, which deletes the copy too. So only known entries are renewed.

An entry counts for its server's connection limit. So the renewed connections of TCP are looked up
between the passes, and an entry is ended when conntrack has dropped its closed connection. Before
that, conntrack must keep the local port taken, which the server has in TIME_WAIT. Any other entry
expires by itself.

IPVS lists only a small table in time. For a large one, the roles show which entries it may have.
"""

from collections.abc import Callable, Container, Iterable, Mapping
from math import inf
from typing import Final, NamedTuple, final

from msgspec import Struct, field

from lvskeeper.core.ipvs.sync_messages import OpenConnection
from lvskeeper.core.ipvs.types import DestKey, Protocol
from lvskeeper.units import Address

PASSES: Final = 3
"""Passes within one timeout of IPVS, because the kernel may drop a message."""
ADOPTING_PASSES: Final = 2
"""A dump can miss an entry that conntrackd replaces meanwhile, as it does after a move."""
ADOPTION_INTERVAL: Final = 5.0
"""Seconds between these passes."""
LOOKUP_INTERVAL, LOOKUP_RATE = 5.0, 200
"""Shortest time in seconds between two rounds of lookups, and most lookups per second."""
MAX_WATCHED: Final = 20_000
"""With more connections, the rounds would be too rare to see them in TIME_WAIT."""
MISSED_REFRESHES: Final = 2.5
"""After so many intervals without a refresh, a copy is of a connection whose end was missed."""
PRECISION: Final = 2.0
"""Seconds by which two readings of the same expiry time may differ."""
UNACKNOWLEDGED_TIMEOUT: Final = 300
"""Seconds. A copy from a peer with conntrack's default has this if data was on its way."""

type _Key = tuple[DestKey, DestKey]


@final
class Sighting(NamedTuple):
    """A connection through NAT or FULLNAT, as connection tracking has it."""

    connection: OpenConnection
    is_copy: bool
    has_ended: bool
    expires_at: float
    """It changes with each packet."""
    may_end: bool = True
    """False if it may be a port forward of the administrator, which looks like a copy."""


@final
class Moves(NamedTuple):
    """Only the director that serves a connection sees its packets, and so its silence."""

    changed_at: float = -inf
    """When any clients last changed directors."""
    lost_at: float = -inf
    """When any last moved to the peer."""
    shared_at: float = -inf
    """When the peer may last have had clients too."""
    is_alone: bool = False


@final
class Plan(Struct, frozen=True):
    """The result of a pass."""

    renew: list[OpenConnection] = field(default_factory=list)
    silent: list[OpenConnection] = field(default_factory=list)
    """Copies that IPVS would have ended by now."""


def short_lived(sightings: Iterable[Sighting], timeout: float, now: float) -> list[OpenConnection]:
    """Return the copies that conntrack would end before IPVS's *timeout*, if they stay silent."""
    limit = now + min(timeout, UNACKNOWLEDGED_TIMEOUT)
    return [
        seen.connection
        for seen in sightings
        if seen.is_copy and not seen.has_ended and seen.expires_at <= limit
    ]


@final
class _Known(Struct, gc=False):
    connection: OpenConnection
    """With the real server of its entry in IPVS."""
    expires_at: float
    changed_at: float
    entry_until: float = -inf
    """The latest time at which its entry in IPVS expires."""
    is_renewed: bool = False
    has_ended: bool = False

    def has_entry(self, now: float) -> bool:
        return now <= self.entry_until

    def update(self, expires_at: float, now: float) -> None:
        self.has_ended = False
        if abs(expires_at - self.expires_at) > PRECISION:
            self.expires_at, self.changed_at = expires_at, now


@final
class Renewals:
    """Remembers the connections of one protocol between two passes."""

    def __init__(self) -> None:
        self._known: dict[_Key, _Known] = {}
        self._adoptions = ADOPTING_PASSES
        self._has_served = False
        self._watched: list[_Known] = []
        self._passed_at = self._looked_at = -inf
        self._timeout = inf
        """IPVS's timeout at the last pass. The renewed entries keep it if a reload raises it."""
        self.is_needed = self.is_first_pass = False
        self._moves = Moves()

    @property
    def adopts(self) -> bool:
        """Whether every connection of the next pass may have an entry in IPVS."""
        return self._adoptions > 0

    @property
    def is_starting(self) -> bool:
        """Whether IPVS may have entries that an earlier process has renewed."""
        return self.adopts and not self._has_served

    @property
    def is_empty(self) -> bool:
        """Whether it knows no connection, and expects none."""
        return not (self._known or self.adopts)

    def on_services(self, *, is_needed: bool) -> None:
        """Note whether the file has a pair, and a service that may use this protocol."""
        self.is_needed = is_needed

    def follow(self, moves: Moves) -> None:
        """Make a pass due after a move; the peer's copies may replace this director's entries."""
        if moves.changed_at != self._moves.changed_at:
            self._passed_at, self.is_first_pass = -inf, True
        if moves.lost_at != self._moves.lost_at:
            self._adoptions, self._has_served = ADOPTING_PASSES, True
        self._moves = moves

    def awaits_pass(self, moves: Moves) -> bool:
        """Return whether it has yet to read connection tracking after the last of the *moves*."""
        return self.is_needed and (self.is_first_pass or moves.changed_at != self._moves.changed_at)

    def is_due(self, timeout: float, now: float) -> bool:
        """Return whether to make a pass; *timeout* is IPVS's for an open connection."""
        interval = min(timeout, self._timeout) / PASSES
        return now - self._passed_at >= (
            min(interval, ADOPTION_INTERVAL) if self.adopts else interval
        )

    def adopt_ended(
        self, sightings: Iterable[Sighting], left: Mapping[_Key, float], now: float
    ) -> None:
        """Watch the ended copies whose entries IPVS has as open, with so many seconds *left*."""
        for seen in sightings:
            key = seen.connection.client, seen.connection.virtual
            if seen.is_copy and seen.has_ended and key in left:
                until = now + left[key]
                self._known[key] = _Known(
                    seen.connection, seen.expires_at, now, until, is_renewed=True
                )

    def is_lookup_due(self, now: float) -> bool:
        """Return whether to call :meth:`take_dropped`."""
        interval = max(LOOKUP_INTERVAL, len(self._watched) / LOOKUP_RATE)
        return 0 < len(self._watched) <= MAX_WATCHED and now - self._looked_at >= interval

    def take_dropped(
        self, has_ended: Callable[[DestKey, DestKey], bool | None], now: float
    ) -> list[OpenConnection]:
        """Return the entries to end. *has_ended* answers ``None`` if conntrack has no entry.

        A connection that has only vanished, as by a flush, may still need its entry in IPVS.
        """
        self._looked_at, dropped = now, []
        self._watched = [known for known in self._watched if known.has_entry(now)]
        for known in self._watched:
            answer = has_ended(known.connection.client, known.connection.virtual)
            if answer is not None:
                known.has_ended = answer
            elif known.has_ended:
                known.entry_until = -inf
                dropped.append(known.connection)
        return dropped

    def plan(
        self,
        sightings: Iterable[Sighting],
        timeout: float,
        now: float,
        *,
        serves: bool,
        is_synced: bool,
        listed: Mapping[_Key, DestKey] | None = None,
        refresh_interval: float = inf,
        held: Container[Address] = (),
    ) -> Plan:
        """Make a pass. With *is_synced*, a sync daemon creates an entry for each copy.

        *listed* has the real servers of IPVS's entries. Like a dump, it can miss one. The peer
        replaces the copies of its open connections once in each *refresh_interval*. A master of
        some instances sees all packets to the *held* addresses.
        """
        max_silence = max(MISSED_REFRESHES * refresh_interval, timeout if serves else 0)
        plan, before, self._known = Plan(), self._known, {}
        self._passed_at, self._timeout = now, timeout
        if not self._watched:
            self._looked_at = now
        for seen in sightings:
            key = seen.connection.client, seen.connection.virtual
            old = before.pop(key, None)
            if seen.has_ended:
                self._keep_ended(key, old, seen, serves=serves)
                continue
            known = old or _Known(seen.connection, seen.expires_at, now)
            known.update(seen.expires_at, now)
            if listed is None:
                self._infer_entry(known, seen, is_new=not old, is_synced=is_synced)
                renews = self._renews(is_copy=seen.is_copy, is_new=not old, serves=serves)
            elif renews := key in listed and (seen.is_copy or self._renews_own(serves=serves)):
                known.connection = seen.connection._replace(server=listed[key])
                known.entry_until = now + timeout
            if known.has_entry(now) or (seen.is_copy and (serves or self.adopts)):
                self._known[key] = known
            # The failure of an earlier connection's server would end this connection. So a backup
            # lets such an entry expire, and gets the copy again.
            has_other_server = known.connection.server != seen.connection.server
            silence = now - max(known.changed_at, self._moves.changed_at, self._moves.shared_at)
            may_have_ended_elsewhere = silence >= max_silence and not self._moves.is_alone
            if (has_other_server and not serves) or may_have_ended_elsewhere:
                renews = False
            is_served = self._moves.is_alone or seen.connection.virtual.address in held
            if is_served and seen.is_copy and seen.may_end and silence >= timeout:
                plan.silent.append(seen.connection)
                known.has_ended = True
            elif renews and known.has_entry(now):
                plan.renew.append(known.connection)
                known.entry_until, known.is_renewed = now + timeout, True
        self._known |= {key: known for key, known in before.items() if known.has_entry(now)}
        self._watched = [
            known
            for key, known in self._known.items()
            if known.is_renewed and known.connection.protocol is Protocol.TCP
            if listed is None or key in listed
        ]
        self._adoptions, self.is_first_pass = max(0, self._adoptions - 1), False
        return plan

    def _keep_ended(self, key: _Key, known: _Known | None, seen: Sighting, *, serves: bool) -> None:
        """Remember the entry of an ended connection, because its client may use the port again."""
        if self.adopts and not (seen.is_copy or serves or (known and known.is_renewed)):
            known = _Known(seen.connection, seen.expires_at, self._passed_at, seen.expires_at)
        if known and known.has_entry(self._passed_at):
            known.has_ended, self._known[key] = True, known

    def _infer_entry(self, known: _Known, seen: Sighting, *, is_new: bool, is_synced: bool) -> None:
        if seen.is_copy and known.has_entry(self._passed_at) and not is_synced:
            return
        # A copy that had no entry in the earlier role has none now.
        may_be_own = is_new or not seen.is_copy or known.connection != seen.connection
        known.connection = seen.connection
        if (self.adopts and may_be_own) or (is_synced and seen.is_copy):
            known.entry_until = self._passed_at + self._timeout

    def _renews_own(self, *, serves: bool) -> bool:
        """Return whether to renew a connection that the peer's copy has yet to replace.

        A connection from before the daemon's start may have ended at the peer.
        """
        return self.adopts and self._has_served and not serves

    def _renews(self, *, is_copy: bool, is_new: bool, serves: bool) -> bool:
        if not is_copy:
            return self._renews_own(serves=serves)
        # A new copy has a fresh entry, or one of an earlier connection that a message would
        # replace. Only a director that does not serve gets a deleted copy back.
        return self.adopts or not (is_new and serves)
