"""Exit statuses, and the exception that carries a message for the operator."""

from enum import IntEnum
from typing import Final, NamedTuple, final


@final
class ExitStatus(IntEnum):
    """Exit status of a command; the numbers are documented and stable."""

    OK = 0
    """Done; for ``plan``: nothing would change."""
    ATTENTION = 1
    """``check --strict`` found warnings; ``plan`` found changes; ``demo`` saw a step fail."""
    CONFIG = 2
    """The configuration (or the command line) is refused."""
    PERMISSION = 3
    """A privilege is missing: CAP_NET_ADMIN, usually because the user is not root."""
    UNSUPPORTED = 4
    """The kernel lacks something that the configuration needs (ip_vs, nftables)."""
    KERNEL = 5
    """The kernel or a helper program refused or did not answer."""
    BUSY = 6
    """Another lvskeeper owns the runtime directory."""
    NO_DAEMON = 7
    """No daemon answers at the control socket."""
    REFUSED = 8
    """The daemon refuses the request; the message says why."""
    NOT_FOUND = 9
    """The named object does not exist."""
    TIMED_OUT = 10
    """The daemon or one of its roles did not answer in time, or the condition of a wait was not met
    in time."""
    LOST = 11
    """A reload is in force, but a service that worked before is no longer served."""
    INTERNAL = 70
    """A bug; the message asks for a report."""
    INTERRUPTED = 130
    """Ctrl-C ended a command."""


class OperatorError(Exception):
    """A failure that the operator sees as *message* and *hint*, without a traceback."""

    def __init__(self, message: str, *, status: ExitStatus, hint: str = "") -> None:
        super().__init__(message)
        self.message: Final = message
        self.status: Final = status
        self.hint: Final = hint

    def __str__(self) -> str:
        return f"{self.message}\nhint: {self.hint}" if self.hint else self.message


class NotStoredError(OperatorError):
    """A state file cannot be written; the kernel lacks nothing."""


def for_operator(error: OperatorError | OSError) -> OperatorError:
    """Return *error* as the operator must see it."""
    if isinstance(error, OperatorError):
        return error
    reason = error.strerror or str(error) or type(error).__name__
    status = ExitStatus.PERMISSION if isinstance(error, PermissionError) else ExitStatus.KERNEL
    return OperatorError(f"{error.filename}: {reason}" if error.filename else reason, status=status)


@final
class Unstartable(NamedTuple):
    """Why a script cannot start."""

    reason: str
    hint: str
    missing: bool = False
    """Whether the script's file or user is missing; then keepalived does not run it either."""
    untracked: bool = False
    """Whether instances go on without tracking it, as in keepalived, instead of failing."""
