"""Directors with `watch_links` in memory: ports that lose packets in one direction or in both.

The directors are the real router and the real link watch, and their heartbeats are encoded and
signed. Each network has one neighbour that answers probes.
"""

from dataclasses import dataclass, field
from functools import partial
from heapq import heappop, heappush
from itertools import count
from math import inf
from random import Random

from lvskeeper.core.vrrp.links import heartbeat as wire
from lvskeeper.core.vrrp.links.spec import Timing, Unit, WatchSpec
from lvskeeper.core.vrrp.links.watch import Apply, Deliver, LinkWatch, Probe, Send
from lvskeeper.core.vrrp.machine import effects as fx
from lvskeeper.core.vrrp.machine import events as ev
from lvskeeper.core.vrrp.machine.router import Router
from lvskeeper.core.vrrp.spec import GroupSpec, InstanceSpec
from lvskeeper.core.vrrp.states import State
from lvskeeper.core.vrrp.types import Advert, InstanceKey
from lvskeeper.units import Address

LINKS = FRONT, BACK = "front", "back"
IN, OUT = "in", "out"
TOKEN = b"0123456789abcdef"
NEIGHBOUR = Address(bytes((192, 0, 2, 254)))
MAX_DELAY = 0.001
"""Of a packet, in seconds."""


@dataclass(eq=False)
class Director:
    number: int
    specs: list[InstanceSpec]
    watches: bool = True
    router: Router | None = None
    """None while it has no power."""
    watch: LinkWatch | None = None
    lost: set[tuple[str, str]] = field(default_factory=set)
    """The links and directions in which its ports lose everything."""
    filters_adverts: bool = False
    next_beat: float = inf

    @property
    def is_master(self):
        instances = self.router.instances.values() if self.router else ()
        return any(instance.state is State.MASTER for instance in instances)

    def silence(self, link, *directions):
        self.lost |= {(link, direction) for direction in directions or (IN, OUT)}

    def reaches(self, other, link):
        return (link, OUT) not in self.lost and (link, IN) not in other.lost


