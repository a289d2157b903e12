"""The kernel of a simulated machine: the sockets and files that the router's code opens."""

import asyncio
import contextlib
from collections import deque
from contextvars import ContextVar
from functools import cache
from types import SimpleNamespace

from sim.election.network import ADVERT, DATAGRAM, FRAME, FRONT, HOST, LINKS, OUT, PING, address

from lvskeeper.daemon.scripts.runner import ScriptResult

DAEMON = ContextVar("daemon")
"""The daemon whose code runs."""
READ_DELAY = 1e-5
TOKEN = b"0123456789abcdef"


class Socket:
    """Keeps what arrives, and calls the loop's reader for it."""

    def __init__(self, *_):
        self.daemon = DAEMON.get()
        self.machine, self.network = self.daemon.machine, self.daemon.machine.network
        self._waiting = deque()

    def fileno(self):
        return self

    def put(self, item):
        self._waiting.append(item)
        if len(self._waiting) == 1:  # what arrives in one turn of the loop is read together
            self.network.loop.call_later(READ_DELAY, self.network.loop.wake, self)

    def drain(self):
        found, self._waiting = list(self._waiting), deque()
        return found

    def close(self):
        self.network.loop.remove_reader(self)

    def _send(self, link, kind, name, item):
        """Bring what *item* makes for each receiver to its socket *name*."""

        def deliver(machine):
            if machine.daemon and (sock := machine.daemon.sockets.get(name)):
                sock.put(item(machine.daemon.code))

        if self.machine.daemon is self.daemon:
            self.network.send(self.machine, link, kind, deliver)


class AdvertPair(Socket):
    def __init__(self, key, need):
        super().__init__()
        self.need, self._link, self.signed = need, key.device, None
        self.receivers, self.sender, self.reporter = [self], self, self
        self.daemon.sockets[ADVERT, key.device] = self

    def present(self):
        return True

    def has_lost_group(self, _joined):
        return False

    # It needs the signature of the real socket, so one argument is unused.
    def send(self, message, source, destination, ttl, *, transparent=False):  # noqa: ARG002
        if ADVERT in self.machine.ports[self._link].filters[OUT]:
            errors = self.daemon.code.errors
            raise errors.OperatorError("not permitted", status=errors.ExitStatus.KERNEL)
        if message[1] or not self.machine.plain:
            self._send(
                self._link,
                ADVERT,
                (ADVERT, self._link),
                lambda code: code.received(source, destination, ttl, message),
            )


class Frames(Socket):
    def __init__(self):
        super().__init__()
        self.daemon.sockets[FRAME] = self

    def send(self, data, device):
        if device in LINKS:
            self._send(device, FRAME, FRAME, lambda _: (data, device))


class Datagrams(Socket):
    def __init__(self, *_):
        super().__init__()
        self.daemon.sockets[DATAGRAM] = self

    def admit(self, *_):
        pass

    def send(self, data, peer):
        link = link_of(peer)
        source = self.machine.ports[link].address
        self._send(link, DATAGRAM, DATAGRAM, lambda _: (data, source))


class Prober(Socket):
    kind = FRAME

    def probe(self, link, neighbour, *_):
        if link.name in LINKS and self.network.answers(
            self.machine, link.name, neighbour, self.kind
        ):
            self.put((link.name, neighbour))

    answers = Socket.drain


class Pinger(Prober):
    kind = PING


class TrafficTap(Socket):
    def __init__(self, link, _addresses):
        super().__init__()
        self.index = link.index
        self.daemon.sockets["traffic", link.name] = self

    def read(self):
        found = self.drain()
        return bool(found), any(found)


class Claims(Socket):
    def __init__(self, interface, _family):
        super().__init__()
        self.daemon.sockets["claims", interface] = self

    def watch(self, _addresses):
        pass


class Announcer(Socket):
    def prepare(self, _devices):
        pass

    def announce(self, announcements):
        for it in announcements if self.machine.daemon is self.daemon else ():
            self.network.announce(self.machine, it.place.interface, it.place.address)


class Routes(Socket):
    def next_hop(self, target):
        if link := link_of(target):
            return target, index_of(link)
        routed = self.network.has_gateway and len(target) == 4
        return (self.network.gateway.address, index_of(FRONT)) if routed else (target, 0)


class RunFile(Socket):
    def __init__(self, _path, kind):
        super().__init__()
        self._kind = kind

    def load(self):
        return self.machine.saved

    def save(self, **fields):
        self.machine.saved = self._kind(kernel="", **fields)


class Commands:
    """The commands of resources. Each takes a time, and succeeds unless the machine says so."""

    def __init__(self):
        self.machine = DAEMON.get().machine

    def prepare(self):
        pass

    async def close(self):
        pass

    async def run(self, _script, limit, facts, *, stop, **_):
        machine, action, name = self.machine, facts["action"], facts["resource"]
        network, began = machine.network, machine.network.loop.time()
        usual = machine.commands.get(action, (machine.setup.resource_time, True))
        seconds, works = machine.commands.get((action, name), usual)
        if action == "start" and works:
            machine.runs.add(name)
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(stop.wait(), min(seconds, limit))
        machine.calls.append((action, name, began, network.loop.time()))
        if stop.is_set() or seconds > limit:
            return ScriptResult(-15, timed_out=True)
        if action == "start" and works:
            network.last_caller[name] = machine
        elif action == "stop" and works:
            machine.runs.discard(name)
        elif action == "check":
            works &= name in machine.runs and network.last_caller.get(name) is machine
        return ScriptResult(int(not works))


@cache
def link_of(target):
    return next((link for link in LINKS if address(link, 0)[:3] == target[:3]), None)


def index_of(link):
    return LINKS.index(link) + 1


def recent_neighbours(index, _limit):
    """A director knows the real server and one more host; its clients only while it serves."""
    machine = DAEMON.get().machine
    known = [address(FRONT, HOST), machine.network.server.address] * machine.knows_neighbours
    known += [machine.network.gateway.address] * bool(machine.holds)
    return [found for found in known if index_of(link_of(found)) == index]


STAND_INS = SimpleNamespace(
    _SocketPair=AdvertPair,
    joined_groups=lambda _: {},
    GarpSender=Announcer,
    ClaimReceiver=Claims,
    find_interface=str,
    FrameSocket=Frames,
    DatagramSocket=Datagrams,
    LinkProber=Prober,
    Pinger=Pinger,
    TrafficTap=TrafficTap,
    RouteClient=Routes,
    recent_neighbours=recent_neighbours,
    read_token=lambda _: TOKEN,
    KernelFile=RunFile,
    ScriptRunner=Commands,
    is_nearly_full=lambda: False,
    suspended_time=lambda: 0.0,
)
"""What replaces each name in the router's modules."""
