"""The bfd role of a simulated router: the real sessions and the real requests of VRRP."""

from collections import deque
from collections.abc import Callable, Sequence
from functools import lru_cache

from lvskeeper.core.bfd.effects import Changed, Effect, Send
from lvskeeper.core.bfd.node import Node
from lvskeeper.core.bfd.packet import Diagnostic, Received, State, decode
from lvskeeper.core.bfd.spec import SessionSpec
from lvskeeper.core.vrrp.machine import events as ev
from lvskeeper.core.vrrp.machine.router import Router
from lvskeeper.daemon.bfd.vrrp_sessions import VrrpSessionTable
from lvskeeper.daemon.router.tracking.bfd_sessions import needed_sessions
from lvskeeper.units import Address


@lru_cache(4096)
def received(data: bytes, source: Address, destination: Address, interface: str) -> Received:
    """Return a packet as the socket gives it: the same object for the same content."""
    packet = decode(data)
    assert not isinstance(packet, str)
    return Received(packet, source, destination, interface)


class Bfd:
    """All sessions of one router; *send* gets each packet with its session."""

    def __init__(
        self, chance: Callable[[], float], send: Callable[[SessionSpec, bytes], None]
    ) -> None:
        self._send = send
        self._table = VrrpSessionTable()
        self.sessions = Node(chance, self._table.accept)
        self.inbox: deque[Received] = deque()
        self.lost: deque[ev.MasterLost] = deque()
        """Masters without packets, which the router has not been informed of."""

    def follow(self, router: Router, now: float) -> None:
        """Run the sessions that *router* needs now."""
        wanted = needed_sessions(router.instances.values(), lambda key: key.interface)
        if wanted != self._table.requested:
            self._table.requested = wanted
            self.sessions.replace(self._table.specs(()), now)

    def turn(self, now: float) -> None:
        """Process what has arrived, then the timers."""
        while self.inbox:
            self._apply(self.sessions.receive(self.inbox.popleft(), now), now)
        self._apply(self.sessions.on_timer(now), now)

    def _apply(self, effects: Sequence[Effect], now: float) -> None:
        for effect in effects:
            if isinstance(effect, Send) and effect.key in self.sessions.by_key:
                self._send(self.sessions.by_key[effect.key].spec, effect.data)
            elif isinstance(effect, Changed) and effect.old is State.UP:
                session = self.sessions.by_key[effect.key]
                if session.diagnostic is Diagnostic.EXPIRED:
                    self.lost.append(ev.MasterLost(session.spec.neighbour, now))
