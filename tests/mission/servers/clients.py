"""The judge's clients, and what they count. They keep to a timetable on the VM's counted clock."""

import asyncio
import contextlib
import itertools
import socket
import time
from dataclasses import dataclass

from mission.servers.services import VIP
from support.traffic.dying_servers import QUESTION

ADDRESSES = [f"192.0.2.{host}" for host in range(100, 112)]
REGULARS, NEWCOMERS = ADDRESSES[:6], ADDRESSES[6:]
"""Regulars have come before the incident, and so with persistence they have a server."""
REQUEST_INTERVAL = 0.2
REQUEST_TIMEOUT = 5.0
BUSY_INTERVAL = 2.0
_PORTS = itertools.cycle(range(10_000, 30_000))


@dataclass
class Figures:
    """What the clients of one service have noticed of one incident."""

    requests: int = 0
    """New connections, or datagrams from new ports."""
    failed: int = 0
    reset: int = 0
    """Open sessions that were reset or closed."""
    hung: int = 0
    """Open sessions that got neither an answer nor a reset."""
    wait: float = 0.0
    """The longest time in seconds from a request to its answer, its error or its timeout."""

    def __str__(self):
        return f"{self.failed}, {self.reset}, {self.hung}, {self.wait:.1f} s"


async def reach(moment):
    while (left := moment - time.monotonic()) > 0:  # noqa: ASYNC110 - the event is a time
        await asyncio.sleep(left)


class Clients:
    """The clients of one service."""

    def __init__(self, service):
        self.figures = Figures()
        self._port, self._udp = service.port, service.protocol == "UDP"
        self._loop = asyncio.get_running_loop()
        self._sessions = []

    async def open_sessions(self, addresses):
        """Open a session from each address; return the servers of the busy and of the idle ones."""
        servers = []
        for address in addresses:
            self._sessions.append(sock := self._socket(address))
            async with asyncio.timeout(REQUEST_TIMEOUT):
                await self._loop.sock_connect(sock, (VIP, self._port))
                servers.append(await self._ask(sock))
        half = len(servers) // 2
        return set(servers[:half]), set(servers[half:])

    async def use_sessions(self, start, end):
        """Let the busy sessions ask from *start* on, and the idle ones just before *end*."""
        half, last = len(self._sessions) // 2, end - REQUEST_TIMEOUT
        await asyncio.gather(
            *(self._use(sock, start, end) for sock in self._sessions[:half]),
            *(self._use(sock, last, end) for sock in self._sessions[half:]),
        )

    async def send_requests(self, start, seconds, addresses, wrong_server=None):
        """Send each request once. An answer of *wrong_server* is a failure."""
        async with asyncio.TaskGroup() as group:
            for number in range(round(seconds / REQUEST_INTERVAL)):
                await reach(start + number * REQUEST_INTERVAL)
                group.create_task(self._request(addresses[number % len(addresses)], wrong_server))

    def _socket(self, address):
        kind = socket.SOCK_DGRAM if self._udp else socket.SOCK_STREAM
        sock = socket.socket(type=kind | socket.SOCK_NONBLOCK)
        # A port that came again by chance would meet IPVS's old entry, in one run of many.
        sock.bind((address, next(_PORTS)))
        return sock

    async def _ask(self, sock):
        sock.send(QUESTION)
        if not (answer := await self._loop.sock_recv(sock, 1)):
            raise ConnectionResetError
        return int(answer)

    @contextlib.contextmanager
    def _waiting(self):
        began = time.monotonic()
        try:
            yield
        finally:
            self.figures.wait = max(self.figures.wait, time.monotonic() - began)

    async def _request(self, address, wrong_server):
        self.figures.requests += 1
        with self._socket(address) as sock, self._waiting():
            try:
                async with asyncio.timeout(REQUEST_TIMEOUT):
                    await self._loop.sock_connect(sock, (VIP, self._port))
                    failed = await self._ask(sock) == wrong_server
            except OSError:
                failed = True
        self.figures.failed += failed

    async def _use(self, sock, due, end):
        with sock:
            try:
                async with asyncio.timeout_at(end):
                    while due <= end - REQUEST_TIMEOUT:
                        await reach(due)
                        with self._waiting():
                            await (self._ask_until_answered if self._udp else self._ask)(sock)
                        due = max(due + BUSY_INTERVAL, time.monotonic())
            except TimeoutError:
                self.figures.hung += 1
            except OSError:
                self.figures.reset += 1

    async def _ask_until_answered(self, sock):
        """Repeat a datagram from the same port, as a resolver or a VPN does."""
        while True:
            again = time.monotonic() + BUSY_INTERVAL
            with contextlib.suppress(OSError):
                async with asyncio.timeout_at(again):
                    return await self._ask(sock)
            await reach(again)
