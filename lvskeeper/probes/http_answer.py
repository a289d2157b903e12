"""The state machine of one HTTP request: sends it, and compares the response with the wanted one.

It reads the body to its end, as keepalived does, to find servers that stall or reset in the middle.
Beyond :data:`MAX_BODY` it stops reading. A wrong length is no failure, as in keepalived: the result
only mentions it. A chunked body is joined before it is compared.
"""

import hashlib
import re
from base64 import b64encode
from functools import lru_cache
from typing import Final, final

from lvskeeper.core.health.causes import Cause
from lvskeeper.core.health.spec import USER_AGENT, HttpVersion, Phase, Url
from lvskeeper.probes.errors import ProbeError, one_line

MAX_BODY: Final = 4 * 1024 * 1024
"""The limit of body bytes to read. A longer body fails if a digest is set, else it passes."""
MAX_SEARCHED: Final = 1024 * 1024
"""The limit of body bytes that a regex searches; the rest of a longer body is ignored."""
MAX_HEAD: Final = 256 * 1024
"""Bytes. Limit for all headers, interim responses included; keepalived has none."""
MAX_USUAL_HEAD: Final = 2048
"""Bytes. Longer headers are not cached."""
MAX_LINE: Final = 4096
"""Bytes. Longest line before a chunk."""

# A pattern that starts with a fixed byte is found several times as fast.
_END: Final = re.compile(rb"\n\r?\n")
_STATUS: Final = re.compile(rb"HTTP/\d\.\d +(\d{3})(?: [^\n]*|\r*)(?:\n|\Z)")
_SIZE: Final = re.compile(rb"([0-9A-Fa-f]{1,15})[ \t]*(?:;.*)?", re.DOTALL)
_LENGTH: Final = re.compile(rb"\s*([0-9]{1,18})\s*(?:,\s*\1\s*)*")
"""One number; a server may repeat it."""
_FRAMING: Final = re.compile(
    rb"\n[ \t]*(?:(content-length)|transfer-encoding)[ \t]*:([^\n]*)", re.IGNORECASE
)
_CLOSE: Final = re.compile(rb"\nconnection[ \t]*:[^\n]*\bclose\b", re.IGNORECASE)
_REQUEST_TIMEOUT: Final = 408
"""Some servers send this status when they close an idle connection."""
_NO_BODY: Final = frozenset({204, 304})
_CAUSES: Final = {
    **dict.fromkeys(range(300, 310), Cause.REDIRECT),
    400: Cause.BAD_PLAIN_REQUEST,
    401: Cause.UNAUTHORIZED,
    403: Cause.FORBIDDEN,
    404: Cause.UNKNOWN_PAGE,
    421: Cause.UNKNOWN_PAGE,
    426: Cause.HTTP_VERSION,
    505: Cause.HTTP_VERSION,
    **dict.fromkeys((_REQUEST_TIMEOUT, 405, 407, 500, 502, 504)),
}
"""By status. ``None`` is an error without a known cause; any other status is a regular answer."""
_REQUEST_FORMS: Final = {
    HttpVersion.V10: ("1.0", ""),
    HttpVersion.V10C: ("1.0", "Connection: close\r\n"),
    HttpVersion.V11: ("1.1", "Connection: close\r\n"),
    HttpVersion.PERSISTENT: ("1.1", ""),
}


