"""State machines of tracked objects: from results, links, files and process counts to a status.

Each one receives what the router process observes, and returns when to call it next
(``deadline()``). The status goes to :meth:`lvskeeper.core.vrrp.machine.router.Router.on_status`.
"""

from enum import Enum
from math import inf
from typing import Final, final

from msgspec import Struct

from lvskeeper.core.vrrp.states import IllegalTransitionError
from lvskeeper.core.vrrp.tracking.priority import (
    FAILED,
    HEALTHY,
    IMPAIRING,
    REPLICA,
    UNKNOWN,
    Status,
)

MAX_SHIFT: Final = 0.1
"""Seconds by which a check may run early, until it shares the wake-up of each whole second."""
KILL_DELAY: Final = 2.0
"""Seconds from SIGTERM to SIGKILL for a script that timed out (keepalived)."""
STALL_DELAY: Final = 0.1
"""Seconds. If a timeout fires later than this, lvskeeper was blocked, and the script gets more
time.
"""
MAX_RUN_DELAY: Final = 0.25
"""Seconds between a timeout and the time of the next run, within which that run is not skipped."""
MAX_RESULT_DELAY: Final = 0.1
"""Seconds that a take-over waits for the usual end of a run. So a slow script delays none."""
FLAP_DELAY: Final = 1.0
"""Seconds until a link no longer counts as flapping; the time doubles with each flap."""
MAX_FLAP_DELAY: Final = 60.0
FLAP_TIMEOUT: Final = 60.0
"""Seconds. Once a link has been up this long, its earlier flaps no longer count."""


@final
class ScriptSpec(Struct, frozen=True):
    """A ``vrrp_script`` or a ``vrrp_check``. Times are in seconds."""

    interval: float = 1.0
    timeout: float = 0.0
    """0 means the interval."""
    rise: int = 1
    fall: int = 1
    init_fail: bool = False
    """At the start, need *rise* successes instead of one."""
    ends_itself: bool = False
    """Whether a run enforces the timeout itself. A late result then counts, and no missing one."""
    primary_only: bool = False
    """Whether it must pass on only one machine. A run without a result then counts as failed."""

    @property
    def limit(self) -> float:
        """The time limit of a run."""
        return self.timeout or self.interval


@final
class ScriptAction(Enum):
    """An action that the tracker of a script requests."""

    RUN = "run"
    SKIP = "still running, not started again"
    TERMINATE = "send SIGTERM to its process group"
    KILL = "send SIGKILL to its process group"


