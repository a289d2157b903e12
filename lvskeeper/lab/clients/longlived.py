"""One TCP connection with repeated requests, to test whether it survives a disturbance."""

import json
import socket
import threading
import time
from typing import Final, Self, final

from lvskeeper.lab.netns import Namespace, inside

REQUEST_INTERVAL: Final = 0.1
"""Seconds between a response and the next request."""


def connect_in(namespace: Namespace, address: str, port: int, timeout: float) -> socket.socket:
    """Return a connection that starts in *namespace*; raise ``OSError`` if it fails."""
    return inside(namespace.name, lambda: socket.create_connection((address, port), timeout))


@final
class LongLived:
    """A keep-alive connection from *namespace* that sends one request after the other."""

    def __init__(
        self,
        namespace: Namespace,
        address: str,
        port: int,
        *,
        timeout: float = 10.0,
        pause: float = REQUEST_INTERVAL,
    ) -> None:
        """Set the time limit of a response (*timeout*) and the *pause* after it, in seconds."""
        self._pause = pause
        self._where = (namespace, address, port, timeout)
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._send_requests, daemon=True)
        self.answers = 0
        self.longest = 0.0
        """Longest time for one response, in seconds."""
        self.server = ""
        """The real server that responds; it is the same for the whole connection."""
        self.error = ""
        """Why the connection ended too early."""

    def __enter__(self) -> Self:
        self._socket = connect_in(*self._where)
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        self._thread.join()
        self._socket.close()

    @property
    def alive(self) -> bool:
        """Whether it has had responses and still gets them."""
        return self.answers > 0 and not self.error

    def _send_requests(self) -> None:
        while not self._stop.wait(self._pause):
            started = time.monotonic()
            try:
                self._socket.sendall(b"GET / HTTP/1.1\r\nHost: laboratory\r\n\r\n")
                page = b""
                while b"}" not in page:
                    if not (data := self._socket.recv(65536)):
                        raise ConnectionResetError("the connection was closed")
                    page += data
            except OSError as error:
                self.error = str(error)
                return
            self.server = json.loads(page.partition(b"\r\n\r\n")[2])["server"]
            self.answers += 1
            self.longest = max(self.longest, time.monotonic() - started)
