"""A stand-in for a cloud: its router sends a floating address to the last caller of its API."""

import contextlib
import http.server
import socket
import threading
from functools import partial

from support.pair.two_networks import CLIENT, FRONT, address

from lvskeeper.lab.netns import inside

FLOATING, PORT = "203.0.113.10", 8080
API = f"/usr/bin/curl -sf --noproxy * http://{address(FRONT, CLIENT)}:{PORT}"


class Cloud:
    """The client's machine of *site* is the router."""

    def __init__(self, site):
        self._site, self.owner, self.calls = site, None, []
        self.fails = self.hangs = lambda _caller: False
        self.released = threading.Event()
        self._listeners = {}
        for director in site.directors:
            listen = partial(socket.create_server, ("", PORT), backlog=1000)
            self._listeners[director] = inside(director.host.name, listen)

    def answer(self, path, source):
        """Return the status for a call from the address *source*."""
        caller = self._site.directors[int(source.rpartition(".")[2]) - 1]
        if path == "/claim":
            self.calls.append(caller)
            if self.hangs(caller):
                self.released.wait()
                return 504
        if self.fails(caller):
            return 503
        if path == "/claim":
            self._site.client.ip(f"route replace {FLOATING} via {source}")
            self.owner = caller
        return 200 if self.owner is caller else 404

    def serves(self):
        """Return whether a client can connect to the floating address."""
        with inside(self._site.client.name, socket.socket) as client, contextlib.suppress(OSError):
            client.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, 200)
            client.connect((FLOATING, PORT))
            return True
        return False

    def close(self):
        self.released.set()
        for listener in self._listeners.values():
            listener.close()


@contextlib.contextmanager
def cloud_of(site):
    """Yield the cloud while its API runs."""

    class Api(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            status = cloud.answer(self.path, self.client_address[0])
            with contextlib.suppress(OSError):
                self.send_response_only(status)
                self.end_headers()

    serve = partial(http.server.ThreadingHTTPServer, ("", PORT), Api)
    with inside(site.client.name, serve) as server, contextlib.closing(Cloud(site)) as cloud:
        threading.Thread(target=server.serve_forever).start()
        try:
            yield cloud
        finally:
            server.shutdown()
