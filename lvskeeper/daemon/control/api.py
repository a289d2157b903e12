"""The routes of the control socket, served with aiohttp."""

import asyncio
import pwd
import socket
import struct
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final, final

import msgspec
from aiohttp import web
from msgspec import Struct

from lvskeeper.daemon.control.http_server import BoundedHttpServer
from lvskeeper.daemon.control.status_page import Pages, SnapshotSource
from lvskeeper.daemon.ipc.requests import (
    Confirm,
    Deny,
    GetFiles,
    GetHandover,
    GetProblems,
    GetSnapshot,
    ListOverrides,
    OrderHandover,
    Override,
    Question,
    ReadEvents,
    Reload,
    RequestError,
    Response,
    WriteRecording,
)
from lvskeeper.daemon.runtime.name_lookup import start_lookup
from lvskeeper.observe.views.nodes import ClusterView
from lvskeeper.observe.views.snapshot import API_VERSION, CODES, ErrorView, Failure

MAX_BODY: Final = 512 * 1024
"""Bytes. Longest body of a request: `deny` may have 10,000 IPv6 networks."""
ANSWER_TIMEOUT: Final = 10.0
"""Seconds. Time limit for a response; the limit for a role's part is shorter."""
ORDER_TIMEOUT: Final = 18.0
"""Seconds. Time limit for an override: the response comes when the kernel has it."""
RELOAD_TIMEOUT: Final = 310.0
"""Seconds. Time limit for a reload: the response comes when it is in force."""
EVENTS_TIMEOUT: Final = 40.0
"""Seconds. Time limit for events, because a reader may wait for them."""
NAME_TIMEOUT: Final = 1.0
"""Seconds. Time limit for the name of the user: a directory service may hang."""
MAX_CONNECTIONS: Final = 128
"""Connections at the same time: half of the files that this process may open."""

type Query = Callable[[Question, float, str], Awaitable[Response]]


@final
class Route(Struct, frozen=True):
    """A path, and the request to the supervisor that it stands for."""

    method: str
    path: str
    question: type[Question]
    """Its fields are JSON in the body of a POST, or the query of a GET."""
    limit: float = ANSWER_TIMEOUT


ROUTES: Final = (
    Route("GET", "/snapshot", GetSnapshot),
    Route("GET", "/problems", GetProblems),
    Route("GET", "/events", ReadEvents, EVENTS_TIMEOUT),
    Route("POST", "/recordings", WriteRecording),
    Route("GET", "/overrides", ListOverrides),
    Route("POST", "/overrides", Override, ORDER_TIMEOUT),
    Route("POST", "/denials", Deny, ORDER_TIMEOUT),
    Route("GET", "/handover", GetHandover, ORDER_TIMEOUT),
    Route("POST", "/handover", OrderHandover, ORDER_TIMEOUT),
    Route("POST", "/reload", Reload, RELOAD_TIMEOUT),
    Route("POST", "/confirm", Confirm),
    Route("GET", "/files", GetFiles),
)


async def serve(
    listener: socket.socket,
    query: Query,
    get_snapshot: SnapshotSource,
    view_cluster: Callable[[], Awaitable[ClusterView]],
) -> None:
    """Serve the API on *listener* forever.

    *query* forwards the requests, *get_snapshot* serves the pages, and *view_cluster* asks all
    nodes.
    """

    async def cluster(_request: web.Request) -> web.Response:
        return _answer(200, msgspec.json.encode(await view_cluster()))

    app = web.Application(client_max_size=MAX_BODY, middlewares=[_in_json])
    Pages(get_snapshot).add_to(app)
    for route in ROUTES:
        app.router.add_route(route.method, f"/v{API_VERSION}{route.path}", _handler(route, query))
    app.router.add_get(f"/v{API_VERSION}/cluster", cluster)
    await BoundedHttpServer(MAX_CONNECTIONS).serve(listener, app)


def _handler(route: Route, query: Query) -> Callable[[web.Request], Awaitable[web.Response]]:
    async def handle(request: web.Request) -> web.Response:
        try:
            if route.method == "POST":
                question = msgspec.json.decode(await request.read() or b"{}", type=route.question)
            else:
                question = msgspec.convert(dict(request.query), route.question, strict=False)
        except msgspec.DecodeError as error:
            where = "body" if route.method == "POST" else "query"
            raise RequestError("bad_request", f"the {where} of the request: {error}") from None
        reply = await query(question, route.limit, await _who(request))
        if reply.problem is None:
            return _answer(200, bytes(reply.body))
        status = CODES.get(reply.problem.code, 500)
        if bytes(reply.body) != b"null":
            return _answer(status, bytes(reply.body))
        return _failure(reply.problem)

    return handle


@web.middleware
async def _in_json(
    request: web.Request, handler: Callable[[web.Request], Awaitable[web.StreamResponse]]
) -> web.StreamResponse:
    """Make every response JSON, also the one for an unknown path."""
    try:
        return await handler(request)
    except RequestError as error:
        return _failure(error.problem)
    except web.HTTPNotFound:
        return _failure(ErrorView("not_found", f"there is no {request.path}"))
    except web.HTTPException as error:
        problem = Failure(
            ErrorView("bad_request", f"{request.method} {request.path}: {error.reason}")
        )
        return _answer(error.status, msgspec.json.encode(problem))


def _failure(problem: ErrorView) -> web.Response:
    return _answer(CODES.get(problem.code, 500), msgspec.json.encode(Failure(problem)))


def _answer(status: int, body: bytes) -> web.Response:
    headers = {"Cache-Control": "no-store"}
    return web.Response(status=status, body=body, content_type="application/json", headers=headers)


async def _who(request: web.Request) -> str:
    """Return the name of the connected user, from SO_PEERCRED; the uid if the name takes long."""
    sock = request.transport.get_extra_info("socket") if request.transport else None
    if sock is None:
        return ""
    form = struct.Struct("3i")
    _pid, uid, _gid = form.unpack(sock.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, form.size))
    try:
        async with asyncio.timeout(NAME_TIMEOUT):
            return (await start_lookup(partial(pwd.getpwuid, uid))).pw_name
    except LookupError, TimeoutError:
        return f"uid {uid}"
