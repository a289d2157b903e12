"""``keep_connection`` against nginx, and against servers that treat connections badly."""

import asyncio
import contextlib
import hashlib
import itertools
import ssl
from functools import partial

import pytest
import pytest_asyncio
from support.harness.replace_fields import replace
from support.traffic.http_servers import certificates, free_port, http, nginx, serving
from support.traffic.single_probes import Prober
from support.waiting import until

from lvskeeper.core.health.spec import CheckKind, Phase, Regex, Tls, Url
from lvskeeper.probes import kept
from lvskeeper.probes.proxy_header import SIGNATURE

pytestmark = [pytest.mark.asyncio, pytest.mark.steady_clock]

HEAD = b"HTTP/1.1 200 OK\r\n"
OK = HEAD + b"Content-Length: 2\r\n\r\nok"
CHUNKED = HEAD + b"Transfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n"
BUSY = b"HTTP/1.1 503 Busy\r\nContent-Length: 0\r\n\r\n"
CLOSE, STALL = object(), object()
FOREVER = 1e9
DIGEST = Url(digest=hashlib.md5(b"ok").hexdigest())


def keeping(port, *urls, interval=FOREVER, **more):
    return replace(http(port, *urls), reconnect_interval=interval, **more)


@pytest_asyncio.fixture
async def prober():
    prober = Prober()
    yield prober
    await prober.close()


class Server:
    """Answers the requests of each connection with *script* in turn; the last entry repeats."""

    def __init__(self, *script):
        self.script = script
        self.connections = []
        """The requests of each connection."""
        self.writers = []
        self.open = 0

    @property
    def counts(self):
        return [len(requests) for requests in self.connections]

    async def __call__(self, reader, writer):
        self.connections.append(requests := [])
        self.writers.append(writer)
        self.open += 1
        try:
            for step in itertools.chain(self.script, itertools.repeat(self.script[-1])):
                request = await reader.readuntil(b"\r\n\r\n")
                if SIGNATURE.startswith(request):
                    request += await reader.readuntil(b"\r\n\r\n")
                requests.append(request)
                for part in step if isinstance(step, tuple) else (step,):
                    if part is CLOSE:
                        return
                    if part is not STALL:
                        writer.write(part)
        finally:
            self.open -= 1


@pytest.fixture(scope="module")
def root(tmp_path_factory):
    root = tmp_path_factory.mktemp("nginx")
    for folder in (root, *list(root.parents)[:2]):
        folder.chmod(0o755)
    certificates(root)
    return root


@pytest.fixture(params=["plain", "tls"])
def start(request, root):
    """Return a function that serves a script, and yields the server and a check for it."""
    context, more = None, {}
    if request.param == "tls":
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(root / "server.pem", root / "server.key")
        more = {"kind": CheckKind.SSL, "tls": Tls(expiry=1)}

    @contextlib.asynccontextmanager
    async def serve(*script):
        server = Server(*script)
        async with serving(server, context) as port:
            yield server, keeping(port, **more)

    return serve


async def passes(prober, spec, times=1):
    for _ in range(times):
        result = await prober.probe(spec)
        assert (result.phase, result.detail, result.remark) == (Phase.DONE, "", "")
        assert (result.expires is not None) is bool(spec.tls and spec.tls.expiry)


@pytest.mark.parametrize("secure", [False, True])
async def test_nginx_gets_all_urls_of_all_probes_on_one_connection(prober, root, secure):
    (root / "www").mkdir(exist_ok=True)
    (root / "www/index.html").write_text("ok")
    tls_port = free_port()
    with nginx(root, tls_port=tls_port) as port:
        urls = DIGEST, Url(regex=Regex("^ok$")), Url("/none", ((404, 404),))
        spec = keeping(port, *urls)
        if secure:
            spec = keeping(tls_port, *urls, kind=CheckKind.SSL, tls=Tls())
        await passes(prober, spec, 20)
    assert prober.first_packets == 1