@final
class ScriptTracker:
    """The status of a track script. The first result sets it; later, ``rise`` or ``fall`` apply."""

    __slots__ = (
        "_began", "_due", "_end", "_failures", "_granted", "_is_awaited", "_is_run_owed", "_row",
        "_running", "_seconds", "_spec", "_status",
    )  # fmt: skip

    def __init__(self, spec: ScriptSpec, due: float, known: Status = UNKNOWN) -> None:
        """Create the tracker of *spec*; the first run starts at *due*.

        *known* is the status that the script had before its settings changed.
        """
        self._spec = spec
        self._status = known
        self._due = due
        self._end: tuple[float, ScriptAction] | None = None
        """When the running script times out, and what to do then."""
        self._granted = False
        """Whether the running script got more time because lvskeeper was blocked."""
        self._running = False
        self._is_run_owed = False
        """Whether the next run begins as soon as the script has ended."""
        self._row = 0
        """Results in a row that contradict the present status."""
        self._failures = 0
        """Failed runs in a row that were not the answer of a replica."""
        self._began = self._seconds = 0.0
        """When the latest run began, and how long the last complete one took."""
        self._is_awaited = False
        """Whether :meth:`recheck` has had no result yet."""

    @property
    def status(self) -> Status:
        """Well, failed, or unknown."""
        return self._status

    @property
    def running(self) -> bool:
        """Whether a run has not ended yet."""
        return self._running

    def deadline(self) -> float:
        """Return when ``on_timer`` is due."""
        return min(self._due, self._end[0] if self._end else inf)

    def recheck(self) -> None:
        """Run now, or after the present run: a peer has seen a change since that began."""
        self._is_awaited = True
        if self._running:
            self._is_run_owed = True
        else:
            self._due = -inf

    def is_doubted(self, now: float) -> bool:
        """Return whether the last result contradicts the status, or an awaited one is due."""
        usual_end = (self._began if self._running else now) + self._seconds
        return self._row > 0 or (self._is_awaited and usual_end <= now + MAX_RESULT_DELAY)

    def on_timer(self, now: float) -> list[ScriptAction]:
        """Return the actions to take now."""
        actions: list[ScriptAction] = []
        self._grant(now)
        if self._end and self._end[0] <= now:
            actions.append(self._end[1])
            if self._end[1] is ScriptAction.TERMINATE:
                self._count(FAILED)
                self._end = (now + KILL_DELAY, ScriptAction.KILL)
            else:
                self._end = None
        if self._due <= now:
            # A run that was owed begins a new schedule, so that its timeout meets the next run too.
            planned = now if self._due == -inf else self._due
            self._due, self._is_run_owed = max(planned + self._spec.interval, now), False
            if self._spec.ends_itself and self._spec.interval % 1 == 0:
                self._due -= min(self._due % 1, MAX_SHIFT)
            if self._running and (self._spec.ends_itself or self._is_ending(now)):
                self._is_run_owed = True
            elif self._running:
                actions.append(ScriptAction.SKIP)
            else:
                self._running = True
                self._granted = False
                self._began = now
                if not self._spec.ends_itself:
                    self._end = (now + self._spec.limit, ScriptAction.TERMINATE)
                actions.append(ScriptAction.RUN)
        return actions

    def _is_ending(self, now: float) -> bool:
        """Return whether the running script is at its timeout, or has just had SIGTERM.

        Without a `timeout`, that happens exactly when the next run is due, which must not be lost.
        """
        if self._end is None:
            return False
        at, action = self._end
        timeout = at if action is ScriptAction.TERMINATE else at - KILL_DELAY
        return abs(timeout - now) <= MAX_RUN_DELAY

    def _grant(self, now: float) -> None:
        """Extend the time of the running script once by the time that lvskeeper was blocked."""
        if self._end is None or self._end[1] is not ScriptAction.TERMINATE or self._granted:
            return
        late = now - self._end[0]
        if late > STALL_DELAY:
            self._granted = True
            self._end = (now + min(late, self._spec.limit), ScriptAction.TERMINATE)

    def on_exit(self, now: float, *, well: bool | None, says_no: bool = False) -> None:
        """Handle the end of the running script; a script that timed out has already failed.

        ``None`` is no result, and keeps the status. But an instance needs a first one to begin. It
        then leaves the addresses to a peer that is known to be well, and serves if there is none.
        *says_no* is whether a failure is a regular answer of the service.
        """
        if not self._running:
            raise IllegalTransitionError("a result, but no script is running")
        was_awaited = self._is_awaited
        self._is_awaited = False
        self._running = False
        self._seconds = now - self._began
        is_in_time = self._spec.ends_itself or (
            self._end and self._end[1] is ScriptAction.TERMINATE
        )
        if is_in_time and (well is not None or self._spec.primary_only):
            if well:
                self._count(HEALTHY)
            elif says_no and self._spec.primary_only:
                self._count(REPLICA)
            else:
                self._count(FAILED)
        elif is_in_time and self._status.well is None:
            self._status = FAILED if self._spec.init_fail else IMPAIRING
        self._end = None
        # A recheck may have replaced the regular run by which the peer is ahead.
        is_catching_up = was_awaited and well and self._row > 0
        if self._is_run_owed or is_catching_up:
            self._due = -inf

    def forget_success(self) -> None:
        """Count as if it had never run, because it cannot run until an operator acts."""
        if self._status.well and not self._spec.primary_only:
            self._status = IMPAIRING
            self._row = 0

    def _count(self, result: Status) -> None:
        well = result.well
        self._failures = self._failures + 1 if result == FAILED else 0
        if well is self._status.well and self._status != IMPAIRING:
            self._row = 0
            if result != FAILED or self._failures >= self._spec.fall:
                self._status = result
            return
        self._row += 1
        needed = self._spec.rise if well else self._spec.fall
        is_first = self._status in {UNKNOWN, IMPAIRING} and not (well and self._spec.init_fail)
        if is_first or self._row >= needed:
            self._status = result
            self._row = 0


