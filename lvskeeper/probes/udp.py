"""UDP_CHECK: send a datagram; an ICMP error shows that the server or its host is unreachable.

Without ``require_reply``, any reply ends the wait. A server that sends none within
``connect_timeout`` is up if its host answers a ping. If the host does not answer either, the result
is unknown.
"""

from typing import final

from lvskeeper.core.health.spec import Phase, Udp
from lvskeeper.probes.errors import ProbeError


@final
class UdpQuestion:
    """The state machine: sends one datagram, and checks the first reply."""

    def __init__(self, udp: Udp) -> None:
        self._udp = udp
        self.needs_answer = udp.require_reply

    def query(self) -> bytes:
        """Return the payload."""
        return self._udp.payload

    def answer(self, data: bytes) -> bool:
        """Check the reply."""
        udp = self._udp
        if not udp.require_reply:
            return True
        max_length = udp.longest if udp.longest is not None else len(data)
        if not udp.shortest <= len(data) <= max_length:
            raise ProbeError(Phase.BODY, f"the answer has an unexpected length: {len(data)} bytes")
        pairs = zip(data, udp.reply, udp.mask, strict=False)
        if len(data) < len(udp.reply) or any((got ^ want) & mask for got, want, mask in pairs):
            start = data[:16].hex()
            raise ProbeError(Phase.BODY, f"the answer has unexpected content: {start or 'empty'}")
        return True
