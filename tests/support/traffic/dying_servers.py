"""Virtual servers whose real servers fail in many ways, and clients that never try again.

One event loop runs all clients and servers, because the VM may have one processor. Each service has
its own port, and its own addresses on the three servers of a :func:`flat_network`.
"""

import asyncio
import contextlib
import errno
import random
import resource
import socket
import time
from collections import Counter
from dataclasses import dataclass, field
from functools import partial
from itertools import count
from typing import NamedTuple

from support.networks.flat_network import flat_network, real_servers

from lvskeeper.kernel.nft.libnftables import Context
from lvskeeper.lab.netns import inside, set_sysctls
from lvskeeper.lab.topology import VIPS4, VIPS6

CLIENT_TIMEOUT = 20.0
"""Seconds after which a client gives up."""
PROMPT = 0.15
"""Seconds. A client that takes longer has waited."""
QUESTION = b"Which server are you?"
PASSING_CHECK = "PING_CHECK {\n}"
"""A check that notices none of the failures."""
_METHODS = ("NAT", "FNAT", "DR", "TUN")
_FAULTS = {
    "silent": "drop",
    "icmp": "reject with icmpx port-unreachable",
}


class Visit(NamedTuple):
    """The result of one connection."""

    seconds: float
    server: int = 0
    error: str = ""


class Visits(list):
    """The results of many connections."""

    @property
    def errors(self):
        return dict(Counter(visit.error for visit in self if visit.error))

    @property
    def longest(self):
        return max(visit.seconds for visit in self)

    def waited(self, longer_than=PROMPT):
        return sum(visit.seconds > longer_than for visit in self)

    def __str__(self):
        return (
            f"{len(self)} connections, errors: {self.errors or 'none'}, "
            f"{self.waited()} waited, {self.longest:.2f} s at most"
        )


class RealServer:
    """Answers each question with its number; with *greets* it speaks first, as SSH does."""

    def __init__(self, space, number, address, port, *, greets=False):
        self.space, self.number, self.address, self.port = space, number, address, port
        self._greets = greets
        self._loop = asyncio.get_running_loop()
        self._listener = None
        self._open = set()
        self._pause = 0.0
        self._has_rule = False
        self.checks = 0
        self.peers = Counter()
        """The addresses of the connections that it has accepted."""
        self.headers = 0
        self.recover()

    def close(self):
        for sock in [*self._open, *filter(None, [self._listener])]:
            self._drop(sock)

    def fail(self, how):
        """Begin to refuse, to be silent, to reject by ICMP, or to leave the accept queue full."""
        if how == "refuses":
            self._drop(self._listener)
            self._listener = None
        elif how == "stalls":
            self._listener.listen(2)
            self._loop.remove_reader(self._listener)
        else:
            self.add_rule("input", f"tcp dport {self.port} {_FAULTS[how]}")

    def slow_down(self, accepts_per_second):
        self._listener.listen(4)
        self._pause = 1 / accepts_per_second

    def add_rule(self, hook, rule, table="fault"):
        self._has_rule = self._has_rule or table == "fault"
        chain = f"chain {hook} {{ type filter hook {hook} priority 0; {rule}; }}"
        self._nft(f"table inet {table}{self.port} {{ {chain}; }}")

    def recover(self):
        if self._has_rule:
            self._nft(f"delete table inet fault{self.port}")
        self._has_rule, self._pause = False, 0.0
        if self._listener is None:
            self._listener = inside(self.space.name, partial(socket.socket, socket.AF_INET6))
            self._listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            self._listener.bind(("::", self.port))
            self._listener.setblocking(False)
        self._listener.listen(1024)
        self._resume()

    def _nft(self, text):
        with contextlib.closing(inside(self.space.name, Context)) as context:
            error = context.run(text)
        assert not error, error

    def _resume(self):
        if self._listener is not None and self._listener.fileno() >= 0:
            self._loop.add_reader(self._listener, self._accept)

    def _accept(self):
        with contextlib.suppress(OSError):
            sock, peer = self._listener.accept()
            self.peers[peer[0].removeprefix("::ffff:")] += 1
            self._open.add(sock)
            self._loop.add_reader(sock, self._read, sock, bytearray())
            if self._pause:
                self._loop.remove_reader(self._listener)
                self._loop.call_later(self._pause, self._resume)
            if self._greets:
                sock.send(b"%d" % self.number)

    def _read(self, sock, received):
        with contextlib.suppress(OSError):
            data = sock.recv(2000, socket.MSG_DONTWAIT)
            self.headers += b"QUIT" in data
            if b"/check" in data:
                self.checks += 1
                sock.send(b"HTTP/1.0 200 OK\r\nContent-Length: 0\r\n\r\n")
            elif data:
                received += data  # a waiting client of syn_proxy sends its first byte alone
                sock.send(b"%d" % self.number * received.endswith(QUESTION))
                return
        self._drop(sock)

    def _drop(self, sock):
        self._open.discard(sock)
        self._loop.remove_reader(sock)
        sock.close()


