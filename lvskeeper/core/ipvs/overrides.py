"""Operators' orders for real servers at runtime: drains, weights, disabled virtual servers.

An order ends when it is lifted, when it expires, or some time after its subject has left the
configuration. A drain sets weight 0 until the server's connections have ended or its deadline has
passed; then the server leaves the table. The module is pure: ``now`` is the monotonic clock of one
boot, so that orders survive a restart of the daemon. The daemon applies the result of
:meth:`Book.orders_of`.

Directors may share orders. For each subject the latest one holds, and the stamp of an ended one is
kept, so that a director that was away does not bring an older one back.

Only the time of day says how old an order from before a reboot is, and that clock may be wrong at
first. So such an order follows each step of the clock, and is restored if a wrong clock ended it
too early.
"""

from collections.abc import Iterable, Mapping
from collections.abc import Set as AbstractSet
from enum import Enum
from heapq import nlargest
from math import nextafter
from operator import itemgetter
from typing import Final, NamedTuple, final

from msgspec import Struct, field
from msgspec.structs import replace

from lvskeeper.core.ipvs.types import DestKey

ORPHAN_TIMEOUT: Final = 3600.0
"""Seconds that an order waits after its subject has left the configuration.

The subject may come back: after a roll-back, or after a deployment that removes the server from the
file during the work on it.
"""

EMPTY_POLLS: Final = 2
"""Consecutive polls that must find no connection: one may have been scheduled before weight 0."""

SILENCE_TIMEOUT: Final = 10.0
"""Seconds without a packet after which inactive entries of unknown state count as closed."""

HANDSHAKE_TIME: Final = 2.0
"""Seconds of a drain in which unfinished handshakes count; a client repeats its SYN after one."""

COUNTER_DELAY: Final = 2.0
"""Seconds by which the kernel's counters of packets are late."""

COPY_DELAY: Final = 8.0
"""Seconds of a drain after which a backup gets no more sync messages of the server's UDP flows."""

MAX_ORDERS: Final = 10_000
"""The limit for orders in force, and separately for ended orders."""
MIN_CLOCK_STEP: Final = 1.0
"""Seconds. Orders from before a reboot ignore smaller changes of the time of day."""


@final
class Kind(Enum):
    """Kind of an order; the value is the name of the command."""

    DRAIN = "drain"
    WEIGHT = "weight"
    DISABLE = "disable"
    """Drain all real servers of a virtual server; a sorry server takes over."""


@final
class Subject(NamedTuple):
    """The subject of an order: a real server of a virtual server, or the whole virtual server."""

    virtual: str
    server: DestKey | None = None

    def __str__(self) -> str:
        return f"{self.server} of {self.virtual}" if self.server else self.virtual


@final
class Stamp(NamedTuple):
    """When and where an order was given or lifted; the greater of two is the later one."""

    given: float = 0.0
    """Seconds since 1970, because directors compare it."""
    node: str = ""


@final
class Order(Struct, frozen=True):
    """An operator's order for one subject."""

    kind: Kind
    since: float
    weight: int = 0
    until: float | None = None
    """When it expires."""
    deadline: float | None = None
    """When a drain stops waiting for connections."""
    by: str = ""
    reason: str = ""
    gone: tuple[DestKey, ...] = ()
    """Servers whose drain has ended; they have left the table."""
    orphaned: float | None = None
    """Since when the configuration does not contain the subject."""
    stamp: Stamp = Stamp()
    boot: float | None = None
    """For an order from before a reboot: the Unix time at which its monotonic times are 0."""

    @property
    def drains(self) -> bool:
        """Whether it waits for connections to end."""
        return self.kind is not Kind.WEIGHT

    def after(self, old: Order | None) -> Order:
        """Return it as it follows *old*: a repetition keeps its age, its author and its reason."""
        if old is None or (old.kind, old.weight) != (self.kind, self.weight):
            return self
        new = replace(self, reason=self.reason or old.reason)
        is_same = (new.until, new.deadline, new.reason) == (old.until, old.deadline, old.reason)
        return old if is_same else new

    def has_expired(self, now: float) -> bool:
        """Return whether its own time is over."""
        return self.until is not None and now >= self.until

    def is_over(self, now: float) -> bool:
        """Return whether it has expired, or has been without its subject for too long."""
        abandoned = self.orphaned is not None and now >= self.orphaned + ORPHAN_TIMEOUT
        return abandoned or self.has_expired(now)

    def on_clock(self, boot: float) -> Order:
        """Return it with times on a monotonic clock that began at the time of day *boot*."""
        if self.boot is None or abs(shift := self.boot - boot) < MIN_CLOCK_STEP:
            return self
        until, deadline, orphaned = (
            None if moment is None else moment + shift
            for moment in (self.until, self.deadline, self.orphaned)
        )
        since = self.since + shift
        return replace(
            self, since=since, until=until, deadline=deadline, orphaned=orphaned, boot=boot
        )


