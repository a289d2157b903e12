"""What a public site gets all the time: short requests, DNS queries and a port scan."""

import contextlib
import itertools
import socket
import struct
import threading
from collections import Counter
from functools import partial

from chaos.site import SERVERS
from chaos.traffic import DENIED, GREETING

from lvskeeper.lab.netns import inside

WEB, DNS = 443, 53
REQUEST_PAUSE, QUERY_PAUSE, SCAN_PAUSE = 0.3, 0.5, 1.0
RESET_DELAY = 0.1
REQUEST_TIMEOUT = 5.0
QUERY_TIMEOUT, QUERY_ATTEMPTS = 1.0, 2
"""A resolver repeats a query, because UDP may lose it."""
RESOLVERS = 3
"""Of each service, so that each server can have one."""
SYN, RST = 2, 4


def _segment(source, target, port, number, flags):
    header = struct.pack("!HHIIBBH4x", port, WEB, number, 0, 5 << 4, flags, 1024)
    covered = socket.inet_aton(source) + socket.inet_aton(target) + bytes((0, 6, 0, 20)) + header
    checksum = -sum(struct.unpack("!16H", covered)) % 0xFFFF
    return header[:16] + checksum.to_bytes(2) + header[18:]


def _answer(sock):
    with contextlib.suppress(OSError):
        while True:
            sock.sendto(*sock.recvfrom(100))


def _bound(kind, address, port=0, protocol=0):
    sock = socket.socket(type=kind, proto=protocol)
    sock.bind((address, port))
    return sock


class Visitors:
    """Each works in a thread until :meth:`close`. *direct* is the VIP with DR."""

    def __init__(self, site, vips, direct):
        self.failures, self.counts = [], Counter()
        self._host, self._over = site.client.name, threading.Event()
        self._ports, self._queries = itertools.count(20_000), itertools.count()
        for number in SERVERS:
            for address in (f"10.0.0.{number}", direct):
                sock = inside(
                    site.hosts[number].name, partial(_bound, socket.SOCK_DGRAM, address, DNS)
                )
                threading.Thread(target=_answer, args=[sock], daemon=True).start()
        for vip in vips:
            self._repeat(partial(self._request, vip), REQUEST_PAUSE)
            raw = partial(_bound, socket.SOCK_RAW, DENIED, protocol=socket.IPPROTO_TCP)
            self._repeat(partial(self._scan, inside(self._host, raw), vip), SCAN_PAUSE)
            for _ in range(RESOLVERS):
                sock = inside(self._host, partial(socket.socket, type=socket.SOCK_DGRAM))
                sock.connect((vip, DNS))
                sock.settimeout(QUERY_TIMEOUT)
                self._repeat(partial(self._query, sock), QUERY_PAUSE)

    def close(self):
        self._over.set()

    def _repeat(self, visit, pause):
        def run():
            while not self._over.wait(pause):
                visit()

        inside(self._host, threading.Thread(target=run, daemon=True).start)

    def _request(self, vip):
        self.counts["requests"] += 1
        try:
            with socket.create_connection((vip, WEB), REQUEST_TIMEOUT) as sock:
                sock.sendall(b"x")
                with sock.makefile("rb") as stream:
                    if not stream.read(GREETING + 1).endswith(b"x"):
                        raise ConnectionAbortedError("no answer")
        except OSError as error:
            self.failures.append(f"a request to {vip} fails: {error}")

    def _query(self, sock):
        self.counts["queries"] += 1
        query = next(self._queries).to_bytes(4)
        for _ in range(QUERY_ATTEMPTS):
            try:
                sock.send(query)
                while sock.recv(100) != query:
                    pass
            except OSError:
                self.counts["lost datagrams"] += 1
            else:
                return
        self.failures.append(f"a query to {sock.getpeername()[0]} gets no answer")

    def _scan(self, raw, vip):
        """Reset one handshake, as nmap does, and never finish another."""
        self.counts["scans"] += 1
        reset, unfinished = next(self._ports), next(self._ports)
        for port in (reset, unfinished):
            raw.sendto(_segment(DENIED, vip, port, 1000, SYN), (vip, 0))
        self._over.wait(RESET_DELAY)
        raw.sendto(_segment(DENIED, vip, reset, 1001, RST), (vip, 0))