@dataclass
class Service:
    """A virtual server with three real servers."""

    method: str
    """Its ``lb_kind``."""
    lines: str = ""
    ipv6: bool = False
    greets: bool = False
    check: str = ""
    """The check of each real server, instead of the usual one."""
    keyword: str = "redispatch"
    servers_ipv6: bool | None = None
    number: int = 0
    servers: list = field(default_factory=list)

    @property
    def port(self):
        return 8000 + self.number

    @property
    def vip(self):
        return (VIPS6 if self.ipv6 else VIPS4)[_METHODS.index(self.method.split()[0])]

    @property
    def name(self):
        return f"tcp [{self.vip}]:{self.port}" if self.ipv6 else f"tcp {self.vip}:{self.port}"

    @property
    def addresses(self):
        six = self.ipv6 if self.servers_ipv6 is None else self.servers_ipv6
        hosts = range(140 + 3 * self.number, 143 + 3 * self.number)
        return [f"fd00::f:{host}" if six else f"10.0.0.{host}" for host in hosts]

    def __str__(self):
        words = [self.method, *self.lines.split("\n"), "IPv6" * self.ipv6, "greets" * self.greets]
        return f"{', '.join(filter(None, words))} (port {self.port})"

    def text(self, more=None):
        """Return its block, with the lines *more* for its keyword; its own lines replace others."""
        more = self.keyword if more is None else more
        kind = "TCP_CHECK {" if self.greets else "HTTP_GET {\nurl {\npath /check\n}"
        check = self.check or f"{kind}\nconnect_timeout 3\n}}"
        usual = ("lb_algo rr", "delay_loop 6", "retry 1", "delay_before_retry 1")
        given = (*usual, *more.splitlines(), *self.lines.splitlines())
        lines = "\n".join({line.split()[0]: line for line in given}.values())
        lines += "\nladdr_group_name lips" * (self.method == "FNAT")
        servers = "".join(
            f"real_server {at} {self.port} {{\n{check}\n}}\n" for at in self.addresses
        )
        return (
            f"virtual_server {self.vip} {self.port} {{\nprotocol TCP\nlb_kind {self.method}\n"
            f"{lines}\n{servers}}}\n"
        )

    async def connect(self):
        family = socket.AF_INET6 if self.ipv6 else socket.AF_INET
        sock = socket.socket(family, socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
        try:
            await asyncio.get_running_loop().sock_connect(sock, (self.vip, self.port))
        except BaseException:
            sock.close()
            raise
        return sock

    async def ask(self, sock):
        """Return the number of the server that answers on *sock*."""
        if not self.greets:
            sock.send(QUESTION)
        return int(await asyncio.get_running_loop().sock_recv(sock, 1) or 0)

    async def visit(self):
        began = time.monotonic()
        try:
            async with asyncio.timeout(CLIENT_TIMEOUT):
                with await self.connect() as sock:
                    server = await self.ask(sock)
        except OSError as error:
            return Visit(time.monotonic() - began, 0, errno.errorcode.get(error.errno, "timeout"))
        return Visit(time.monotonic() - began, server, "" if server else "closed")

    async def visits(self, seconds, rate=15):
        """Open about *rate* connections a second at random times; return when all have ended."""
        chance, tasks, due = random.Random(self.number), [], time.monotonic()
        end = due + seconds
        while due < end:
            await asyncio.sleep(due - time.monotonic())
            tasks.append(asyncio.create_task(self.visit()))
            due += chance.expovariate(rate)
        return Visits(await asyncio.gather(*tasks))

    async def visits_after_failure(self, how, *, servers=1, seconds=3.0, rate=15, lasts=None):
        """Return the visits after a failure of the first *servers*, which may end again."""
        # The failure comes between two connections: an accepted one gains nothing from the keyword.
        before = await self.visits(0.5, rate)
        assert not before.errors, str(before)
        for server in self.servers[:servers]:
            server.fail(how)
            if lasts is not None:
                asyncio.get_running_loop().call_later(lasts, server.recover)
        return await self.visits(seconds, rate)


def numbered(services):
    """Return *services*, each with its own port and addresses."""
    for service, number in zip(services, count()):
        service.number = number
    return services


def add_addresses(spaces, services):
    """Give the servers in *spaces* the addresses of *services*; replies return by the director."""
    for position, space in enumerate(spaces):
        own = [service.addresses[position] for service in services]
        space.ip(
            "rule add from 10.0.0.128/25 table 100",
            *(
                f"addr add {at}/64 dev back nodad" if ":" in at else f"addr add {at}/24 dev back"
                for at in own
            ),
        )
        space.run(["ip", "-6", "rule", "add", "from", "fd00::f:0/112", "table", "100"])


@contextlib.contextmanager
def network_of(services):
    """Yield a laboratory for *services*."""
    resource.setrlimit(resource.RLIMIT_NOFILE, (20_000, 20_000))
    with flat_network(3) as lab:
        add_addresses(real_servers(lab), numbered(services))
        for space in lab.directors:  # all clients have one address, and would share these limits
            set_sysctls(space.name, {"ipv4/icmp_ratelimit": "0", "ipv6/icmp/ratelimit": "0"})
        yield lab


def run_with_servers(client, spaces, services, main):
    """Run the coroutine function *main* in the namespace *client* while the servers listen."""

    async def run():
        with contextlib.ExitStack() as stack:
            for service in services:
                places = enumerate(zip(spaces, service.addresses, strict=True), 1)
                service.servers = [
                    RealServer(space, number, address, service.port, greets=service.greets)
                    for number, (space, address) in places
                ]
                for server in service.servers:
                    stack.callback(server.close)
            return await main()

    return inside(client.name, lambda: asyncio.run(run()))