@final
class HttpProtocol:
    """The protocol of a request for *url*, with the ``Host`` header *host*."""

    def __init__(
        self, url: Url, host: str, version: HttpVersion, user_agent: str = USER_AGENT
    ) -> None:
        self.searched = bytearray()
        """The body or its beginning, if a regex will search it."""
        self._url: Final = url
        self._request: Final = _request(url, host, version, user_agent)
        self.reset()

    def reset(self) -> None:
        """Forget the response, so that the request can be sent again."""
        self.phase = Phase.STATUS
        self.doing = "waiting for the answer"
        self.done = False
        self.remark = ""
        """A defect of a response that still passes the check."""
        self.answered = False
        """Whether the response decides the check, so that a new connection would not help."""
        self.reusable = False
        """Whether the response has ended exactly, and the server leaves the connection open."""
        self.searched.clear()
        self._persistent = False
        self._head = b""
        self._heads = 0
        # If `_left` and `_chunks` are both None, the body ends with the connection.
        self._left: int | None = None
        """Missing bytes of a body whose length is known."""
        self._chunks: _Chunks | None = None
        self._digest = hashlib.md5(usedforsecurity=False) if self._url.digest else None
        self._size = 0

    def start(self) -> bytes:
        """Return the request."""
        return self._request

    def receive(self, data: bytes) -> bytes:
        """Process a part of the response; return nothing to send."""
        if self.phase is Phase.BODY:
            self._take(data)
            return b""
        looked = max(0, len(self._head) - 2)  # the end may be split between two parts
        data = self._head + data
        while end := _END.search(data, looked):
            first, last = end.span()
            head, data = data[:first], data[last:]
            self._heads += last
            looked = 0
            if self._begin(head):
                self._take(data)
                return b""
        self._head = data
        if self._heads + len(self._head) > MAX_HEAD:
            raise _not_http(f"more than {MAX_HEAD} bytes of headers")
        self._check_status_line()
        return b""

    def end(self) -> None:
        """Process the end of the response."""
        if self.phase is Phase.STATUS:
            if not self._head and not self._heads:
                detail = "the server closed the connection without an answer"
                raise ProbeError(Phase.STATUS, detail, cause=Cause.REQUEST_DROPPED)
            raise _not_http("the headers broke off")
        if self._left:
            self.remark = f"the page is {self._left} bytes shorter than its Content-Length"
        elif self._chunks is not None:
            self.remark = "the last chunk of the page is missing"
        self._finish()

    @property
    def may_end(self) -> bool:
        """Whether the body ends with the connection."""
        return self.phase is Phase.BODY and self._left is None and self._chunks is None

    @property
    def may_pass(self) -> bool:
        """Whether the rest of the response cannot change the result."""
        url = self._url
        return self.phase is Phase.BODY and not url.digest and url.regex is None

    def _check_status_line(self) -> None:
        """Reject a first line that is not HTTP at once, instead of waiting for more."""
        line, found, _ = self._head.partition(b"\n")
        if found:
            _status(line)

    def _begin(self, head: bytes) -> bool:
        """Process the headers; return whether the body follows, and not another response."""
        read = _read_usual_head if len(head) <= MAX_USUAL_HEAD else _read_head
        status, length, chunked, self._persistent = read(head)
        for low, high in self._url.statuses:
            if low <= status <= high:
                break
        else:
            if 100 <= status < 200 and status != 101:
                return False
            self.answered = status != _REQUEST_TIMEOUT
            expected = ", ".join(_range(low, high) for low, high in self._url.statuses)
            cause = _CAUSES.get(status, Cause.OTHER_ANSWER)
            raise ProbeError(Phase.STATUS, f"status {status}, wanted {expected}", cause=cause)
        self.phase, self.doing = Phase.BODY, "reading the body"
        self._left, self._chunks = length, _Chunks() if chunked else None
        return True

    def _take(self, data: bytes) -> None:
        complete = surplus = False
        if self._left is not None:
            surplus = len(data) > self._left
            data = data[: self._left]
            self._left -= len(data)
            complete = not self._left
        elif self._chunks is not None:
            try:
                data = self._chunks.feed(data)
            except ProbeError as error:
                if not self.may_pass:
                    raise
                self.remark = error.detail
                self._chunks = None  # it ends with the connection
            else:
                complete, surplus = self._chunks.complete, self._chunks.surplus
        self._size += len(data)
        if self._size > MAX_BODY:
            self._too_long()
            return
        if self._digest is not None:
            self._digest.update(data)
        if self._url.regex is not None and len(self.searched) < MAX_SEARCHED:
            self.searched += data[: MAX_SEARCHED - len(self.searched)]
        if complete:
            self.answered = True
            self.reusable = self._persistent and not surplus
            self._finish()

    def _too_long(self) -> None:
        if self._url.digest:
            detail = f"the body is longer than {MAX_BODY} bytes, too long for a digest"
            raise ProbeError(Phase.BODY, detail)
        self.done = True

    def _finish(self) -> None:
        if self._digest is not None:
            wanted, found = self._url.digest.lower(), self._digest.hexdigest()
            if found != wanted:
                raise ProbeError(
                    Phase.BODY, f"digest {found}, wanted {wanted}", cause=Cause.OTHER_DIGEST
                )
        self.done = True


