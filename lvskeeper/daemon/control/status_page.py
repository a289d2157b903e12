"""Read-only pages: metrics, health checks, and the status page with its JSON.

Clients that send requests at the same time share one request to the supervisor.
"""

import asyncio
import ipaddress
import socket
import time
from collections.abc import Awaitable, Callable
from functools import partial
from importlib import resources
from typing import Final, final

import msgspec
from aiohttp import web

from lvskeeper.daemon.control.http_server import BoundedHttpServer
from lvskeeper.daemon.ipc.requests import GetSnapshot, RequestError
from lvskeeper.daemon.runtime.gc_pause import GC
from lvskeeper.kernel.ipvs.proc import read_traffic
from lvskeeper.observe.metrics.metric import Facts, Suite
from lvskeeper.observe.views.director import STALE_TIMEOUT
from lvskeeper.observe.views.public import public
from lvskeeper.observe.views.role_title import role_title
from lvskeeper.observe.views.snapshot import Snapshot
lazy from lvskeeper.observe.metrics.exposition import CONTENT_TYPE, expose
lazy from lvskeeper.observe.page.history import DAY, HOUR, History
lazy from lvskeeper.observe.page.page import render_page, render_silence
lazy from lvskeeper.observe.page.services import Choice

MAX_CONNECTIONS: Final = 32
"""Connections to the status page at the same time."""
FILES: Final = {
    "/status.js": ("status.js", "text/javascript"),
    "/status.css": ("status.css", "text/css"),
}
HEADERS: Final = {
    "Cache-Control": "no-store",
    "Content-Security-Policy": "default-src 'none'; script-src 'self'; style-src 'self'; "
    "connect-src 'self'; base-uri 'none'; form-action 'self'; frame-ancestors 'none'",
    "Referrer-Policy": "no-referrer",
    "X-Content-Type-Options": "nosniff",
}
SUITES: Final = {"keepalived": Suite.KEEPALIVED, "node": Suite.NODE}

type SnapshotSource = Callable[[GetSnapshot], Awaitable[Snapshot]]
"""Returns a current snapshot, or raises :class:`RequestError`."""
type Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]


