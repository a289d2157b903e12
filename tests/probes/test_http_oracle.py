"""The machine of an HTTP answer against h11: both see the same status and body, or both refuse.

Where they differ on purpose the difference is written down in :func:`differs`.
"""

import hashlib
from dataclasses import dataclass
from typing import Final, final

import h11
from hypothesis import example, given, settings
from hypothesis import strategies as st

from lvskeeper.core.health.spec import HttpVersion, Regex, Url
from lvskeeper.probes.errors import ProbeError
from lvskeeper.probes.http_answer import HttpProtocol

ANY: Final = ((100, 999),)
TOKEN: Final = st.text("abcXYZ-09", min_size=1, max_size=12).map(str.encode)
VALUE: Final = st.text("abc xyz,;=/0123456789", max_size=20).map(lambda text: text.strip().encode())


@final
@dataclass(frozen=True)
class Seen:
    """What a reader makes of an answer: its body, or nothing where it is refused."""

    body: bytes | None


def own_parse(data: bytes, step: int) -> Seen:
    talk = HttpProtocol(Url(statuses=ANY, regex=Regex("x")), "h", HttpVersion.V11)
    try:
        for at in range(0, len(data), step):
            if not talk.done:
                talk.receive(data[at : at + step])
        if not talk.done:
            talk.end()
    except ProbeError:
        return Seen(None)
    return Seen(bytes(talk.searched))


def theirs(data: bytes, step: int) -> Seen:
    connection = h11.Connection(h11.CLIENT)
    connection.send(h11.Request(method="GET", target="/", headers=[("Host", "h")]))
    connection.send(h11.EndOfMessage())
    body = bytearray()
    at = 0
    try:
        while True:
            match event := connection.next_event():
                case h11.NEED_DATA:
                    connection.receive_data(data[at : at + step])  # nothing is the end
                    at += step
                case h11.Data():
                    body += event.data
                case h11.EndOfMessage():
                    return Seen(bytes(body))
                case h11.ConnectionClosed() | h11.PAUSED:
                    return Seen(None)
                case _:
                    pass
    except h11.RemoteProtocolError:
        return Seen(None)


@st.composite
def heads(draw: st.DrawFn) -> bytes:
    status = draw(st.sampled_from([200, 204, 301, 304, 404, 500, 100, 103]))
    version = draw(st.sampled_from([b"1.0", b"1.1"]))
    end = draw(st.sampled_from([b"\r\n", b"\r\n", b"\n"]))
    lines = [b"HTTP/%s %d %s" % (version, status, draw(VALUE))]
    for _ in range(draw(st.integers(0, 3))):
        lines.append(b"X-" + draw(TOKEN) + b": " + draw(VALUE))  # noqa: PERF401 - it draws
    return end.join([*lines, b""])


@st.composite
def answers(draw: st.DrawFn) -> bytes:
    """Answers as servers give them, and near them."""
    early = b"HTTP/1.1 103 Early\r\nLink: x\r\n\r\n" * draw(st.integers(0, 2))
    head, body = draw(heads()), draw(st.binary(max_size=40))
    match draw(st.sampled_from(["end", "length", "chunks", "wrong"])):
        case "length":
            framing, data = b"Content-Length: %d\r\n" % len(body), body
        case "wrong":
            length = max(0, len(body) + draw(st.integers(-3, 3)))
            framing, data = b"content-length: %d\r\n" % length, body
        case "chunks":
            parts, rest = [], body
            while rest:
                size = draw(st.integers(1, len(rest)))
                extension = draw(st.sampled_from([b"", b";a=b"]))
                parts.append(b"%x%s\r\n%s\r\n" % (size, extension, rest[:size]))
                rest = rest[size:]
            trailer = draw(st.sampled_from([b"", b"T: x\r\n"]))
            framing = b"Transfer-Encoding: chunked\r\n"
            data = b"".join(parts) + b"0\r\n" + trailer + b"\r\n"
        case _:
            framing, data = b"", body
    return early + head + framing + b"\r\n" + data


def differs(data: bytes, mine: Seen, other: Seen) -> bool:
    """Return whether the two differ where they may.

    lvskeeper's parser is for servers as they are: it takes what h11 is too strict for (bytes in
    headers, an answer of an odd form), as long as there is no doubt where the body is. Never the
    other way.
    """
    if other.body is None:
        return mine.body is not None
    # An interim answer that is wanted is the answer: here all are, which no check asks for.
    return data.startswith((b"HTTP/1.1 1", b"HTTP/1.0 1"))


@settings(deadline=None, max_examples=300)
@given(answers(), st.sampled_from([1, 3, 10_000]))
@example(b"HTTP/1.1 200 OK\r\nContent-Length: 3\r\nContent-Length: 4\r\n\r\nabcd", 1)
@example(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nab", 1)
def test_what_h11_reads_is_read_the_same(data: bytes, step: int) -> None:
    mine, other = own_parse(data, step), theirs(data, step)
    assert mine == other or differs(data, mine, other), (mine, other)
    assert mine == own_parse(data, 1)


@settings(deadline=None, max_examples=300)
@given(
    answers(),
    st.lists(st.tuples(st.integers(0, 400), st.binary(max_size=3), st.integers(0, 3)), max_size=3),
    st.sampled_from([1, 10_000]),
)
def test_what_h11_takes_of_mangled_answers_is_taken(
    data: bytes, changes: list[tuple[int, bytes, int]], step: int
) -> None:
    """Never do we refuse, or read otherwise, what h11 takes."""
    for at, put, gone in changes:
        where = at % (len(data) + 1)
        data = data[:where] + put + data[where + gone :]
    mine, other = own_parse(data, step), theirs(data, step)
    assert mine == other or differs(data, mine, other), (data, mine, other)


@settings(deadline=None, max_examples=200)
@given(st.binary(max_size=300), st.sampled_from([1, 10_000]))
def test_a_digest_is_that_of_the_body_which_h11_reads(body: bytes, step: int) -> None:
    data = b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body)
    other = theirs(data, step)
    assert other.body is not None
    talk = HttpProtocol(Url(digest=hashlib.md5(other.body).hexdigest()), "h", HttpVersion.V10)
    for at in range(0, len(data), step):
        talk.receive(data[at : at + step])
    assert talk.done
