"""Tracked processes of the router role: counts the processes with a given name.

The kernel reports starts and ends if it can; otherwise all processes are counted once a second.
Reading one process takes about 30 microseconds, so only a few are read before the loop continues.
"""

import asyncio
import os
from collections.abc import Callable, Sequence
from itertools import islice
from math import inf
from typing import Final, assert_never, final

from msgspec import Struct, field

from lvskeeper.core.vrrp.tracking.priority import UNKNOWN, Status, TrackId, TrackKind
from lvskeeper.core.vrrp.tracking.trackers import ProcessTracker
from lvskeeper.daemon.specs.router import ArgumentMatch, TrackedProcess
from lvskeeper.daemon.tracking.events import ProcessesPolled, QuorumTurned, TrackNews
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.system.processes import (
    NAME_SIZE,
    Exited,
    Forked,
    ProcessEvents,
    ProcessEventsLostError,
    Renamed,
    command,
    processes,
    short_name,
)

EVENTS_A_TURN: Final = 128
"""Events to process before the loop runs other work."""
MAX_READS_PER_TURN: Final = 32
"""Processes to read before the loop runs other work: about a millisecond."""
POLL_INTERVAL: Final = 1.0
"""Seconds between two counts if the kernel does not report processes."""


@final
class _Track(Struct):
    spec: TrackedProcess
    id: TrackId
    pids: set[int] = field(default_factory=set)
    machine: ProcessTracker | None = None
    """``None`` until all processes have been read once."""
    timer: asyncio.TimerHandle | None = None
    reported: Status = field(default_factory=lambda: Status(None))


