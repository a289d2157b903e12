"""Serves HTTP with a limit on connections, and closes connections that stay idle.

All listeners share one process. Without the limit, clients of the read-only status page could use
up the files that the process may open, and so block the control socket.
"""

import asyncio
import contextlib
import logging
import socket
import ssl
from collections.abc import Awaitable, Callable
from typing import Final, final

from aiohttp import web
from aiohttp.http_exceptions import HttpProcessingError

IDLE_TIMEOUT: Final = 15.0
"""Seconds until a connection without a request is closed."""
HANDSHAKE_TIMEOUT: Final = 5.0
"""Seconds until a connection without a complete TLS handshake is closed."""
ACCEPT_RETRY_DELAY: Final = 0.5
"""Seconds until the next attempt when the process cannot accept a connection."""
STOP_TIMEOUT: Final = 1.0
BACKLOG: Final = 32


def _is_own_fault(record: logging.LogRecord) -> bool:
    """Return whether *record* is about more than an invalid request, which any client can send."""
    error = record.exc_info[1] if record.exc_info else None
    return not isinstance(error, HttpProcessingError)


_LOGGER: Final = logging.getLogger("lvskeeper.http")
_LOGGER.addFilter(_is_own_fault)

type Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]
type Factory = Callable[[], asyncio.Protocol]
type Contexts = Callable[[], ssl.SSLContext | None]
type Admits = Callable[[socket.socket, str], bool]
type Timers = dict[asyncio.BaseProtocol, asyncio.TimerHandle]


@final
class _Connection(asyncio.Protocol):
    """Passes everything on to aiohttp's *handler*, and removes its timer at the end."""

    def __init__(self, handler: web.RequestHandler, timers: Timers) -> None:
        self._handler = handler
        self._timers = timers
        # Bind the handler's methods directly, to save a call per packet; mypy forbids replacing
        # methods, hence the ignores.
        self.data_received = handler.data_received  # type: ignore[method-assign]
        self.eof_received = handler.eof_received  # type: ignore[method-assign]
        self.pause_writing = handler.pause_writing  # type: ignore[method-assign]
        self.resume_writing = handler.resume_writing  # type: ignore[method-assign]

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._handler.connection_made(transport)
        loop = asyncio.get_running_loop()
        self._timers[self._handler] = loop.call_later(IDLE_TIMEOUT, self._handler.force_close)

    def connection_lost(self, exc: Exception | None) -> None:
        _stop_timer(self._timers, self._handler)
        self._handler.connection_lost(exc)


@final
class _TerseHandler(web.RequestHandler):
    """Hides error details and versions from remote clients, which may be unauthenticated."""

    def handle_error(
        self,
        request: web.BaseRequest,
        status: int = 500,
        exc: BaseException | None = None,
        message: str | None = None,
    ) -> web.StreamResponse:
        """Return an answer without content."""
        super().handle_error(request, status, exc, message)
        answer = web.Response(status=status, headers={"Server": "lvskeeper"})
        answer.force_close()
        return answer


@final
class _Refused(asyncio.Protocol):
    """A connection above the limit."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.WriteTransport)
        transport.abort()


@final
class BoundedHttpServer:
    """The connections of one listener, with at most *max_connections* at a time."""

    def __init__(self, max_connections: int, *, abandons: bool = False) -> None:
        """With *abandons*, a request ends when its client leaves; so it must change nothing."""
        self._max_connections, self._abandons = max_connections, abandons
        self._timers: Timers = {}
        """Timers that close the connections without a request so far."""

    async def serve(
        self,
        listener: socket.socket,
        app: web.Application,
        tls: Contexts | None = None,
        admits: Admits = lambda _sock, _source: True,
    ) -> None:
        """Serve *app* on *listener* forever.

        A listener for other machines has *tls*, which returns the context for a new connection, if
        any. *admits* then decides by its source whether the connection is served at all.
        """

        @web.middleware
        async def receive(request: web.Request, handler: Handler) -> web.StreamResponse:
            _stop_timer(self._timers, request.protocol)
            return await handler(request)

        async def hide_versions(_request: web.Request, response: web.StreamResponse) -> None:
            response.headers["Server"] = "lvskeeper"

        app.middlewares.insert(0, receive)
        app.on_response_prepare.append(hide_versions)
        runner = web.AppRunner(
            app, access_log=None, logger=_LOGGER, keepalive_timeout=IDLE_TIMEOUT,
            shutdown_timeout=STOP_TIMEOUT, handler_cancellation=self._abandons,
        )  # fmt: skip
        await runner.setup()
        server = runner.server
        assert server is not None
        loop = asyncio.get_running_loop()

        def connection() -> asyncio.Protocol:
            # A client that left still counts for as long as its request goes on.
            if len(server.connections) >= self._max_connections:
                return _Refused()
            if tls is None:
                return _Connection(server(), self._timers)
            terse = _TerseHandler(
                server,
                loop=loop,
                access_log=None,  # type: ignore[arg-type]  # as in AppRunner: no log
                logger=_LOGGER,
                keepalive_timeout=IDLE_TIMEOUT,
            )
            return _Connection(terse, self._timers)

        try:
            if tls is None:
                await _accept(listener, connection)
            else:
                await self._accept_remote(
                    listener, connection, tls, admits, lambda: len(server.connections)
                )
        finally:
            await runner.cleanup()

    async def _accept_remote(
        self,
        listener: socket.socket,
        connection: Factory,
        tls: Contexts,
        admits: Admits,
        count: Callable[[], int],
    ) -> None:
        """Accept connections, and also count those whose handshake is not complete.

        asyncio's own server reports a connection only after its handshake.
        """
        loop = asyncio.get_running_loop()
        shaking: dict[asyncio.Task[None], socket.socket] = {}

        def accept() -> None:
            try:
                sock, source = listener.accept()
            except OSError:  # the client left, or this process has too many files open
                loop.remove_reader(listener)
                loop.call_later(ACCEPT_RETRY_DELAY, listen)
                return
            if len(shaking) + count() >= self._max_connections or not admits(sock, source[0]):
                sock.close()
                return
            sock.setblocking(False)
            task = loop.create_task(_shake_hands(sock, connection, tls()))
            shaking[task] = sock
            task.add_done_callback(shaking.pop)

        def listen() -> None:
            if listener.fileno() >= 0:
                loop.add_reader(listener, accept)

        listen()
        try:
            await loop.create_future()
        finally:
            loop.remove_reader(listener)
            listener.close()
            for task, sock in shaking.items():
                task.cancel()
                sock.close()  # the task may not have begun


async def _accept(listener: socket.socket, connection: Factory) -> None:
    loop = asyncio.get_running_loop()
    listening = await loop.create_server(connection, sock=listener, backlog=BACKLOG)
    try:
        await loop.create_future()
    finally:
        listening.close()


async def _shake_hands(
    sock: socket.socket, connection: Factory, tls: ssl.SSLContext | None
) -> None:
    """Do the TLS handshake, if any; a client's failure to complete it is not logged."""
    loop = asyncio.get_running_loop()
    with contextlib.suppress(OSError):
        await loop.connect_accepted_socket(
            connection, sock, ssl=tls, ssl_handshake_timeout=HANDSHAKE_TIMEOUT if tls else None
        )


def _stop_timer(timers: Timers, connection: asyncio.BaseProtocol) -> None:
    timer = timers.pop(connection, None)
    if timer is not None:
        timer.cancel()
