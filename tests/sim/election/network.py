"""Machines on three links, with what real networks have: firewalls, islands and cloud routers.

Each neighbour has its own ARP cache. A client behind the gateway is served if the gateway sends it
to a director that works, and if the real server sends the replies to the same one.
"""

from dataclasses import dataclass, field
from functools import cache

from lvskeeper.units import parse_address

LINKS = FRONT, BACK, OWN = "front", "back", "own"
"""Towards the clients, towards the real server, and between the directors only."""
NETWORKS = {FRONT: "192.0.2", BACK: "198.51.100", OWN: "10.9.9"}
IN, OUT = "in", "out"
FRAME, ADVERT, DATAGRAM, PING, SERVICE = "frame", "advert", "datagram", "ping", "service"
ALL_IP = frozenset({ADVERT, DATAGRAM, PING, SERVICE})
GATEWAY, HOST, VIRTUAL = 254, 99, 100
"""The last numbers of their addresses. On the back link, the real server has that of the gateway.
"""
DELAY, SPACING = 0.0002, 1e-8
"""Seconds on the way, and between two packets: they keep their order."""


@cache
def address(link, number):
    return parse_address(f"{NETWORKS[link]}.{number}")


@dataclass(eq=False)
class Port:
    """Where a machine or a neighbour is plugged in."""

    link: str
    address: bytes
    island: int = 0
    carrier: bool = True
    loses: dict = field(default_factory=lambda: {IN: set(), OUT: set()})
    """The kinds of packets that the switch drops."""
    filters: dict = field(default_factory=lambda: {IN: set(), OUT: set()})
    """The kinds that the machine's own firewall drops; a sender notices that."""
    cache: dict = field(default_factory=dict)
    """Of a neighbour: the machine that has announced each address last."""

    def passes(self, direction, kind):
        return self.carrier and not (
            kind in self.loses[direction] or kind in self.filters[direction]
        )


class Network:
    """In a *cloud* only IP passes, and each machine's own hypervisor answers ARP and ping."""

    def __init__(self, loop, *, cloud=False, gateway=True, pings=True):
        self.loop, self.cloud, self.has_gateway, self.pings = loop, cloud, gateway, pings
        self.has_replies, self.last_caller = True, {}
        self.machines, self._arrival = [], 0.0
        self.gateway, self.host = (Port(FRONT, address(FRONT, it)) for it in (GATEWAY, HOST))
        self.server = Port(BACK, address(BACK, GATEWAY))
        self.neighbours = {it.address: it for it in (self.gateway, self.host, self.server)}

    def carries(self, sender, receiver, kind):
        return (
            sender.link == receiver.link
            and sender.island == receiver.island
            and not (self.cloud and kind == FRAME)
            and sender.passes(OUT, kind)
            and receiver.passes(IN, kind)
        )

    def connects(self, first, second, kind):
        return self.carries(first, second, kind) and self.carries(second, first, kind)

    def send(self, sender, link, kind, deliver):
        """Call *deliver* with each other machine that the packet reaches."""
        for machine in self.machines:
            if machine is not sender and self.carries(
                sender.ports[link], machine.ports[link], kind
            ):
                self._arrival = max(self.loop.time() + DELAY, self._arrival + SPACING)
                self.loop.call_at(self._arrival, deliver, machine)

    def answers(self, machine, link, target, kind):
        """Return whether *target* answers the ARP request or the ping of *machine*."""
        own = machine.ports[link]
        if kind == PING and not self.pings:
            return False
        if self.cloud and (kind == FRAME or target == self.gateway.address):
            return own.carrier and not any(kind in found for found in own.filters.values())
        others = [it.ports[link] for it in self.machines if it.on and it is not machine]
        found = self.neighbours.get(target) or next(
            (p for p in others if p.address == target), None
        )
        return found is not None and self.connects(own, found, kind)

    def announce(self, machine, link, virtual):
        own = machine.ports[link]
        # A cloud follows its API, which a machine cannot call if its firewall lets nothing out.
        calls_api = self.cloud and SERVICE not in own.filters[OUT]
        for neighbour in self.neighbours.values():
            if calls_api or self.carries(own, neighbour, FRAME):
                neighbour.cache[virtual] = machine
        self.send(machine, link, FRAME, lambda other: other.on_claim(link, virtual, machine))

    def could_serve(self, machine):
        ways = (self.gateway, FRONT), (self.server, BACK)
        return machine.works and all(
            self.connects(neighbour, machine.ports[link], SERVICE)
            for neighbour, link in ways
            if link in machine.setup.needs
        )

    def serve(self, *, traffic):
        """Return the machine that serves a client now, or None; with *traffic*, one comes."""
        front, back = address(FRONT, VIRTUAL), address(BACK, VIRTUAL)
        machine = self.gateway.cache.get(front)
        if machine is None:
            return None
        served = self.could_serve(machine) and front in machine.holds
        if BACK in machine.setup.needs:
            served = served and back in machine.holds and self.server.cache.get(back) is machine
        own = machine.ports[FRONT]
        if traffic and own.island == self.gateway.island and SERVICE not in own.loses[IN]:
            replies = (
                self.has_replies
                and machine.works
                and not any(SERVICE in it for it in own.filters.values())
            )
            for link in machine.setup.needs:
                machine.on_traffic(link, answered=replies)
        return machine if served else None
