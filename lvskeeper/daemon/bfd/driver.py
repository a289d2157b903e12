"""The I/O layer of the BFD sessions: feeds them packets, applies their effects, runs one timer.

With few sessions each packet wakes the process. A wake-up costs as much as ten packets, so with
many sessions the process polls packets and timers in fixed rounds instead.
"""

import asyncio
import random
from collections.abc import Callable, Iterable, Sequence
from math import inf
from typing import Final, final

from lvskeeper.core.bfd.effects import Changed, Closed, Effect, Send
from lvskeeper.core.bfd.node import Node
from lvskeeper.core.bfd.packet import Diagnostic, State
from lvskeeper.core.bfd.session import Session
from lvskeeper.core.bfd.spec import SessionSpec
from lvskeeper.daemon.bfd.vrrp_sessions import VrrpSessionTable, session_name
from lvskeeper.daemon.ipc.bfd import (
    MasterChanged,
    MasterWatch,
    Overdue,
    SessionChanged,
    SessionStatus,
    VrrpSessions,
)
from lvskeeper.daemon.runtime.event_queue import EventQueue
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.network.bfd_socket import Receiver, Sender
from lvskeeper.observe.events import bfd as events
from lvskeeper.observe.logs.render import Emit
from lvskeeper.units import format_address, format_duration

FIRST_RESULT_TIMEOUT: Final = 5.0
"""Seconds until a new session that does not come up counts as down."""
NEIGHBOUR_TIMEOUT: Final = 60.0
"""Seconds without a packet after which a neighbour that watched this machine is forgotten."""
STALL_DELAY: Final = 0.005
"""Seconds. A longer delay of this process may be a stall of the machine."""
LATE_REPORT_INTERVAL: Final = 60.0
"""Seconds between two reports that this process runs late."""
ROUNDS: Final = 10
"""Polling rounds of a busy process per shortest session interval."""
WORTH: Final = 1
"""Packets per round below which waking up for each packet is cheaper than polling."""

type SocketKey = tuple[int, bool, int]
"""Family, whether there may be several hops, and the index of a VRF or 0."""


