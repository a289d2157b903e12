"""Servers and clients that verify each byte, and the client's address as the server sees it.

A server sends that address in a greeting, and then echoes. All are threads of this process.
"""

import contextlib
import random
import socket
import threading
import time
from typing import NamedTuple

from lvskeeper.lab.netns import inside
from lvskeeper.lab.topology import CLIENT4, CLIENT6, VIPS4, VIPS6

DENIED = "192.0.2.11"
LIPS = {"10.0.0.200", "10.0.0.201"}
PAUSE = 1.0
"""Seconds between two new clients of a service, and between two requests of an open connection."""
NEW_TIMEOUT = 2.5
OPEN_TIMEOUT = 60.0
SERVER_TIMEOUT = 600.0
"""Longer than any trial, so that only a director can end a silent connection."""
OPEN = 2
"""Lasting connections of each service."""
GREETING, DATAGRAM, REQUEST = 64, 200, 3000
"""Bytes; a request needs several packets."""

PROXY_PORTS, TOA_PORT, PLAIN_PORTS, UDP_PORT = (8080, 8081), 5432, (25, 443), 5353
PROXY_SIGNATURE = b"\r\n\r\n\0\r\nQUIT\n"
TCP_SAVE_SYN, TCP_SAVED_SYN = 27, 28
IP_BIND_ADDRESS_NO_PORT = 24


class Service(NamedTuple):
    name: str
    address: str
    port: int
    source: str = CLIENT4
    server_first: bool = False
    kind: int = socket.SOCK_STREAM


SERVICES = (
    Service("web", VIPS4[0], 80),
    Service("web6", VIPS6[0], 80, CLIENT6),
    Service("database", VIPS4[0], 5432, server_first=True),
    Service("udp", VIPS4[0], 53, kind=socket.SOCK_DGRAM),
    Service("mail", VIPS4[1], 25, server_first=True),
    Service("direct", VIPS4[2], 443),
)
FORBIDDEN = Service("denied", VIPS4[0], 80, DENIED)


class Result(NamedTuple):
    began: float
    service: Service
    connection: int
    """0 for a new client, else the number of the lasting connection."""
    failure: str
    detail: str


class WrongAnswerError(OSError):
    pass


def _spawn(work, *arguments):
    """The thread inherits the network namespace of the caller."""
    threading.Thread(target=work, args=arguments, daemon=True).start()


def _receive(sock, size):
    data = b""
    while len(data) < size:
        if not (more := sock.recv(size - len(data))):
            raise ConnectionResetError
        data += more
    return data


def _greeting(address, port):
    return f"{address.removeprefix('::ffff:')} {port}".encode().ljust(GREETING)


def _client_of(sock):
    port = sock.getsockname()[1]
    if port in PROXY_PORTS and (head := _receive(sock, 16)).startswith(PROXY_SIGNATURE):
        if body := _receive(sock, head[15]):
            family, size = (socket.AF_INET, 4) if len(body) < 36 else (socket.AF_INET6, 16)
            return socket.inet_ntop(family, body[:size]), int.from_bytes(body[2 * size :][:2])
    elif port == TOA_PORT:
        options = sock.getsockopt(socket.IPPROTO_TCP, TCP_SAVED_SYN, 200)[40:]
        while options and options[0]:
            if options[0] == 254:
                return socket.inet_ntoa(options[4:8]), int.from_bytes(options[2:4])
            options = options[1 if options[0] == 1 else options[1] :]
    return sock.getpeername()[:2]


def _echo(sock):
    with sock, contextlib.suppress(OSError):
        sock.settimeout(SERVER_TIMEOUT)
        sock.sendall(_greeting(*_client_of(sock)))
        while data := sock.recv(REQUEST):
            sock.sendall(data)


def _accept(listener):
    with listener, contextlib.suppress(OSError):
        while True:
            _spawn(_echo, listener.accept()[0])


def _echo_datagrams(sock):
    with sock:
        while (received := sock.recvfrom(DATAGRAM))[0]:
            with contextlib.suppress(OSError):
                sock.sendto(_greeting(*received[1]) + received[0], received[1])


@contextlib.contextmanager
def serving(host, address):
    """Serve all ports on *host*."""

    def listen():
        for port in (*PROXY_PORTS, TOA_PORT, *PLAIN_PORTS):
            sock = socket.create_server(("", port), family=socket.AF_INET6, dualstack_ipv6=True)
            sock.setsockopt(socket.IPPROTO_TCP, TCP_SAVE_SYN, port == TOA_PORT)
            _spawn(_accept, sock)
            yield sock
        sock = socket.socket(type=socket.SOCK_DGRAM)
        sock.bind((address, UDP_PORT))
        _spawn(_echo_datagrams, sock)
        yield sock

    sockets = inside(host.name, lambda: list(listen()))
    yield
    for sock in sockets:
        with contextlib.suppress(OSError):  # it also wakes the thread of a UDP socket
            sock.shutdown(socket.SHUT_RDWR)


