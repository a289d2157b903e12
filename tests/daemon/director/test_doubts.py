"""Servers that are up, but in doubt: a new one, and one with an invalid certificate."""

import asyncio
import contextlib
import ssl
import subprocess

import pytest
from support.daemon.director_site import site
from support.ipvs.fake_ipvs import FakeIpvs
from support.traffic.http_servers import certificates, serving

from lvskeeper.core.ipvs.dialect import MAINLINE

pytestmark = [pytest.mark.integration, pytest.mark.steady_clock(skip=False), pytest.mark.asyncio]


def text(ports, kind="HTTP_GET", in_check="", head=""):
    check = f"{kind} {{\n{in_check}\nurl {{\npath /\n}}\n}}"
    blocks = "".join(f"real_server 127.0.0.1 {port} {{\n{check}\n}}\n" for port in ports)
    return (
        f"{head}\nvirtual_server 198.51.100.1 80 {{\ndelay_loop 0.2\nprotocol TCP\nlb_algo rr\n"
        f"lb_kind NAT\n{blocks}}}\n"
    )


def weights(here, *ports):
    (entry,) = here.kernel.table.values()
    found = {key.port: server.weight for key, server in entry.destinations.items()}
    return [found.get(port) for port in ports]


def problems(here):
    return [problem.text for problem in here.director._reconciler.health.problems()]


async def answer(reader, writer):
    await reader.readuntil(b"\r\n\r\n")
    writer.write(b"HTTP/1.0 200 OK\r\nContent-Length: 0\r\n\r\n")
    await writer.drain()


async def test_a_new_server_waits_for_its_first_check_while_another_is_up(tmp_path):
    ready = asyncio.Event()

    async def answer_later(reader, writer):
        await ready.wait()
        await answer(reader, writer)

    async with (
        serving(answer) as old,
        serving(answer_later) as new,
        serving(answer_later) as eager,
        site(FakeIpvs(MAINLINE), tmp_path) as here,
    ):
        await here.applied(text([eager]))
        assert weights(here, eager) == [1]  # at a start, no server has a result
        await here.applied(text([old]))
        assert weights(here, old) == [1]  # nor is another one up here
        await here.applied(text([old, eager], in_check="alpha no"))
        assert weights(here, old, eager) == [1, 1]
        for more in ("", "connect_timeout 9"):  # a second reload does not end the wait
            await here.applied(text([old, new], in_check=more))
            assert weights(here, old, new) == [1, 0]
        ready.set()
        await here.until(lambda: weights(here, old, new) == [1, 1])
        assert not here.named("real_server_suspect") + here.named("real_server_up")


@pytest.fixture
def contexts(tmp_path):
    """Return the contexts of a valid server, an expired one, and one of another authority."""
    other = tmp_path / "other"
    other.mkdir()
    certificates(tmp_path)
    certificates(other)  # with the same names
    for command in (
        "req -new -key server.key -subj /CN=server -out request",
        "x509 -req -in request -CA ca.pem -CAkey ca.key -days -1 -out expired.pem",
    ):
        subprocess.run(["openssl", *command.split()], cwd=tmp_path, check=True, capture_output=True)
    found = []
    for folder, name in ((tmp_path, "server"), (tmp_path, "expired"), (other, "server")):
        found.append(ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER))
        found[-1].load_cert_chain(folder / f"{name}.pem", folder / "server.key")
    return found


async def test_an_invalid_certificate_counts_while_another_is_valid(contexts, tmp_path):
    ca = f"ca {tmp_path}/ca.pem"
    async with contextlib.AsyncExitStack() as stack:
        ports = [await stack.enter_async_context(serving(answer, each)) for each in contexts]
        here = await stack.enter_async_context(site(FakeIpvs(MAINLINE), tmp_path))

        async def settles(file, expected, number):
            await here.applied(file)
            await here.until(
                lambda: (weights(here, *ports), len(problems(here))) == (expected, number)
            )

        await settles(text(ports, "SSL_GET"), [1, 0, 1], 1)
        assert "has expired" in problems(here)[0]
        await settles(text(ports, "SSL_GET", ca), [1, 0, 0], 2)
        assert f"{ports[2]} fails `ca`" in problems(here)[1]
        await settles(text(ports, "SSL_GET", "verify no"), [1, 1, 1], 0)
        await settles(text(ports, "SSL_GET", head=f"SSL {{\n{ca}\n}}"), [1, 0, 0], 2)
        await settles(text(ports, "SSL_GET", head="SSL {\nca /missing\n}"), [1, 0, 1], 1)
        await here.applied(text(ports[1:], "SSL_GET", ca))
        await here.until(lambda: (weights(here, *ports[1:]), len(problems(here))) == ([1, 1], 2))
        assert not here.named("real_server_down")

        contexts[1].load_cert_chain(tmp_path / "server.pem", tmp_path / "server.key")
        await here.until(lambda: weights(here, *ports[1:]) == [1, 0])
