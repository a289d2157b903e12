"""The events of notifications: scripts, FIFOs and mails."""

from typing import Annotated, ClassVar, final

from lvskeeper.observe.events.event import Event, Level
from lvskeeper.observe.problem_kinds import ProblemKind as Kind


@final
class ScriptDone(Event, frozen=True):
    """A notify or quorum script ended with status 0."""

    NAME: ClassVar = "script_done"
    PRIVATE: ClassVar = frozenset({"arguments", "output"})
    subject: Annotated[str, "the instance, group or server that changed its state"]
    command: Annotated[str, "the program"]
    took: Annotated[str, "its duration"]
    arguments: Annotated[str, "its arguments; not in logs, as they may hold a password"] = ""
    output: Annotated[str, "its last output; not in logs either"] = ""


@final
class ScriptWaiting(Event, frozen=True):
    """A notify or quorum script cannot begin, because an earlier one of its subject still runs."""

    NAME: ClassVar = "script_waiting"
    LEVEL: ClassVar = Level.WARNING
    MOMENTARY: ClassVar = "The earlier script ends, or is killed at its time limit."
    CURE: ClassVar = "Make the earlier script faster, or set a shorter `notify_timeout`."
    subject: Annotated[str, "the instance, group or server that changed its state"]
    command: Annotated[str, "the program that waits"]
    running: Annotated[str, "the program that it waits for"]


@final
class ScriptsSkipped(Event, frozen=True):
    """The state changed again before the scripts for earlier changes had ended.

    Only the script of the latest change runs; the others were skipped.
    """

    NAME: ClassVar = "scripts_skipped"
    LEVEL: ClassVar = Level.WARNING
    MOMENTARY: ClassVar = "The script of the present state runs."
    CURE: ClassVar = "Make the script faster, or find out why the state changes so often."
    subject: Annotated[str, "the instance, group or server that changed its state"]
    skipped: Annotated[int, "scripts that were not run"]


@final
class ScriptFailed(Event, frozen=True):
    """A notify or quorum script failed, timed out, or could not be started."""

    NAME: ClassVar = "script_failed"
    PRIVATE: ClassVar = frozenset({"arguments"})
    LEVEL: ClassVar = Level.ERROR
    PROBLEMS: ClassVar = (Kind.NOTIFY_FAILED,)
    MOMENTARY: ClassVar = (
        "Only the scripts of a master count: the others often fail because there is nothing to "
        "stop."
    )
    subject: Annotated[str, "the instance, group or server that changed its state"]
    command: Annotated[str, "the program"]
    status: Annotated[str, "exit status, signal or timeout"]
    output: Annotated[str, "its last output"]
    arguments: Annotated[str, "its arguments; not in logs, as they may hold a password"] = ""


@final
class NotifyProblem(Event, frozen=True):
    """A notify FIFO or its reader does not work as configured; VRRP itself is not affected."""

    NAME: ClassVar = "notify_troubled"
    LEVEL: ClassVar = Level.WARNING
    PROBLEMS: ClassVar = (Kind.FIFO_FAILS,)
    MOMENTARY: ClassVar = (
        "A lost line, a refused owner and a reader that ends with status 0 are single incidents."
    )
    detail: Annotated[str, "the problem"]


@final
class MailSent(Event, frozen=True):
    """A mail alert was sent."""

    NAME: ClassVar = "mail_sent"
    detail: Annotated[str, "its subject"]


@final
class MailFailed(Event, frozen=True):
    """A mail alert could not be sent, or was dropped after several attempts."""

    NAME: ClassVar = "mail_failed"
    LEVEL: ClassVar = Level.WARNING
    MOMENTARY: ClassVar = "It concerns one mail; `status` has a note until the next one is taken."
    CURE: ClassVar = "Check `smtp_server` and the error in `detail`."
    detail: Annotated[str, "subject of the mail, and the error"]


@final
class SnmpConnected(Event, frozen=True):
    """snmpd has accepted lvskeeper as the sub-agent for all enabled MIBs."""

    NAME: ClassVar = "snmp_connected"
    LEVEL: ClassVar = Level.INFO
    socket: Annotated[str, "the AgentX socket"]


@final
class SnmpFailed(Event, frozen=True):
    """Monitors get no answer over SNMP. lvskeeper keeps the latest traps, and tries again."""

    NAME: ClassVar = "snmp_failed"
    LEVEL: ClassVar = Level.WARNING
    PROBLEMS: ClassVar = (Kind.SNMP_FAILS,)
    CURE: ClassVar = Kind.SNMP_FAILS.step
    socket: Annotated[str, "the AgentX socket"]
    reason: Annotated[str, "why"]
