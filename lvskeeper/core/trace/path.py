"""How far the packets of a connection got."""

from functools import cached_property
from typing import Final, final

from lvskeeper.core.trace.connections import Connection
from lvskeeper.core.trace.steps import SYNTHETIC_DEVICE, TCP, Endpoint, Flag, Place, Step
from lvskeeper.units import NO_ADDRESS

LOOPBACK: Final = "lo"


@final
class Path:
    """The steps of a connection by their meaning, each in the order of time."""

    def __init__(self, connection: Connection) -> None:
        self.connection: Final = connection
        self.client: Final = connection.client
        self.service: Final = connection.service
        self.steps: Final = sorted(connection.steps, key=lambda step: step.at)
        wire = [step for step in self.steps if step.device != LOOPBACK]
        received = [
            step for step in wire
            if step.place is Place.RECEIVED and step.device != SYNTHETIC_DEVICE
        ]  # fmt: skip
        sent = [step for step in wire if step.place is Place.SENT]
        self.arrived: Final = [
            step for step in received if step.source == self.client and not step.error
        ]
        """The client's packets."""
        self.replies: Final = [
            step for step in received if step.source != self.client and not step.error
        ]
        """The real server's packets."""
        self.complaints: Final = [step for step in received if step.error]
        """ICMP errors that other hosts sent to the director."""
        self.forwarded: Final = [step for step in sent if not self.is_home(step) and not step.error]
        """The client's packets on their way to the real server."""
        self.answers: Final = [step for step in sent if self.is_home(step) and not step.error]
        """What the client gets."""
        self.refusals: Final = [step for step in sent if step.error and step.source == self.client]
        """ICMP errors that the client gets."""
        self.rebukes: Final = [step for step in sent if step.error and step.source != self.client]
        """ICMP errors that the real server gets."""
        self.dropped: Final = [step for step in self.steps if step.place is Place.DROPPED]

    def is_home(self, step: Step) -> bool:
        """Return whether a packet goes to the client."""
        return step.target == self.client

    @cached_property
    def is_local(self) -> bool:
        """Whether a program on this machine has answered.

        A SYN-ACK or a RST does not show that: ``syn_proxy`` and a closed port send them too.
        """
        if self.forwarded or self.replies or not self.arrived:
            return False
        return any(not step.flags & (Flag.SYN | Flag.RST) for step in self.answers)

    @property
    def waits(self) -> bool:
        """Whether the real server has not replied yet."""
        return bool(self.forwarded) and not self.replies

    @cached_property
    def cookie(self) -> bool:
        """Whether the director itself has answered the SYN, and may be ``syn_proxy``."""
        first = None if self.is_local else next(iter(self.answers), None)
        if first is None or first.flags & (Flag.SYN | Flag.ACK) != Flag.SYN | Flag.ACK:
            return False
        return not any(step.at < first.at for step in (*self.replies, *self.forwarded))

    @cached_property
    def translated(self) -> list[Step]:
        """The server's packets that the client gets, apart from what ``syn_proxy`` sent."""
        if not self.cookie:
            return self.answers
        first = min((step.at for step in self.replies), default=float("inf"))
        return [step for step in self.answers if step.at > first]

    @cached_property
    def success(self) -> float:
        """Time of the last packet that the client got from a server."""
        return max((step.at for step in self.translated), default=float("-inf"))

    @cached_property
    def direct(self) -> bool:
        """Whether the real server answers the client itself: DR and TUN."""
        return any(step.tunnel or step.target == self.service for step in self.forwarded)

    @cached_property
    def source_translated(self) -> bool:
        """Whether the real server sees another address than the client's: FULLNAT."""
        return any(step.source != self.client for step in self.forwarded)

    @cached_property
    def tunnelled(self) -> bool:
        """Whether the director sends the packets through a tunnel."""
        return any(step.tunnel for step in self.forwarded)

    @cached_property
    def server(self) -> Endpoint | None:
        """The real server, if known."""
        if self.connection.entry is not None:
            return self.connection.entry.server
        for step in self.forwarded:
            if step.tunnel != NO_ADDRESS:
                return Endpoint(step.tunnel, step.target.port)
            if step.target != self.service:
                return step.target
        tracked = self.connection.tracked
        if tracked is not None and tracked.server != self.service:
            return tracked.server
        return None

    @property
    def has_data(self) -> bool:
        """Whether the client got data from the server."""
        return any(step.payload for step in self.translated)

    @property
    def is_reset(self) -> bool:
        """Whether the client got a RST, and nothing from a server before."""
        return bool(self.translated) and bool(self.translated[0].flags & Flag.RST)

    def comes_back(self, source: Endpoint, target: Endpoint) -> bool:
        """Return whether a packet with these ends is a reply to the client."""
        replied = {(step.source, step.target) for step in self.replies}
        return target == self.client or (source, target) in replied

    @cached_property
    def openings(self) -> int:
        """How many SYNs the client has sent; a repeated SYN means that no answer came."""
        if self.connection.protocol != TCP:
            return len(self.arrived)
        return sum(step.flags & (Flag.SYN | Flag.ACK) == Flag.SYN for step in self.arrived)

    @cached_property
    def went_on(self) -> bool:
        """Whether the client has completed the handshake, which proves that it got an answer."""
        return any(step.flags & Flag.ACK and not step.flags & Flag.RST for step in self.arrived)
