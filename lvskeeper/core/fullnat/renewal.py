"""Decides which entries of IPVS to renew, so that IPVS deletes no connection that is in use.

An expiring entry of IPVS deletes the conntrack entry with the same client and virtual server. A
copy from the peer translates its packets past IPVS, so they do not restart that timer. A copy has
an entry of IPVS if this director has served the connection before, or if a sync daemon runs.

A sync message restarts the timer. But it also creates a missing entry, and replaces an entry with
another real server, which deletes the copy too. So only known entries are renewed, and they are
ended when conntrack has dropped their connections. Before that, conntrack must keep the local port
taken, which the server has in TIME_WAIT.
"""

from collections.abc import Iterable
from math import inf
from typing import Final, NamedTuple, TypeAlias, final

from msgspec import Struct, field

from lvskeeper.core.ipvs.sync_messages import OpenConnection
from lvskeeper.core.ipvs.types import DestKey

PASSES: Final = 3
"""Passes within one timeout of IPVS, because the kernel may drop a message."""
ADOPTING_PASSES: Final = 2
"""A dump can miss an entry that conntrackd replaces meanwhile, as it does after a move."""
ADOPTION_INTERVAL: Final = 5.0
"""Seconds between these passes."""
PRECISION: Final = 2.0
"""Seconds by which two readings of the same expiry time may differ."""
UNACKNOWLEDGED_TIMEOUT: Final = 300
"""Seconds. Conntrack's default while data is on its way; a copy from that moment keeps it."""

_Key: TypeAlias = tuple[DestKey, DestKey]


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
class Plan(Struct, frozen=True):
    """The result of a pass."""

    renew: list[OpenConnection] = field(default_factory=list)
    expire: list[OpenConnection] = field(default_factory=list)
    """Entries of IPVS whose connections conntrack has dropped."""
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
    seen_at: float
    has_entry: bool = False
    is_missing: bool = False

    def may_have_entry(self, timeout: float, now: float) -> bool:
        return self.has_entry and now - self.seen_at <= timeout

    def update(self, expires_at: float, now: float) -> None:
        self.seen_at, self.is_missing = now, False
        if abs(expires_at - self.expires_at) > PRECISION:
            self.expires_at, self.changed_at = expires_at, now


@final
class Renewals:
    """Remembers the connections of one protocol between two passes."""

    def __init__(self) -> None:
        self._known: dict[_Key, _Known] = {}
        self._adoptions = ADOPTING_PASSES
        self._passed_at = -inf
        self._timeout = inf
        """IPVS's timeout at the last pass. The renewed entries keep it if a reload raises it."""
        self._alone_since = inf
        """Only a director that serves all connections sees their packets, and so their silence."""

    @property
    def adopts(self) -> bool:
        """Whether every connection of the next pass may have an entry in IPVS."""
        return self._adoptions > 0

    @property
    def is_empty(self) -> bool:
        """Whether it knows no connection, and expects none."""
        return not (self._known or self.adopts)

    def follow_role(self, now: float, *, has_left: bool, is_alone: bool) -> None:
        """Make a pass due; with *has_left*, the peer may now serve this director's connections."""
        self._passed_at, self._alone_since = -inf, now if is_alone else inf
        if has_left:
            self._adoptions = ADOPTING_PASSES

    def is_due(self, timeout: float, now: float) -> bool:
        """Return whether to make a pass; *timeout* is IPVS's for an open connection."""
        interval = min(timeout, self._timeout) / PASSES
        return now - self._passed_at >= (
            min(interval, ADOPTION_INTERVAL) if self.adopts else interval
        )

    def plan(
        self,
        sightings: Iterable[Sighting],
        timeout: float,
        now: float,
        *,
        serves: bool,
        is_synced: bool,
    ) -> Plan:
        """Make a pass. With *is_synced*, a sync daemon creates an entry for each copy."""
        plan, before, self._known = Plan(), self._known, {}
        for connection, is_copy, has_ended, expires_at, may_end in sightings:
            key = connection.client, connection.virtual
            old = before.pop(key, None)
            if has_ended:
                if old is None and self.adopts and not is_copy and not serves:
                    old = _Known(connection, expires_at, now, now, has_entry=True)
                if old and old.may_have_entry(timeout, now):
                    old.is_missing, self._known[key] = True, old
                continue
            known = old or _Known(connection, expires_at, now, now)
            known.update(expires_at, now)
            if is_synced or not (is_copy and known.has_entry):
                known.connection = connection
            known.has_entry |= self.adopts or (is_synced and is_copy)
            if known.has_entry or (serves and is_copy):
                self._known[key] = known
            if is_copy and may_end and now - max(known.changed_at, self._alone_since) >= timeout:
                plan.silent.append(connection)
            elif known.has_entry and self._renews(is_copy=is_copy, is_new=not old, serves=serves):
                plan.renew.append(known.connection)
        self._forget(before, plan, timeout, now, serves=serves)
        self._adoptions = max(0, self._adoptions - 1)
        self._passed_at, self._timeout = now, timeout
        return plan

    def _renews(self, *, is_copy: bool, is_new: bool, serves: bool) -> bool:
        if not is_copy:
            return self.adopts and not serves  # until the peer's copy has replaced it
        # A new copy has a fresh entry, or one of an earlier connection that a message would
        # replace. Only a director that does not serve gets a deleted copy back.
        return self.adopts or not (is_new and serves)

    def _forget(
        self, gone: dict[_Key, _Known], plan: Plan, timeout: float, now: float, *, serves: bool
    ) -> None:
        """End the entries of connections that two passes have missed, or one after their end."""
        for key, known in gone.items():
            if not known.may_have_entry(timeout, now):
                continue
            # While this director serves, a new connection may use the same entry.
            if known.is_missing and not serves:
                plan.expire.append(known.connection)
            else:
                known.is_missing, self._known[key] = True, known
