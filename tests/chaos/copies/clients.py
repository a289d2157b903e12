"""Clients as the internet has them, behind a delay. This process has both ends of a connection."""

import itertools
import select
import socket
import struct
import threading
import time
from math import inf

from chaos.site import CLIENT, SERVERS
from chaos.traffic import DENIED, OPEN_TIMEOUT

from lvskeeper.lab.netns import inside, set_sysctls
from lvskeeper.lab.topology import CLIENT4

PORT = 7000
LARGE = 100_000
"""Bytes; more than a window without scaling."""
TCP_REPAIR = 19
"""A socket with this option closes without a packet."""
NO_ANSWERS = """table ip vanished { chain out { type filter hook output priority 0;
    meta skuid >= 0 accept; tcp flags & rst == rst drop; }; }"""
"""The kernel would answer for a client that has vanished."""


class Connection:
    def __init__(self, client, server, number):
        self.client, self.server = client, server
        self.number = number
        """That of its real server."""
        self.key = (*client.getsockname(), client.getpeername()[0])
        self.began = self.used = time.monotonic()
        self.ended, self.is_reuse = inf, False
        self.ways = [(client, server), (server, client)]
        self._lock = threading.Lock()

    def use(self, size=1):
        """Send *size* bytes in each open direction."""
        with self._lock:
            for sender, receiver in self.ways:
                try:
                    sender.sendall(data := b"x" * (size if sender is self.server else 1))
                    with receiver.makefile("rb") as stream:
                        assert stream.read(len(data)) == data, f"{self.key} was closed"
                except OSError as error:
                    raise AssertionError(f"{self.key} is cut: {error}") from None
            self.used = time.monotonic()

    def close_half(self, side):
        getattr(self, side).shutdown(socket.SHUT_WR)
        self.ways = [way for way in self.ways if way[0] is not getattr(self, side)]

    def end(self, *steps):
        """Each step is a side and what it does: it closes, resets or vanishes."""
        with self._lock:
            self.ended, self.ways = time.monotonic(), []
        for side, how in map(str.split, steps):
            sock = getattr(self, side)
            if how == "resets":
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            elif how == "vanishes":
                sock.setsockopt(socket.IPPROTO_TCP, TCP_REPAIR, 1)
            sock.close()


POLITE = "server closes", "client closes"
ENDS = (
    POLITE,
    POLITE[::-1],
    ("client resets", "server vanishes"),
    ("server resets", "client vanishes"),
    ("client vanishes", "server closes"),
    ("client vanishes", "server vanishes"),
)


class Internet:
    """Opens connections, and keeps the half-closed ones busy, as downloads and uploads are."""

    def __init__(self, site):
        self.connections, self.failures = [], []
        self._client, self._ports = site.client, itertools.count(10_000)
        self._listeners = [inside(site.hosts[number].name, _listen) for number in SERVERS]
        for number in SERVERS:  # a server gives up its FIN after some seconds
            set_sysctls(site.hosts[number].name, {"ipv4/tcp_orphan_retries": "3"})
        site.client.run(["nft", NO_ANSWERS])
        site.switch.run(f"tc qdisc add dev front{CLIENT} root netem delay 10ms".split())
        self._over = threading.Event()
        threading.Thread(target=self._keep_busy, daemon=True).start()

    @property
    def open(self):
        return [found for found in self.connections if found.ended == inf]

    def connect(self, vip, address=CLIENT4, port=0):
        client = inside(self._client.name, socket.socket)
        client.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        client.settimeout(OPEN_TIMEOUT)
        client.bind((address, port or next(self._ports)))
        client.connect((vip, PORT))
        (listener,), _, _ = select.select(self._listeners, [], [], OPEN_TIMEOUT)
        server = listener.accept()[0]
        server.settimeout(OPEN_TIMEOUT)
        made = Connection(client, server, SERVERS[self._listeners.index(listener)])
        self.connections.append(made)
        made.use()
        return made

    def reuse_port(self, ended, *, by_another):
        """With FULLNAT, another client with the same port also wants the same local port."""
        address, port, vip = ended.key
        made = self.connect(vip, DENIED if by_another else address, port)
        made.is_reuse = True
        return made

    def close(self):
        self._over.set()
        for found in self.open:
            found.end(*POLITE)
        for listener in self._listeners:
            listener.close()

    def _keep_busy(self):
        while not self._over.wait(1) and not self.failures:
            try:
                for found in self.open:
                    if len(found.ways) == 1:
                        found.use()
            except AssertionError as error:
                self.failures.append(str(error))


def _listen():
    listener = socket.create_server(("", PORT))
    listener.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 2 * LARGE)
    return listener
