"""The probe engine: one epoll object for the sockets of all probes, and their timeouts.

The event loop watches the epoll object as a single file. So all replies between two turns of the
loop cost one wake-up, and no probe needs a task or a timer. While replies arrive in quick
succession, the loop waits a little to collect more of them. Timeouts are grouped by length. Equal
ones expire in the order of their creation, so each costs only two dictionary operations.

Nearby servers reply while the engine is still handling the other probes of a turn. So in the next
turn it polls all new sockets together, and adds only the sockets that are not ready to epoll.
"""

import asyncio
import select
from abc import ABC, abstractmethod
from collections.abc import Callable, Hashable
from errno import ETIMEDOUT
from math import inf
from socket import SocketType
from time import monotonic
from typing import Any, Final, final

from lvskeeper.core.health.causes import Cause
from lvskeeper.core.health.spec import Phase, ProbeResult, TcpOffer
from lvskeeper.probes.closing import ClosingSockets
from lvskeeper.probes.errors import ProbeError, describe_os_error, os_error_phase, timeout_detail

MAX_EVENTS: Final = 64
"""The limit of sockets handled in one turn of the event loop; the next turn handles the rest."""
MAX_BEGINS: Final = 64
"""The limit of probes that begin in one turn."""

BURST_INTERVAL: Final = 0.001
"""Seconds. If the next socket is ready this soon after the last, expect more."""
BATCH_DELAY: Final = 0.002
"""Seconds to collect ready sockets during a burst, instead of waking the loop for each."""

STALL_DELAY: Final = 0.1
"""Seconds. If a timer fires later than this, lvskeeper was stalled, and the server may be fine."""
MAX_GRANTS: Final = 8
"""How often a timeout is extended because data arrived that lvskeeper had no time to read."""

READ: Final = select.EPOLLIN
WRITE: Final = select.EPOLLOUT
FAILED: Final = select.EPOLLERR | select.EPOLLHUP


