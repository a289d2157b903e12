"""The named pipes of one role, each with its reader: opens, keeps and closes them."""

import os
from collections.abc import Callable, Hashable, Iterable, Iterator
from typing import final

from msgspec import Struct

from lvskeeper.daemon.notify.fifo import FifoWriter
from lvskeeper.daemon.notify.fifo_reader import FIRST_RESTART_DELAY, FifoReader
from lvskeeper.daemon.scripts.runner import ScriptRunner
from lvskeeper.daemon.scripts.security import fifo_refusal
from lvskeeper.daemon.specs.common import Fifo
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problem_kinds import ProblemKind


@final
class _Pipe(Struct):
    spec: Fifo
    writer: FifoWriter
    reader: FifoReader | None = None
    is_trusted: bool = False
    """Whether its owner may send lines to a reader. That lasts while a reload changes the owner."""


@final
class Fifos:
    """Manages the pipes. No method blocks; *on_problem* gets a sentence about each problem.

    Another role may write to the same pipe. That is safe, because lines are written completely, and
    only one role runs the reader.
    """

    def __init__(
        self,
        on_problem: Callable[[str], None],
        runner: ScriptRunner,
        *,
        reader_pause: float = FIRST_RESTART_DELAY,
    ) -> None:
        """Start without pipes; *runner* will run their readers.

        *reader_pause* is the pause in seconds before a reader is restarted.
        """
        self._on_problem = on_problem
        self._runner = runner
        self._reader_pause = reader_pause
        self._secure = False
        self._pipes: dict[str, _Pipe] = {}
        self._ending: list[FifoReader] = []
        self._unusable: dict[str, str] = {}

    def replace(self, fifos: Iterable[Fifo], *, secure: bool) -> None:
        """Use *fifos* from now on; unchanged ones stay open.

        *secure* applies to their readers (``enable_script_security``). If a pipe cannot be opened,
        that is reported, and the next call tries again.
        """
        self._secure = secure
        self._unusable.clear()
        wanted: dict[str, Fifo] = {}
        for fifo in fifos:
            known = wanted.get(fifo.path)
            # Two keywords may name the same pipe: it still gets each line once, and one reader.
            if known is None or (known.reader is None and fifo.reader is not None):
                wanted[fifo.path] = fifo
        for path in [path for path in self._pipes if path not in wanted]:
            self._leave(self._pipes.pop(path))
        for fifo in wanted.values():
            self._put(fifo)

    def write(self, subject: Hashable, line: bytes, *, passing: bool = False) -> None:
        """Write *line* to all pipes; see :meth:`FifoWriter.write`."""
        for pipe in [pipe for pipe in self._pipes.values() if not pipe.writer.there()]:
            # The pipe is gone: the role that created it has ended, or a user removed it.
            self._put(pipe.spec)
        for pipe in self._pipes.values():
            pipe.writer.write(subject, line, passing=passing)

    def problems(self) -> Iterator[Problem]:
        """Yield why lines do not reach a reader now."""
        texts = [*self._unusable.values()]
        for pipe in self._pipes.values():
            texts += pipe.writer.problem, pipe.reader.problem if pipe.reader else ""
        return (Problem.headed(ProblemKind.FIFO_FAILS, text) for text in texts if text)

    def leave(self) -> None:
        """Close all pipes; their readers may read to the end."""
        for path in list(self._pipes):
            self._leave(self._pipes.pop(path))

    async def ended(self) -> None:
        """Wait until the readers of closed pipes have ended, a few seconds at most."""
        for reader in self._ending:
            await reader.ended()

    def _put(self, fifo: Fifo) -> None:
        """Open the pipe, or apply the changes in *fifo* if it is open already."""
        self._unusable.pop(fifo.path, None)
        pipe = self._pipes.get(fifo.path)
        if pipe is not None and not pipe.writer.there():
            self._leave(self._pipes.pop(fifo.path))
            pipe = None
        if pipe is None:
            try:
                pipe = _Pipe(fifo, FifoWriter(fifo, self._on_problem, self._runner))
            except (OSError, ValueError) as error:
                reason = error.strerror if isinstance(error, OSError) else error
                self._refuse(fifo, str(reason))
                return
            self._pipes[fifo.path] = pipe
        elif (pipe.spec.user, pipe.spec.group) != (fifo.user, fifo.group):
            pipe.writer.own(fifo)
        if pipe.spec.mode != fifo.mode:
            pipe.writer.set_mode(fifo.mode)
        pipe.spec = fifo
        problem = fifo_refusal(pipe.writer.owner, (os.geteuid(), *fifo.owners))
        if problem is None or pipe.is_trusted:
            pipe.is_trusted = True
            self._put_reader(pipe)
        elif fifo.reader is not None:
            self._refuse(fifo, f"{problem.reason}. {problem.hint}")

    def _refuse(self, fifo: Fifo, reason: str) -> None:
        text = self._unusable[fifo.path] = f"FIFO {fifo.path} cannot be used: {reason}"
        self._on_problem(text)

    def _put_reader(self, pipe: _Pipe) -> None:
        """Start the configured reader of *pipe* after the old one has ended, if it has changed.

        keepalived restarts an unchanged reader too, and readers rely on that to load new settings.
        """
        old, script = pipe.reader, pipe.spec.reader
        if old is not None:
            restarts = script is not None and script.rules is not None
            if restarts:
                pipe.writer.hold()
            elif old.script == script and old.secure == self._secure:
                old.retry()
                return
            self._end(old, drain=restarts)
        pipe.reader = None
        if script is not None:
            pipe.reader = FifoReader(
                script,
                pipe.writer,
                self._on_problem,
                self._runner,
                secure=self._secure,
                pause=self._reader_pause,
                after=old,
            )

    def _leave(self, pipe: _Pipe) -> None:
        """Close *pipe* and end its reader after it has read the rest."""
        pipe.writer.close()
        if pipe.reader is not None:
            self._end(pipe.reader)

    def _end(self, reader: FifoReader, *, drain: bool = False) -> None:
        reader.end(drain=drain)
        self._ending = [item for item in self._ending if not item.gone]
        self._ending.append(reader)
