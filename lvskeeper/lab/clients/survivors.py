"""Connections of several kinds, to test which ones survive a disturbance of the directors.

Servers that send data send an endless pattern, and the clients compare every byte of it.
"""

import contextlib
import json
import selectors
import socket
import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Sequence
from typing import Final, Self, final

from lvskeeper.lab.clients.longlived import LongLived, connect_in
from lvskeeper.lab.netns import Namespace, inside

BLOCK: Final = 500
CHAT_INTERVAL: Final = 2.0
"""Seconds between a response and the next request of a :class:`Chatty` connection."""
DOWNLOAD_INTERVAL: Final = 0.5
"""Seconds between two blocks of a download. An emulated machine can serve dozens of downloads."""
UPLOAD_INTERVAL: Final = 1.0
"""Seconds between two blocks of an upload."""
FOR_EVER: Final = 1e9
TIMEOUT: Final = 90.0
ANSWER_TIMEOUT: Final = 45.0
"""Seconds that one response of a :class:`Chatty` connection may take, across a take-over."""
POLL_INTERVAL: Final = 0.2
RESEND_DELAY: Final = 1.0
"""Seconds without a response after which a datagram is sent again."""
RIGHT, WRONG = b"+", b"-"
"""The answers of a :class:`Sink` to a correct and to a wrong block."""
_PATTERN: Final = bytes(range(251)) * 300
_QUESTION: Final = b"GET / HTTP/1.1\r\nHost: laboratory\r\n\r\n"


class _Server(ABC):
    """Serves *port* of all *servers* in a thread; as a context manager it stops the thread."""

    def __init__(self, servers: Sequence[Namespace], port: int) -> None:
        self._listening = [inside(space.name, lambda: _listen(port)) for space in servers]
        self._bytes: dict[socket.socket, int] = {}
        """Position in the pattern, for each connection."""
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._serve, daemon=True)

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        self._thread.join()
        for sock in (*self._listening, *self._bytes):
            sock.close()

    @abstractmethod
    def _serve(self) -> None:
        """Serve until :attr:`_stop` is set."""


@final
class Source(_Server):
    """Sends each new client on *port* one block, then another one every *pace* seconds."""

    def __init__(self, servers: Sequence[Namespace], port: int, pace: float = FOR_EVER) -> None:
        super().__init__(servers, port)
        self._pace = pace
        self._lock = threading.Lock()

    def speak(self) -> None:
        """Send a block to all clients."""
        with self._lock:
            for sock in list(self._bytes):
                self._send(sock)

    def _serve(self) -> None:
        with selectors.DefaultSelector() as selector:
            for listening in self._listening:
                selector.register(listening, selectors.EVENT_READ)
            due = time.monotonic() + self._pace
            while not self._stop.is_set():
                for key, _ in selector.select(min(POLL_INTERVAL, self._pace)):
                    sock = key.fileobj
                    assert isinstance(sock, socket.socket)
                    with self._lock:
                        if sock in self._bytes:
                            # The client has closed it. Keeping the socket would block a later
                            # connection from the same LIP and port.
                            selector.unregister(sock)
                            del self._bytes[sock]
                            sock.close()
                            continue
                        sock, _ = sock.accept()
                        sock.setblocking(False)
                        selector.register(sock, selectors.EVENT_READ)
                        self._bytes[sock] = 0
                        self._send(sock)
                if time.monotonic() >= due:
                    self.speak()
                    due = time.monotonic() + self._pace

    def _send(self, sock: socket.socket) -> None:
        sent = self._bytes[sock]
        with contextlib.suppress(OSError):  # the buffer is full, or the connection has ended
            self._bytes[sock] = sent + sock.send(_pattern(sent, BLOCK))


@final
class Sink(_Server):
    """Receives blocks of the pattern on *port* and answers for each whether it is correct."""

    def _serve(self) -> None:
        with selectors.DefaultSelector() as selector:
            for listening in self._listening:
                selector.register(listening, selectors.EVENT_READ)
            while not self._stop.is_set():
                for key, _ in selector.select(POLL_INTERVAL):
                    sock = key.fileobj
                    assert isinstance(sock, socket.socket)
                    if sock in self._bytes:
                        if not self._take(sock):
                            selector.unregister(sock)
                            del self._bytes[sock]
                            sock.close()
                        continue
                    sock, _ = sock.accept()
                    sock.setblocking(False)
                    self._bytes[sock] = 0
                    selector.register(sock, selectors.EVENT_READ)

    def _take(self, sock: socket.socket) -> bool:
        """Read the received data; return whether the connection continues."""
        got = self._bytes[sock]
        try:
            data = sock.recv(1 << 16)
            if not data:
                return False
            self._bytes[sock] = got + len(data)
            blocks = self._bytes[sock] // BLOCK - got // BLOCK
            sock.send(RIGHT * blocks if data == _pattern(got, len(data)) else WRONG)
        except OSError:
            return False
        return True


