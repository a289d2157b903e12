"""Where a process logs to: standard error, a file, syslog, each with its format."""

import select
import time
from typing import Final, final

from msgspec import Struct

from lvskeeper.observe.events.event import Event, Level
from lvskeeper.observe.logs.nonblocking_stream import RoleStream
from lvskeeper.observe.logs.render import Compat, Emit, LogFormat, WithoutRepeats, make_emit
from lvskeeper.observe.logs.syslog import SyslogStream

STANDARD_ERROR: Final = 2


@final
class LogSettings(Struct, frozen=True):
    """The log options of the command line."""

    format: LogFormat = LogFormat.AUTO
    level: Level = Level.INFO
    console: bool = True
    """Write to standard error."""
    file: int = -1
    """Descriptor of the pipe to the process that writes the log file; -1 for no file."""
    file_format: LogFormat = LogFormat.TEXT
    syslog: int = -1
    """Number of the syslog facility; -1 to not use syslog."""
    compat: Compat = Compat.OFF


@final
class Log:
    """The log of one process. Logging never blocks."""

    def __init__(self, role: str, settings: LogSettings) -> None:
        self.streams: Final[list[RoleStream]] = []
        level, compat = settings.level, settings.compat
        self._emits: list[Emit] = []
        if settings.console:
            self._emits.append(
                make_emit(role, settings.format, level, self._stream(STANDARD_ERROR), compat)
            )
        if settings.file >= 0:
            stream = self._stream(settings.file)
            self._emits.append(make_emit(role, settings.file_format, level, stream, compat))
        if settings.syslog >= 0:
            syslog = SyslogStream(settings.syslog, f"lvskeeper-{role}")
            self._emits.append(make_emit(role, LogFormat.SYSLOG, level, syslog, compat))
        self._filter: Final = WithoutRepeats(self._to_all)
        self.emit: Final = self._to_all if level is Level.DEBUG else self._filter.emit
        """Logs an event; at debug level, also each repeat."""

    def finish(self, timeout: float) -> None:
        """Write buffered lines, for at most *timeout* seconds, and close the streams."""
        self._filter.finish()
        deadline = time.monotonic() + timeout
        for stream in self.streams:
            while stream.waiting and (left := deadline - time.monotonic()) > 0:
                select.select([], [stream.fileno()], [], left)
                stream.push()
            stream.close()
        self.streams.clear()
        self._emits.clear()

    def _to_all(self, event: Event) -> None:
        for emit in self._emits:
            emit(event)

    def _stream(self, number: int) -> RoleStream:
        stream = RoleStream(number)
        self.streams.append(stream)
        return stream
