"""Events as log lines: for a console, as JSON or key=value, for syslog, in keepalived's wording."""

import asyncio
import contextlib
import os
import sys
import time
from collections.abc import Callable
from enum import Enum
from math import inf
from typing import Final, Protocol, TextIO, cast, final

lazy from structlog.typing import EventDict, Processor, WrappedLogger

from lvskeeper.observe.events.catalogue import LogLinesLost
from lvskeeper.observe.events.event import Event, Level
from lvskeeper.observe.logs.nonblocking_stream import RoleStream
from lvskeeper.observe.logs.repeat_filter import Repeats
from lvskeeper.observe.logs.structlog_without_rich import structlog
from lvskeeper.observe.logs.syslog import SyslogStream
from lvskeeper.observe.logs.values import format_value, to_json
from lvskeeper.units import escape_controls
lazy from lvskeeper.observe.logs import keepalived_log
lazy from lvskeeper.observe.logs.keepalived_log import Line

type Emit = Callable[[Event], None]
"""A function that logs an event."""

LEVEL_NAMES: Final = {
    Level.ERROR: "error",
    Level.WARNING: "warning",
    Level.NOTICE: "notice",
    Level.INFO: "info",
    Level.DEBUG: "debug",
}
_LEVELS: Final = {name: level for level, name in LEVEL_NAMES.items()}


@final
class Compat(Enum):
    """Whether to write log lines in keepalived's wording."""

    OFF = "off"
    BESIDE = "beside"
    """After lvskeeper's own lines."""
    INSTEAD = "instead"
    """Instead of lvskeeper's own lines. Events without a keepalived line are not logged."""


@final
class LogFormat(Enum):
    """The format of log lines."""

    AUTO = "auto"
    """``CONSOLE`` on a terminal, ``KEYVALUE`` for the journal, ``JSON`` otherwise."""
    CONSOLE = "console"
    JSON = "json"
    KEYVALUE = "keyvalue"
    """Key=value without a timestamp, after the priority prefix that the journal reads."""
    TEXT = "text"
    """Timestamp, level and key=value, for files."""
    SYSLOG = "syslog"
    """Only for a :class:`SyslogStream`, which adds the syslog header."""


class Stream(Protocol):
    """What log lines are written to: a file, or a stream that never blocks."""

    def write(self, text: str, /) -> int:
        """Write *text*; raise ``OSError`` or ``ValueError`` if that fails."""

    def flush(self) -> None:
        """Write any buffered text."""

    def isatty(self) -> bool:
        """Return whether this is a terminal."""


def event_fields(event: Event) -> dict[str, object]:
    """Return the fields of *event* by name, without those that are empty or ``None``."""
    values = {name: getattr(event, name) for name in event.field_names()}
    return {name: value for name, value in values.items() if value not in ("", None)}


def make_emit(
    role: str,
    log_format: LogFormat = LogFormat.AUTO,
    level: Level = Level.INFO,
    stream: TextIO | RoleStream | SyslogStream | None = None,
    compat: Compat = Compat.OFF,
) -> Emit:
    """Return the function with which *role* logs events of *level* or more severe to *stream*.

    If the stream drops lines, their number is logged as soon as there is room again. *compat*
    selects lines in keepalived's wording.
    """
    stream = stream or sys.stderr
    chosen = _resolve(log_format, stream)
    logger = structlog.wrap_logger(
        structlog.WriteLogger(cast("TextIO", stream)),
        processors=_processors(chosen, colors=stream.isatty() and not os.environ.get("NO_COLOR")),
        wrapper_class=structlog.BoundLogger,
        cache_logger_on_first_use=True,
        role=role,
    )
    lines_of = None
    if compat is not Compat.OFF:  # it imports the events of all roles
        lines_of = keepalived_log.lines_of

    def write(event: Event) -> None:
        # A log that cannot be written (disk full, reader gone) must not stop the daemon.
        with contextlib.suppress(OSError, ValueError):
            if compat is not Compat.INSTEAD:
                fields = event_fields(event)
                shown = {name: fields[name] for name in fields if name not in event.PRIVATE}
                logger.msg(event.NAME, level=LEVEL_NAMES[event.level], **shown)
            if lines_of is not None:
                for line in lines_of(event):
                    stream.write(_compat_line(line, role, chosen))
                stream.flush()

    def emit(event: Event) -> None:
        if isinstance(stream, RoleStream | SyslogStream) and (lost := stream.take_lost()):
            write(LogLinesLost(lost))
        if level >= event.level or (event.IS_FOR_MONITORS and level >= Level.WARNING):
            write(event)

    return emit


