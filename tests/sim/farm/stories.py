"""Seeded stories: a virtual server, its clients, and what happens to its real servers."""

import random
from dataclasses import dataclass, replace

from sim.farm.ipvs import SCHEDULERS
from sim.farm.servers import Fault

VIP = bytes((192, 0, 2, 10))
ABUSER = bytes((203, 0, 113, 1))
"""A client that the servers' rate limit is meant for. Its failures do not count."""
FIRST_CLIENT = 2.0
TCP, HTTP = "TCP_CHECK {\n}", "HTTP_GET {\nurl {\npath /\n}\n}"
SPREADING = ("rr", "wrr", "lc", "wlc", "sed", "nq", "twos")
"""The schedulers that use all servers evenly."""


def address_of(number):
    return bytes((10, 0, 0, 1 + number))


@dataclass(frozen=True)
class Story:
    seed: int
    faults: tuple = ()
    weights: tuple = (1, 1)
    uthresholds: tuple = ()
    scheduler: str = "rr"
    method: str = "NAT"
    check: str = TCP
    delay_loop: float = 5
    lines: str = ""
    capacity: float = 1000.0
    backlog: int = 511
    limit: int = 0
    rate: float = 10.0
    """New connections a second."""
    sources: int = 60_000
    abuse: float = 0.0
    """Connections a second of :data:`ABUSER`."""
    seconds: float = 0.0

    @property
    def end(self):
        return self.seconds or max(fault.end for fault in self.faults) + 15

    def text(self, keyword):
        uppers = (*self.uthresholds, *[0] * len(self.weights))
        servers = "".join(
            f"real_server 10.0.0.{1 + number} 80 {{\nweight {weight}\n"
            f"uthreshold {uppers[number]}\n{self.check}\n}}\n"
            for number, weight in enumerate(self.weights)
        )
        return (
            f"virtual_server 192.0.2.10 80 {{\nprotocol TCP\nlb_kind {self.method}\n{keyword}\n"
            f"lb_algo {self.scheduler}\ndelay_loop {self.delay_loop}\n{self.lines}\n{servers}}}\n"
        )

    def arrivals(self):
        """Return the time and the source address of each new connection."""
        chance, found = random.Random(self.seed), []
        for rate in filter(None, (self.rate, -self.abuse)):
            at = FIRST_CLIENT
            while (at := at + chance.expovariate(abs(rate))) < self.end:
                usual = bytes((198, 51)) + chance.randrange(self.sources).to_bytes(2)
                found.append((at, usual if rate > 0 else ABUSER))
        return found


def _usual(chance, schedulers=SCHEDULERS):
    scheduler = chance.choice(schedulers)
    weight = 100 if scheduler == "ovf" else chance.choice((1, 1, 10))
    return Story(
        chance.getrandbits(32),
        weights=(weight,) * chance.choice((2, 2, 3, 5)),
        scheduler=scheduler,
        method=chance.choice(("NAT", "NAT", "NAT", "DR")),
        check=chance.choice((TCP, HTTP)),
        delay_loop=chance.choice((2, 5, 6, 7, 10, 15, 60)),
        rate=chance.choice((2, 10, 20)),
    )


def _loaded(story, share):
    """Return *story* with servers that its clients fill to this *share*, and a short queue."""
    capacity = 20 / share / len(story.weights)
    return replace(story, rate=20, capacity=capacity, backlog=max(4, round(capacity)))


def _in_turn(chance, story, how, seconds, pause, *, after=5):
    if story.scheduler == "dh":
        # Its one choice changes with each server that goes down. With more, luck would decide.
        story = replace(story, weights=story.weights[:2])
    start = after + chance.uniform(0, 10)
    faults = (
        Fault(number, how, start + number * (seconds + pause), seconds)
        for number in range(len(story.weights))
    )
    return replace(story, faults=tuple(faults))


def restarts(chance):
    story = _usual(chance)
    if story.scheduler in SPREADING and chance.random() < 0.3:
        story = _loaded(story, 0.7)
    lines = chance.choice(("", "", "retry 3", "persistence_timeout 50"))
    story = replace(story, lines=lines, sources=200)
    seconds = chance.choice((0.3, 0.5, 1, 2, 8))
    return _in_turn(chance, story, "refuses", seconds, chance.uniform(1, 5))


