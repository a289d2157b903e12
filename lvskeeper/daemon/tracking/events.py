"""Events of the trackers, beside changes of a status. The role turns them into log events."""

from typing import Final, final

from msgspec import Struct

MAX_FAILURE_NEWS: Final = 5
"""Events about one lasting failure of a script, the first included."""


@final
class ScriptEnd(Struct, frozen=True):
    """How a run of a script ended."""

    status: int | None = None
    """Exit status; ``None`` if a signal or the time limit ended the script, or if it never ran."""
    signal: int | None = None
    timed_out: bool = False
    seconds: float = 0.0
    output: str = ""
    """The end of its output; empty after a timeout, which is reported before the script ends."""
    error: str = ""
    """Why it could not be started."""
    verdict: str = ""
    """The result of a ``vrrp_check`` in words."""

    def __str__(self) -> str:
        if self.verdict:
            return self.verdict
        if self.timed_out:
            return "timed out"
        if self.error:
            return f"could not be started: {self.error}"
        return f"signal {self.signal}" if self.status is None else f"exit status {self.status}"


@final
class ScriptTurned(Struct, frozen=True):
    """A script has changed from success to failure, or back."""

    name: str
    well: bool
    end: ScriptEnd
    """The result that caused the change."""
    is_replica: bool = False


@final
class ScriptEndChanged(Struct, frozen=True):
    """A script ended in another way than the time before, but its state is the same so far."""

    name: str
    before: ScriptEnd
    end: ScriptEnd


@final
class ScriptSkipped(Struct, frozen=True):
    """A script still runs or waits when its next run is due. Reported once for each run."""

    name: str
    seconds: float
    """Time since the run was requested."""
    started: bool
    """False: the script host has not started it yet."""


@final
class ScriptUnstarted(Struct, frozen=True):
    """A script could not be started, which counts as a failure. Reported once for each reason."""

    name: str
    reason: str


type RunNews = ScriptEndChanged | ScriptSkipped | ScriptUnstarted
"""News about a run that changes no status."""


@final
class FailureNews:
    """Lets each variant of a lasting failure pass once, so that the fail-over stays in the log."""

    def __init__(self) -> None:
        self._reported: Final[set[str]] = set()

    def restart(self, end: ScriptEnd) -> None:
        """Note that the script's status has changed, with the result *end*."""
        self._reported.clear()
        self._reported.add(end.error or str(end))

    def admit(self, news: RunNews) -> bool:
        """Return whether to report *news* of a script that does not count as well."""
        match news:
            case ScriptEndChanged():
                variant = str(news.end)
            case ScriptUnstarted():
                variant = news.reason
            case _:
                variant = "skipped"
        if variant in self._reported or len(self._reported) >= MAX_FAILURE_NEWS:
            return False
        self._reported.add(variant)
        return True


@final
class ScriptHostLost(Struct, frozen=True):
    """The script host ended or is stuck. A new one is started."""

    reason: str


@final
class FileChanged(Struct, frozen=True):
    """The number in a tracked file has changed; 0 stands for a file without a number."""

    name: str
    old: int
    new: int


@final
class FileUnwatched(Struct, frozen=True):
    """The kernel cannot report changes of a file, so the file is checked once a second."""

    name: str
    path: str
    """The directory that cannot be watched."""
    reason: str


@final
class FileUnwritten(Struct, frozen=True):
    """The initial value could not be written."""

    name: str
    path: str
    reason: str


@final
class QuorumTurned(Struct, frozen=True):
    """The quorum of processes with a name was reached or lost."""

    name: str
    gained: bool
    count: int


@final
class ProcessesPolled(Struct, frozen=True):
    """The kernel cannot report starts and ends of processes, so they are counted once a second."""

    reason: str


type TrackNews = (
    ScriptTurned
    | ScriptEndChanged
    | ScriptSkipped
    | ScriptUnstarted
    | ScriptHostLost
    | FileChanged
    | FileUnwatched
    | FileUnwritten
    | QuorumTurned
    | ProcessesPolled
)
