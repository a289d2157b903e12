"""What the configurations of several roles share: scripts, FIFOs, mail and process settings."""

from typing import Final, NamedTuple, final

from msgspec import Struct

from lvskeeper.keepalived_rules import KeepalivedRules

NOTIFY_TIMEOUT: Final = 60.0
"""Seconds that a notify script may run under ``lvskeeper run``, unless the file sets a limit."""
FIFO_MODE: Final = 0o600


@final
class Script(Struct, frozen=True):
    """A command that runs on a transition, without a shell."""

    argv: tuple[str, ...]
    user: str = ""
    group: str = ""
    rules: KeepalivedRules | None = None
    """keepalived's rules for scripts; set only if the daemon runs under the name keepalived."""


@final
class LifetimeScripts(Struct, frozen=True):
    """What runs before the start and after the stop of the daemon; time limits in seconds."""

    startup: Script | None = None
    startup_limit: float = 10.0
    shutdown: Script | None = None
    shutdown_limit: float = 10.0
    secure: bool = False
    """Whether root runs no script that another user could change."""


class Namespaces(NamedTuple):
    """The network namespaces in which a daemon works, by their names in the configuration."""

    daemon: str = ""
    """``net_namespace``; empty: the one in which the daemon was started."""
    ipvs: str | None = None
    """``net_namespace_ipvs``; empty: the namespace of PID 1; ``None``: the daemon's."""

    def __str__(self) -> str:
        """Return the namespaces as the configuration writes them."""
        lines = [f"net_namespace {self.daemon}"] if self.daemon else []
        if self.ipvs is not None:
            lines.append(f"net_namespace_ipvs {self.ipvs}".rstrip())
        return " and ".join(lines) or "no net_namespace"


@final
class Fifo(Struct, frozen=True):
    """A named pipe that gets a line for each transition, and the program that reads it."""

    path: str
    user: str = ""
    group: str = ""
    reader: Script | None = None
    """Started with the path of the pipe as its last argument."""
    owners: tuple[int, ...] = ()
    """IDs of the users that may own it if it has a reader, beside root and the daemon's user."""
    mode: int = FIFO_MODE
    """Its mode, if the daemon creates it."""


@final
class MailSpec(Struct, frozen=True):
    """Settings of mail alerts; without a server no mail is sent."""

    server: str = ""
    port: int = 25
    helo: str = ""
    timeout: float = 30.0
    sender: str = ""
    recipients: tuple[str, ...] = ()
    faults: bool = True
    """Also send mails for transitions to FAULT (not ``no_email_faults``)."""


@final
class ProcessClass(Struct, frozen=True):
    """How the kernel must schedule a role."""

    rr_priority: int = 0
    """SCHED_RR priority; 0 keeps the normal class."""
    nice: int = 0
    lock_memory: bool = False
    cpus: tuple[int, ...] = ()
    rttime: int = 0
    """``RLIMIT_RTTIME`` in microseconds; 0 for no limit, because a big reload never yields."""
