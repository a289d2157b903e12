"""The capacity of the pools of LIPs, and the detection of a full pool or conntrack table.

A LIP holds as many connections to one real server's address and port as it has source ports. When
they run out, the kernel drops new connections silently. So the :class:`ExhaustionDetector` reports
that a pool is nearly full.
"""

from collections.abc import Iterable, Iterator, Mapping
from enum import Enum
from math import sqrt
from typing import Final, final

from msgspec import Struct
from msgspec.structs import replace

from lvskeeper.core.fullnat.pools import FIRST_PORT, LAST_PORT
from lvskeeper.core.ipvs.types import DestKey, Family, Protocol

WARNING_SHARE: Final = 0.8
"""Share in use from which a pool or table is nearly full.

A stock kernel tries some 240 ports for a connection (``nf_nat_l4proto_unique_tuple``), so the first
failures come at about 98 %.
"""
CLEAR_SHARE: Final = 0.7
"""Share in use below which it has room again."""

LOST_SHARE: Final = 0.5
"""Conntrack has lost connections if it tracks less than this share of the open ones in IPVS.

Closed connections and UDP are left out, because IPVS keeps them for longer.
"""
MIN_LOST: Final = 8
"""With fewer open connections than this, no loss is reported."""

QUIET_POLLS: Final = 6
"""Polls without a failure after which an exhaustion is over."""

TRIES: Final = 10_000
"""Ports that a FULLNAT kernel tries for a connection (``fullnat_lport_tries``).

A connection that finds no port therefore adds this number to the kernel's count of conflicts.
"""

ENTRY_SIZE: Final = 400
"""Bytes. Size of a conntrack entry with translation, and of its share of the hash table."""
MEMORY_PART: Final = 8
"""Conntrack may use the machine's memory divided by this number."""
UNBOUNDED_ENTRIES: Final = 1 << 20
"""Conntrack entries for the services whose connections no pool limits."""


@final
class Place(Struct, frozen=True, order=True):
    """Where ports are used up: a port range of a pool toward one real server."""

    pool: str
    first: int
    last: int
    protocol: Protocol
    server: DestKey

    def __str__(self) -> str:
        return f"{self.protocol.name.lower()} {self.server}"


@final
class Load(Struct, frozen=True):
    """The connections at a place, of all virtual services together."""

    place: Place
    lips: int
    """LIPs of the pool, in the family of the real server."""
    connections: int
    """Those that hold a port."""
    leaning: float = 0.0
    """The fullest LIP's share of the connections; 0 if they were not counted by LIP."""
    established: int = 0
    """The open TCP connections in IPVS."""

    @property
    def capacity(self) -> int:
        """Connections that all LIPs together can hold here."""
        return self.lips * (self.place.last - self.place.first + 1)

    @property
    def share(self) -> float:
        """The used share of the ports of the fullest LIP; 1.0 and more means full.

        A hash spreads *m* connections per LIP with a deviation of about sqrt(*m*). The fullest of
        some dozen LIPs is seldom more than three deviations above the mean.
        """
        if not self.lips:
            return 0.0
        mean = self.connections / self.lips
        fullest = self.connections * self.leaning if self.leaning else mean + 3 * sqrt(mean)
        return fullest * self.lips / self.capacity


@final
class Room(Struct, frozen=True):
    """The configured capacity of a pool; ``str()`` is for the operator."""

    pool: str
    family: Family
    first: int
    last: int
    lips: int
    servers: int
    """Number of real-server addresses and ports that use the pool; protocols count separately."""

    @property
    def per_server(self) -> int:
        """Connections that fit to each real server."""
        return self.lips * (self.last - self.first + 1)

    @property
    def total(self) -> int:
        """Connections that fit to all real servers together."""
        return self.per_server * self.servers

    def __str__(self) -> str:
        family = " (IPv6)" if self.family is Family.INET6 else ""
        ports = f"{self.last - self.first + 1} ports"
        if (self.first, self.last) != (FIRST_PORT, LAST_PORT):
            ports += f", {self.first}-{self.last}"
        lips = "1 local address" if self.lips == 1 else f"{self.lips} local addresses"
        text = f"pool {self.pool}{family} has room for {self.per_server} connections to "
        per_server = f"each real server, and {self.total} to all {self.servers}"
        return f"{text}{per_server if self.servers > 1 else 'its real server'} ({lips} x {ports})"


