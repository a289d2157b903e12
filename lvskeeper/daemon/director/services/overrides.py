"""Executes operators' orders at runtime: finds the servers, saves the orders, tracks drains."""

import asyncio
import contextlib
import os
import time
from collections import deque
from collections.abc import Collection, Iterable
from math import inf
from pathlib import Path
from typing import Final, assert_never, final

from msgspec.structs import replace

from lvskeeper.core.ipvs.expiry import SINCE_LINUX
from lvskeeper.core.ipvs.overrides import (
    Book,
    Drained,
    Ended,
    Kind,
    Left,
    Order,
    Service,
    Stamp,
    Subject,
)
from lvskeeper.core.ipvs.types import DestKey, Protocol
from lvskeeper.daemon.director.base.desired_ipvs import server_key
from lvskeeper.daemon.director.services.drain_counts import DrainCounts
from lvskeeper.daemon.director.services.ipvs_table import IpvsTable
from lvskeeper.daemon.director.services.override_file import OverrideFile, boot_time
from lvskeeper.daemon.director.services.override_selection import (
    check,
    read_shared,
    select,
    select_ordered,
)
from lvskeeper.daemon.director.services.virtual_servers import VirtualServers, VirtualServerState
from lvskeeper.daemon.ipc.requests import Override, RequestError
from lvskeeper.daemon.runtime.time_slice import TimeSlice
from lvskeeper.daemon.specs.director import DirectorSpec, VirtualServerSpec
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.conntrack.client import ConntrackClient
from lvskeeper.kernel.ipvs.client import IpvsClient
from lvskeeper.kernel.system.release import is_at_least
from lvskeeper.kernel.system.sysctls import EXPIRE_NODEST, read_number
from lvskeeper.observe.events import operator as events
from lvskeeper.observe.events.catalogue import UpkeepFailed
from lvskeeper.observe.events.event import Event
from lvskeeper.observe.logs.render import Emit
from lvskeeper.observe.views.director import OrderView, OverridesView, OverrideView
from lvskeeper.observe.views.nodes import SharedOrder
from lvskeeper.units import escape_controls, format_count, format_duration

OVERRIDE_INTERVAL: Final = 1.0
"""Seconds between two polls for drains and expired orders."""

FINISH_TURN_TIMEOUT: Final = 2.0
"""Seconds per call for deleting the flows of drained servers, so that other orders stay on time."""

_TEMPLATES: Final = "net/ipv4/vs/expire_quiescent_template"