@final
class Orders(Struct, frozen=True):
    """The orders for the servers of one virtual server."""

    weights: Mapping[DestKey, int] = field(default_factory=dict)
    gone: AbstractSet[DestKey] = frozenset()


NO_ORDERS: Final = Orders()


@final
class Left(Struct, frozen=True):
    """Connections of a draining server that the kernel still has."""

    connections: int
    """Those that may be open, also in one direction only."""
    templates: int = 0
    """Persistence templates, which bring clients back to the server."""
    complete: bool = True
    """If false, there may be more connections, and only a deadline ends the drain."""
    closed: int = 0
    """Further entries. The server stays in the table for them, so that late packets reach it."""
    handshakes: int = 0
    """How many of the further entries are unfinished handshakes, as after a port scan."""
    silence: float | None = None
    """Seconds since the last packet of the *connections* that are listed; ``None`` if unknown."""
    packets: int | None = None
    """Its packets so far, if the *connections* are too many to be listed."""
    are_inactive: bool = False
    """Whether all *connections* are inactive entries of TCP."""
    has_udp: bool = False


@final
class Service(Struct, frozen=True):
    """How the kernel handles the remaining connections of a drained server, per virtual server."""

    persistent: bool = False
    templates_hold: bool = False
    """``expire_quiescent_template`` is 0: a template also leads to a server with weight 0."""
    moves: bool = False
    """It is UDP, and the kernel forgets the flows of a server that leaves the table.

    They move to another server with their next packet. So there is no end to wait for.
    """
    sticks: bool = False
    """It is UDP, and the kernel keeps these flows.

    A flow stays with its server until it pauses for its timeout. If the server has left the table
    before, the flow's packets are dropped.
    """
    is_elsewhere: bool = False
    """Whether another director has the virtual address."""

    def note(self, left: Left | None) -> str:
        """Return what an operator should know about a drain with *left*; empty for nothing."""
        if self.persistent and self.templates_hold and (left is None or left.templates):
            return (
                "persistent clients return until they pause for the persistence timeout: "
                "net.ipv4.vs.expire_quiescent_template is 0"
            )
        if self.sticks and (left is None or left.connections):
            return (
                "UDP flows end only when they pause for their timeout; after the deadline their "
                "packets are dropped until then: net.ipv4.vs.expire_nodest_conn is 0. To move "
                "them, write `expire_nodest_conn 1` into `ipvs_sysctls` of `global_defs`"
            )
        if left is not None and left.has_udp and not self.moves:
            return (
                "UDP flows of this firewall mark end only when they pause for their timeout. To "
                "move them, add --deadline, and write `expire_nodest_conn 1` into `ipvs_sysctls`"
            )
        return ""


@final
class Ended(Struct, frozen=True):
    """An order has ended by itself."""

    subject: Subject
    order: Order
    expired: bool
    """Whether its time is over; otherwise its subject was missing for :data:`ORPHAN_TIMEOUT`."""


@final
class Drained(Struct, frozen=True):
    """The drain of a server has ended; it leaves the table."""

    virtual: str
    server: DestKey
    order: Order
    left: Left | None
    overdue: bool
    """Whether its deadline has passed, so that the remaining connections are cut."""


type Effect = Ended | Drained


class _Poll(NamedTuple):
    """The result of polling a draining server."""

    left: Left
    empty: int
    """Consecutive polls that found no connection."""
    changed_at: float
    """When the number of packets last changed."""
    taken: float
    silence: float | None
    """That of *left*, as far as the poll before confirms it: a listing can miss an entry."""