def outage(chance):
    how = chance.choice(("silent", "silent", "refuses", "rejects", "hangs", "fails"))
    story, seconds = _usual(chance), chance.choice((0.3, 0.7, 2, 5, 30))
    if chance.random() < 0.3:
        return _in_turn(chance, story, how, min(seconds, 5), chance.choice((-0.2, 1, 3)))
    fault = Fault(chance.randrange(len(story.weights)), how, chance.uniform(5, 15), seconds)
    return replace(story, faults=(fault,))


def crash_loop(chance):
    story, start = _usual(chance, SPREADING), chance.uniform(5, 15)
    up, down = chance.uniform(0.5, 9), chance.uniform(0.3, 4)
    how = chance.choice(("refuses", "refuses", "silent"))
    starts = (start + number * (up + down) for number in range(int(35 / (up + down))))
    return replace(story, faults=tuple(Fault(0, how, at, down) for at in starts))


def overload(chance):
    story = _loaded(_usual(chance, SPREADING), chance.choice((0.9, 1.0, 1.1, 1.5)))
    return replace(story, seconds=40)


def slow_path(chance):
    story = _loaded(replace(_usual(chance, SPREADING), weights=(1, 1)), 0.7)
    far = Fault(0, "far", chance.uniform(5, 10), 60, chance.choice((0.15, 0.3, 0.6)))
    return replace(story, faults=(far,), seconds=60)


def rate_limit(chance):
    """The servers have the rules of ``ufw limit``, which their checks stay below."""
    story = replace(
        _usual(chance),
        delay_loop=chance.choice((8, 9, 10, 15, 30, 60)),
        limit=5,
        rate=4,
        seconds=75,
    )
    if (kind := chance.random()) < 0.4:
        return replace(story, abuse=len(story.weights))
    if kind < 0.6:
        start, numbers = chance.uniform(40, 55), range(len(story.weights))
        faults = tuple(Fault(number, "far", start, 5, 0.3) for number in numbers)
        return replace(story, faults=faults, seconds=100)
    # In the first 30 s, a retry and the checks of the start can use up the limit on their own.
    seconds, pause = chance.choice((0.3, 2, 4)), chance.uniform(1, 5)
    story = _in_turn(chance, story, "refuses", seconds, pause, after=40)
    lines = chance.choice(("", "retry 3\ndelay_before_retry 2"))
    return replace(story, abuse=chance.choice((0, 0, 2)), seconds=100, lines=lines)


def long_retries(chance):
    """The page of a check fails for less time than the retries allow, with short silences."""
    story = _loaded(replace(_usual(chance, SPREADING), weights=(1, 1), check=HTTP), 0.8)
    start = chance.uniform(5, 10)
    silences = (Fault(0, "silent", start + 2.5 + 3.2 * number, 0.7) for number in range(4))
    faults = (Fault(0, "page", start, 25), *silences)
    return replace(story, faults=faults, delay_loop=5, lines="retry 3\ndelay_before_retry 10")


def thresholds(chance):
    """All servers but the first reach their ``uthreshold``."""
    story = replace(_usual(chance, SPREADING), rate=20)
    fault = Fault(0, "silent", chance.uniform(8, 12), chance.choice((0.7, 2)))
    others = [chance.choice((3, 20))] * (len(story.weights) - 1)
    return replace(story, faults=(fault,), uthresholds=(0, *others))


def hashes(chance):
    story = replace(_usual(chance, ("sh", "sh", "mh", "dh")), rate=20, sources=40)
    weights = tuple(chance.choice((1, 3, 10)) for _ in range(chance.choice((2, 3, 4))))
    how = chance.choice(("silent", "refuses"))
    fault = Fault(chance.randrange(len(weights)), how, chance.uniform(5, 15), 0.7)
    return replace(story, weights=weights, faults=(fault,))


KINDS = {
    kind.__name__: kind
    for kind in (
        restarts, outage, crash_loop, overload, slow_path, rate_limit, long_retries, thresholds,
        hashes,
    )
}  # fmt: skip


def story_of(kind, seed):
    return KINDS[kind](random.Random(f"{kind} {seed}"))
