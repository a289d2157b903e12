"""Models of real servers, and of the probes that the director sends to them."""

import errno
from collections import defaultdict
from dataclasses import dataclass, field

from lvskeeper.core.health.spec import CheckKind, Phase, ProbeResult

DIRECTOR = "director"
"""The source address of checks and probes."""
SYN_TIMES = (0.0, 1.02, 3.04, 7.1)
"""When Linux sends and repeats a SYN."""
LIMIT_WINDOW = 30.0
ROUND_TRIP = 0.001


@dataclass(frozen=True)
class Fault:
    """*how* is refuses, rejects, silent, hangs, fails, page (only the check's fails) or far."""

    server: int
    how: str
    start: float
    seconds: float
    round_trip: float = ROUND_TRIP

    @property
    def end(self):
        return self.start + self.seconds


@dataclass
class Server:
    """It works on one request at a time. If *backlog* others wait, it drops SYNs."""

    faults: list
    capacity: float
    """Requests a second."""
    backlog: int
    limit: int
    """Connections of one address in 30 s that it admits; as in ufw, rejected ones count twice."""
    busy_until: float = 0.0
    seen: dict = field(default_factory=lambda: defaultdict(list))

    def has(self, now, *kinds):
        found = (one for one in self.faults if one.how in kinds and one.start <= now < one.end)
        return next(found, None)

    def round_trip(self, now):
        return far.round_trip if (far := self.has(now, "far")) else ROUND_TRIP

    def on_syn(self, source, now):
        """Return accepts, refuses or rejects; nothing if the SYN is lost."""
        if self.has(now, "silent"):
            return ""
        self.seen[source].append(now)
        if self.limit and sum(now - at <= LIMIT_WINDOW for at in self.seen[source]) > self.limit:
            self.seen[source].append(now)
            return "rejects"
        if fault := self.has(now, "refuses", "rejects"):
            return fault.how
        return "" if (self.busy_until - now) * self.capacity >= self.backlog else "accepts"

    def on_request(self, now, *, check):
        """Return when the answer arrives, and whether it is a good one."""
        if self.has(now, "fails") or (check and self.has(now, "page")):
            return now + self.round_trip(now), False
        hang = self.has(now, "hangs")
        self.busy_until = max(self.busy_until, hang.end if hang else now) + 1 / self.capacity
        silence = self.has(self.busy_until, "silent")
        return (silence.end if silence else self.busy_until) + self.round_trip(now), True

    def busiest_window(self):
        """Return the most SYNs that it has got from the director in 30 s."""
        times = self.seen[DIRECTOR]
        return max(sum(0 <= at - start <= LIMIT_WINDOW for at in times) for start in times)


class Probes:
    """Stands in for a ``ProbeRunner``."""

    first_packets = backlog = 0

    def __init__(self, loop, servers, on_result, **_):
        self._loop, self._servers, self._on_result = loop, servers, on_result
        self._timers = {}

    def start(self, name, spec):
        assert name not in self._timers
        self._syn(name, spec, self._loop.time(), 0)

    def _syn(self, name, spec, began, number):
        server, now = self._servers[spec.address], self._loop.time()
        answer, deadline = server.on_syn(DIRECTOR, now), began + spec.connect_timeout
        arrives = now + server.round_trip(now)
        if not answer and number + 1 < len(SYN_TIMES) and began + SYN_TIMES[number + 1] < deadline:
            again = began + SYN_TIMES[number + 1]
            self._timers[name] = self._loop.call_at(again, self._syn, name, spec, began, number + 1)
        elif not answer or arrives > deadline:
            self._end(name, began, deadline, Phase.TIMEOUT, errno.ETIMEDOUT)
        elif answer != "accepts":
            self._end(name, began, arrives, Phase.CONNECT, errno.ECONNREFUSED)
        elif spec.kind is CheckKind.TCP:
            self._end(name, now if spec.half_open else began, arrives, Phase.DONE)
        else:
            done, good = server.on_request(arrives, check=True)
            if done > arrives + spec.connect_timeout:
                self._end(name, began, arrives + spec.connect_timeout, Phase.TIMEOUT)
            else:
                phase = Phase.DONE if good else Phase.STATUS
                self._end(name, began, done, phase, round_trip=arrives - now)

    def _end(self, name, began, at, phase, number=0, **more):
        detail = "" if phase is Phase.DONE else phase.value
        result = ProbeResult(phase, detail, at - began, errno=number, **more)
        self._timers[name] = self._loop.call_at(at, self._report, name, result)

    def _report(self, name, result):
        del self._timers[name]
        self._on_result(name, result)

    def cancel(self, name):
        if timer := self._timers.pop(name, None):
            timer.cancel()

    def started(self):
        return list(self._timers)

    def forget_files(self, *_):
        pass

    reconnect = use_marks = forget_files
