"""Limits of the HTTP server, and what is left of a connection after its end."""

import asyncio
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
from aiohttp import web
from support.waiting import LIMIT, until

from lvskeeper.daemon.control.http_server import BoundedHttpServer

pytestmark = [pytest.mark.asyncio, pytest.mark.steady_clock]

GET = b"GET / HTTP/1.1\r\nHost: x\r\n\r\n"


async def answer(_: web.Request) -> web.Response:
    return web.Response(text="here")


@asynccontextmanager
async def serving(most: int) -> AsyncIterator[tuple[str, int]]:
    app = web.Application()
    app.router.add_get("/", answer)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.setblocking(False)
        task = asyncio.create_task(BoundedHttpServer(most).serve(listener, app))
        try:
            async with asyncio.timeout(LIMIT):
                yield listener.getsockname()
        finally:
            task.cancel()
            await asyncio.wait({task})


def timers() -> int:
    loop = asyncio.get_running_loop()
    return sum(not handle.cancelled() for handle in loop._scheduled)


async def test_a_connection_above_the_limit_and_one_without_a_request_are_closed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("lvskeeper.daemon.control.http_server.IDLE_TIMEOUT", 0.5)
    writers: list[asyncio.StreamWriter] = []

    async with serving(2) as where:

        async def asked(head: bytes) -> asyncio.StreamReader:
            reader, writer = await asyncio.open_connection(*where)
            writers.append(writer)
            writer.write(head)
            return reader

        first = await asked(GET)
        assert b"200 OK" in await first.readline()
        silent = await asked(b"GET / HTTP/1.1\r\n")
        assert await closed(await asked(b"")), "one above the limit"
        assert await closed(silent), "no complete request"
        assert b"200 OK" in await (await asked(GET)).readline()
        for writer in writers:
            writer.close()
        await asyncio.gather(*(writer.wait_closed() for writer in writers), return_exceptions=True)


async def closed(reader: asyncio.StreamReader) -> bool:
    try:
        return await reader.read() == b""
    except ConnectionResetError:
        return True


@pytest.mark.parametrize("sent", [b"", b"GET / HT", b"\x16\x03\x01\r\n\r\n", GET])
async def test_a_closed_connection_leaves_no_timer(sent: bytes) -> None:
    async with serving(4) as where:

        async def connect() -> None:
            _, writer = await asyncio.open_connection(*where)
            writer.write(sent)
            writer.close()
            await writer.wait_closed()

        before = timers()
        for _ in range(50):
            await connect()
        await until(lambda: timers() < before + 10)


async def test_a_client_cannot_fill_the_log(caplog: pytest.LogCaptureFixture) -> None:
    async with serving(2) as where:
        for data in (b"GARBAGE\r\n\r\n", b"GET /" + b"a" * 20_000 + b" HTTP/1.1\r\n\r\n"):
            reader, writer = await asyncio.open_connection(*where)
            writer.write(data)
            assert b"400 Bad Request" in await reader.readline()
            writer.close()
    assert caplog.records == []
