"""The typed cause of a failed probe, and the advice that follows from it."""

import asyncio
import contextlib
import socket
import ssl
import struct

import pytest
from support.traffic.http_servers import certificates
from support.traffic.single_probes import probed

from lvskeeper.core.health.causes import Cause, Diagnosis
from lvskeeper.core.health.spec import CheckKind, CheckSpec, Tls
from lvskeeper.observe.status.check_advice import check_advice
from lvskeeper.probes.errors import without_echo
from lvskeeper.units import parse_address

HTTP, SSL = CheckKind.HTTP, CheckKind.SSL
RESET = "reset"


def status(code):
    return f"HTTP/1.0 {code} x\r\n\r\n".encode()


async def cause_of(kind, answer, context=None):
    async def serve(reader, writer):
        with contextlib.closing(writer):
            await reader.read(4096)
            if answer == RESET:
                sock = writer.get_extra_info("socket")
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            else:
                writer.write(answer)

    async with await asyncio.start_server(serve, "127.0.0.1", 0, ssl=context) as server:
        port, tls = server.sockets[0].getsockname()[1], Tls() if kind is SSL else None
        result = await probed(CheckSpec(kind, parse_address("127.0.0.1"), port, tls=tls))
    assert not result.ok
    return result.cause


@pytest.fixture
def context(tmp_path):
    certificates(tmp_path)
    made = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    made.load_cert_chain(tmp_path / "server.pem", tmp_path / "server.key")
    return made


@pytest.mark.integration
@pytest.mark.asyncio
@pytest.mark.parametrize(
    ("kind", "answer", "words"),
    [
        (HTTP, status(400), "use SSL_GET"),
        (HTTP, b"", "use SSL_GET"),
        (HTTP, RESET, "use SSL_GET"),
        (HTTP, b"\x15\x03\x03\x00\x02\x02\x46", "use SSL_GET"),
        (HTTP, status(401), "`status_code 200 401`"),
        (HTTP, status(401), "`username` and a `password`"),
        (HTTP, status(403), "`certificate` and a `key`"),
        (SSL, status(400), "does not speak TLS"),
        (SSL, b"", "enable_sni"),
    ],
)
async def test_an_answer_without_tls_gets_its_advice_on_any_port(kind, answer, words):
    assert words in check_advice(Diagnosis((await cause_of(kind, answer)).value))


@pytest.mark.integration
@pytest.mark.asyncio
@pytest.mark.parametrize(
    ("answer", "cause"),
    [(status(400), Cause.UNKNOWN_PAGE), (status(401), Cause.UNAUTHORIZED), (b"", None)],
)
async def test_a_probe_with_tls_is_not_sent_to_ssl_get(context, answer, cause):
    assert await cause_of(SSL, answer, context) is cause


@pytest.mark.integration
@pytest.mark.asyncio
@pytest.mark.parametrize("code", [301, 400, 401, 403, 404, 408, 429, 472, 500, 502, 503, 504])
async def test_only_a_status_that_states_a_role_is_a_regular_answer(code):
    assert (await cause_of(HTTP, status(code)) is Cause.OTHER_ANSWER) is (code in {429, 472, 503})


@pytest.mark.integration
@pytest.mark.asyncio
async def test_a_server_that_wants_a_certificate_is_recognized(context):
    def refuse(listener):
        with listener.accept()[0] as plain, plain.dup() as kept:
            with contextlib.suppress(ssl.SSLError):
                context.wrap_socket(plain, server_side=True)
            while kept.recv(4096):  # unread data would replace the alert by a reset
                pass

    context.verify_mode = ssl.CERT_REQUIRED
    with socket.create_server(("127.0.0.1", 0)) as listener:
        spec = CheckSpec(SSL, parse_address("127.0.0.1"), listener.getsockname()[1], tls=Tls())
        result, _ = await asyncio.gather(probed(spec), asyncio.to_thread(refuse, listener))
    assert result.cause is Cause.CERTIFICATE_REQUIRED


def test_each_cause_but_a_refusal_and_a_regular_answer_has_advice():
    without = {cause for cause in Cause if not check_advice(Diagnosis(cause.value))}
    assert without == {Cause.TCP_REFUSED, Cause.UDP_REFUSED, Cause.OTHER_ANSWER}
    assert not check_advice(Diagnosis("of_a_newer_node"))


@pytest.mark.parametrize(
    ("sent", "answer", "shown"),
    [
        (b"INFO replication", b"-NOAUTH Authentication required", None),
        (b"AUTH swordfish", b"wrong password", None),
        (b"AUTH swordfish", b"unknown 'swordfi'", "unknown '*******'"),
        (b"AUTH swordfish", b"unknown Swordfish", "unknown *********"),
        (b"AUTH swordfish", b"badswordfishes", "bad*********es"),
        (b"AUTH sword/fish", b"sword%2Ffish", "*****%2F****"),
        (b"AUTH sword\x01fish", rb"sword\afish", r"*****\a****"),
    ],
)
def test_the_mask_hides_echoes_and_no_other_words(sent, answer, shown):
    assert without_echo(answer, sent) == (shown or answer.decode())