@final
class LinkTracker:
    """An interface: down counts at once, and up after the configured hold. It also counts flaps."""

    __slots__ = ("_flaps", "_healthy", "_hold", "_up", "_up_since")

    def __init__(self, *, up: bool, hold: float = 0.0) -> None:
        """Start with the link state of the kernel; *hold* is how long any link must be up first."""
        self._up = self._healthy = up
        self._hold = hold
        self._flaps = 0
        self._up_since = -inf

    @property
    def status(self) -> Status:
        """Well or failed."""
        return HEALTHY if self._healthy else FAILED

    @property
    def flaps(self) -> int:
        """How often the link went down again soon after it came up."""
        return self._flaps

    def deadline(self) -> float:
        """Return when a link that is up gets the status well; infinite if it has it, or is down."""
        return self._up_since + self._hold if self._up and not self._healthy else inf

    def on_link(self, now: float, *, up: bool) -> None:
        """Handle a link state from the kernel."""
        if up == self._up:
            return
        self._up = up
        if not up:
            lasted = now - self._up_since
            self._flaps = self._flaps + 1 if lasted < FLAP_TIMEOUT else 0
            self._healthy = False
            return
        self._up_since = now
        self._healthy = self._hold == 0

    def on_timer(self, now: float) -> None:
        """Set the status to well if the link was up for long enough."""
        if now >= self.deadline():
            self._healthy = True

    @property
    def stable_at(self) -> float:
        """From when a link that is up no longer counts as flapping."""
        if not (self._flaps and self._up):
            return -inf
        # The limit avoids an overflow on a link that flaps for days
        doublings = min(self._flaps - 1, 30)
        return self._up_since + min(FLAP_DELAY * 2.0**doublings, MAX_FLAP_DELAY)


@final
class ProcessSpec(Struct, frozen=True):
    """A ``vrrp_track_process``. Times are in seconds."""

    quorum: int = 1
    quorum_max: int = 0
    """More processes than this are a failure too; 0 for no limit."""
    up_delay: float = 0.0
    """``fork_delay``."""
    down_delay: float = 0.0
    """``terminate_delay``."""


@final
class ProcessTracker:
    """The number of processes compared with its quorum; a change takes effect after its delay."""

    __slots__ = ("_healthy", "_seen", "_since", "_spec")

    def __init__(self, spec: ProcessSpec, count: int, known: Status = UNKNOWN) -> None:
        """Begin with *count*, or with the status that was *known* before the settings changed."""
        self._spec = spec
        self._healthy = self._seen = self._suffices(count) if known.well is None else known.well
        self._since = -inf

    @property
    def status(self) -> Status:
        """Well or failed."""
        return HEALTHY if self._healthy else FAILED

    @property
    def is_doubted(self) -> bool:
        """Whether the present count contradicts the status, until its delay has passed."""
        return self._seen != self._healthy

    def deadline(self) -> float:
        """Return when the present count takes effect; infinite if it already has."""
        if not self.is_doubted:
            return inf
        return self._since + (self._spec.up_delay if self._seen else self._spec.down_delay)

    def on_count(self, count: int, now: float) -> None:
        """Handle the number of processes that match now."""
        seen = self._suffices(count)
        if seen != self._seen:
            self._seen, self._since = seen, now
        self.on_timer(now)

    def on_timer(self, now: float) -> None:
        """Apply a change that lasted for long enough."""
        if now >= self.deadline():
            self._healthy = self._seen

    def _suffices(self, count: int) -> bool:
        quorum_max = self._spec.quorum_max or inf
        return self._spec.quorum <= count <= quorum_max


def file_status(content: str) -> Status:
    """Return the status of a tracked file: its first word as an integer.

    As in keepalived, a missing file (pass "") and a word that is not a number count as 0.
    """
    words = content.split(maxsplit=1)
    try:
        return Status(well=True, value=int(words[0]) if words else 0)
    except ValueError:
        return Status(well=True, value=0)