@pytest.mark.parametrize("answer", [OK, CHUNKED, b"HTTP/1.1 204 None\r\n\r\n"])
async def test_an_answer_with_a_known_end_leaves_the_connection_open(prober, start, answer):
    async with start(answer) as (server, spec):
        await passes(prober, spec, 3)
    assert server.counts == [3]
    assert server.connections[0][0].startswith(b"GET / HTTP/1.1\r\n")
    assert b"Connection" not in server.connections[0][0]


@pytest.mark.parametrize(
    "answer",
    [
        OK.replace(b"1.1", b"1.0"),
        OK.replace(HEAD, HEAD + b"connection: Upgrade, Close\r\n"),
        OK + BUSY,
        CHUNKED + b"\r\n",
        CHUNKED.replace(HEAD, HEAD + b"Content-Length: 2\r\n"),
        (HEAD + b"\r\nok", CLOSE),
        (OK, CLOSE),
    ],
    ids=["1.0", "close", "second answer", "surplus", "both", "no length", "closes unannounced"],
)
async def test_other_answers_pass_on_a_connection_each(prober, start, answer):
    async with start(answer) as (server, spec):
        await passes(prober, replace(spec, urls=(DIGEST, DIGEST)), 3)
    assert set(server.counts) == {1}


async def test_an_endless_page_passes_on_a_connection_each(prober):
    async def endless(reader, writer):
        await reader.readuntil(b"\r\n\r\n")
        writer.write(HEAD + b"Transfer-Encoding: chunked\r\n\r\n")
        while True:
            writer.write(b"10000\r\n" + bytes(0x10000) + b"\r\n")
            await writer.drain()

    async with serving(endless) as port:
        await passes(prober, keeping(port), 2)
    assert prober.first_packets == 2


@pytest.mark.parametrize(
    "second",
    [CLOSE, STALL, (OK[:-1], CLOSE), b"junk\r\n", BUSY.replace(b"503", b"408")],
    ids=["closes", "stalls", "breaks off", "junk", "408"],
)
@pytest.mark.parametrize("url", [Url(), DIGEST, Url(regex=Regex("ok"))], ids=["any", "md5", "re"])
async def test_a_kept_connection_that_fails_is_no_result(prober, start, second, url):
    async with start(OK, second) as (server, spec):
        limit = 0.4 if second is STALL else spec.connect_timeout
        await passes(prober, replace(spec, urls=(url,), connect_timeout=limit), 2)
    assert server.counts == [2, 1]


@pytest.mark.parametrize(
    ("second", "url", "detail"),
    [
        (BUSY, Url(), "status 503"),
        (OK.replace(b"\nok", b"\nno"), DIGEST, "digest"),
        (OK.replace(b"\nok", b"\nno"), Url(regex=Regex("ok")), "match"),
    ],
)
async def test_a_wrong_answer_on_a_kept_connection_is_a_failure(prober, start, second, url, detail):
    async with start(OK, second) as (server, spec):
        check = replace(spec, urls=(url,))
        await passes(prober, check)
        assert detail in (await prober.probe(check)).detail
    assert server.counts == [2]


async def test_a_server_that_has_ended_fails_the_same_probe(prober, start):
    async with start(OK) as (_, spec):
        await passes(prober, spec)
    assert (await prober.probe(spec)).detail == "connection refused"


@pytest.mark.parametrize("act", [lambda writer: writer.write_eof(), lambda w: w.write(BUSY)])
async def test_an_idle_connection_is_closed_when_the_server_ends_it_or_speaks(prober, act):
    server = Server(OK)
    async with serving(server) as port:
        await passes(prober, keeping(port))
        act(server.writers[0])
        await until(lambda: not server.open)
        await passes(prober, keeping(port))
    assert server.counts == [1, 1]