def _next_poll(last: _Poll | None, left: Left, service: Service, age: float, now: float) -> _Poll:
    """Return the poll that has found *left*, when the drain has lasted for *age* seconds."""
    changed_at = last.changed_at if last and last.left.packets == left.packets else now
    if left.packets is not None:
        if left.are_inactive and now - changed_at >= SILENCE_TIMEOUT:
            left = replace(left, connections=0, closed=left.connections)
        if left.silence is not None:
            quiet = max(0.0, now - changed_at - COUNTER_DELAY)
            left = replace(left, silence=min(left.silence, quiet))
    if left.handshakes and age < HANDSHAKE_TIME:
        left = replace(left, connections=left.connections + left.handshakes, silence=0.0)
    is_held = service.persistent and service.templates_hold and left.templates != 0
    empty = 0
    if left.complete and not left.connections and not is_held:
        empty = last.empty + 1 if last else 1
    silence = None
    if last and last.left.silence is not None and left.silence is not None and not is_held:
        silence = min(left.silence, last.left.silence + now - last.taken)
    return _Poll(left, empty, changed_at, now, silence)


@final
class Book:
    """All orders. The result of :meth:`orders_of` changes after calls that add or end orders."""

    def __init__(
        self,
        entries: Mapping[Subject, Order] | None = None,
        ended: Mapping[Subject, Stamp] | None = None,
        lapsed: Mapping[Subject, Order] | None = None,
    ) -> None:
        self._entries = dict(entries or {})
        self.ended = dict(ended or {})
        """The subjects whose last order was lifted or has expired."""
        self.lapsed = dict(lapsed or {})
        """Orders from before a reboot that have ended, kept in case the clock turns out wrong."""
        self._polls: dict[str, dict[DestKey, _Poll]] = {}
        """By virtual server, the last poll of each draining server."""

    @property
    def entries(self) -> Mapping[Subject, Order]:
        """The orders, for storage across restarts."""
        return self._entries

    def stamp_of(self, subject: Subject) -> Stamp:
        """Return the stamp of the last order for *subject*, or of its end."""
        order = self._entries.get(subject)
        return order.stamp if order else self.ended.get(subject, Stamp())

    def next_stamp(self, subject: Subject, now: Stamp) -> Stamp:
        """Return *now*, or a later stamp if a fast clock has put the known stamp ahead of it."""
        return Stamp(max(now.given, self.stamp_of(subject).given + 0.001), now.node)

    def forget_surplus(self) -> None:
        """Forget the oldest ended orders if there are too many."""
        self.ended = dict(nlargest(MAX_ORDERS, self.ended.items(), key=itemgetter(1)))
        self.lapsed = dict(list(self.lapsed.items())[-MAX_ORDERS:])

    def left(self, virtual: str, server: DestKey) -> Left | None:
        """Return what the last poll of a draining server found."""
        poll = self._polls.get(virtual, {}).get(server)
        return poll and poll.left

    def silence(self, virtual: str, server: DestKey) -> float | None:
        """Return for how long all clients of a draining server have been silent, if known."""
        poll = self._polls.get(virtual, {}).get(server)
        return poll and poll.silence

    def is_idle(self, virtual: str, server: DestKey) -> bool:
        """Return whether no client has an open connection to a draining server."""
        poll = self._polls.get(virtual, {}).get(server)
        return poll is not None and poll.empty >= EMPTY_POLLS

    def awaits_second_poll(self) -> bool:
        """Return whether a server becomes idle if the next poll finds no connection either."""
        return any(
            poll.empty == EMPTY_POLLS - 1 and self._drains_of(virtual, server)
            for virtual, polls in self._polls.items()
            for server, poll in polls.items()
        )

    def give(self, subject: Subject, order: Order) -> None:
        """Add *order* for *subject*, and replace any other.

        A server whose drain has ended stays out of the table with a new drain. Raises
        ``ValueError`` if there are too many orders.
        """
        before = self._entries.get(subject)
        if before is None and len(self._entries) >= MAX_ORDERS:
            raise ValueError(f"there are {MAX_ORDERS} orders already")
        if before is not None and before.drains and order.drains:
            order = replace(order, gone=before.gone)
        else:
            self._forget_polls(subject)
        self._entries[subject] = order
        self.ended.pop(subject, None)
        self.lapsed.pop(subject, None)

    def lift(self, subject: Subject, stamp: Stamp | None = None) -> Order | None:
        """Remove and return the order for *subject*; orders up to *stamp* cannot come back."""
        if stamp is not None:
            self.ended[subject] = stamp
            self.lapsed.pop(subject, None)
        order = self._entries.pop(subject, None)
        if order is not None:
            self._forget_polls(subject)
        return order

    def orders_of(self, virtual: str, servers: Iterable[DestKey]) -> Orders:
        """Return the orders for the *servers* of *virtual*.

        A disabled virtual server drains them all, whatever the orders for single servers.
        """
        if not self._entries:
            return NO_ORDERS
        whole = self._entries.get(Subject(virtual))
        weights: dict[DestKey, int] = {}
        gone: set[DestKey] = set()
        for server in servers:
            own = self._entries.get(Subject(virtual, server))
            if whole is not None or own is not None:
                weights[server] = 0 if whole is not None or own is None else own.weight
            if any(order and server in order.gone for order in (whole, own)):
                gone.add(server)
        return Orders(weights, gone) if weights else NO_ORDERS

    def draining(self, virtual: str, servers: Iterable[DestKey]) -> list[DestKey]:
        """Return the *servers* whose connections must end before they leave the table."""
        return [server for server in servers if self._drains_of(virtual, server)]

    def follow(self, known: Mapping[str, AbstractSet[DestKey]], now: float) -> list[Subject]:
        """Process which servers are configured; return subjects that have just left the file."""
        orphans = []
        for subject, order in self._entries.items():
            servers = known.get(subject.virtual)
            here = servers is not None and (subject.server is None or subject.server in servers)
            if here and order.orphaned is not None:
                self._entries[subject] = replace(order, orphaned=None)
            elif not here and order.orphaned is None:
                self._entries[subject] = replace(order, orphaned=now)
                orphans.append(subject)
        return orphans

    def follow_clock(self, boot: float, now: float) -> list[Subject]:
        """Adjust to the Unix time *boot* at which ``now`` was 0; return the restored subjects."""
        self._entries = {subject: order.on_clock(boot) for subject, order in self._entries.items()}
        self.lapsed = {subject: order.on_clock(boot) for subject, order in self.lapsed.items()}
        back = [subject for subject, order in self.lapsed.items() if not order.is_over(now)]
        for subject in back:
            self._entries[subject] = self.lapsed.pop(subject)
            self.ended.pop(subject, None)
        return back

    def on_time(self, now: float) -> list[Effect]:
        """Return the orders that have ended by now, and remove them."""
        ended: list[Effect] = []
        for subject, order in [*self._entries.items()]:
            if not order.is_over(now):
                continue
            expired, stamp = order.has_expired(now), order.stamp
            if order.boot is not None:
                # A slightly older stamp ends all earlier orders, but lets a peer with a correct
                # clock restore this order.
                stamp = Stamp(nextafter(stamp.given, 0.0), stamp.node)
            # Record no end for an orphaned order: another director may still have its subject, and
            # the order holds there.
            self.lift(subject, stamp if expired else None)
            if order.boot is not None:
                self.lapsed[subject] = order
            ended.append(Ended(subject, order, expired))
        return ended

    def on_left(
        self, virtual: str, service: Service, found: Mapping[DestKey, Left], now: float
    ) -> list[Effect]:
        """Process a poll of draining servers of *virtual*; return the drains that have ended.

        A server that is not in *found* is not in the table.
        """
        effects: list[Effect] = []
        for server, counted in found.items():
            drains = self._drains_of(virtual, server)
            if not drains:
                continue
            polls = self._polls.setdefault(virtual, {})
            age = now - min(order.since for _, order in drains)
            polls[server] = poll = _next_poll(polls.get(server), counted, service, age, now)
            deadlines = [order.deadline for _, order in drains if order.deadline is not None]
            overdue = bool(deadlines) and now >= min(deadlines)
            # A late message would give a backup a flow that no server's removal ends.
            moves = service.moves and (age >= COPY_DELAY or not service.is_elsewhere)
            has_no_entry = self.is_idle(virtual, server) and not poll.left.closed
            if moves or overdue or has_no_entry:
                cut = overdue and not poll.empty
                effects.append(Drained(virtual, server, drains[0][1], poll.left, cut))
                if moves:
                    polls[server] = poll._replace(left=Left(0))
                for subject, order in drains:
                    self._entries[subject] = replace(order, gone=(*order.gone, server))
        return effects

    def _drains_of(self, virtual: str, server: DestKey) -> list[tuple[Subject, Order]]:
        """Return the orders that drain *server*; none once its drain has ended."""
        subjects = (Subject(virtual), Subject(virtual, server))
        held = [
            (subject, self._entries[subject]) for subject in subjects if subject in self._entries
        ]
        drains = [(subject, order) for subject, order in held if order.drains]
        return [] if any(server in order.gone for _, order in drains) else drains

    def _forget_polls(self, subject: Subject) -> None:
        if subject.server is None:
            self._polls.pop(subject.virtual, None)
        else:
            self._polls.get(subject.virtual, {}).pop(subject.server, None)
