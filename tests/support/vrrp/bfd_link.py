"""Two BFD nodes with a simulated link between them, which may lose and delay packets."""

import heapq
from random import Random

from lvskeeper.core.bfd.effects import Changed, Send
from lvskeeper.core.bfd.node import Node
from lvskeeper.core.bfd.packet import Received, decode
from lvskeeper.core.bfd.spec import SessionSpec
from lvskeeper.units import parse_address

ADDRESSES = (parse_address("192.0.2.1"), parse_address("192.0.2.2"))


def spec_of(side, **settings):
    """Return the settings of the session from *side* to the other one."""
    given = {"min_rx": 0.05, "min_tx": 0.05, "multiplier": 3} | settings
    return SessionSpec("peer", ADDRESSES[1 - side], ADDRESSES[side], **given)


class Link:
    """Carries the packets of two nodes; *lost* decides which ones never arrive."""

    def __init__(self, *specs, seed=0, lost=lambda _side, _now: False, delay=lambda: 0.0001):
        self.random = Random(seed)
        self.now = 0.0
        self.lost, self.delay = lost, delay
        self.nodes = [Node(self.random.random), Node(self.random.random)]
        self.changes = [[], []]
        self.sent = [[], []]
        """Time and packet of all that each side has sent."""
        self._flying = []
        self._known = {}
        for side, spec in enumerate(specs):
            if spec is not None:
                self.nodes[side].replace([spec], 0.0)

    def session(self, side):
        return self.nodes[side].sessions["peer"]

    def states(self):
        return tuple(self.session(side).state.name for side in (0, 1))

    def run(self, seconds):
        """Let *seconds* pass."""
        end = self.now + seconds
        while (due := min(self._due())) <= end:
            self.now = max(self.now, due)
            while self._flying and self._flying[0][0] <= self.now:
                _, _, side, data = heapq.heappop(self._flying)
                packet = decode(data)
                assert not isinstance(packet, str), packet
                name = (side, data)
                found = self._known.setdefault(
                    name, Received(packet, ADDRESSES[1 - side], ADDRESSES[side])
                )
                self.apply(side, self.nodes[side].receive(found, self.now))
            for side in (0, 1):
                self.apply(side, self.nodes[side].on_timer(self.now))
        self.now = end

    def apply(self, side, effects):
        """Send and note what *side* wants."""
        for effect in effects:
            if isinstance(effect, Send):
                self.sent[side].append((self.now, decode(effect.data)))
                if not self.lost(side, self.now):
                    arrival = self.now + self.delay()
                    order = len(self.sent[0]) + len(self.sent[1])
                    heapq.heappush(self._flying, (arrival, order, 1 - side, effect.data))
            elif isinstance(effect, Changed):
                self.changes[side].append((self.now, effect))

    def _due(self):
        yield from (node.wake_at() for node in self.nodes)
        yield self._flying[0][0] if self._flying else float("inf")