@final
class Overrides:
    """All orders of one director, and their progress."""

    def __init__(self, emit: Emit, run_dir: Path, state_dir: Path | None = None) -> None:
        self._emit = emit
        self._file = OverrideFile(run_dir, state_dir)
        self.book: Final = self._file.load()
        if (damage := self._file.damage) is not None:
            emit(UpkeepFailed(damage.message, damage.hint))
        # Save the orders again: an earlier version or a full disk may have left the copy in the
        # state directory incomplete.
        self._unsaved = bool(self.book.entries or self.book.ended)
        self._not_stored = ""
        self._until_reboot: Final = state_dir is None
        self._node = os.uname().nodename
        self.counts: Final = DrainCounts()
        self._drain_ends: dict[tuple[str, DestKey], float] = {}
        self._finished_drains: deque[tuple[VirtualServerSpec, Drained, float]] = deque()
        self._conntrack = ConntrackClient()
        self._may_move_flows = False
        self._to_move: dict[str, set[DestKey]] = {}

    def close(self) -> None:
        """Close the connection to conntrack, and restore what drains have changed."""
        self._conntrack.close()
        self.counts.close()

    def order(
        self,
        request: Override,
        virtual_servers: Collection[VirtualServerState],
        now: float,
        by: str,
    ) -> tuple[list[Subject], bool]:
        """Add or lift the order in *request*; return its subjects, and whether any has changed.

        The order is not yet in the kernel or in the files: call :meth:`save`. Raises
        :class:`RequestError` if a subject does not exist, or if no server would be left to serve.
        Nothing has changed then.
        """
        check(request)
        # A copy shows each refusal first.
        trial = Book(self.book.entries, self.book.ended, self.book.lapsed)
        subjects, reported = self._apply_request(trial, request, virtual_servers, now, by)
        if not request.dry_run:
            self._apply_request(self.book, request, virtual_servers, now, by)
            self._unsaved = True
            for event in reported:
                self._emit(event)
        return subjects, bool(reported)

    def _apply_request(
        self,
        book: Book,
        request: Override,
        virtual_servers: Collection[VirtualServerState],
        now: float,
        by: str,
    ) -> tuple[list[Subject], list[Event]]:
        """Add or lift the order in *request*; return its subjects and the events to report."""
        match request.action:
            case "drain" | "weight" | "disable":
                whole = request.action == "disable"
                subjects = select(request, virtual_servers)
                if not request.force and not whole:
                    self._refuse_emptiness(request, subjects, virtual_servers)
                kind = Kind(request.action)
                order = Order(
                    kind,
                    now,
                    request.weight if kind is Kind.WEIGHT else 0,
                    None if request.for_seconds is None else now + request.for_seconds,
                    None if request.deadline_seconds is None else now + request.deadline_seconds,
                    by,
                    escape_controls(request.reason),
                )
                return subjects, self._give(book, subjects, order)
            case "undrain" | "enable":
                subjects = select_ordered(request, virtual_servers, book.entries)
                why = f"lifted by {by}" if by else "lifted"
                lifted = [
                    (subject, book.lift(subject, self._stamp(subject))) for subject in subjects
                ]
                return subjects, [_ended(of, held, why) for of, held in lifted if held]
            case _:
                assert_never(request.action)

    def _stamp(self, subject: Subject) -> Stamp:
        return self.book.next_stamp(subject, Stamp(time.time(), self._node))

    async def shared(
        self, virtual_servers: Iterable[VirtualServerState], now: float
    ) -> tuple[SharedOrder, ...]:
        """Return the orders for the other nodes, without those whose subject is not configured."""
        ended = [
            SharedOrder(*_names(subject), *stamp) for subject, stamp in self.book.ended.items()
        ]
        orders = {_names(subject): order for subject, order in self.book.entries.items()}
        held = [
            SharedOrder(*words, *order.stamp, replace(view.override, by=order.by))
            for view in (await self.view(None, virtual_servers, now)).orders
            if (order := orders.get(words := (view.virtual_server, view.real_server)))
            and not view.orphaned
        ]
        return (*held, *ended)

    def adopt(self, orders: Iterable[SharedOrder], now: float) -> set[str]:
        """Adopt the *orders* of other nodes that are newer than the known ones.

        Returns the names of the virtual servers that change; :meth:`save` stores them.
        """
        changed = set()
        for shared in orders:
            if (found := read_shared(shared, now)) is None:
                continue
            subject, stamp, order = found
            if stamp <= self.book.stamp_of(subject):
                continue
            self._unsaved = True
            if order is not None:
                with contextlib.suppress(ValueError):  # too many orders; `status` shows it
                    self.book.give(subject, order)
                    self._emit(self._given(subject, order, now))
            elif (held := self.book.lift(subject, stamp)) is not None:
                self._emit(_ended(subject, held, f"it has ended on {stamp.node}"))
            changed.add(subject.virtual)
        return changed

    def follow(self, spec: DirectorSpec, now: float) -> None:
        """Match the orders against *spec*, which now applies; :meth:`save` stores the result."""
        is_configured = any(name == "expire_nodest_conn" for name, _ in spec.sysctls)
        may_set = spec.manage_sysctls and not is_configured
        self._may_move_flows = may_set and is_at_least(SINCE_LINUX)
        self._drain_ends = {
            (virtual, server): end
            for (virtual, server), end in self._drain_ends.items()
            if Subject(virtual, server) in self.book.entries
            or Subject(virtual) in self.book.entries
        }
        if not self.book.entries:
            return
        known = {
            virtual.name: {server_key(server) for server in virtual.real_servers}
            for virtual in spec.virtual_servers
        }
        waiting = [it for it, order in self.book.entries.items() if order.orphaned is not None]
        for subject in self.book.follow(known, now):
            order = self.book.entries[subject]
            self._emit(events.OverrideOrphaned(*_names(subject), order.kind.value))
        for subject in waiting:
            if (order := self.book.entries[subject]).orphaned is None:
                age = format_duration(now - order.since)
                self._emit(
                    events.OverrideResumed(*_names(subject), order.kind.value, order.by, age)
                )
        self._unsaved = True

    async def poll(
        self, virtual_servers: Iterable[VirtualServerState], client: IpvsClient, now: float
    ) -> set[str]:
        """Poll drains and expired orders; return the names of the virtual servers that change.

        The changes take effect even if :meth:`save` cannot store them. Call :meth:`finish_drains`
        next, for the drains that have ended.
        """
        if not (self.book.entries or self.book.lapsed):
            return set()
        changed = set()
        for subject in self.book.follow_clock(boot_time(), now):
            changed.add(subject.virtual)
            self._emit(self._given(subject, self.book.entries[subject], now))
        for effect in self.book.on_time(now):
            assert isinstance(effect, Ended)
            changed.add(effect.subject.virtual)
            why = "it expired" if effect.expired else "its subject is no longer configured"
            self._emit(_ended(effect.subject, effect.order, why))
        time_slice = TimeSlice()
        kernel = _Kernel()
        for virtual in list(virtual_servers):
            servers = virtual.spec.real_servers
            draining = self.book.draining(virtual.spec.name, map(server_key, servers))
            if draining:
                found = self.counts.left(virtual.spec, draining, client)
                service = self._service_of(virtual.spec, kernel)
                for effect in self.book.on_left(virtual.spec.name, service, found, now):
                    assert isinstance(effect, Drained)
                    changed.add(virtual.spec.name)
                    self._finished_drains.append((virtual.spec, effect, now))
                    if service.moves and not kernel.nodest:
                        self._to_move.setdefault(virtual.spec.name, set()).add(effect.server)
                await time_slice.yield_if_used()
        self._unsaved = self._unsaved or bool(changed)
        return changed

    async def move_flows(self, virtual_servers: VirtualServers, table: IpvsTable) -> None:
        """Remove drained servers with their UDP flows. Raises :class:`OperatorError`.

        Call it before *table* applies that change itself, or IPVS drops their packets meanwhile.
        """
        leaving, self._to_move = self._to_move, {}
        drained = {
            (key, real.key_in(key))
            for virtual in filter(None, map(virtual_servers.get, leaving))
            for real in virtual.spec.real_servers
            if server_key(real) in leaving[virtual.spec.name]
            for key in virtual.spec.keys
        }
        if drained:
            await table.expire(drained, await virtual_servers.idle(leaving))

    async def finish_drains(self) -> None:
        """Delete the flows of drained servers, and report the end of each drain.

        Call it after the servers have left the table. With many connections it takes seconds per
        service, and no reload may wait for that. After :data:`FINISH_TURN_TIMEOUT` the rest
        waits for the next call.
        """
        began = time.monotonic()
        while self._finished_drains and time.monotonic() - began < FINISH_TURN_TIMEOUT:
            await self._drained(*self._finished_drains.popleft())

    async def save(self) -> None:
        """Write the orders if they have changed. Raises :class:`OperatorError`."""
        if self._unsaved:
            self.book.forget_surplus()
            try:
                self._file.save(self.book)
            except OperatorError as error:
                self._not_stored = error.message
                raise
            self._unsaved, self._not_stored = False, ""

    async def view(
        self,
        subjects: Iterable[Subject] | None,
        virtual_servers: Iterable[VirtualServerState],
        now: float,
    ) -> OverridesView:
        """Return the orders for *subjects*, or all orders."""
        specs = {virtual.spec.name: virtual.spec for virtual in virtual_servers}
        kernel = _Kernel()
        chosen = [*(self.book.entries if subjects is None else subjects)]
        found = []
        time_slice = TimeSlice()
        for subject in chosen:
            if (order := self.book.entries.get(subject)) is not None:
                view = self._view(subject, order, specs.get(subject.virtual), now, kernel)
                found.append(OrderView(*_names(subject), view, order.orphaned is not None))
            await time_slice.yield_if_used()
        return OverridesView(
            now,
            tuple(found),
            subjects=() if subjects is None else tuple(map(_names, chosen)),
            not_stored=self._not_stored,
            until_reboot=self._until_reboot,
        )

    def view_of(self, virtual: VirtualServerSpec, now: float) -> OverrideView | None:
        """Return the order for *virtual* as a whole."""
        order = self.book.entries.get(Subject(virtual.name))
        return order and self._view(Subject(virtual.name), order, virtual, now)

    def view_server(
        self, virtual: VirtualServerSpec, server: DestKey, now: float
    ) -> OverrideView | None:
        """Return the order for one *server* of *virtual*."""
        if not self.book.entries:
            return None  # the usual case, for each of thousands of servers
        for subject in (Subject(virtual.name), Subject(virtual.name, server)):
            order = self.book.entries.get(subject)
            if order is not None:
                return self._view(Subject(virtual.name, server), order, virtual, now)
        return None

    def _view(
        self,
        subject: Subject,
        order: Order,
        virtual: VirtualServerSpec | None,
        now: float,
        kernel: _Kernel | None = None,
    ) -> OverrideView:
        servers = [subject.server] if subject.server else []
        if virtual is not None and not servers:
            servers = [server_key(server) for server in virtual.real_servers]
        # A server may be drained on its own and with its virtual server; it leaves the table once.
        gone = self.book.orders_of(subject.virtual, servers).gone
        # Just after a start the servers of a virtual server are not known yet.
        unknown = virtual is None and not servers and order.orphaned is None
        busy = [
            key for key in servers if not (key in gone or self.book.is_idle(subject.virtual, key))
        ]
        waits = order.drains and (unknown or bool(busy))
        polls = [self.book.left(subject.virtual, server) for server in servers]
        seen = [left for left in polls if left is not None]
        left = Left(
            sum(part.connections for part in seen),
            sum(part.templates for part in seen),
            has_udp=any(part.has_udp for part in seen),
        )
        ends = [self._drain_ends.get((subject.virtual, server), -inf) for server in servers]
        state, note = "set", ""
        if order.drains:
            state = "draining" if waits else "drained"
        if virtual and waits:
            note = self._service_of(virtual, kernel or _Kernel()).note(left if seen else None)
        return OverrideView(
            order.kind.value,
            state,
            order.weight,
            max(0.0, now - order.since),  # the time of day may not be set yet
            None if order.until is None else max(0.0, order.until - now),
            None if order.deadline is None or not waits else max(0.0, order.deadline - now),
            left.connections if seen else None,
            left.templates if seen else None,
            note,
            self._author(order),
            order.reason,
            now - max(ends) if ends and min(ends) >= order.since else None,
            subject.virtual in self.counts.elsewhere,
            self._silence(subject.virtual, busy) if waits and left.connections else None,
        )

    def _silence(self, virtual: str, servers: Iterable[DestKey]) -> float | None:
        found = [self.book.silence(virtual, server) for server in servers]
        known = [silence for silence in found if silence is not None]
        if not known or len(known) < len(found):
            return None
        least = min(known)
        if least == inf:  # no connection is listed
            return None
        return round(least, 1)

    def _service_of(self, virtual: VirtualServerSpec, kernel: _Kernel) -> Service:
        """Return how *kernel* handles the remaining connections of drained servers of *virtual*."""
        of_udp = all(key.protocol is Protocol.UDP for key in virtual.keys)
        nodest = kernel.nodest if of_udp else None
        # A firewall mark may have TCP connections too.
        may_move = self._may_move_flows and not any(key.fwmark for key in virtual.keys)
        return Service(
            persistent=virtual.persistence > 0,
            templates_hold=kernel.templates == 0,
            moves=nodest == 1 or (nodest == 0 and may_move),
            sticks=nodest == 0 and not may_move,
            is_elsewhere=virtual.name in self.counts.elsewhere,
        )

    def _author(self, order: Order) -> str:
        node = order.stamp.node
        return order.by if node == self._node else f"{order.by or 'an unknown user'} on {node}"

    def _give(self, book: Book, subjects: list[Subject], order: Order) -> list[Event]:
        """Add *order* for *subjects*; return the events to report."""
        reported = []
        for subject in subjects:
            new = order.after(old := book.entries.get(subject))
            # A repetition gets a new stamp too, because a peer may have lifted the order unnoticed.
            stamped = replace(new, stamp=self._stamp(subject))
            try:
                book.give(subject, stamped)
            except ValueError as error:
                raise RequestError("refused", str(error), "Lift some orders first.") from None
            if new is not old:
                reported.append(self._given(subject, stamped, order.since))
        return reported

    def _given(self, subject: Subject, order: Order, now: float) -> Event:
        lasts, deadline = (
            "" if end is None else format_duration(round(end - now, 6))
            for end in (order.until, order.deadline)
        )
        kind, by = order.kind.value, self._author(order)
        return events.OverrideGiven(
            *_names(subject), kind, order.weight, lasts, deadline, by, order.reason
        )

    def _refuse_emptiness(
        self,
        request: Override,
        subjects: Iterable[Subject],
        virtual_servers: Iterable[VirtualServerState],
    ) -> None:
        """Refuse an order after which no server accepts new connections, or the quorum is lost.

        If the quorum is lost, the other servers also stop: a sorry server replaces them, or the
        address is removed. Raises :class:`RequestError`.
        """
        weight = request.weight if request.action == "weight" else 0
        by_name: dict[str, dict[DestKey, int]] = {}
        for subject in subjects:
            if subject.server is not None:
                by_name.setdefault(subject.virtual, {})[subject.server] = weight
        for virtual in virtual_servers:
            new_weights = by_name.get(virtual.spec.name)
            if new_weights is None:
                continue
            pool, spec = virtual.pool, virtual.spec
            now = {
                key: server.weight
                for key, server in pool.servers.items()
                if server.up and server.weight and server.backup is pool.backups_serve
            }
            then = {
                key: new_weight for key in now if (new_weight := new_weights.get(key, now[key]))
            }
            if not now:
                continue
            if not then and spec.sorry_server is None:
                what = "have no server left for new connections"
            elif (
                then
                and (spec.sorry_server or spec.vip_device)
                and sum(then.values()) < pool.lose_below
                and pool.has_quorum
            ):
                others = format_count(len(then), "server")
                what = f"lose its quorum, and with it {others} in service"
            else:
                continue
            raise RequestError(
                "refused", f"{spec.name} would {what}", "Use --force to do it anyway."
            )

    async def _drained(self, virtual: VirtualServerSpec, effect: Drained, now: float) -> None:
        self._drain_ends[virtual.name, effect.server] = now
        flows = 0
        udp = [key for key in virtual.keys if key.protocol is Protocol.UDP]
        for key in udp:
            port = effect.server.port or key.port
            server = DestKey(effect.server.address, port)
            try:
                flows += await asyncio.to_thread(
                    self._conntrack.forget, Protocol.UDP, DestKey(key.address, key.port), server
                )
            except OperatorError:
                break  # without conntrack there are no flows to delete
        why = "no connection is left"
        if self._service_of(virtual, _Kernel()).moves:
            why = "UDP flows move to other servers with their next packet"
        if effect.overdue:
            why = "the deadline has passed"
        self._emit(
            events.DrainEnded(
                virtual.name,
                str(effect.server),
                why,
                effect.left.connections if effect.left else 0,
                flows,
                format_duration(max(0.0, now - effect.order.since)),
            )
        )


@final
class _Kernel:
    """The settings that affect drains, read once for many servers."""

    def __init__(self) -> None:
        self.templates = read_number(_TEMPLATES)
        self.nodest = read_number(EXPIRE_NODEST)


def _ended(subject: Subject, order: Order, why: str) -> Event:
    return events.OverrideEnded(*_names(subject), order.kind.value, why)


def _names(subject: Subject) -> tuple[str, str]:
    return subject.virtual, str(subject.server) if subject.server else ""
