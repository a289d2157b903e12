"""The base of all events."""

from enum import IntEnum
from typing import ClassVar, final

import msgspec

from lvskeeper.observe.problem_kinds import ProblemKind


@final
class Level(IntEnum):
    """Severity of an event; the numbers are syslog's (RFC 5424, 6.2.1)."""

    ERROR = 3
    WARNING = 4
    NOTICE = 5
    INFO = 6
    DEBUG = 7


class Event(msgspec.Struct, frozen=True):
    """Base of all events."""

    NAME: ClassVar[str]
    LEVEL: ClassVar[Level] = Level.INFO
    CURE: ClassVar[str] = ""
    """What to do, unless the steps of its ``PROBLEMS`` or a field of its own say that."""
    PROBLEMS: ClassVar[tuple[ProblemKind, ...]] = ()
    """For a warning or an error: ``status`` lists one of these for as long as its cause lasts."""
    MOMENTARY: ClassVar[str] = ""
    """Why it leaves no problem, or in which cases. A warning or an error needs one of the two."""
    PRIVATE: ClassVar[frozenset[str]] = frozenset()
    """Fields that the control socket shows, and no log: they may hold a secret."""
    INTERNAL: ClassVar[frozenset[str]] = frozenset()
    """Fields with typed facts for the process that emits it. No log or command shows them."""
    IS_FOR_MONITORS: ClassVar[bool] = False
    """Whether a log with warnings has each occurrence, because a monitor relies on it."""

    @classmethod
    def field_names(cls) -> list[str]:
        """Return the names of the documented fields."""
        return [name for name in cls.__struct_fields__ if name not in cls.INTERNAL]

    @property
    def level(self) -> Level:
        """Its severity: ``LEVEL``, unless the same event also reports the end of a problem."""
        return self.LEVEL
