"""Two `Exchange`s, each with a model of conntrackd and of the kernel. Effects check invariants."""

import itertools
from collections import Counter

from msgspec.structs import replace

from lvskeeper.core.sync.effects import Step, Task
from lvskeeper.core.sync.exchange import Exchange, Reading
from lvskeeper.core.sync.ownership.missed_ends import Phase
from lvskeeper.core.sync.role import SyncRole
from lvskeeper.core.sync.spec import StateSyncSpec
from lvskeeper.core.sync.transfer.conntrackd import Figures, Mode, Request
from lvskeeper.core.sync.transfer.readiness import Facts

MASTER, BACKUP = SyncRole(master=True, alone=True, masters=1), SyncRole(master=False)
WALK_TIME = 5
SPEC = StateSyncSpec(by_vrrp=True)


class Director:
    def __init__(self, pair, role):
        self.pair, self.role = pair, role
        self.kernel, self.marked, self.effects = set(), set(), []
        self.beacon = self.peers_beacon = None
        self.has_client = self.has_written = self.was_flushed = False
        self.restart()

    @property
    def other(self):
        return next(found for found in self.pair.directors if found is not self)

    def restart(self):
        self.kill_conntrackd()
        self.exchange = Exchange()
        self.exchange.on_services(has_any=True)
        self.apply(self.exchange.on_spec(self.pair.spec))
        self.follow(self.role)

    def kill_conntrackd(self):
        self.mode, self.cache, self.counters, self.queue = None, set(), Counter(), []

    def reload(self):
        self.apply(self.exchange.on_spec(replace(self.pair.spec, hold=4)))

    def follow(self, role):
        self.role = role
        self.apply(self.exchange.on_role(role, self.pair.now))

    def track(self, connection, *, is_open):
        self.has_client = True
        (self.kernel.add if is_open else self.kernel.discard)(connection)
        if self.mode is Mode.MASTER and (is_open or connection in self.cache):
            (self.cache.add if is_open else self.cache.discard)(connection)
            self.queue.append(("new" if is_open else "end", connection))

    def send(self):
        """conntrackd repeats its messages for a cut link, but not for a peer that has restarted."""
        if self.mode and self.pair.has_link:
            queue, self.queue = self.queue, []
            for message in [*queue, ("alive", None)] if self.other.mode else ():
                self.other.receive(*message)

    def receive(self, kind, value):
        self.counters.update(received=1, injected=kind in {"new", "beacon"})
        if kind == "new":
            self.kernel.add(value)
            self.marked.discard(value)
            self.has_written = True
        elif kind == "end":
            self.kernel.discard(value)
        elif kind == "beacon":
            self.peers_beacon = value
        elif kind == "pull":
            self.send_cache()

    def send_cache(self):
        self.queue += [("new", connection) for connection in self.cache]
        self.queue += [("beacon", self.beacon)] if self.beacon else []

    def poll(self):
        exchange, now = self.exchange, self.pair.now
        self.apply(exchange.begin_poll(now, may_start=True))
        if self.mode is None:
            self.apply(exchange.on_lost(now))
        else:
            reading = Reading(
                Figures(len(self.cache), **self.counters), len(self.kernel), 120,
                self.peers_beacon if self.mode is Mode.BACKUP else None,
                has_client=self.has_client or (self.pair.is_busy and self is self.pair.serving),
                has_written_copies=self.has_written,
            )  # fmt: skip
            self.has_client = False
            self.apply(exchange.on_reading(reading, now))
            self.apply(exchange.end_poll(now, was_flushed=self.was_flushed))
        self.peers_beacon, self.has_written, self.was_flushed = None, False, False
        facts = Facts(exchange.is_running, exchange.peer.is_present, exchange.figures)
        exchange.outlook.on_poll(replace(facts, withholds=exchange.cache.withheld is not None), now)
        if not exchange.needs_beacon:
            self.beacon = None
            return
        assert self.kernel <= self.cache, "a beacon beside an incomplete cache"
        if not self.beacon:
            self.beacon = next(self.pair.numbers)
            self.queue.append(("beacon", self.beacon))

    def apply(self, effects):
        for effect in effects:
            self.effects.append(effect)
            (self._request if isinstance(effect, Request) else self._work)(effect)
            if isinstance(effect, Request | Step) and self.pair.interruptions:
                self.pair.interruptions.pop()(self.pair)

    def _request(self, request):
        if request is Request.FLUSH_OWN:
            self.cache = set()
        elif request is Request.PULL_FROM_PEER:
            self.queue.append(("pull", None))
        else:
            assert self.mode is not Mode.BACKUP, "a backup lists or sends"
            assert not self.exchange.withholding.is_active, "a master without clients sends"
            assert not self.exchange.local_ports.deletion, "it lists while it frees local ports"
            self.cache |= self.kernel if request is Request.RESYNC else set()
            if request is Request.SEND_BULK:
                self.send_cache()

    def _work(self, effect):
        exchange, now = self.exchange, self.pair.now
        if effect is Step.START:
            self.send()
            self.kill_conntrackd()
            self.mode = exchange.wanted_mode
            self.cache = set(self.kernel if self.mode is Mode.MASTER else ())
            self.apply(exchange.on_started(self.mode, Figures(len(self.cache)), now))
        elif effect is Step.FILL:
            self.apply(exchange.on_fill(now, has_hidden=False))
        elif effect is Step.REMOVE_BEACON:
            self.beacon = None
        elif effect is Task.FREE_LOCAL_PORTS:
            assert not self.cache, "conntrackd would send the deletions"
            if now % WALK_TIME == 0:
                self.apply(exchange.on_local_ports_freed(exchange.local_ports.deletion, now))
        elif effect is Task.FIND_MISSED_ENDS and exchange.search.phase is Phase.MARK:
            self.marked = set(self.kernel)
            exchange.search.on_marked({})
        elif effect is Task.FIND_MISSED_ENDS:
            assert self.role == BACKUP, "a master deletes copies"
            assert not self.marked & self.pair.open, "the copy of an open connection is deleted"
            self.kernel -= self.marked
            exchange.search.on_deleted(len(self.marked))


class ModelPair:
    def __init__(self, copy_after=0, *, is_busy=True):
        self.now, self.spec, self.is_busy = 0, replace(SPEC, copy_after=copy_after), is_busy
        self.has_link, self.open, self.numbers = True, set(), itertools.count(1)
        self.interruptions = []
        """What happens between two effects."""
        self.directors = Director(self, MASTER), Director(self, BACKUP)
        self.serving = self.directors[0]

    def run(self, seconds):
        for _ in range(seconds):
            self.now += 1
            for director in self.directors:
                director.poll()
            for director in self.directors * 2:
                director.send()
        return self

    def connect(self):
        self.open.add(connection := next(self.numbers))
        self.serving.track(connection, is_open=True)

    def close(self):
        if self.open:
            self.open.remove(connection := min(self.open))
            self.serving.track(connection, is_open=False)

    def move(self):
        self.serving.follow(BACKUP)
        self.serving = self.serving.other
        self.serving.follow(MASTER)
        self.open &= self.serving.kernel
