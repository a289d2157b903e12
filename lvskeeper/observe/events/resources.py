"""The events of ``vrrp_resource``."""

from typing import Annotated, ClassVar, final

from lvskeeper.observe.events.event import Event, Level
from lvskeeper.observe.problem_kinds import ProblemKind as Kind


@final
class ResourceStarted(Event, frozen=True):
    """A resource has started, and has passed its check if it has a warm-up; or it was running."""

    NAME: ClassVar = "resource_started"
    LEVEL: ClassVar = Level.NOTICE
    resource: Annotated[str, "its name"]
    by: Annotated[str, "`start` or `check`"]
    took: Annotated[str, "the duration of the last command"]


@final
class ResourceStopped(Event, frozen=True):
    """The stop of a resource has succeeded."""

    NAME: ClassVar = "resource_stopped"
    LEVEL: ClassVar = Level.NOTICE
    resource: Annotated[str, "its name"]
    took: Annotated[str, "the duration of the command"]


@final
class ResourceFailed(Event, frozen=True):
    """A command of a resource has failed. It is repeated, or the resource restarts."""

    NAME: ClassVar = "resource_failed"
    LEVEL: ClassVar = Level.ERROR
    PROBLEMS: ClassVar = (Kind.RESOURCE_FAILS, Kind.RESOURCE_STAYS, Kind.RESOURCE_GAVE_WAY)
    resource: Annotated[str, "its name"]
    command: Annotated[str, "`start`, `check` or `stop`"]
    reason: Annotated[str, "its exit status, or why it has none"]
    failures: Annotated[int, "failed attempts in a row"]
    output: Annotated[str, "the end of its output"]


@final
class ResourceKeepsCrashing(Event, frozen=True):
    """The program of a resource has stopped working yet again, and is restarted."""

    NAME: ClassVar = "resource_keeps_crashing"
    LEVEL: ClassVar = Level.WARNING
    PROBLEMS: ClassVar = (Kind.RESOURCE_CRASHES,)
    resource: Annotated[str, "its name"]
    crashes: Annotated[int, "how often so far"]
