"""Runs the scripts of events: in order for each subject, without a shell, with a deadline.

The scripts of one subject (a real server, a VRRP instance) run one after the other, so that *down*
never overtakes *up*. The script host runs them (:mod:`lvskeeper.daemon.scripts.runner`). If this
process dies they go on to their deadline, because no other process would run them again. Each has
its own session; at the deadline its whole process group gets SIGTERM, then SIGKILL. A process that
leaves the group by its own ``setsid`` is out of reach. A script that leaves a process in the
background is done when the script itself ends; its output is then closed, so such a process must
not write to it.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from typing import Final, final

from msgspec import Struct, field

from lvskeeper.daemon.scripts.host import RunOptions
from lvskeeper.daemon.scripts.runner import ScriptResult, ScriptRunner
from lvskeeper.daemon.specs.common import Script

MAX_WAITING: Final = 16
"""Events that wait for one subject. If one more comes, only the latest state is kept."""
MAX_RUNNING: Final = 8
"""Scripts that run at the same time; the same number of urgent ones may run in addition."""
SCRIPT_DEADLINE: Final = 60.0
"""Seconds that a script may run."""
DROPPED: Final = "dropped at stop"


@final
class ScriptOutcome(Struct, frozen=True):
    """How one script ended."""

    subject: str
    argv: tuple[str, ...]
    status: int | None = None
    """Exit status; ``None`` if it was killed or never ran."""
    signal: int | None = None
    """Number of the signal that ended it."""
    timed_out: bool = False
    seconds: float = 0.0
    output: str = ""
    """The end of its standard output and error."""
    error: str = ""
    """Why it could not be started or ended, as text."""
    skipped: int = 0
    """Earlier scripts of the subject that were dropped because this one replaced them."""

    @property
    def ok(self) -> bool:
        """Whether it ended with status 0."""
        return self.status == 0


def outcome_of(subject: str, script: Script, end: ScriptResult, skipped: int = 0) -> ScriptOutcome:
    """Return how *script* of *subject* ended."""
    code = end.code
    return ScriptOutcome(
        subject,
        script.argv,
        status=code if code is not None and code >= 0 else None,
        signal=-code if code is not None and code < 0 else None,
        timed_out=end.timed_out,
        seconds=end.seconds,
        output=end.output,
        error=end.error,
        skipped=skipped,
    )


@final
class _Event(Struct):
    scripts: Sequence[Script]
    facts: Mapping[str, str]
    passing: bool
    skipped: int = 0


@final
class _Subject(Struct):
    slots: asyncio.Semaphore
    waiting: deque[_Event] = field(default_factory=deque)
    task: asyncio.Task[None] | None = None


@final
class ScriptQueue:
    """A queue of events for each subject. *on_done* gets the outcome of each script."""

    def __init__(
        self,
        on_done: Callable[[ScriptOutcome], None],
        runner: ScriptRunner,
        *,
        deadline: float = SCRIPT_DEADLINE,
        limit: int = MAX_RUNNING,
    ) -> None:
        """Make it; a script may run for *deadline* seconds, and *limit* scripts in parallel."""
        self._on_done = on_done
        self._runner = runner
        self._deadline = deadline
        self._slots = asyncio.Semaphore(limit)
        self._urgent = asyncio.Semaphore(limit)
        self._subjects: dict[str, _Subject] = {}
        self._closed = False
        self._stop = asyncio.Event()
        self._secure = False

    @property
    def busy(self) -> bool:
        """Whether any script runs or waits."""
        return bool(self._subjects)

    def configure(self, *, secure: bool, ready: bool) -> None:
        """Apply ``enable_script_security`` if *secure*; start the script host now if *ready*.

        Otherwise the host starts with the first script, which then has to wait for it.
        """
        self._secure = secure
        if ready:
            self._runner.prepare()

    def submit(
        self,
        subject: str,
        scripts: Sequence[Script],
        facts: Mapping[str, str],
        *,
        passing: bool = False,
        urgent: bool = False,
    ) -> None:
        """Run the *scripts* of an event after the scripts of all earlier events of *subject*.

        *facts* become environment variables: ``{"event": "up"}`` is ``LVSKEEPER_EVENT=up``. A
        *passing* event reports no state: if several wait in a row, only one is kept. Either all
        events of a subject are *urgent* or none: urgent ones wait only for other urgent ones.
        """
        if not scripts:
            return
        event = _Event(scripts, dict(facts), passing)
        if self._closed:
            self._drop(subject, event)
            return
        slots = self._urgent if urgent else self._slots
        state = self._subjects.setdefault(subject, _Subject(slots))
        waiting = state.waiting
        full = len(waiting) >= MAX_WAITING
        if passing and waiting and (full or waiting[-1].passing):
            waiting[-1].skipped += len(scripts)
            return
        if full:
            event.skipped = sum(len(item.scripts) + item.skipped for item in waiting)
            waiting.clear()
        waiting.append(event)
        if state.task is None:
            state.task = asyncio.get_running_loop().create_task(self._work(subject, state))

    async def close(self, deadline: float) -> None:
        """Refuse new events, give the waiting ones *deadline* seconds, then kill and drop them.

        Each dropped script has an outcome too.
        """
        self._closed = True
        tasks = [state.task for state in self._subjects.values() if state.task is not None]
        if tasks:
            _, late = await asyncio.wait(tasks, timeout=deadline)
            self._stop.set()
            if late:
                await asyncio.wait(late)

    async def _work(self, subject: str, state: _Subject) -> None:
        while state.waiting:
            async with state.slots:
                # Taken only now, because later events may have replaced it while it waited.
                event = state.waiting.popleft()
                for place, script in enumerate(event.scripts):
                    if self._stop.is_set():
                        event.scripts = event.scripts[place:]
                        self._drop(subject, event)
                        break
                    outcome = await self._run(subject, script, event)
                    event.skipped = 0
                    self._on_done(outcome)
        del self._subjects[subject]

    def _drop(self, subject: str, event: _Event) -> None:
        for script in event.scripts:
            self._on_done(ScriptOutcome(subject, script.argv, error=DROPPED, skipped=event.skipped))
            event.skipped = 0

    async def _run(self, subject: str, script: Script, event: _Event) -> ScriptOutcome:
        options = RunOptions(secure=self._secure, stays=self._deadline)
        end = await self._runner.run(
            script, self._deadline, event.facts, stop=self._stop, options=options
        )
        return outcome_of(subject, script, end, event.skipped)