@final
class TrackedProcesses:
    """All tracked processes. *on_status* gets each status that changes after :meth:`replace`."""

    def __init__(
        self,
        on_status: Callable[[TrackId, Status], None],
        on_news: Callable[[TrackNews], None],
    ) -> None:
        self._on_status: Final = on_status
        self._on_news: Final = on_news
        self._tracks: dict[str, _Track] = {}
        self._events: ProcessEvents | None = None
        self._queue: dict[int, None] = {}
        """Processes that must be read, in order."""
        self._turn: asyncio.Handle | None = None
        self._poll: asyncio.TimerHandle | None = None
        self._lost = False
        """The kernel dropped events, and may drop more until the socket has been empty once."""
        self._rescan: asyncio.TimerHandle | None = None
        self._scanned = -inf

    async def replace(self, wanted: Sequence[TrackedProcess]) -> None:
        """Track *wanted* and count all processes once; unchanged entries keep their state.

        A changed entry keeps its status for its delay, as after any other change of the count.
        """
        specs = {spec.name: spec for spec in wanted}
        before = self.statuses()
        for name, track in list(self._tracks.items()):
            if specs.get(name) != track.spec:
                _disarm(track)
                del self._tracks[name]
        if not specs:
            self.close()
            return
        if self._events is None and self._poll is None:
            self._open()
        new = [
            _Track(spec, TrackId(TrackKind.PROCESS, spec.name))
            for spec in specs.values()
            if spec.name not in self._tracks
        ]
        if not new:
            return
        self._tracks.update((track.spec.name, track) for track in new)
        # Changes during this loop arrive as events
        for place, pid in enumerate(processes()):
            self._inspect(pid)
            if place % MAX_READS_PER_TURN == MAX_READS_PER_TURN - 1:
                await asyncio.sleep(0)
        for track in new:
            known = before.get(track.id, UNKNOWN)
            track.machine = ProcessTracker(track.spec.spec, len(track.pids), known)
            track.machine.on_count(len(track.pids), asyncio.get_running_loop().time())
            track.reported = track.machine.status
        self._count()

    def statuses(self) -> dict[TrackId, Status]:
        """Return the current status of each entry."""
        return {
            track.id: track.machine.status if track.machine else Status(None)
            for track in self._tracks.values()
        }

    def recheck(self) -> None:
        """Count the processes now, unless the kernel reports each change."""
        if self._poll is not None:
            self._poll.cancel()
            self._poll = asyncio.get_running_loop().call_later(0, self._on_poll)

    def is_doubted(self, name: str) -> bool:
        """Return whether the status of the entry *name* is about to change."""
        track = self._tracks.get(name)
        return track is not None and track.machine is not None and track.machine.is_doubted

    def failure(self, wanted: TrackId) -> str:
        """Return what was looked for and found, if the entry has failed; arguments stay secret."""
        track = self._tracks.get(wanted.name)
        if track is None or track.id != wanted or track.reported.well is not False:
            return ""
        spec, number = track.spec, len(track.pids)
        what = "the command" if _by_command(spec) else "the name (as in `ps -e`)"
        text = f"{number} with {what} {spec.process.partition(' ')[0]}"
        if spec.arguments is not None or " " in spec.process:
            text += " and these arguments"
        if number < spec.spec.quorum:
            return f"{text}, but the quorum is {spec.spec.quorum}"
        is_over = 0 < spec.spec.quorum_max < number
        return f"{text}, but quorum_max is {spec.spec.quorum_max}" if is_over else text

    def close(self) -> None:
        """Stop tracking."""
        for track in self._tracks.values():
            _disarm(track)
        self._tracks.clear()
        self._queue.clear()
        self._lost = False
        for handle in (self._turn, self._poll, self._rescan):
            if handle is not None:
                handle.cancel()
        self._turn = self._poll = self._rescan = None
        if self._events is not None:
            asyncio.get_running_loop().remove_reader(self._events.fileno())
            self._events.close()
            self._events = None

    def _open(self) -> None:
        loop = asyncio.get_running_loop()
        try:
            self._events = ProcessEvents()
        except OperatorError as error:
            self._on_news(ProcessesPolled(error.message))
            self._poll = loop.call_later(POLL_INTERVAL, self._on_poll)
        else:
            loop.add_reader(self._events.fileno(), self._on_events, self._events)

    def _on_poll(self) -> None:
        self._poll = asyncio.get_running_loop().call_later(POLL_INTERVAL, self._on_poll)
        if not self._queue:
            self._scan()

    def _scan(self) -> None:
        """Queue all processes for reading, and remove those that have ended."""
        self._scanned = asyncio.get_running_loop().time()
        present = processes()
        self._queue.update(dict.fromkeys(present))
        present_pids = set(present)
        for track in self._tracks.values():
            track.pids &= present_pids
        self._count()
        self._go_on()

    def _on_events(self, events: ProcessEvents) -> None:
        try:
            found = events.read(EVENTS_A_TURN)
        except ProcessEventsLostError:
            self._lost = True
            return
        for event in found:
            match event:
                case Forked(parent, pid):
                    self._inherit(parent, pid)
                case Renamed(pid):
                    self._queue[pid] = None
                case Exited(pid):
                    self._queue.pop(pid, None)
                    for track in self._tracks.values():
                        track.pids.discard(pid)
                case _:
                    assert_never(event)
        if self._lost and len(found) < EVENTS_A_TURN:
            self._lost = False
            self._scan_soon()
        self._count()
        self._go_on()

    def _scan_soon(self) -> None:
        """Read all processes again, but at most once per interval while events get lost."""
        if self._rescan is None:
            loop = asyncio.get_running_loop()
            self._rescan = loop.call_at(self._scanned + POLL_INTERVAL, self._on_rescan)

    def _on_rescan(self) -> None:
        self._rescan = None
        self._scan()

    def _inherit(self, parent: int, pid: int) -> None:
        if parent in self._queue:
            self._queue[pid] = None
        for track in self._tracks.values():
            if parent in track.pids:
                track.pids.add(pid)

    def _go_on(self) -> None:
        if self._turn is None and self._queue:
            self._turn = asyncio.get_running_loop().call_soon(self._on_turn)

    def _on_turn(self) -> None:
        self._turn = None
        for pid in list(islice(self._queue, MAX_READS_PER_TURN)):
            del self._queue[pid]
            self._inspect(pid)
        self._count()
        self._go_on()

    def _inspect(self, pid: int) -> None:
        """Read the name of *pid*, and add it to the entries that match or remove it."""
        name = short_name(pid)
        arguments: tuple[str, ...] | None = None
        for track in self._tracks.values():
            if name is None:
                track.pids.discard(pid)
                continue
            if _by_command(track.spec):
                arguments = command(pid) if arguments is None else arguments
            if matches(track.spec, name, arguments or ()):
                track.pids.add(pid)
            else:
                track.pids.discard(pid)

    def _count(self) -> None:
        """Pass the current counts to the state machines."""
        now = asyncio.get_running_loop().time()
        for track in self._tracks.values():
            if track.machine is not None:
                track.machine.on_count(len(track.pids), now)
                self._report(track, track.machine)

    def _report(self, track: _Track, machine: ProcessTracker) -> None:
        status = machine.status
        if status != track.reported:
            track.reported = status
            self._on_news(QuorumTurned(track.spec.name, bool(status.well), len(track.pids)))
            self._on_status(track.id, status)
        due = machine.deadline()
        if track.timer is None or track.timer.when() != due:
            _disarm(track)
            if due < inf:
                loop = asyncio.get_running_loop()
                track.timer = loop.call_at(due, self._on_delay, track, machine, due)

    def _on_delay(self, track: _Track, machine: ProcessTracker, due: float) -> None:
        track.timer = None
        # The loop's timers may fire a little early
        machine.on_timer(max(due, asyncio.get_running_loop().time()))
        self._report(track, machine)


def _disarm(track: _Track) -> None:
    if track.timer is not None:
        track.timer.cancel()
        track.timer = None


def _by_command(spec: TrackedProcess) -> bool:
    """Return whether *spec* needs the command line. ``argv[0]`` must match then."""
    return spec.full_command or spec.arguments is not None or "/" in spec.process


def matches(spec: TrackedProcess, name: str, argv: Sequence[str]) -> bool:
    """Return whether *spec* matches a process with the short name *name* and arguments *argv*."""
    if not _by_command(spec):
        # The kernel truncates the name
        return os.fsencode(name)[:NAME_SIZE] == os.fsencode(spec.process)[:NAME_SIZE]
    if not argv or argv[0] != spec.process:
        return False
    return spec.arguments is None or _agree(spec.match, spec.arguments, tuple(argv[1:]))


def _agree(how: ArgumentMatch, wanted: tuple[str, ...], given: tuple[str, ...]) -> bool:
    match how:
        case ArgumentMatch.EXACT:
            return given == wanted
        case ArgumentMatch.PARTIAL:
            return given[: len(wanted)] == wanted
        case ArgumentMatch.INITIAL:
            if not wanted:
                return True
            last = len(wanted) - 1
            starts = len(given) > last and given[last].startswith(wanted[last])
            return starts and given[:last] == wanted[:last]
        case _:
            assert_never(how)