@final
class BfdDriver:
    """Runs all sessions; *report* gets each change that matters to other roles."""

    def __init__(
        self, emit: Emit, report: Callable[[SessionChanged | MasterChanged], None]
    ) -> None:
        self._loop: Final = asyncio.get_running_loop()
        self._report: Final = report
        self.events: Final = EventQueue(self._loop, emit)
        self.vrrp: Final = VrrpSessionTable()
        self.node: Final = Node(random.random, self.vrrp.accept)
        self._configured: dict[str, SessionSpec] = {}
        self._statuses: dict[str, SessionChanged] = {}
        """The last reported status of each configured session."""
        self._receivers: dict[SocketKey, Receiver] = {}
        self._failed: set[SocketKey] = set()
        self._senders: dict[int, Sender] = {}
        self._unsent: set[int] = set()
        """Sessions whose last packet could not be sent."""
        self._round = 0.0
        """Seconds between two rounds; 0 if each packet wakes the process."""
        self._timer: asyncio.TimerHandle | None = None
        self._due = inf
        self._late = 0.0
        """The longest delay since the last report."""
        self._late_reported = -inf
        self._ended: Final = asyncio.Event()
        """Set when no session is left, not even a closing one."""

    # -- settings

    def configure(self, specs: Iterable[SessionSpec]) -> None:
        """Run the sessions *specs* besides those for VRRP; unchanged ones stay up."""
        self._configured = {spec.name: spec for spec in specs}
        self._replace()
        # A session to another address has no status yet, even if its name is the same.
        self._statuses = {
            name: status
            for name, status in self._statuses.items()
            if name in self._configured and status.since >= self.node.sessions[name].created
        }

    def request(self, sessions: VrrpSessions) -> None:
        """Replace the sessions for VRRP with *sessions*."""
        self.vrrp.requested = sessions
        self._replace()
        for watch in sessions.watches:
            session = self._watching(watch)
            if session is not None and session.state is State.UP:
                self._report(_master_changed(watch, session))

    def report_all(self) -> None:
        """Report the status of all sessions again, for a new process."""
        for status in self._statuses.values():
            self._report(status)
        for watch in self.vrrp.requested.watches:
            session = self._watching(watch)
            if session is not None and (session.flaps or session.state is State.UP):
                self._report(_master_changed(watch, session))

    def drop_vrrp(self) -> None:
        """Drop the VRRP sessions silently, so that the neighbours see this router as failed."""
        self.vrrp.requested = VrrpSessions()
        kept = {spec.name for spec in self._specs()}
        for name in self.node.sessions.keys() - kept:
            self._close(self.node.drop(name))

    async def stop(self) -> None:
        """End all sessions, and wait until the neighbours know."""
        self._configured, self.vrrp.requested = {}, VrrpSessions()
        self._ended.clear()
        self._replace()
        if self.node.by_key:
            await self._ended.wait()
        self.close()

    def close(self) -> None:
        """Close all sockets, stop the timer, and log all waiting events."""
        if self._timer is not None:
            self._timer.cancel()
        for key in list(self._receivers):
            self._close_receiver(key)
        for sender in self._senders.values():
            sender.close()
        self._senders.clear()
        self.events.flush()

    def _specs(self) -> list[SessionSpec]:
        near = {spec.neighbour for spec in self._configured.values() if not spec.multihop}
        return [*self._configured.values(), *self.vrrp.specs(near)]

    def _replace(self) -> None:
        specs = self._specs()
        self._open_receivers({(_family(spec), spec.multihop, 0) for spec in specs})
        self.node.replace(specs, self._loop.time())
        self._turn()

    def _open_receivers(self, wanted: set[SocketKey]) -> None:
        requested = self.vrrp.requested
        families = {_family_of(master.source) for master in requested.masters}
        wanted |= {(family, False, vrf) for family in families for vrf in (0, *requested.vrfs)}
        if self.node.by_key:
            wanted |= self._receivers.keys()  # closing sessions still wait for an answer
        self._failed &= wanted
        for key in self._receivers.keys() - wanted:
            self._close_receiver(key)
        for key in sorted(wanted - self._receivers.keys()):
            family, multihop, vrf = key
            try:
                if vrf and (outside := self._receivers.get((family, multihop, 0))):
                    outside.share_port()
                self._receivers[key] = Receiver(family, multihop=multihop, vrf=vrf)
            except OperatorError as error:
                if key not in self._failed:
                    self.events.emit(events.BfdSocketFailed(error.message, error.hint))
                self._failed.add(key)
                continue
            self._failed.discard(key)
            if not self._round:
                self._loop.add_reader(self._receivers[key], self._turn)

    def _close_receiver(self, key: SocketKey) -> None:
        receiver = self._receivers.pop(key)
        self._loop.remove_reader(receiver)
        receiver.close()

    def log_states(self) -> None:
        """Log the state of every session."""
        now = self._loop.time()
        for name, session in self.node.sessions.items():
            self.events.emit(
                events.BfdReport(
                    name,
                    format_address(session.spec.neighbour),
                    session.state.name,
                    format_duration(now - session.since),
                    session.reason,
                    session.flaps,
                    session.received,
                )
            )

    def purpose(self, session: Session) -> str:
        """Return why *session* exists."""
        if session.spec.name in self._configured:
            return "configured"
        watched = any(
            session.spec.name == session_name(watch.interface, watch.master)
            for watch in self.vrrp.requested.watches
        )
        return "watches master" if watched else "watched by backup"

    def overdue(self) -> Overdue:
        """Return the configured sessions that have missed a packet."""
        now = self._loop.time()
        sessions = self.node.sessions
        times = {name: sessions[name].expected_failure(now) for name in self._configured}
        return Overdue({name: down_at for name, down_at in times.items() if down_at is not None})

    def invalid(self) -> int:
        """Return how many received packets were invalid."""
        return sum(receiver.invalid for receiver in self._receivers.values())

    # -- periodic work

    def upkeep(self) -> None:
        """Retry what failed, and report sessions that do not come up; call this every second."""
        now = self._loop.time()
        for name in self._configured.keys() - self._statuses.keys():
            session = self.node.sessions[name]
            if now - session.created > FIRST_RESULT_TIMEOUT:
                self._report_configured(session, SessionStatus.DOWN)
        forgotten = [
            name
            for name, session in self.node.sessions.items()
            if now - max(session.last_received, session.created) > NEIGHBOUR_TIMEOUT
            and self.vrrp.forget(name)
        ]
        self._unsent -= {key for key, sender in self._senders.items() if not sender.dropped}
        if forgotten or self._failed:
            self._replace()
        if now >= self._late_reported + LATE_REPORT_INTERVAL:
            shortest = min((session.interval for session in self.node.by_key.values()), default=inf)
            if self._late > shortest:
                self.events.emit(events.BfdLate(format_duration(self._late)))
                self._late_reported = now
            self._late = 0.0
        self._choose_rounds()

    def _choose_rounds(self) -> None:
        """Decide whether each packet wakes the process."""
        intervals = [
            session.interval for session in self.node.by_key.values() if session.interval < inf
        ]
        length = min(intervals, default=inf) / ROUNDS
        packets = 2 * length * sum(1 / interval for interval in intervals)
        chosen = length if intervals and packets >= WORTH else 0.0
        if bool(chosen) != bool(self._round):
            for receiver in self._receivers.values():
                if chosen:
                    self._loop.remove_reader(receiver)
                else:
                    self._loop.add_reader(receiver, self._turn)
        self._round = chosen
        self._arm(self._loop.time())

    # -- turns of the loop

    def _turn(self) -> None:
        """Process what has arrived, then the timers: a packet may wait behind a late timer."""
        now = self._loop.time()
        late = now - self._due
        receive = self.node.receive
        for receiver in self._receivers.values():
            for received in receiver.drain():
                if effects := receive(received, now):
                    self._apply(effects, now)
        if late > STALL_DELAY:
            self.node.note_stall(late, now)
            self._late = max(self._late, late)
        if effects := self.node.on_timer(now):
            self._apply(effects, now)
        self._arm(now)

    def _arm(self, now: float) -> None:
        """Set the timer; an earlier timer is kept, and re-armed when it fires."""
        due = now + self._round if self._round else self.node.wake_at()
        if self._timer is not None:
            if due >= self._due:
                return
            self._timer.cancel()
            self._timer = None
        self._due = due
        if due < inf:
            self._timer = self._loop.call_at(due, self._on_timer)

    def _on_timer(self) -> None:
        self._timer = None
        self._turn()

    # -- effects

    def _apply(self, effects: Sequence[Effect], now: float) -> None:
        senders = self._senders
        for effect in effects:
            if isinstance(effect, Send):
                sender = senders.get(effect.key) or self._open(effect.key)
                if sender is not None:
                    try:
                        sender.send(effect.data)
                    except OperatorError as error:
                        self._on_unsent(effect.key, error)
            elif isinstance(effect, Closed):
                self._close(effect.key)
                if not self.node.by_key:
                    self._ended.set()
            else:
                self._on_change(effect, now)

    def _open(self, key: int) -> Sender | None:
        try:
            sender = self._senders[key] = Sender(self.node.by_key[key].spec)
        except OperatorError as error:
            self._on_unsent(key, error)
            return None
        return sender

    def _on_unsent(self, key: int, error: OperatorError) -> None:
        """Log the first failure of a session, and replace a socket that may be out of date.

        If the packet was only dropped, the source port must not change (RFC 5881, 4): while the
        conntrack table is full, lvskeeper creates an entry for that very port.
        """
        if key not in self._unsent:
            name = self.node.by_key[key].spec.name
            self.events.emit(events.BfdSendFailed(name, error.message, error.hint))
        if key in self._senders and not self._senders[key].dropped:
            self._close(key)
        self._unsent.add(key)

    def _close(self, key: int) -> None:
        self._unsent.discard(key)
        if (sender := self._senders.pop(key, None)) is not None:
            sender.close()

    def _on_change(self, change: Changed, now: float) -> None:
        session = self.node.by_key[change.key]
        spec = session.spec
        if State.UP not in {change.old, change.new}:
            return
        if spec.name in self._configured:
            self._report_configured(session, _status(session))
        for watch in self.vrrp.requested.watches:
            if self._watching(watch) is session:
                self._report(_master_changed(watch, session))
        neighbour = format_address(spec.neighbour)
        if change.new is State.UP:
            self.events.emit(events.BfdSessionUp(spec.name, neighbour))
        else:
            lasted = format_duration(now - session.up_since)
            self.events.emit(events.BfdSessionDown(spec.name, neighbour, change.reason, lasted))

    def _report_configured(self, session: Session, status: SessionStatus) -> None:
        name = session.spec.name
        change = SessionChanged(name, status, session.reason, session.since)
        self._statuses[name] = change
        self._report(change)

    def _watching(self, watch: MasterWatch) -> Session | None:
        """Return the session to a master; it may be a configured one."""
        sessions = self.node.sessions
        found = sessions.get(session_name(watch.interface, watch.master))
        if found is not None:
            return found
        for name, spec in self._configured.items():
            if spec.neighbour == watch.master and not spec.multihop:
                return sessions[name]
        return None


def _family_of(address: bytes) -> int:
    return 6 if len(address) == 16 else 4


def _family(spec: SessionSpec) -> int:
    return _family_of(spec.neighbour)


def _status(session: Session) -> SessionStatus:
    if session.state is State.UP:
        return SessionStatus.UP
    remote = session.remote
    ended = remote is not None and remote.state is State.ADMIN_DOWN
    return SessionStatus.ADMIN_DOWN if ended else SessionStatus.DOWN


def _master_changed(watch: MasterWatch, session: Session) -> MasterChanged:
    return MasterChanged(
        watch.interface,
        watch.master,
        _status(session),
        session.diagnostic is Diagnostic.EXPIRED,
        session.reason,
        session.since,
        session.detection or watch.multiplier * watch.interval,
    )