@final
class Stream:
    """A client of a :class:`Source`, which sends nothing itself."""

    def __init__(self, namespace: Namespace, address: str, port: int) -> None:
        self._socket = connect_in(namespace, address, port, TIMEOUT)
        self._socket.setblocking(False)
        self._got = self._mark = 0
        self._error = ""

    def close(self) -> None:
        """Close the connection."""
        self._socket.close()

    def begin(self) -> None:
        """Count received data from now on."""
        self._read()
        self._mark = self._got

    def works(self) -> bool:
        """Return whether a block has arrived since :meth:`begin`, and no wrong data."""
        self._read()
        return self._got >= self._mark + BLOCK and not self._error

    def _read(self) -> None:
        with contextlib.suppress(BlockingIOError):
            while not self._error:
                try:
                    data = self._socket.recv(1 << 16)
                except ConnectionError as error:
                    self._error = str(error)
                    return
                if data != _pattern(self._got, len(data)) or not data:
                    self._error = "not what was sent"
                self._got += len(data)


@final
class Idle:
    """A connection that got one response and is then silent until :meth:`begin`."""

    def __init__(self, namespace: Namespace, address: str, port: int) -> None:
        self._socket = connect_in(namespace, address, port, TIMEOUT)
        self._answer = b""
        self.begin()
        deadline = time.monotonic() + TIMEOUT
        while not self.works():
            if time.monotonic() > deadline:
                raise TimeoutError("no first answer")
            time.sleep(POLL_INTERVAL / 10)

    def close(self) -> None:
        """Close the connection."""
        self._socket.close()

    def begin(self) -> None:
        """Send a request."""
        self._answer = b""
        self._socket.setblocking(False)
        with contextlib.suppress(ConnectionError):
            self._socket.sendall(_QUESTION)

    def works(self) -> bool:
        """Return whether a response has arrived since :meth:`begin`."""
        with contextlib.suppress(BlockingIOError, ConnectionError):
            self._answer += self._socket.recv(1 << 16)
        return b"}" in self._answer


@final
class Chatty:
    """A connection that sends a request every :data:`CHAT_INTERVAL` seconds."""

    def __init__(self, namespace: Namespace, address: str, port: int) -> None:
        self._connection = LongLived(
            namespace, address, port, timeout=ANSWER_TIMEOUT, pause=CHAT_INTERVAL
        )
        self._connection.__enter__()
        self._mark = 0

    def close(self) -> None:
        """Close the connection."""
        self._connection.__exit__()

    def begin(self) -> None:
        """Count responses from now on."""
        self._mark = self._connection.answers

    def works(self) -> bool:
        """Return whether two responses came since :meth:`begin`, so one is to a new request."""
        return self._connection.alive and self._connection.answers >= self._mark + 2


@final
class Upload:
    """Sends a block to a :class:`Sink` every :data:`UPLOAD_INTERVAL` seconds."""

    def __init__(self, namespace: Namespace, address: str, port: int) -> None:
        self._socket = connect_in(namespace, address, port, TIMEOUT)
        self._socket.setblocking(False)
        self._sent = self._confirmed = self._mark = 0
        self._error = ""
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._send, daemon=True)
        self._thread.start()

    def close(self) -> None:
        """Close the connection."""
        self._stop.set()
        self._thread.join()
        self._socket.close()

    def begin(self) -> None:
        """Count confirmed blocks from now on."""
        self._mark = self._confirmed

    def works(self) -> bool:
        """Return whether another block was confirmed, and none was wrong."""
        return self._confirmed > self._mark and not self._error

    def _send(self) -> None:
        while not self._stop.wait(UPLOAD_INTERVAL) and not self._error:
            try:
                with contextlib.suppress(BlockingIOError):
                    self._sent += self._socket.send(_pattern(self._sent, BLOCK))
                with contextlib.suppress(BlockingIOError):
                    said = self._socket.recv(1 << 16)
                    self._confirmed += said.count(RIGHT)
                    self._error = "" if said and WRONG not in said else "not what was sent"
            except OSError as error:
                self._error = str(error)


@final
class Datagrams:
    """Datagrams to one real server, which must always see the same client address and port."""

    def __init__(self, namespace: Namespace, address: str, port: int) -> None:
        family = socket.AF_INET6 if ":" in address else socket.AF_INET
        self._socket = inside(namespace.name, lambda: socket.socket(family, socket.SOCK_DGRAM))
        self._socket.connect((address, port))
        self._socket.setblocking(False)
        self._through: tuple[str, str, int] | None = None
        self._answered = self._address_changed = False
        self._sent_at = 0.0

    def close(self) -> None:
        """Close the socket."""
        self._socket.close()

    def begin(self) -> None:
        """Send a new datagram with the next :meth:`works`."""
        self._read()
        self._answered, self._sent_at = False, 0.0

    def works(self) -> bool:
        """Return whether a response came since :meth:`begin`, and all had the same addresses."""
        if not self._answered and time.monotonic() - self._sent_at > RESEND_DELAY:
            self._sent_at = time.monotonic()
            with contextlib.suppress(OSError):  # an ICMP error for an earlier datagram
                self._socket.send(b"?\n")
        self._read()
        return self._answered and not self._address_changed

    def _read(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                page = json.loads(self._socket.recv(1 << 16).partition(b"\n")[0])
                through = page["server"], page["peer"], page["port"]
                self._through = self._through or through
                self._answered, self._address_changed = (
                    True,
                    self._address_changed or through != self._through,
                )


type Connection = Chatty | Datagrams | Idle | Stream | Upload


def _listen(port: int) -> socket.socket:
    # With a full backlog the kernel would answer with SYN cookies and forget silent clients.
    return socket.create_server(
        ("::", port), family=socket.AF_INET6, dualstack_ipv6=True, backlog=4096
    )


def _pattern(start: int, size: int) -> bytes:
    return _PATTERN[start % 251 : start % 251 + size]