class Flow(ABC):
    """One running probe. The engine wakes it until it has a result, and reports that once.

    An exception in a subclass ends it: :class:`ProbeError`, or ``OSError`` with the phase in
    :attr:`phase`. Any other exception is a bug, and results in ``Phase.INTERNAL``.
    """

    __slots__ = (
        "_engine",
        "_sock",
        "_started",
        "about",
        "distrust",
        "doing",
        "expires",
        "granted",
        "in_epoll",
        "key",
        "limit",
        "mask",
        "number",
        "offer",
        "peers",
        "phase",
        "remark",
        "result",
        "round_trip",
    )  # fmt: skip

    _started: float
    limit: float
    """Seconds. The timeout of this action; set by the engine."""
    granted: int
    """How often the timeout was extended because lvskeeper was late; set by the engine."""
    mask: int
    """What the socket must be ready for."""

    def __init__(self, engine: Engine, key: Hashable) -> None:
        self._engine = engine
        self.key: Any = key
        """The caller's identifier of the probe."""
        self._sock: SocketType | None = None
        self.number = -1
        """The socket's descriptor, while the engine watches it; otherwise -1."""
        self.in_epoll = False
        """Whether epoll watches the socket; set by the engine."""
        self.phase = Phase.CONNECT
        """The phase that a failure now belongs to."""
        self.about = ""
        """Prefix of the failure text."""
        self.doing = "connecting"
        """The current action in words, for the report of a timeout."""
        self.peers: dict[Flow, float] | None = None
        """The probes with the same timeout, this one included; set by the engine."""
        self.offer: TcpOffer | None = None
        self.expires: float | None = None
        self.distrust = ""
        self.remark = ""
        """A defect of an answer that still passes the check."""
        self.round_trip: float | None = None
        self.result: ProbeResult | None = None
        """The result, once it has ended."""

    def begin(self) -> None:
        """Start; an immediate end is reported in the next turn of the event loop."""
        self._started = monotonic()
        try:
            self._begin()
        except Exception as error:  # noqa: BLE001 - a bug in one probe must not stop the others
            self.fail(error)

    def expire(self) -> None:
        """Handle the timeout."""
        self.end(
            Phase.TIMEOUT,
            timeout_detail(self.doing, self.limit),
            ETIMEDOUT if self.is_unanswered else 0,
        )

    @property
    def is_unanswered(self) -> bool:
        """Whether there is no evidence that its first packet has left this machine."""
        return self.phase is Phase.CONNECT

    def ready_for(self) -> int:
        """Return what the socket is ready for right now."""
        if self._sock is None:
            return 0
        poll = select.poll()
        poll.register(self.number, self.mask)
        return sum(mask for _, mask in poll.poll(0))

    def drop(self) -> None:
        """Release everything without a report."""
        self._release()
        self.result = self.result or ProbeResult(Phase.INTERNAL, "dropped")

    def end(
        self, phase: Phase, detail: str = "", errno: int = 0, cause: Cause | None = None
    ) -> None:
        """End with a result, and have it reported."""
        if self.result is None:
            self._release()
            elapsed = monotonic() - self._started
            if phase is not Phase.DONE and self.about:
                detail = f"{self.about}: {detail}"
            self.result = ProbeResult(
                phase,
                detail,
                elapsed,
                self.offer,
                None,
                None,
                self.expires,
                self.remark,
                None,
                errno,
                False,
                self.round_trip,
                "",
                cause,
                self.distrust,
            )
            self._engine.ended(self)

    def fail(self, error: Exception) -> None:
        """End with the result that *error* means."""
        match error:
            case ProbeError():
                self.end(error.phase, error.detail, error.errno, self._cause_of(error))
            case OSError():
                self.end(
                    os_error_phase(error, self.phase),
                    describe_os_error(error),
                    error.errno or 0,
                    self._cause_of(error),
                )
            case _:
                self.end(Phase.INTERNAL, f"{type(error).__name__}: {error}")

    def _cause_of(self, error: ProbeError | OSError) -> Cause | None:
        """Return what *error* means at this step of the probe."""
        if isinstance(error, ConnectionRefusedError):
            return Cause.TCP_REFUSED if self.phase is Phase.CONNECT else Cause.UDP_REFUSED
        return error.cause if isinstance(error, ProbeError) else None

    def _release(self) -> None:
        """Release the timeout and the socket."""
        self._clear_timeout()
        if self._sock is not None:
            self._close()

    def _clear_timeout(self) -> None:
        if self.peers is not None:
            self.peers.pop(self, None)
            self.peers = None

    def _watch(self, sock: SocketType, mask: int) -> None:
        """Wake this probe when *sock* is ready for *mask*."""
        self._sock = sock
        self.number = sock.fileno()
        self.mask = mask
        self._engine.watch(self)

    def _watch_for(self, mask: int) -> None:
        """Change what the socket must be ready for to *mask*."""
        self.mask = mask
        if self.in_epoll:
            self._engine.change(self.number, mask)

    def _close(self) -> None:
        """Close the socket; that also removes it from epoll."""
        sock = self._sock
        assert sock is not None
        if self.in_epoll:
            self._engine.forget(self.number)
            self.in_epoll = False
        # Another probe may get the same number for its socket.
        self._sock, self.number = None, -1
        sock.close()

    @abstractmethod
    def _begin(self) -> None:
        """Start the probe."""

    @abstractmethod
    def ready(self, mask: int) -> None:
        """Continue the probe; *mask* says what the socket is ready for."""


