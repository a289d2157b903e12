"""The HTTPS listener for the other nodes of a cluster.

The listener accepts no data. A node can only ask this node to fetch the caller's state, and must
present its certificate during that fetch.
"""

import hmac
import socket
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final

from aiohttp import web

from lvskeeper.daemon.control.http_server import BoundedHttpServer, Handler
from lvskeeper.daemon.control.node_credentials import NodeCredentials
from lvskeeper.daemon.ipc.requests import RequestError
from lvskeeper.daemon.specs.cluster import ClusterSpec
from lvskeeper.errors import ExitStatus, OperatorError

PATH: Final = "/v1/node"
SETTINGS_PATH: Final = "/v1/settings"
FETCH_PATH: Final = "/v1/fetch"
MAX_CONNECTIONS: Final = 32
"""Connections at the same time: two for each other node of a large cluster."""
BACKLOG: Final = 32

type Report = Callable[[], Awaitable[bytes]]
"""Returns what this node reports about itself, as JSON."""
type Fetch = Callable[[str], Awaitable[None]]
"""Adopts the orders of the named node; raises :class:`RequestError`."""


def open_listener(spec: ClusterSpec) -> socket.socket:
    """Listen at the address of this node; raise :class:`OperatorError` if that is impossible."""
    address = next(node.address for node in spec.nodes if node.name == spec.own)
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    made = socket.socket(family, socket.SOCK_STREAM)
    try:
        made.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        made.bind((address, spec.port))
        made.listen(BACKLOG)
        made.setblocking(False)
    except OSError as error:
        made.close()
        raise OperatorError(
            f"cannot listen for other nodes at {address} port {spec.port}: {error.strerror}",
            status=ExitStatus.CONFIG,
            hint="Correct the address of this node in cluster, or choose another port.",
        ) from error
    return made


async def serve_nodes(
    listener: socket.socket,
    credentials: NodeCredentials,
    report: Report,
    settings: Report,
    fetch: Fetch,
) -> None:
    """Answer other nodes on *listener* forever."""

    @web.middleware
    async def admit(request: web.Request, handler: Handler) -> web.StreamResponse:
        """Refuse a request without the token, with the same answer for every path."""
        given = request.headers.get("Authorization", "").encode(errors="surrogateescape")
        if not hmac.compare_digest(given, b"Bearer " + credentials.current.token):
            return _answer(401)
        try:
            return await handler(request)
        except web.HTTPException as error:
            return _answer(error.status)

    async def answer(source: Report, _request: web.Request) -> web.Response:
        try:
            return _answer(200, await source())
        except RequestError:
            return _answer(503)

    async def fetch_now(request: web.Request) -> web.Response:
        try:
            await fetch(request.query.get("node", ""))
        except RequestError:
            return _answer(503)
        return _answer(200)

    app = web.Application(client_max_size=0, middlewares=[admit])
    app.router.add_get(PATH, partial(answer, report), allow_head=False)
    app.router.add_get(SETTINGS_PATH, partial(answer, settings), allow_head=False)
    app.router.add_post(FETCH_PATH, fetch_now)
    server = BoundedHttpServer(MAX_CONNECTIONS)
    await server.serve(listener, app, tls=lambda: credentials.current.server)


def _answer(status: int, body: bytes = b"") -> web.Response:
    headers = {"Cache-Control": "no-store", "Server": "lvskeeper"}
    return web.Response(status=status, body=body, content_type="application/json", headers=headers)
