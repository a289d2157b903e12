"""Models of clients, and of the nftables table that watches their handshakes."""

from dataclasses import dataclass
from math import inf
from types import SimpleNamespace

from sim.farm.servers import SYN_TIMES

from lvskeeper.core.redispatch.rules import PENDING_TIMEOUT, SYN_INTERVAL

CLIENT_TIMEOUT = 10.0
"""Seconds after which a client gives up. It never tries again."""
HALF_OPEN, RESET, CLOSED = 60.0, 10.0, 120.0
"""Seconds for which IPVS counts a connection in these states as inactive."""
REPORT_INTERVAL = 1.0


@dataclass(eq=False)
class Client:
    number: int
    source: bytes
    began: float
    dest: object = None
    """Where IPVS sends its next SYN."""
    was_refused: bool = False
    served_by: object = None


class Network:
    """Carries the clients through *service* to *servers*. It also stands in for a ``TableReader``.

    With *direct*, replies do not pass the director.
    """

    def __init__(self, loop, service, servers, vip, *, direct, hides):
        self._loop, self._service, self._servers, self._vip = loop, service, servers, vip
        self._direct, self._hides = direct, hides
        self.on_refusal = self.on_syn = lambda *_: None
        self._announced = -inf
        self.clients = []
        self._pending = {}
        self._served = {}
        self._reported = {}

    def connect(self, source):
        self.clients.append(client := Client(len(self.clients), source, self._loop.time()))
        self._syn(client, 0)

    def _syn(self, client, number):
        now, is_new = self._loop.time(), client.dest is None
        dest = client.dest = client.dest or self._service.schedule(client.source)
        if dest is None:
            return
        if is_new:
            dest.count(0, 1)
        answer, server = "", self._servers[dest.key.address]
        if dest in self._service.dests:
            self._pending[client, dest.key] = now
            if self._hides and now - self._announced >= SYN_INTERVAL:
                self._announced = now
                self.on_syn()
            answer = server.on_syn(client.source, now)
        arrives = now + server.round_trip(now)
        if answer == "accepts":
            self._loop.call_at(arrives, self._request, client, dest)
            return
        if answer == "refuses" and not self._direct:
            self._loop.call_at(arrives, self._report, dest.key)
            self._forget(client, RESET)
        if answer:
            if client.was_refused or self._direct or not self._hides:
                self._forget(client, HALF_OPEN)
                return
            client.was_refused = True
        if number + 1 < len(SYN_TIMES):
            self._loop.call_at(client.began + SYN_TIMES[number + 1], self._syn, client, number + 1)
        else:
            self._forget(client, HALF_OPEN)

    def _forget(self, client, timeout):
        if client.dest is not None:
            self._loop.call_later(timeout, client.dest.count, 0, -1)
            client.dest = None

    def _report(self, key):
        if self._loop.time() - self._reported.get(key, -inf) >= REPORT_INTERVAL:
            self._reported[key] = self._loop.time()
            self.on_refusal(*key)

    def _request(self, client, dest):
        now, deadline = self._loop.time(), client.began + CLIENT_TIMEOUT
        if self._pending.pop((client, dest.key), None) is not None:
            self._served[dest.key] = now
        if client.dest is None:  # it was moved, but the answer has come
            dest.count(0, 1)
        client.dest = None
        dest.count(1, -1)
        done, good = self._servers[dest.key.address].on_request(now, check=False)
        if good and done <= deadline:
            client.served_by = dest.key
        self._loop.call_at(min(done, deadline), dest.count, -1, 1)
        self._loop.call_at(min(done, deadline) + CLOSED, dest.count, 0, -1)

    def move(self, handshakes):
        for handshake in handshakes:
            client = self.clients[handshake.client.port]
            if client.dest is not None and client.dest.key == handshake.server:
                self._forget(client, CLOSED)

    def elements(self, _name, limit=None):
        now = self._loop.time()
        self._pending = {
            place: sent for place, sent in self._pending.items() if now - sent < PENDING_TIMEOUT
        }
        found = [self._element(sent, self._key(*place)) for place, sent in self._pending.items()]
        return found[:limit]

    def element(self, _name, key):
        found = (at for server, at in self._served.items() if _endpoint(*server) == key)
        element = self._element(next(found, -inf), key)
        return element if element.seconds_left > 0 else None

    def _element(self, updated, key):
        return SimpleNamespace(key=key, seconds_left=updated + PENDING_TIMEOUT - self._loop.time())

    def _key(self, client, server):
        own = _endpoint(client.source, client.number)
        if self._direct:
            return own + _endpoint(self._vip, server.port) + server.address
        return own + _endpoint(*server)

    def close(self):
        pass

    def __enter__(self):
        return self

    def __exit__(self, *_):
        pass


def _endpoint(address, port):
    return address + port.to_bytes(2) + bytes(2)
