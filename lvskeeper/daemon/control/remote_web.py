"""``web_listen``: the read-only pages at an address that the file names, for permitted networks."""

import asyncio
import gzip
import ipaddress
import socket
from collections import defaultdict
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final, final
lazy import ssl

from aiohttp import web

from lvskeeper.daemon.control.http_server import BACKLOG, BoundedHttpServer, Handler
from lvskeeper.daemon.control.node_credentials import server_context
from lvskeeper.daemon.control.status_page import (
    HEADERS,
    MAX_CONNECTIONS,
    SUITES,
    Pages,
    SnapshotSource,
    for_everyone,
    host_of,
    is_local,
    names_in,
)
from lvskeeper.daemon.control.turns import Turns
from lvskeeper.daemon.specs.web import WebSpec
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.netlink.rtnetlink import index_of, ways_out
from lvskeeper.kernel.system.renewed_files import RenewedFiles
from lvskeeper.units import parse_address
lazy from lvskeeper.observe.page.history import History

MAX_PER_CLIENT: Final = 8
"""Connections of one address, so that a slow client leaves room for Prometheus."""
RETRY_INTERVAL: Final = 5.0
"""Seconds between two attempts to listen, and between two looks at the certificate."""
SEND_TIMEOUT: Final = 30.0
"""Seconds after which the kernel ends a connection whose client reads nothing."""
MIN_GZIP: Final = 1000
"""Bytes of the shortest answer that is compressed."""
_IP_FREEBIND: Final = 15
_PROBES: Final = frozenset({"/healthz", "/readyz"})


