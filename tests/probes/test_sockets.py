"""Where probes come from: address, port, device and mark, for every kind alike."""

import asyncio
import contextlib
import socket
import struct
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
from support.harness.replace_fields import replace
from support.traffic.http_servers import answer, free_port, http, serving, tcp
from support.waiting import LIMIT

from lvskeeper.core.health.spec import CheckSpec, Phase, ProbeResult, Source
from lvskeeper.probes.runner import ProbeRunner
from lvskeeper.probes.sockets import open_socket
from lvskeeper.units import parse_address

pytestmark = [pytest.mark.asyncio, pytest.mark.steady_clock]

LOOPBACK = parse_address("127.0.0.1")


async def probed(*specs: CheckSpec) -> list[ProbeResult]:
    """Return the results of probes that are made one after the other."""
    found: list[ProbeResult] = []
    done = asyncio.Event()

    def on_result(_: int, result: ProbeResult) -> None:
        found.append(result)
        done.set()

    runner = ProbeRunner[int](on_result)
    for number, spec in enumerate(specs):
        done.clear()
        runner.start(number, spec)
        async with asyncio.timeout(LIMIT):
            await done.wait()
    await runner.close()
    return found


@asynccontextmanager
async def reporting_server() -> AsyncIterator[tuple[int, list[tuple[str, int]]]]:
    """Serve HTTP; yield the port, and a list of who has come."""
    peers: list[tuple[str, int]] = []

    async def handle(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        peers.append(writer.get_extra_info("peername"))
        await answer(b"HTTP/1.0 200 OK\r\n\r\n")(reader, writer)

    async with serving(handle) as port:
        yield port, peers


async def test_probes_come_from_the_address_and_port_that_are_given() -> None:
    own = free_port()
    source = Source(parse_address("127.0.0.9"), own)
    async with reporting_server() as (port, peers):
        specs = (tcp(port), http(port), http(port), tcp(port))
        results = await probed(*(replace(spec, source=source) for spec in specs))
    assert [result.phase for result in results] == [Phase.DONE] * 4
    assert set(peers) == {("127.0.0.9", own)}


async def test_an_address_without_a_port_leaves_the_port_to_the_kernel() -> None:
    source = Source(parse_address("127.0.0.8"))
    async with reporting_server() as (port, peers):
        results = await probed(*(replace(http(port), source=source) for _ in range(2)))
    assert all(result.ok for result in results)
    assert [host for host, _ in peers] == ["127.0.0.8"] * 2


@pytest.mark.parametrize(
    ("source", "detail"),
    [
        (Source(parse_address("192.0.2.77")),
         "this machine does not have the address 192.0.2.77 (bindto)"),
        (Source(interface="nowhere0"), "from nowhere0: no such device"),
    ],
)  # fmt: skip
async def test_what_cannot_be_had_is_not_the_servers_fault(source: Source, detail: str) -> None:
    async with reporting_server() as (port, _):
        results = await probed(*(replace(spec, source=source) for spec in (tcp(port), http(port))))
    assert {(result.phase, result.detail) for result in results} == {(Phase.INTERNAL, detail)}


@pytest.mark.integration
@pytest.mark.root
@pytest.mark.parametrize("mark", [7, 2**32 - 2])
async def test_device_and_mark_are_on_the_socket(mark: int) -> None:
    sock = open_socket(LOOPBACK, Source(interface="lo", mark=mark), socket.SOCK_STREAM)
    with contextlib.closing(sock):
        assert sock.getsockopt(socket.SOL_SOCKET, socket.SO_MARK, 4) == struct.pack("=I", mark)
        assert sock.getsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, 16) == b"lo\0"
        assert sock.getblocking() is False


@pytest.mark.integration
@pytest.mark.root
async def test_probes_go_out_by_the_device() -> None:
    async with reporting_server() as (port, peers):
        spec = replace(http(port), source=Source(interface="lo"))
        assert [result.ok for result in await probed(spec)] == [True]
    assert len(peers) == 1
