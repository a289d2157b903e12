"""A sub-agent's session with the master agent: it opens, registers, answers and sends traps."""

from collections import deque
from collections.abc import Sequence
from typing import Final, final

from lvskeeper.core.snmp import agentx
from lvskeeper.core.snmp.agentx import Message, Trees
from lvskeeper.core.snmp.values import Oid

RESPONSE_TIMEOUT: Final = 10.0
"""Seconds for a response of the master."""
PING_INTERVAL: Final = 5.0
"""Seconds between two pings, or two attempts to register a subtree that another agent holds."""
MAX_TRAPS: Final = 1000
"""The largest number of traps queued for the master; further traps replace the oldest."""


@final
class Session:
    """One connection. It has one request open at a time, so a trap is kept until it has arrived.

    Its methods return the bytes to send. They raise ``ConnectionError`` or
    :class:`~lvskeeper.core.snmp.agentx.InvalidMessageError` if the connection must end.
    """

    def __init__(self, subtrees: Sequence[Oid], trees: Trees, traps: deque[bytes]) -> None:
        """Serve *subtrees* from *trees*, and send the bodies in *traps*."""
        self._trees, self._traps = trees, traps
        self._unregistered = list(subtrees)
        self.refused: dict[Oid, int] = {}
        """The subtrees that the master does not let us serve, with its errors."""
        self.due = 0.0
        """When :meth:`tick` has something to do."""
        self.master_start = 0.0
        """When the master's ``sysUpTime`` was 0."""
        self._id: int | None = None
        self._pending: Message | None = None
        self._packet = 0
        self._rest = b""

    @property
    def settled(self) -> bool:
        """Whether the master has answered each registration."""
        return self._id is not None and not self._unregistered

    def receive(self, data: bytes, now: float) -> bytes:
        """Process *data* from the master."""
        messages, self._rest = agentx.split(self._rest + data)
        out = b""
        for message in messages:
            if message.kind == agentx.CLOSE:
                raise ConnectionError("snmpd has ended the session")
            if message.kind != agentx.RESPONSE:
                out += agentx.answer(message, self._trees)
            elif self._pending is not None and message.packet == self._pending.packet:
                self._on_response(self._pending, message, now)
                self._pending, self.due = None, now + PING_INTERVAL
        return out

    def tick(self, now: float) -> bytes:
        """Make the next request, if there is one."""
        if self._pending is not None:
            if now >= self.due:
                raise ConnectionError("snmpd does not answer")
            return b""
        if now >= self.due and self.settled:
            self._unregistered = list(self.refused)
        if self._id is None:
            kind, body = agentx.OPEN, agentx.opening("lvskeeper")
        elif self._unregistered:
            kind, body = agentx.REGISTER, agentx.registration(self._unregistered[0])
        elif self._traps:
            kind, body = agentx.NOTIFY, self._traps[0]
        elif now >= self.due:
            kind, body = agentx.PING, b""
        else:
            return b""
        self._packet = (self._packet + 1) % 2**32
        self._pending, self.due = (
            Message(kind, body, self._id or 0, 0, self._packet),
            now + RESPONSE_TIMEOUT,
        )
        return self._pending.encode()

    def _on_response(self, request: Message, response: Message, now: float) -> None:
        if request.kind == agentx.REGISTER:
            subtree = self._unregistered.pop(0)
            self.refused.pop(subtree, None)
            if response.error:
                self.refused[subtree] = response.error
        elif request.kind == agentx.NOTIFY:
            if self._traps and self._traps[0] is request.body:
                self._traps.popleft()
        elif response.error:
            raise ConnectionError(f"snmpd refuses the session: AgentX error {response.error}")
        elif request.kind == agentx.OPEN:
            self._id, self.master_start = response.session, now - response.up_time
