"""One director's router and election; the test plays its peers."""

from msgspec import msgpack
from msgspec.structs import replace
from support.vrrp.machine_shorthand import HIGH, KEY, START, advert, spec

from lvskeeper.core.election.effects import SendMessage
from lvskeeper.core.election.election import Election
from lvskeeper.core.election.handover import Terms
from lvskeeper.core.vrrp.machine import effects as fx
from lvskeeper.core.vrrp.machine.router import Apply, Router
from lvskeeper.core.vrrp.order import Condition
from lvskeeper.core.vrrp.spec import GroupSpec
from lvskeeper.core.vrrp.tracking.priority import FAILED, HEALTHY, Track, TrackId, TrackKind
from lvskeeper.core.vrrp.wire.peer_message import ANSWER, QUESTION, PeerMessage
from lvskeeper.core.vrrp.wire.readiness import Answer, Question, Resources

SECOND = KEY._replace(vrid=52)
WEIGHTED = Track(TrackId(TrackKind.SCRIPT, "ntp"), -20)
IMPAIRING = Track(TrackId(TrackKind.SCRIPT, "route"), impairs=True)
FATAL = Track(TrackId(TrackKind.SCRIPT, "proxy"))
TRACKS = WEIGHTED, IMPAIRING, FATAL
DISK = "its disk is full"


def resources(names=frozenset()):
    return Resources(True, True, False, True, False, 1, True, False, names)


class Elector:
    """Starts as a backup of priority 100."""

    def __init__(self, keys=(KEY,), *, grouped=False, known=TRACKS, tracks=TRACKS, **changes):
        self.now, self.effects = START, []
        self.specs = [spec(key=key, tracks=tracks, **changes) for key in keys]
        groups = [GroupSpec("both", keys)] if grouped else []
        self.router = Router(self.specs, groups, {track.id: HEALTHY for track in known})
        self.instance = self.router.instances[KEY]
        self.election = Election("lb1", b"own")
        self.election.follow(self.router, {})
        self.apply(self.router.start(self.now))
        self.settle()

    def apply(self, effects):
        for effect in [*effects]:
            self.effects.append(effect)
            if isinstance(effect, Apply):
                self.apply(self.router.on(*effect, self.now))
            elif isinstance(effect, fx.RecheckTimer):
                self.apply(self.election.on_due(effect.key, self.now))
            else:
                self.election.on_effect(effect, self.now)

    def settle(self):
        """Run the timers that are due."""
        for _ in range(20):
            if self.election.wake_at <= self.now:
                self.apply(self.election.on_timer(self.now))
            elif self.router.deadline() <= self.now:
                self.apply(self.router.on_timer(self.now))
            else:
                return self
        raise AssertionError("the timers never end")

    def run(self, seconds, *, master=None):
        """Let time pass, beside a master with the priority *master*."""
        end = self.settle().now + seconds
        while self.now < end:
            if master:
                self.advert(master)
            self.now = min(end, self.now + 1, self.router.deadline(), self.election.wake_at)
            self.settle()
        return self

    def advert(self, priority):
        self.apply(self.election.on_advert(KEY, HIGH, priority))
        self.apply(self.router.on_advert(KEY, advert(priority), HIGH, self.now))
        self.settle()

    def track(self, track, status=FAILED):
        self.apply(self.router.on_status(track.id, status, self.now))
        self.election.on_tracking()
        return self.settle()

    def problem(self, text=DISK):
        self.election.set_problem("disk", text)
        return self.settle()

    def lack_orders(self):
        self.election.set_lacking(connections=False, orders_at=None)
        return self.settle()

    def hand_over(self, *, leave=False, **terms):
        self.election.set_orders({KEY: Terms(**terms)})
        self.election.leave([KEY] if leave else [])
        return self.settle()

    def remove_instances(self):
        effects = self.router.reload([], [], self.now)
        self.election.follow(self.router, {})
        self.apply(effects)

    def take(self, kind):
        """Return the effects of one *kind*, and forget all."""
        effects, self.settle().effects = self.effects, []
        return [effect for effect in effects if isinstance(effect, kind)]

    def sent(self, kind):
        """Return the questions or the answers that it has sent, and forget all effects."""
        number = QUESTION if kind is Question else ANSWER
        messages = (sent.message for sent in self.take(SendMessage))
        return [msgpack.decode(it.content, type=kind) for it in messages if it.kind == number]

    def receive(self, body, key=KEY, source=HIGH, sender=b"peer"):
        kind = QUESTION if isinstance(body, Question) else ANSWER
        message = PeerMessage(kind, sender, msgpack.encode(body))
        self.apply(self.election.on_message(key, message, source, self.now))
        return self.settle()

    def ask(self, key=KEY):
        """Return what it answers to a peer."""
        return self.receive(Question(7), key).sent(Answer)[-1]

    def serial(self):
        """Return the number of a new question."""
        (sent,) = self.election.query([KEY._replace(vrid=255)], self.now)
        return msgpack.decode(sent.message.content, type=Question).serial

    def answer(self, key=KEY, source=HIGH, **fields):
        """Let a healthy peer answer, apart from *fields* of its condition or its answer."""
        state = {name: fields.pop(name) for name in Condition.__struct_fields__ if name in fields}
        condition = replace(Condition(source, 90), **state)
        number = self.router.instances[key].spec.number
        serial = fields.get("serial") or self.serial()
        usual = Answer(serial, "lb2", number, 90, "", False, None, condition)
        return self.receive(replace(usual, **fields), key, source)

    def serve(self, *names, problem=""):
        self.apply(self.election.on_services(names, problem, self.now))
        return self

    def doubt(self):
        return self.election.doubt(KEY, self.now - 0.5, self.now)


def elected(*keys, **changes):
    """Return a director that has become master."""
    return Elector(keys or (KEY,), **changes).run(4)