@final
class Engine:
    """Wakes probes when their sockets are ready or their timeouts expire."""

    def __init__(self, on_end: Callable[[Flow], None], *, batches: bool = True) -> None:
        """Create an engine that passes every ended probe to *on_end*."""
        self._on_end = on_end
        self._batches = batches
        self._loop = asyncio.get_running_loop()
        self._epoll = select.epoll()
        self._flows: dict[int, Flow] = {}
        """Probes by the descriptor of their socket, if that is in epoll."""
        self._fresh: list[Flow] = []
        """Probes whose sockets are polled in the next turn, unless they are closed by then."""
        self._limits: dict[float, dict[Flow, float]] = {}
        """By timeout length: the probes with this timeout, and when each expires."""
        self._alarm: asyncio.TimerHandle | None = None
        self._alarm_at = inf
        self._beginning: list[Flow] = []
        """Probes that begin in the next turn."""
        self._ended: list[Flow] = []
        self._reporting = False
        self._more_ready = False
        """Whether more sockets were ready than one turn handles."""
        self._woken = -inf
        """When sockets were last handled."""
        self._pause: asyncio.TimerHandle | None = None
        self.closing: Final = ClosingSockets(self._loop)
        self.first_packets = 0
        """The probes' contribution to :func:`lvskeeper.kernel.system.counters.first_packets`."""
        self.reads_offers = True
        """Whether probes read the TCP options of servers, which costs a system call each."""
        self._loop.add_reader(self._epoll.fileno(), self._on_ready)
        # An epoll object is never writable. This keeps it in the loop's own while the reader
        # pauses, because the kernel visits all its sockets whenever it is added there.
        self._loop.add_writer(self._epoll.fileno(), lambda: None)

    def close(self) -> None:
        """Stop watching; the caller drops the probes first."""
        self._loop.remove_writer(self._epoll.fileno())
        self._loop.remove_reader(self._epoll.fileno())
        self._epoll.close()
        self.closing.close()
        for timer in (self._alarm, self._pause):
            if timer is not None:
                timer.cancel()

    @property
    def backlog(self) -> int:
        """Number of probes that wait for lvskeeper, and not for their server."""
        return len(self._beginning) + len(self._fresh) + (MAX_EVENTS if self._more_ready else 0)

    def begin_soon(self, flow: Flow) -> None:
        """Let *flow* begin in the next turn, in a batch with other probes.

        Connecting costs the kernel less if little else runs between two connections.
        """
        if not self._beginning:
            self._loop.call_soon(self._begin_group)
        self._beginning.append(flow)

    def _begin_group(self) -> None:
        group, self._beginning = self._beginning[:MAX_BEGINS], self._beginning[MAX_BEGINS:]
        if self._beginning:
            self._loop.call_soon(self._begin_group)
        for flow in group:
            if flow.result is None:  # otherwise it was dropped
                flow.begin()

    def watch(self, flow: Flow) -> None:
        """Wake *flow* when its socket, which is not in epoll, is ready."""
        if not self._fresh:
            self._loop.call_soon(self._poll_new_sockets)
        self._fresh.append(flow)

    def change(self, number: int, mask: int) -> None:
        """Wake for *mask* of the socket *number*, which is in epoll, from now on."""
        self._epoll.modify(number, mask)

    def forget(self, number: int) -> None:
        """Stop waking for the socket *number*, which is in epoll, and which the caller closes."""
        self._flows.pop(number, None)

    def release(self, flow: Flow) -> None:
        """Stop waking *flow* for its socket, which stays open."""
        if flow.in_epoll:
            self._flows.pop(flow.number, None)
            self._epoll.unregister(flow.number)
            flow.in_epoll = False
        flow.number = -1

    def limit(self, flow: Flow, seconds: float, granted: int = 0) -> None:
        """Set the timeout of *flow* in seconds, and replace any earlier one.

        A nonzero *granted* marks this as an extension of the earlier timeout, and counts the
        extensions so far.
        """
        if not granted:
            flow.limit = seconds
        flow.granted = granted
        if flow.peers is not None:
            flow.peers.pop(flow, None)
        due = monotonic() + seconds
        flows = self._limits.get(seconds)
        if flows is None:
            flows = self._limits[seconds] = {}
        flow.peers = flows
        flows[flow] = due
        if due < self._alarm_at:
            self._set_alarm(due)

    def ended(self, flow: Flow) -> None:
        """Record that *flow* has ended; it is reported when no other probe is being woken."""
        self._ended.append(flow)
        if not self._reporting:
            self._reporting = True
            self._loop.call_soon(self._report_ended)

    def _on_ready(self) -> None:
        """Handle the ready sockets; during a burst, collect them for a moment first."""
        now = monotonic()
        if self._batches and now - self._woken < BURST_INTERVAL:
            self._loop.remove_reader(self._epoll.fileno())
            self._pause = self._loop.call_at(now + BATCH_DELAY, self._on_pause)
        else:
            self._woken = now
            if self._wake_ready() == MAX_EVENTS:
                self._loop.remove_reader(self._epoll.fileno())
                self._pause = self._loop.call_later(0, self._on_pause)

    def _on_pause(self) -> None:
        if self._wake_ready():
            self._pause = self._loop.call_later(
                0 if self._more_ready else BATCH_DELAY, self._on_pause
            )
        else:
            self._pause = None
            self._loop.add_reader(self._epoll.fileno(), self._on_ready)

    def _poll_new_sockets(self) -> None:
        """Wake the probes whose new sockets are ready already, and add the others to epoll."""
        group, self._fresh = self._fresh[:MAX_EVENTS], self._fresh[MAX_EVENTS:]
        if self._fresh:
            self._loop.call_soon(self._poll_new_sockets)
        poll = select.poll()
        flows: dict[int, Flow] = {}
        for flow in group:
            number = flow.number
            if number >= 0 and not flow.in_epoll:
                poll.register(number, flow.mask)
                flows[number] = flow
        events = poll.poll(0)
        if len(events) < len(flows):
            for number in flows.keys() - {number for number, _ in events}:
                self._add_to_epoll(flows[number])
        if events:
            self._woken = monotonic()
            self._wake(events, flows)

    def _add_to_epoll(self, flow: Flow) -> None:
        try:
            self._epoll.register(flow.number, flow.mask)
        except OSError as error:
            flow.fail(error)
        else:
            flow.in_epoll = True
            self._flows[flow.number] = flow

    def _wake_ready(self) -> int:
        """Wake the probes whose sockets are ready; return their number."""
        events = self._epoll.poll(0, MAX_EVENTS)
        self._more_ready = len(events) == MAX_EVENTS
        self._wake(events, self._flows)
        return len(events)

    def _wake(self, events: list[tuple[int, int]], flows: dict[int, Flow]) -> None:
        """Wake the probes of *events*, whose sockets are in *flows*."""
        # Report ended probes only after the last event: the receiver may open a socket that reuses
        # the descriptor of one closed here, and would then get the old socket's event.
        reporting, self._reporting = self._reporting, True
        for number, mask in events:
            if (flow := flows.get(number)) is not None:
                try:
                    flow.ready(mask)
                except BlockingIOError:
                    pass  # a spurious wake-up: it is woken again
                except Exception as error:  # noqa: BLE001 - a bug in one must not stop the others
                    flow.fail(error)
                if flow.number >= 0 and not flow.in_epoll:
                    self.watch(flow)  # the probe continues, so poll its socket again
        if not reporting:
            self._report_ended()

    def _report_ended(self) -> None:
        ended, self._ended, self._reporting = self._ended, [], False
        for flow in ended:
            try:
                self._on_end(flow)
            except Exception as error:  # noqa: BLE001 - the other ends must still be reported
                self._loop.call_exception_handler(
                    {"message": "reporting the end of a probe failed", "exception": error}
                )

    def _set_alarm(self, due: float) -> None:
        if self._alarm is not None:
            self._alarm.cancel()
        self._alarm_at = due
        self._alarm = self._loop.call_at(due, self._on_alarm)

    def _on_alarm(self) -> None:
        # A timer may fire a clock tick early: its probes count as expired in any case.
        now = max(monotonic(), self._alarm_at)
        stall = now - self._alarm_at
        self._alarm, self._alarm_at = None, inf
        late: list[Flow] = []
        following = inf
        for seconds, flows in list(self._limits.items()):
            for flow, due in flows.items():
                if due > now:
                    following = min(following, due)
                    break
                late.append(flow)
            if not flows:
                del self._limits[seconds]
        for flow in late:
            self._expire_if_due(flow, stall)
        if following < self._alarm_at:
            self._set_alarm(following)

    def _expire_if_due(self, flow: Flow, stall: float) -> None:
        """Let *flow* expire, unless lvskeeper itself was late by *stall* seconds.

        Data that has arrived but was not read yet counts as arrived in time, after a stall or among
        many others. A probe without data is extended once, by the length of the stall.
        """
        mask = flow.ready_for()
        if not (flow.granted < MAX_GRANTS if mask else stall > STALL_DELAY and not flow.granted):
            flow.expire()
        elif flow.result is None:
            # A probe that has already ended must not get a new timeout.
            self.limit(flow, max(stall, STALL_DELAY), flow.granted + 1)
            if mask:
                self._wake([(flow.number, mask)], {flow.number: flow})
