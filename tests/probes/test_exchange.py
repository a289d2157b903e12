"""TCP_CHECK that asks a question, and a DNS answer that is too long for a datagram."""

import asyncio

import pytest
from msgspec.structs import replace
from scapy.layers.dns import DNS, DNSQR, DNSRR
from support.traffic.http_servers import answer, serving, tcp
from support.traffic.single_probes import probed

from lvskeeper.core.health.causes import Cause
from lvskeeper.core.health.spec import (
    CheckKind,
    CheckSpec,
    Dns,
    Exchange,
    Phase,
    ProbeResult,
    Regex,
)
from lvskeeper.units import parse_address

pytestmark = [pytest.mark.asyncio, pytest.mark.steady_clock]


async def ask(exchange: Exchange, reply: bytes) -> ProbeResult:
    """Probe a server that sends *reply* to a line, and then waits."""

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if exchange.send:
            assert await reader.readexactly(len(exchange.send)) == exchange.send
        writer.write(reply)
        await writer.drain()
        await reader.read()
        writer.close()

    return await ask_server(exchange, serve)


async def ask_server(exchange, serve):
    async with serving(serve) as port:
        return await probed(replace(tcp(port, limit=0.3), exchange=exchange))


@pytest.mark.parametrize(
    ("exchange", "reply"),
    [
        (Exchange(b"PING\r\n", b"+PONG"), b"+PONG\r\n"),
        (Exchange(b"", b"mysql_native"), b"J\0\0\0\n5.5.5-10.11\0..mysql_native_password\0"),
        (Exchange(b"version\r\n", regex=Regex("^VERSION 1\\.6")), b"VERSION 1.6.18\r\n"),
        (Exchange(b"x", b"b", Regex("^a")), b"ab\n"),
        (Exchange(b"QUIT\r\n"), b""),
    ],
)
async def test_expected_answers(exchange: Exchange, reply: bytes) -> None:
    result = await ask(exchange, reply)
    assert result.ok, result


@pytest.mark.parametrize(
    ("reply", "cause"),
    [
        (b"role:slave\r\n", Cause.OPEN_ANSWER),
        (b"-NOAUTH\r\n", Cause.ERROR_REPLY),
        (b"+OK\r\n-ERR unknown command\r\n", Cause.ERROR_REPLY),
        (b"", None),
    ],
)
async def test_a_timeout_after_an_answer_has_a_cause(reply, cause):
    result = await ask(Exchange(b"INFO\r\n", b"role:master"), reply)
    assert (result.phase, result.cause) == (Phase.TIMEOUT, cause)


async def test_a_server_that_cannot_serve_is_down_with_its_own_words() -> None:
    loading = b"-LOADING Redis is loading the dataset in memory\r\n"
    result = await ask(Exchange(b"PING\r\n", b"+PONG"), loading)
    assert result.phase is Phase.TIMEOUT
    assert "waiting for '+PONG' after '-LOADING Redis is loading" in result.detail
    result = await ask(Exchange(b"PING\r\n", b"", Regex("PONG")), loading)
    assert result.phase is Phase.BODY
    assert "does not match" in result.detail


@pytest.mark.parametrize("closes", [True, False])
@pytest.mark.parametrize("forbidden", [True, False])
@pytest.mark.parametrize(
    ("pattern", "found"),
    [("not synced", True), ("^HTTP.* 503\\s+$", True), ("is synced", False), ("^The", False)],
)
async def test_the_verdict_does_not_depend_on_the_packets(pattern, found, forbidden, closes):
    async def serve(reader, writer):
        rest = reply
        while rest:
            writer.write(rest[:size])
            rest = rest[size:]
            await asyncio.sleep(0.001)
        if not closes:
            await reader.read()
        writer.close()

    reply = b"HTTP/1.1 503\r\n\r\nThe node is not synced.\r\n"
    exchange = Exchange(regex=Regex(pattern, forbidden=forbidden))
    for size in (len(reply), 14, 5):  # noqa: B007 - serve() reads it
        result = await ask_server(exchange, serve)
        assert result.phase is (Phase.DONE if found is not forbidden else Phase.BODY)


@pytest.mark.parametrize("quoted", [b"'tiger9'", b"tige", b"x" * 52 + b"tiger9"])
async def test_a_server_that_quotes_the_question_shows_no_password(quoted):
    result = await ask(Exchange(b"AUTH tiger9\r\n", b"+OK"), b"-ERR " + quoted)
    assert "-ERR" in result.detail
    assert "tig" not in result.detail


async def test_a_closed_connection_names_what_came() -> None:
    async with serving(answer(b"ERR max number of clients reached\r\n")) as port:
        result = await probed(replace(tcp(port), exchange=Exchange(b"PING\r\n\r\n", b"+PONG")))
    assert (result.phase, result.detail) == (
        Phase.BODY, "the server sent 'ERR max number of clients reached', and not '+PONG'",
    )  # fmt: skip


@pytest.mark.parametrize("wanted", ["192.0.2.9", "192.0.2.250"])
async def test_a_truncated_answer_is_requested_again_over_tcp(wanted: str) -> None:
    name = "web.example."
    records = [DNSRR(rrname=name, rdata=f"192.0.2.{number}") for number in range(1, 100)]
    asked = []

    class Datagrams(asyncio.DatagramProtocol):
        def connection_made(self, transport):
            self.transport = transport

        def datagram_received(self, data: bytes, addr: tuple[str, int]) -> None:
            asked.append("UDP")
            short = DNS(id=int.from_bytes(data[:2]), qr=1, tc=1, qd=DNSQR(qname=name))
            self.transport.sendto(bytes(short), addr)

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        query = await reader.readexactly(int.from_bytes(await reader.readexactly(2)))
        asked.append("TCP")
        whole = DNS(id=int.from_bytes(query[:2]), qr=1, qd=DNSQR(qname=name), an=records)
        reply = bytes(whole)
        writer.write(len(reply).to_bytes(2) + reply[:100])
        await writer.drain()
        writer.write(reply[100:])
        await writer.drain()
        writer.close()

    async with serving(serve) as port:
        transport, _ = await asyncio.get_running_loop().create_datagram_endpoint(
            Datagrams, local_addr=("127.0.0.1", port)
        )
        dns = Dns(name, 1, (wanted,))
        spec = CheckSpec(CheckKind.DNS, parse_address("127.0.0.1"), port, dns=dns)
        result = await probed(spec)
        transport.close()
    assert asked == ["UDP", "TCP"]
    assert result.ok is (wanted == "192.0.2.9"), result