async def test_a_new_connection_follows_the_interval_a_reload_and_a_refusal(prober, start):
    async with start(OK) as (server, spec):
        await passes(prober, spec, 2)
        prober.forget_files()
        await passes(prober, spec, 2)
        prober.reconnect([spec.address])
        await passes(prober, spec, 2)
        prober.reconnect([bytes(4)])
        await passes(prober, spec)
        assert server.counts == [2, 2, 3]
        await passes(prober, replace(spec, reconnect_interval=1e-6), 2)
        assert server.counts[3:] == [1, 1]


async def test_a_syn_shows_that_the_server_takes_no_new_connections(prober, monkeypatch):
    server = Server(OK)
    listener = await asyncio.start_server(partial(until_closed, server), "127.0.0.1", 0)
    spec = keeping(listener.sockets[0].getsockname()[1])
    await passes(prober, spec, 2)
    assert prober.first_packets == 1
    monkeypatch.setattr(kept, "KEPT_SYN_INTERVAL", 0.05)
    await until(lambda: prober._runner._kept.needs_syn(spec))
    await passes(prober, spec)
    assert (prober.first_packets, server.counts) == (2, [3])

    listener.close()  # as in a graceful stop, which waits for the open connections
    await until(lambda: prober._runner._kept.needs_syn(spec))
    assert (await prober.probe(spec)).detail == "connection refused"
    await until(lambda: not server.open)


async def until_closed(server, reader, writer):
    with contextlib.closing(writer), contextlib.suppress(asyncio.IncompleteReadError):
        await server(reader, writer)


@pytest.mark.parametrize(
    ("answer", "remark"),
    [(OK[:-1], "the page is 1 bytes shorter than its Content-Length"), (HEAD + b"\r\nok", "")],
    ids=["too long", "missing"],
)
async def test_a_wrong_length_passes_as_without_the_keyword(prober, answer, remark):
    versions = []

    async def closes_if_asked(reader, writer):
        versions.append((await reader.readuntil(b"\r\n\r\n")).split()[2])
        writer.write(answer)
        if versions[-1] == b"HTTP/1.1":
            await reader.read()

    async with serving(closes_if_asked) as port:
        for _ in range(2):
            result = await prober.probe(keeping(port, connect_timeout=0.4))
            assert (result.phase, result.remark) == (Phase.DONE, remark)
    assert versions == [b"HTTP/1.1", b"HTTP/1.0", b"HTTP/1.0"]


async def test_a_page_that_stalls_fails_also_on_a_connection_of_its_own(prober):
    async with serving(Server((OK[:-1], STALL))) as port:
        assert (await prober.probe(keeping(port, connect_timeout=0.4))).phase is Phase.TIMEOUT


async def test_the_connection_of_a_removed_check_is_closed(prober, monkeypatch):
    monkeypatch.setattr(kept, "SWEEP_INTERVAL", 0.01)
    server = Server(OK)
    async with serving(server) as port:
        await passes(prober, keeping(port))
        assert server.open == 1
        prober.forget_files()
        await until(lambda: not server.open)


async def test_only_the_first_request_follows_a_proxy_header(prober):
    server = Server(OK)
    async with serving(server) as port:
        await passes(prober, keeping(port, proxy_header=True), 3)
    assert [request.startswith(SIGNATURE) for request in server.connections[0]] == [1, 0, 0]


@pytest.mark.parametrize(("max_kept", "descriptors"), [(3, 100), (100, 3)])
async def test_checks_above_a_limit_connect_for_each_probe(monkeypatch, max_kept, descriptors):
    monkeypatch.setattr(kept, "MAX_KEPT", max_kept)
    server, prober = Server(OK), Prober(descriptors)
    async with serving(server) as port:
        for number in [*range(10)] * 2:
            await passes(prober, keeping(port, Url(f"/{number}")))
            await until(lambda: server.open <= 3)
        await prober.close()
        await until(lambda: not server.open)
    assert server.counts[:2] == [2, 2]