def conntrack_limit(rooms: Iterable[Room], memory: int, *, is_unbounded: bool = False) -> int:
    """Return the ``nf_conntrack_max`` that *rooms* need, within *memory* bytes.

    *is_unbounded* says that other services use the table too. The kernel allocates an entry only
    when it is used, so the memory limit only keeps a flood from taking all memory.
    """
    wanted = sum(room.total for room in rooms) + (UNBOUNDED_ENTRIES if is_unbounded else 0)
    return min(wanted, memory // MEMORY_PART // ENTRY_SIZE)


@final
class ConntrackStats(Struct, frozen=True):
    """The conntrack counters of a network namespace; the last three only grow."""

    entries: int
    limit: int
    """``nf_conntrack_max``; 0 means no limit."""
    insert_failed: int = 0
    """New connections that were dropped because their translated tuple was taken: no free port."""
    dropped: int = 0
    """``insert_failed``, plus new connections that were dropped because the table was full."""
    early_dropped: int = 0
    """Entries that were deleted early to make room in a full table."""

    @property
    def overflows(self) -> int:
        """Packets dropped and entries deleted early because the table was full."""
        return max(0, self.dropped - self.insert_failed) + self.early_dropped


@final
class State(Enum):
    """How full a pool or the conntrack table is."""

    ROOMY = "roomy"
    NEARLY_FULL = "nearly full"
    EXHAUSTED = "exhausted"


@final
class PoolUse(Struct, frozen=True):
    """A pool at the last poll."""

    pool: str
    connections: int
    worst: Load
    """The place with the least room."""
    state: State


@final
class Snapshot(Struct, frozen=True):
    """All results of the last poll; empty before the first."""

    pools: tuple[PoolUse, ...] = ()
    conntrack: ConntrackStats | None = None
    conntrack_state: State = State.ROOMY


@final
class PoolTurned(Struct, frozen=True):
    """A pool has changed its :class:`State`."""

    use: PoolUse
    before: State
    failures: int
    """Failures since the last poll; at the end of an exhaustion, the total during it."""


@final
class ConntrackTurned(Struct, frozen=True):
    """The conntrack table has changed its :class:`State`."""

    stats: ConntrackStats
    state: State
    before: State
    failures: int
    """As in :class:`PoolTurned`."""


@final
class ConntrackLost(Struct, frozen=True):
    """Conntrack has lost connections that IPVS still has: another program flushed it."""

    entries: int
    connections: int
    """Open TCP connections of FULLNAT services in IPVS."""


type Turn = PoolTurned | ConntrackTurned | ConntrackLost


@final
class _Gauge:
    """The state of one pool or table, with hysteresis, and its failures."""

    def __init__(self) -> None:
        self.state = State.ROOMY
        self.failures = 0
        self._quiet = 0

    def on_poll(self, share: float, failures: int, *, certain: bool = False) -> bool:
        """Process the result of a poll; return whether the state has changed.

        Unless *certain*, *failures* are ignored while there is room, because they may have another
        cause.
        """
        before = self.state
        if before is not State.EXHAUSTED:
            self.failures = 0
        near = share >= (WARNING_SHARE if before is State.ROOMY else CLEAR_SHARE)
        if failures and (near or certain):
            self.failures += failures
            self._quiet = 0
            self.state = State.EXHAUSTED
            return before is not self.state
        if before is State.EXHAUSTED:
            self._quiet += 1
            if near and self._quiet < QUIET_POLLS:
                return False
        self.state = State.NEARLY_FULL if near else State.ROOMY
        return before is not self.state


@final
class ExhaustionDetector:
    """Reports, from polls a few seconds apart, what fills up or has room again."""

    def __init__(self) -> None:
        self._pools: dict[str, _Gauge] = {}
        self._table = _Gauge()
        self._conflicts: dict[str, int] = {}
        self._lost = False
        self.snapshot = Snapshot()

    def on_poll(
        self,
        loads: Iterable[Load],
        conntrack: ConntrackStats | None,
        conflicts: Mapping[str, int] | None = None,
        *,
        synced: bool = False,
    ) -> list[Turn]:
        """Process the results of a poll; return the state changes, pools sorted by name.

        *conntrack* is ``None`` if the kernel has none. *conflicts* are the totals of a FULLNAT
        kernel, by pool; they show which connections found no port. On other kernels conntrack shows
        that. *synced* means that IPVS also has connections of a peer, which conntrack never had.
        """
        past = self.snapshot
        failed, overflows = 0, 0
        if conntrack and past.conntrack:
            failed = max(0, conntrack.insert_failed - past.conntrack.insert_failed)
            overflows = max(0, conntrack.overflows - past.conntrack.overflows)
        loads = list(loads)
        turns: list[Turn] = list(self._losses(loads, conntrack, synced=synced))
        uses = self._uses(loads)
        for pool, (connections, worst) in sorted(uses.items()):
            gauge = self._pools.setdefault(pool, _Gauge())
            before = gauge.state
            if conflicts is not None:
                count = conflicts.get(pool, 0)
                failed = max(0, count - self._conflicts.get(pool, count)) // TRIES
            turned = gauge.on_poll(worst.share, failed, certain=conflicts is not None)
            if turned:
                use = PoolUse(pool, connections, worst, gauge.state)
                turns.append(PoolTurned(use, before, gauge.failures))
        before = self._table.state
        if conntrack is not None and conntrack.limit:
            share = conntrack.entries / conntrack.limit
            if self._table.on_poll(share, overflows):
                turned_to = self._table.state
                turns.append(ConntrackTurned(conntrack, turned_to, before, self._table.failures))
        self._conflicts = dict(conflicts or {})
        self.snapshot = Snapshot(
            tuple(
                PoolUse(pool, *use, self._pools[pool].state) for pool, use in sorted(uses.items())
            ),
            conntrack,
            self._table.state if conntrack else State.ROOMY,
        )
        self._pools = {
            pool: gauge for pool, gauge in self._pools.items() if gauge.state is not State.ROOMY
        }
        return turns

    def _losses(
        self, loads: Iterable[Load], conntrack: ConntrackStats | None, *, synced: bool
    ) -> Iterator[ConntrackLost]:
        """Yield a loss once, until most connections are tracked again.

        No loss is reported while IPVS has connections of a peer (*synced*), nor after the take-over
        from that peer.
        """
        if conntrack is None:
            return
        known = sum(load.established for load in loads)
        lost = known >= MIN_LOST and conntrack.entries < known * LOST_SHARE
        if lost and not self._lost and not synced:
            yield ConntrackLost(conntrack.entries, known)
        self._lost = lost

    def _uses(self, loads: Iterable[Load]) -> dict[str, tuple[int, Load]]:
        """Return connections and worst place by pool, including pools that have just emptied."""
        uses: dict[str, tuple[int, Load]] = {
            use.pool: (0, replace(use.worst, connections=0))
            for use in self.snapshot.pools
            if use.state is not State.ROOMY
        }
        for load in loads:
            connections, worst = uses.get(load.place.pool, (0, load))
            worst = max(worst, load, key=lambda load: (load.share, load.place))
            uses[load.place.pool] = connections + load.connections, worst
        return uses