@final
class WithoutRepeats:
    """Passes events to *emit*; one that repeats is logged a few times, then only counted."""

    def __init__(self, emit: Emit) -> None:
        self._emit: Final = emit
        self._repeats: Final = Repeats()
        self._timer: asyncio.TimerHandle | None = None

    def emit(self, event: Event) -> None:
        """Log or count *event*."""
        self._log(self._repeats.admit(event, time.monotonic()))

    def finish(self) -> None:
        """Log what still waits."""
        self._log(self._repeats.finish(time.monotonic()))

    def _on_timer(self) -> None:
        self._timer = None
        self._log(self._repeats.due(time.monotonic()))

    def _log(self, events: list[Event]) -> None:
        for event in events:
            self._emit(event)
        deadline = self._repeats.deadline
        if deadline < (self._timer.when() if self._timer else inf):
            if self._timer is not None:
                self._timer.cancel()
            with contextlib.suppress(RuntimeError):  # without a loop, the next event does it
                self._timer = asyncio.get_running_loop().call_at(deadline, self._on_timer)


def _resolve(log_format: LogFormat, stream: Stream) -> LogFormat:
    if log_format is not LogFormat.AUTO:
        return log_format
    if stream.isatty():
        return LogFormat.CONSOLE
    return LogFormat.KEYVALUE if "JOURNAL_STREAM" in os.environ else LogFormat.JSON


def _processors(log_format: LogFormat, *, colors: bool) -> list[Processor]:
    stamp = structlog.processors.TimeStamper(fmt="iso", utc=True)
    match log_format:
        case LogFormat.KEYVALUE | LogFormat.SYSLOG:
            return [_journal]
        case LogFormat.TEXT:
            return [stamp, _text]
        case LogFormat.CONSOLE:
            clock = structlog.processors.TimeStamper(fmt="%H:%M:%S.%f", utc=False)
            return [clock, _plain, structlog.dev.ConsoleRenderer(colors=colors, sort_keys=False)]
        case LogFormat.JSON | LogFormat.AUTO:
            return [stamp, _order, structlog.processors.JSONRenderer(to_json)]


def _plain(_logger: WrappedLogger, _method: str, event: EventDict) -> EventDict:
    """Escape control characters, which could move the terminal's cursor."""
    return {
        key: escape_controls(value) if isinstance(value, str) else value
        for key, value in event.items()
    }


def _order(_logger: WrappedLogger, _method: str, event: EventDict) -> EventDict:
    """Put the fields that identify a line first, so that people can read JSON lines too."""
    head = {key: event.pop(key) for key in ("timestamp", "level", "event", "role")}
    return {**head, **event}


def _journal(_logger: WrappedLogger, _method: str, event: EventDict) -> str:
    """Return ``<5>event key=value``. The journal reads the priority from the prefix."""
    priority = _LEVELS[event.pop("level")]
    return f"<{priority:d}>{_pairs(event)}"


def _text(_logger: WrappedLogger, _method: str, event: EventDict) -> str:
    """Return ``time level event key=value``."""
    return f"{event.pop('timestamp')} {event.pop('level')} {_pairs(event)}"


def _pairs(event: EventDict) -> str:
    name = event.pop("event")
    return " ".join([name, *(f"{key}={format_value(value)}" for key, value in event.items())])


def _compat_line(line: Line, role: str, log_format: LogFormat) -> str:
    """Return *line*, which is in keepalived's wording, in *log_format*."""
    text = escape_controls(line.text.replace("\n", " "))
    match log_format:
        case LogFormat.KEYVALUE:
            return f"<{line.level:d}>{text}\n"
        case LogFormat.SYSLOG:
            return f"<{line.level:d}>{line.identity}\0{text}\n"
        case LogFormat.CONSOLE | LogFormat.TEXT:
            moment = time.strftime("%b %e %H:%M:%S")
            return f"{moment} {os.uname().nodename} {line.identity}[{os.getpid()}]: {text}\n"
        case LogFormat.JSON | LogFormat.AUTO:
            stamp = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
            fields = {
                "timestamp": stamp, "level": LEVEL_NAMES[line.level], "event": "keepalived",
                "role": role, "identity": line.identity, "message": text,
            }  # fmt: skip
            return f"{to_json(fields)}\n"