def _socket(service, port=0):
    sock = socket.socket(socket.AF_INET6 if ":" in service.source else socket.AF_INET, service.kind)
    sock.setsockopt(socket.IPPROTO_IP, IP_BIND_ADDRESS_NO_PORT, 1)
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    sock.bind((service.source, port))
    sock.settimeout(NEW_TIMEOUT)
    return sock


def _exchange(sock, service, request, *, first):
    """Ask once. Raises ``OSError``."""

    def check_greeting():
        if _receive(sock, GREETING) != _greeting(*sock.getsockname()[:2]):
            raise WrongAnswerError("wrong address")

    if first:
        sock.connect((service.address, service.port))
    if service.kind == socket.SOCK_DGRAM:
        sock.send(request[:DATAGRAM])
        while (answer := sock.recv(REQUEST))[GREETING:] != request[:DATAGRAM]:
            pass  # a late answer
        if answer.split()[0].decode() not in LIPS:
            raise WrongAnswerError("wrong address")
        return
    if first and service.server_first:
        check_greeting()
    sock.sendall(request)
    if first and not service.server_first:
        check_greeting()
    if _receive(sock, REQUEST) != request:
        raise WrongAnswerError("wrong bytes")


def visit(service, port=0):
    """Ask once from *port*, in the caller's namespace. Raises ``OSError``."""
    with _socket(service, port) as sock:
        _exchange(sock, service, bytes(REQUEST), first=True)


@contextlib.contextmanager
def idle_connection(host, service):
    """Yield the port of an open connection, and a function that asks once more on it."""
    with inside(host.name, lambda: _socket(service)) as sock:
        sock.settimeout(OPEN_TIMEOUT)
        _exchange(sock, service, bytes(REQUEST), first=True)
        yield sock.getsockname()[1], lambda: _exchange(sock, service, bytes(REQUEST), first=False)


class Clients:
    """New and lasting connections to all services from *host*."""

    def __init__(self, host):
        self.results = []
        self._used = {}
        self._bytes = random.Random(0)
        self._over = threading.Event()
        inside(host.name, lambda: _spawn(self._run))

    def close(self):
        self._over.set()

    def failures(self, since):
        return [result for result in self.results if result.failure and result.began >= since]

    def lacking(self, since):
        """Return the kinds of clients that were not served *since* then."""
        kinds = {(service.name, number) for service in SERVICES for number in range(OPEN + 1)}
        return kinds - {
            (result.service.name, result.connection)
            for result in self.results
            if result.began >= since and not result.failure
        }

    def _run(self):
        for service in SERVICES:
            for number in range(OPEN):
                _spawn(self._stay, service, number + 1)
        # Not `Event.wait`: in some builds of Python, a step of the clock delays it.
        while not self._over.is_set():
            for service in (*SERVICES, FORBIDDEN):
                _spawn(self._visit, service)
            time.sleep(PAUSE)

    def _visit(self, service):
        with _socket(service) as sock:
            self._ask(sock, service, 0)

    def _stay(self, service, number):
        keeps_port = service.kind == socket.SOCK_DGRAM  # as a VPN does
        while not self._over.is_set():
            with _socket(service) as sock:
                works = self._ask(sock, service, 0)
                sock.settimeout(NEW_TIMEOUT if keeps_port else OPEN_TIMEOUT)
                while (works or keeps_port) and not self._over.is_set():
                    time.sleep(PAUSE)
                    works = self._ask(sock, service, number)
            time.sleep(PAUSE)

    def _ask(self, sock, service, number):
        began, failure = time.monotonic(), ""
        try:
            _exchange(sock, service, self._bytes.randbytes(REQUEST), first=not number)
        except OSError as error:
            failure = error.strerror or str(error) or "closed"
        if service is FORBIDDEN:
            failure = "" if failure and not failure.startswith("wrong") else "served"
        port = sock.getsockname()[1]
        detail = f"{service.name} from port {port}, for {time.monotonic() - began:.1f} s"
        if not number and (last := self._used.get((service, port))):
            detail += f", last used {began - last:.0f} s before"
        if failure and service.kind == socket.SOCK_STREAM:
            detail += f", TCP state {sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 1)[0]}"
        self._used[service, port] = began
        self.results.append(Result(began, service, number, failure, detail))
        return not failure