@final
class RemoteWeb:
    """Serves the pages as *spec* says.

    *report* gets each new problem, and "" when it is over. *refuse* gets the address of each client
    that is not served, and the reason.
    """

    def __init__(
        self,
        spec: WebSpec,
        get_snapshot: SnapshotSource,
        history: History,
        report: Callable[[str, str], Awaitable[None]],
        refuse: Callable[[str, str], None],
    ) -> None:
        self._spec: Final = spec
        self._pages: Final = Pages(for_everyone(get_snapshot))
        self._history: Final = history
        self._report: Final = report
        self._allowed: Final = [ipaddress.ip_network(text) for text in spec.allowed]
        self._tls: ssl.SSLContext | None = None
        read = partial(server_context, spec.certificate, spec.key or spec.certificate)
        self._files: Final = RenewedFiles((spec.certificate, spec.key), read)
        self._clients: list[tuple[str, socket.socket]] = []
        self._refuse: Final = refuse
        self._scrapes: Final = defaultdict[frozenset[str], Turns[_Answer]](Turns)
        """Each form of the metrics has its own turns, so that no other request delays a scrape."""
        self._others: Final = Turns[_Answer]()
        self.has_tried: Final = asyncio.Event()
        """Set when the first attempt to listen has been reported."""
        self.is_open = False
        """Whether it listens as configured, although its address may still be missing."""

    async def run(self) -> None:
        """Serve until cancelled."""
        serving: asyncio.Task[None] | None = None
        known = ""
        try:
            while True:
                problem = hint = ""
                self.is_open = False
                try:
                    if self._spec.certificate:  # after an error, the old one stays
                        self._tls = self._files.refresh()
                    if serving is None or serving.done():
                        serving = asyncio.create_task(self._serve(self._listen()))
                    self.is_open = True
                    self._check_address()
                except OperatorError as error:
                    problem, hint = error.message, error.hint
                if problem != known:
                    known = problem
                    await self._report(problem, hint)
                self.has_tried.set()
                await asyncio.sleep(RETRY_INTERVAL)
        finally:
            if serving is not None:
                serving.cancel()
                await asyncio.wait({serving})

    def _check_address(self) -> None:
        """Raise if no client can reach the address; the socket waits for it nevertheless."""
        address = parse_address(self._spec.address)
        if self._spec.is_virtual or not any(address):
            return
        if ways_out([address])[address] != index_of("lo"):
            raise OperatorError(
                f"this machine does not have the address {self._spec.address}",
                status=ExitStatus.CONFIG,
                hint="Name one of its addresses, or 0.0.0.0 for all.",
            )

    def _listen(self) -> socket.socket:
        address, port = self._spec.address, self._spec.port
        made = socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET)
        try:
            made.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            made.setsockopt(socket.IPPROTO_IP, _IP_FREEBIND, 1)  # the address may come later
            made.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, int(1000 * SEND_TIMEOUT))
            if ":" in address:
                made.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
            made.bind((address, port))
            made.listen(BACKLOG)
            made.setblocking(False)
        except OSError as error:
            made.close()
            message = f"cannot listen at {address} port {port}: {error.strerror}"
            hint = "Choose another port, or end the program that has it; lvskeeper retries."
            raise OperatorError(message, status=ExitStatus.CONFIG, hint=hint) from error
        return made

    async def _serve(self, listener: socket.socket) -> None:
        with listener:
            app = web.Application(client_max_size=0, middlewares=[self._guard, self._in_turn])
            self._pages.add_to(app, self._history)
            server = BoundedHttpServer(MAX_CONNECTIONS, abandons=True)
            await server.serve(listener, app, lambda: self._tls, self._admits)

    def _admits(self, sock: socket.socket, source: str) -> bool:
        client = ipaddress.ip_address(source.partition("%")[0])
        if isinstance(client, ipaddress.IPv6Address):
            client = client.ipv4_mapped or client
        if not (client.is_loopback or any(client in network for network in self._allowed)):
            self._refuse(str(client), "it is not in web_allow")
            return False
        self._clients = [known for known in self._clients if known[1].fileno() >= 0]
        self._clients.append((source, sock))
        if sum(address == source for address, _ in self._clients) > MAX_PER_CLIENT:
            self._refuse(str(client), f"it has {MAX_PER_CLIENT} connections already")
            return False
        return True

    @web.middleware
    async def _guard(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        """Refuse the page under another site's name, as a browser would send it (DNS rebinding)."""
        for_programs = request.path in {"/metrics", *_PROBES}
        if self._tls or for_programs or _is_own_name(request.host):
            return await handler(request)
        text = "open this page by the director's address or its host name\n"
        return web.Response(status=403, text=text, headers=HEADERS)

    @web.middleware
    async def _in_turn(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        """Let requests take turns; equal requests that wait together share an answer."""
        names = frozenset(names_in(request))
        is_scrape = request.path == "/metrics"
        is_cheap = request.path == "/healthz" or (is_scrape and not names <= SUITES.keys())
        if is_cheap or request.match_info.http_exception is not None:
            return await handler(request)
        wants_gzip = "gzip" in request.headers.get("Accept-Encoding", "").lower()
        turns, key = (self._scrapes[names], "") if is_scrape else (self._others, request.path_qs)
        answer = await turns.share(key, partial(_answer, request, handler))
        body, headers = answer.body, {**answer.headers, "Vary": "Accept-Encoding"}
        if wants_gzip and len(body) >= MIN_GZIP:
            body, headers["Content-Encoding"] = await answer.compressed(), "gzip"
        return web.Response(status=answer.status, body=body, headers=headers)


@final
class _Answer:
    """A response that several clients get."""

    def __init__(self, response: web.Response) -> None:
        assert isinstance(response.body, bytes)
        self.status, self.body, self.headers = response.status, response.body, response.headers
        self._compressing: asyncio.Task[bytes] | None = None

    async def compressed(self) -> bytes:
        if self._compressing is None:
            self._compressing = asyncio.create_task(asyncio.to_thread(gzip.compress, self.body, 1))
        return await asyncio.shield(self._compressing)


async def _answer(request: web.Request, handler: Handler) -> _Answer:
    response = await handler(request)
    assert isinstance(response, web.Response)
    return _Answer(response)


def _is_own_name(host: str) -> bool:
    name = host_of(host)
    try:
        ipaddress.ip_address(name)
    except ValueError:
        own = socket.gethostname().lower()
        return is_local(host) or name.lower() in {own, own.partition(".")[0]}
    return True