def _request(url: Url, host: str, version: HttpVersion, user_agent: str) -> bytes:
    number, more = _REQUEST_FORMS[version]
    if url.credentials:
        more += f"Authorization: Basic {b64encode(url.credentials.encode()).decode()}\r\n"
    return (
        f"GET {url.path} HTTP/{number}\r\nHost: {host}\r\nUser-Agent: {user_agent}\r\n{more}\r\n"
    ).encode("utf-8", "replace")


def _not_http(why: str) -> ProbeError:
    return ProbeError(Phase.STATUS, f"no HTTP answer: {why}", cause=Cause.NOT_HTTP)


def _range(low: int, high: int) -> str:
    return str(low) if low == high else f"{low}-{high}"


def _status(head: bytes) -> int:
    """Return the status in the first line of *head*."""
    found = _STATUS.match(head)
    if found is None:
        text = one_line(head.partition(b"\n")[0].decode("latin-1"), 40)
        raise _not_http(f"'{text}'")
    return int(found[1])


def _read_head(head: bytes) -> tuple[int, int | None, bool, bool]:
    """Return the status, the framing, and whether the connection persists (RFC 9112, 9.3)."""
    status = _status(head)
    length, chunked = (0, False) if status in _NO_BODY or status < 200 else _framing(head)
    persistent = status >= 200 and head.startswith(b"HTTP/1.1") and not _CLOSE.search(head)
    if chunked and any(is_length for is_length, _ in _FRAMING.findall(head)):
        persistent = False  # RFC 9112, 6.3: its sender may mean another end than its reader
    return status, length, chunked, persistent


_read_usual_head: Final = lru_cache(maxsize=64)(_read_head)
"""Within a second, the servers of a farm often send the same headers."""


def _framing(head: bytes) -> tuple[int | None, bool]:
    """Return the length of the body if it is known, and whether the body is chunked.

    RFC 9112, section 6.3. If the length is invalid, the body ends with the connection.
    """
    fields = _FRAMING.findall(head)
    if not fields:
        return None, False
    text = fields[0][1]
    if len(fields) > 1 or not fields[0][0]:
        if codings := [value for is_length, value in fields if not is_length]:
            last = codings[-1].rpartition(b",")[2]
            return None, last.strip().lower() == b"chunked"
        text = b",".join(value for _, value in fields)
    length = _LENGTH.fullmatch(text)
    return None if length is None else int(length[1]), False


@final
class _Chunks:
    """A chunked body (RFC 9112, section 7.1); trailers are read and ignored."""

    def __init__(self) -> None:
        self.complete = False
        self.surplus = False
        """Whether bytes have followed the end of the body."""
        self._line = bytearray()
        self._left = 0
        self._trailer = False
        self._trailed = 0
        self._after = False
        """Whether the line that ends a chunk's data comes next."""

    def feed(self, data: bytes) -> bytes:
        """Return the part of the body in *data*."""
        parts = []
        at = 0
        while at < len(data) and not self.complete:
            if self._left:
                part = data[at : at + self._left]
                parts.append(part)
                self._left -= len(part)
                at += len(part)
                self._after = not self._left
                continue
            end = data.find(b"\n", at)
            self._line += data[at : end + 1 or len(data)]
            if len(self._line) > MAX_LINE:
                raise ProbeError(Phase.BODY, "invalid chunked body: a chunk header is too long")
            if end < 0:
                break
            at = end + 1
            line = bytes(self._line).rstrip(b"\r\n")
            self._line.clear()
            self._take_line(line)
        self.surplus = at < len(data)
        return b"".join(parts)

    def _take_line(self, line: bytes) -> None:
        if self._trailer:
            self._trailed += len(line)
            if self._trailed > MAX_HEAD:
                raise ProbeError(Phase.BODY, "the trailers of the body are too long")
            self.complete = not line
        elif self._after:
            if line:
                raise ProbeError(
                    Phase.BODY, "invalid chunked body: a chunk is longer than announced"
                )
            self._after = False
        elif size := _SIZE.fullmatch(line):
            self._left = int(size[1], 16)
            self._trailer = not self._left
        else:
            text = one_line(line.decode("latin-1"), 40)
            raise ProbeError(Phase.BODY, f"invalid chunked body: '{text}' is not a chunk size")