@final
class Pages:
    """The pages; *get_snapshot* returns the snapshots."""

    def __init__(self, get_snapshot: SnapshotSource) -> None:
        self._get_snapshot = get_snapshot
        self._pending_snapshot: asyncio.Future[Snapshot] | None = None

    def add_to(self, app: web.Application, history: History | None = None) -> None:
        """Add the routes to *app*; the status page only with the *history* of its graphs."""
        app.router.add_get("/metrics", self._metrics)
        app.router.add_get("/healthz", self._health)
        app.router.add_get("/readyz", self._ready)
        if history is not None:
            app.router.add_get("/", partial(self._page, history))
            app.router.add_get("/status.json", self._status)
            for path, (name, kind) in FILES.items():
                app.router.add_get(path, _file(name, kind))

    async def _snapshot(self) -> Snapshot:
        """Return a whole snapshot; raise :class:`RequestError`."""
        if self._pending_snapshot is None:
            self._pending_snapshot = asyncio.ensure_future(self._get_snapshot(GetSnapshot()))
            self._pending_snapshot.add_done_callback(self._forget)
        return await asyncio.shield(self._pending_snapshot)

    def _forget(self, _done: object) -> None:
        self._pending_snapshot = None

    async def _page(self, history: History, request: web.Request) -> web.Response:
        query = request.query
        choice = Choice(query.get("q", ""), DAY if query.get("span") == DAY.name else HOUR)
        try:
            snapshot = await self._snapshot()
        except RequestError as error:
            return _answer(503, render_silence(error.problem.message), "text/html")
        return _answer(200, render_page(snapshot, history, choice), "text/html")

    async def _status(self, _request: web.Request) -> web.Response:
        try:
            return _answer(200, msgspec.json.encode(await self._snapshot()), "application/json")
        except RequestError as error:
            body = msgspec.json.encode({"error": error.problem})
            return _answer(503, body, "application/json")

    async def _metrics(self, request: web.Request) -> web.Response:
        names = names_in(request)
        if unknown := [name for name in names if name not in SUITES]:
            return _answer(400, f"unknown names '{unknown[0]}'; use keepalived or node\n".encode())
        suites = (Suite.OWN, *(SUITES[name] for name in names))
        with GC.paused():  # garbage collection would double the time for a big table
            try:
                snapshot = await self._snapshot()
            except RequestError as error:
                return _answer(503, f"{error.problem.message}\n".encode())
            facts = Facts(snapshot, time.monotonic(), await asyncio.to_thread(read_traffic))
            body = await asyncio.to_thread(expose, facts, suites)
            del facts, snapshot
        return web.Response(body=body, headers=HEADERS | {"Content-Type": CONTENT_TYPE})

    async def _health(self, _request: web.Request) -> web.Response:
        """Return 200 if the supervisor answers and every running role sends heartbeats."""
        try:
            snapshot = await self._get_snapshot(GetSnapshot(roles=False))
        except RequestError as error:
            return _answer(503, f"{error.problem.message}\n".encode())
        silent = [
            f"the {role_title(role.name)} has been silent for {role.beat_age:.1f} s\n"
            for role in snapshot.daemon.roles
            if role.beat_age is not None and role.beat_age > STALE_TIMEOUT
        ]
        return _answer(503 if silent else 200, "".join(silent or ["ok\n"]).encode())

    async def _ready(self, _request: web.Request) -> web.Response:
        """Return 200 if a configuration is applied, every role answers, and nothing is blocked."""
        try:
            snapshot = await self._get_snapshot(GetSnapshot(virtual_server=""))
        except RequestError as error:
            return _answer(503, f"{error.problem.message}\n".encode())
        why = [f"{problem.text}\n" for problem in snapshot.silent]
        virtuals = snapshot.director.virtual_servers if snapshot.director else ()
        why += [f"{virtual.name}: {virtual.blocked}\n" for virtual in virtuals if virtual.blocked]
        if snapshot.daemon.applied_age is None:
            why.append("no configuration is applied yet\n")
        return _answer(503 if why else 200, "".join(why or ["ok\n"]).encode())


def names_in(request: web.Request) -> list[str]:
    """Return the other programs whose names of metrics *request* asks for."""
    return [name for text in request.query.getall("names", []) for name in text.split(",")]


def for_everyone(get_snapshot: SnapshotSource) -> SnapshotSource:
    """Return a source of snapshots for a listener, which has no login."""

    async def get_public(question: GetSnapshot) -> Snapshot:
        snapshot = await get_snapshot(question)
        with GC.paused():
            return await asyncio.to_thread(public, snapshot)

    return get_public


async def serve_web(
    listener: socket.socket, get_snapshot: SnapshotSource, history: History
) -> None:
    """Serve the pages on *listener* forever."""
    app = web.Application(client_max_size=0, middlewares=[_guard])
    Pages(for_everyone(get_snapshot)).add_to(app, history)
    await BoundedHttpServer(MAX_CONNECTIONS).serve(listener, app)


@web.middleware
async def _guard(request: web.Request, handler: Handler) -> web.StreamResponse:
    """Reject requests whose Host header is not local (DNS rebinding)."""
    if not is_local(request.host):
        return _answer(403, b"this page is only available on localhost\n")
    return await handler(request)


def host_of(header: str) -> str:
    """Return the name or the address in a Host header."""
    has_port = ":" in header and not header.endswith("]")
    return (header.rpartition(":")[0] if has_port else header).strip("[]")


def is_local(host: str) -> bool:
    """Return whether the Host header *host* names this machine's loopback interface."""
    name = host_of(host)
    if name in {"localhost", "lvskeeper"}:
        return True
    try:
        return ipaddress.ip_address(name).is_loopback
    except ValueError:
        return False


def _file(name: str, kind: str) -> Handler:
    body = resources.files("lvskeeper.observe.page").joinpath(name).read_bytes()

    async def handle(_request: web.Request) -> web.Response:
        return _answer(200, body, kind)

    return handle


def _answer(status: int, body: bytes, kind: str = "text/plain") -> web.Response:
    return web.Response(
        status=status, body=body, content_type=kind, charset="utf-8", headers=HEADERS
    )