class Network:
    """Directors with the *priorities*; with *group*, an instance on each link."""

    def __init__(self, *priorities, group=False, seed=1, **settings):
        self.now, self.random = 1000.0, Random(seed)
        self.keys = [InstanceKey(link, 4, 51 + at) for at, link in enumerate(LINKS[: 1 + group])]
        self.directors = [
            Director(number, [self._spec(key, number, priority, settings) for key in self.keys])
            for number, priority in enumerate(priorities, 1)
        ]
        self.dead_neighbours = set()
        self.takeovers = []
        """When which director has become master."""
        self._queue, self._serials = [], count()

    @staticmethod
    def _spec(key, number, priority, settings):
        source = Address(bytes((192, 0, key.vrid, number)))
        return InstanceSpec(key, key.interface, source, 3, priority, **settings)

    @property
    def masters(self):
        return [director for director in self.directors if director.is_master]

    def boot(self, *directors):
        for director in directors:
            groups = [GroupSpec("both", tuple(self.keys))] if len(self.keys) > 1 else []
            director.router = Router(director.specs, groups)
            if director.watches:
                names = {other.number: "" for other in self.directors if other is not director}
                units, timing = (Unit(tuple(self.keys), LINKS),), Timing.of(director.specs)
                spec = WatchSpec(director.number, names, units, timing)
                director.watch = LinkWatch(spec, director.specs, self.random.getrandbits(63))
                director.watch.follow(dict.fromkeys(LINKS, True), self.now)
                for link in director.watch.links.values():
                    link.on_neighbours([NEIGHBOUR])
                director.next_beat = self.now + self.random.random() * timing.interval
            self._apply(director, director.router.start(self.now))

    def power_off(self, director):
        director.router, director.watch, director.next_beat = None, None, inf

    def stop(self, director):
        self._apply(director, director.router.stop(self.now))
        self._apply_links(director, director.watch.leave(self.now))
        self.power_off(director)

    def give(self, director, event):
        self._apply(director, director.router.on_all(event, self.now))

    def run(self, seconds):
        end = self.now + seconds
        while True:
            running = [director for director in self.directors if director.router]
            timers = (min(item.router.deadline(), item.next_beat) for item in running)
            due = min([self._queue[0][0] if self._queue else inf, *timers])
            if due > end:
                break
            self.now = max(self.now, due)
            while self._queue and self._queue[0][0] <= self.now:
                heappop(self._queue)[2]()
            for director in running:
                self._fire(director)
        self.now = end

    def _fire(self, director):
        if director.next_beat <= self.now:
            director.next_beat = self.now + director.watch.spec.timing.interval + self._delay()
            links = dict.fromkeys(LINKS, True)
            self._apply_links(director, director.watch.on_timer(director.router, links, self.now))
        if director.router.deadline() <= self.now:
            self._apply(director, director.router.on_timer(self.now))

    def _delay(self):
        return self.random.random() * MAX_DELAY

    def _later(self, delay, director, action):
        """Call *action* unless *director* has lost its power by then."""
        router = director.router
        entry = (
            self.now + delay,
            next(self._serials),
            lambda: director.router is router and action(),
        )
        if router is not None:
            heappush(self._queue, entry)

    def _apply(self, director, effects):
        router, again = director.router, False
        for effect in effects:
            match effect:
                case fx.SendAdvert(key, priority):
                    self._advertise(director, router.instances[key].spec, priority)
                case fx.StateChanged(key, _, State.MASTER) if key == self.keys[0]:
                    self.takeovers.append((self.now, director))
                case fx.HoldAddresses():
                    again = True
                case fx.RecheckTimer(key):
                    again, instance = True, router.instances[key]
                    backup = director.watch and instance.state is State.BACKUP
                    if backup and (wait := director.watch.postpone(instance, self.now)):
                        router.on(key, ev.Postponed(wait.until), self.now)
        if again:
            self._apply(director, router.on_timer(self.now))

    def _receivers(self, sender, link):
        return [
            item for item in self.directors if item is not sender and sender.reaches(item, link)
        ]

    def _advertise(self, sender, spec, priority):
        advert = Advert(3, spec.key.vrid, priority, spec.interval, ())

        def arrive(director):
            if director.watch:
                director.watch.on_advert(spec.key, spec.source, priority, self.now)
            self._apply(
                director, director.router.on_advert(spec.key, advert, spec.source, self.now)
            )

        for director in self._receivers(sender, spec.key.interface):
            if not director.filters_adverts:
                self._later(MAX_DELAY / 10, director, partial(arrive, director))
        if sender.watch:
            sent = [(spec.key, priority, spec.source)]
            self._apply_links(sender, sender.watch.on_sent(sent, self.now))

    def _apply_links(self, director, effects):
        for effect in effects:
            match effect:
                case Send(link, heartbeat) if link in LINKS:
                    data = wire.encode(heartbeat, TOKEN)
                    # Each link keeps the order of its packets, and one is slower.
                    delay = MAX_DELAY * (1 + LINKS.index(link)) / len(LINKS)
                    for other in self._receivers(director, link):
                        self._later(delay, other, partial(self._receive, other, link, data))
                case Probe(link, _):
                    if director.reaches(director, link) and link not in self.dead_neighbours:
                        self._later(self._delay(), director, partial(self._answer, director, link))
                case Apply(key, event):
                    self._apply(director, director.router.on(key, event, self.now))
                case Deliver(key, advert, source):
                    self._apply(director, director.router.on_advert(key, advert, source, self.now))

    def _answer(self, director, link):
        director.watch.on_answer(link, NEIGHBOUR, self.now)

    def _receive(self, director, link, data):
        if director.watch:
            heartbeat = wire.decode(data, TOKEN)
            self._apply_links(director, director.watch.on_heartbeat(link, heartbeat, self.now))
