"""Runs the scripts of events: in order for each subject, without a shell.

The scripts of one subject (a real server, a VRRP instance) run one after the other, so that *down*
never overtakes *up*. When the daemon runs under the name keepalived, a script waits until the
earlier ones have started and then only briefly, and runs in parallel with them.

The script host runs them (:mod:`lvskeeper.daemon.scripts.runner`). If this process dies they go on
to their time limit, because no other process would run them again. Each has its own session; at the
limit its whole process group gets SIGTERM, then SIGKILL. A process that leaves the group by its own
``setsid`` is out of reach. A script that leaves a process in the background is done when the script
itself ends.
"""

import asyncio
import contextlib
from collections import deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Final, final

from msgspec import Struct, field

from lvskeeper.daemon.scripts.host import RunOptions
from lvskeeper.daemon.scripts.runner import ScriptResult, ScriptRunner
from lvskeeper.daemon.specs.common import NOTIFY_TIMEOUT, Script

MAX_WAITING: Final = 16
"""Events that wait for one subject. If one more comes, only the latest state is kept."""
ORDER_TIMEOUT: Final = 0.3
"""Seconds that a script waits for earlier ones of its subject when running as keepalived."""
REPORT_DELAY: Final = 0.5
"""Seconds after which a script that waits for an earlier one of its subject is reported."""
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
    waiting_since: float
    """When it was submitted, plus the time in which its subject could not start a script."""
    skipped: int = 0


@final
class _Subject(Struct):
    urgent: bool
    waiting: deque[_Event] = field(default_factory=deque)
    task: asyncio.Task[None] | None = None
    running: Script | None = None
    """The script that later ones wait for."""


def _discount_delay(events: Iterable[_Event], since: float) -> None:
    """Do not count the time after *since* as waiting of *events*: no script could start in it."""
    now = asyncio.get_running_loop().time()
    for event in events:
        event.waiting_since += now - max(since, event.waiting_since)


@final
class ScriptQueue:
    """A queue of events for each subject.

    *on_done* gets the outcome of each script. *on_waiting* gets a subject, a script that waits, and
    the script that it waits for.
    """

    def __init__(
        self,
        on_done: Callable[[ScriptOutcome], None],
        runner: ScriptRunner,
        *,
        on_waiting: Callable[[str, Script, Script], None] = lambda *_: None,
        limit: int = 0,
    ) -> None:
        """With a *limit*, at most that many normal and that many urgent subjects run at once."""
        self._on_done = on_done
        self._on_waiting = on_waiting
        self._runner = runner
        self._timeout = NOTIFY_TIMEOUT
        self._slots: Final = {
            urgent: asyncio.Semaphore(limit) if limit else contextlib.nullcontext()
            for urgent in (False, True)
        }
        self._subjects: dict[str, _Subject] = {}
        self._runs: Final[set[asyncio.Task[None]]] = set()
        self._closed = False
        self._stop = asyncio.Event()
        self._secure = False

    @property
    def busy(self) -> bool:
        """Whether any script runs or waits."""
        return bool(self._subjects or self._runs)

    def configure(self, *, secure: bool, ready: bool, timeout: float = NOTIFY_TIMEOUT) -> None:
        """Apply ``enable_script_security`` if *secure*; start the script host now if *ready*.

        Otherwise the host starts with the first script, which then has to wait for it. Scripts may
        run for *timeout* seconds; with 0 there is no limit.
        """
        self._secure, self._timeout = secure, timeout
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
        loop = asyncio.get_running_loop()
        event = _Event(scripts, dict(facts), passing, loop.time())
        if self._closed:
            self._drop(subject, event)
            return
        state = self._subjects.setdefault(subject, _Subject(urgent))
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
            state.task = loop.create_task(self._work(subject, state))
        else:
            loop.call_later(REPORT_DELAY, self._report_wait, subject, state, event)

    def _report_wait(self, subject: str, state: _Subject, event: _Event) -> None:
        if state.running is not None and any(event is other for other in state.waiting):
            self._on_waiting(subject, event.scripts[0], state.running)

    async def close(self, deadline: float) -> None:
        """Refuse new events, give the waiting ones *deadline* seconds, then kill and drop them.

        Each dropped script has an outcome too.
        """
        self._closed = True
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self._finish(), deadline)
        self._stop.set()
        await self._finish()

    async def _finish(self) -> None:
        while tasks := {
            *self._runs,
            *(subject.task for subject in self._subjects.values() if subject.task),
        }:
            await asyncio.wait(tasks)

    async def _work(self, subject: str, state: _Subject) -> None:
        loop = asyncio.get_running_loop()
        while state.waiting:
            requested_at = loop.time()
            async with self._slots[state.urgent]:
                _discount_delay(state.waiting, requested_at)
                # Take the event only now: later events may have replaced it during the wait.
                event = state.waiting.popleft()
                while event.scripts and not self._stop.is_set():
                    await self._start_next(subject, state, event)
                self._drop(subject, event)
        del self._subjects[subject]

    async def _start_next(self, subject: str, state: _Subject, event: _Event) -> None:
        """Start the next script of *event* and await it; as keepalived, only for a short time."""
        loop = asyncio.get_running_loop()
        script, *event.scripts = event.scripts
        requested_at, started = loop.time(), asyncio.Event()
        run = loop.create_task(self._run(subject, script, event.facts, event.skipped, started.set))
        self._runs.add(run)
        run.add_done_callback(self._runs.discard)
        event.skipped = 0
        if script.rules is not None:
            # A new script host or the lookup of a user can take longer than ORDER_TIMEOUT.
            run.add_done_callback(lambda _: started.set())
            await started.wait()
            _discount_delay((event, *state.waiting), requested_at)
            due = event.waiting_since + ORDER_TIMEOUT
            await asyncio.wait({run}, timeout=max(0.0, due - loop.time()))
            return
        state.running = script
        await asyncio.wait({run}, timeout=REPORT_DELAY)
        if event.scripts and not run.done():
            self._on_waiting(subject, event.scripts[0], script)
        await run
        state.running = None

    def _drop(self, subject: str, event: _Event) -> None:
        for script in event.scripts:
            self._on_done(ScriptOutcome(subject, script.argv, error=DROPPED, skipped=event.skipped))
            event.skipped = 0

    async def _run(
        self,
        subject: str,
        script: Script,
        facts: Mapping[str, str],
        skipped: int,
        on_start: Callable[[], None],
    ) -> None:
        limit = self._timeout
        options = RunOptions(secure=self._secure, stays=limit, detached=not limit)
        end = await self._runner.run(
            script, limit or None, facts, stop=self._stop, options=options, on_start=on_start
        )
        self._on_done(outcome_of(subject, script, end, skipped))
