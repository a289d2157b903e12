"""The interface of a conversation with a server."""

from typing import Protocol

from lvskeeper.core.health.spec import Phase


class ProbeProtocol(Protocol):
    """The state machine of one conversation: processes bytes, and returns what to send.

    It has no socket. Each method raises :class:`ProbeError` if the server does not answer as it
    should.
    """

    phase: Phase
    """The phase that a failure now belongs to."""
    doing: str
    """What it waits for, in words."""
    done: bool
    """Whether the conversation has ended successfully."""

    def start(self) -> bytes:
        """Return what to send at once."""
        ...

    def receive(self, data: bytes) -> bytes:
        """Process received data, and return what to send."""
        ...

    def end(self) -> None:
        """Process the end of the connection."""
        ...

    remark: str
    """A defect of an answer that still passes the check; empty if there is none."""

    @property
    def may_end(self) -> bool:
        """Whether the end of the connection, even by a reset, would complete the conversation."""
        ...

    @property
    def may_pass(self) -> bool:
        """Whether the rest of the answer cannot change the result."""
        ...
