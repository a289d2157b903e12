"""Sends requests continuously and records the result of each.

``python -m lvskeeper.lab.clients.traffic --url http://198.51.100.1/ --rate 50`` opens a new
connection for each request and prints a line of JSON when the request has ended. ``--url udp://198.51.100.1:53``
sends datagrams. :class:`Traffic` runs this in a namespace and counts the results.
"""

import argparse
import asyncio
import contextlib
import json
import os
import signal
import socket
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from itertools import cycle, pairwise
from typing import Any, Final, Self, final
from urllib.parse import SplitResult, urlsplit

from lvskeeper.lab.netns import Namespace
from lvskeeper.lab.program import Program

STOP_TIMEOUT: Final = 60.0
PAGE_LIMIT: Final = 1 << 20
SLOW_RATE: Final = 0.5
"""Requests per second from SIGUSR1 until SIGUSR2."""
OWN_PORTS: Final = range(10000, 32768)
"""Client ports for ``--fresh-ports``; the kernel gives other programs higher ones."""


@final
@dataclass(frozen=True, slots=True)
class Answer:
    """One finished request."""

    started: float
    """On the machine's monotonic clock, so that it compares with ``time.monotonic()`` elsewhere."""
    ok: bool
    server: str
    peer: str
    """Address that the server saw."""
    own: bool
    """Whether the server saw the client's own address and port. Only for TCP."""
    ms: float
    error: str

    @property
    def ended(self) -> float:
        """When it got its response, or timed out."""
        return self.started + self.ms / 1000


@final
@dataclass(frozen=True, slots=True)
class Counts:
    """Counts of a set of requests."""

    sent: int = 0
    """Requests that have ended, successfully or not."""
    failed: int = 0
    servers: Mapping[str, int] = field(default_factory=dict)
    """Successful responses by server."""
    peers: Mapping[str, int] = field(default_factory=dict)
    """Successful responses by the client address that the server saw."""
    own: int = 0
    """Successful responses whose server saw the client's own address and port."""
    errors: Mapping[str, int] = field(default_factory=dict)

    def __str__(self) -> str:
        shares = ", ".join(f"{name} {count}" for name, count in sorted(self.servers.items()))
        errors = "; ".join(f"{count}x {text}" for text, count in self.errors.items())
        text = f"{self.sent} sent, {self.failed} failed ({shares})"
        return f"{text}: {errors}" if errors else text


def count(answers: list[Answer]) -> Counts:
    """Return the counts of *answers*."""
    good = [answer for answer in answers if answer.ok]
    return Counts(
        sent=len(answers),
        failed=len(answers) - len(good),
        servers=Counter(answer.server for answer in good),
        peers=Counter(answer.peer for answer in good),
        own=sum(answer.own for answer in good),
        errors=Counter(answer.error for answer in answers if not answer.ok),
    )


@final
@dataclass(slots=True)
class _Trace:
    """The progress of a request."""

    own: tuple[str, int] = "", 0
    """Address and port of the client; the port is 0 until the server has answered the SYN."""


async def _http(url: SplitResult, trace: _Trace, port: int) -> dict[str, Any]:
    host = url.hostname or ""
    any_address = "::" if ":" in host else "0.0.0.0"  # noqa: S104 - a client
    local = (any_address, port) if port else None
    reader, writer = await asyncio.open_connection(
        host, url.port or 80, limit=PAGE_LIMIT, local_addr=local
    )
    trace.own = writer.get_extra_info("sockname")[:2]
    try:
        request = (
            f"GET {url.path or '/'} HTTP/1.1\r\nHost: {url.netloc}\r\nConnection: close\r\n\r\n"
        )
        writer.write(request.encode())
        head, _, body = (await reader.read(-1)).partition(b"\r\n\r\n")
    finally:
        writer.close()
    status = head.split(b" ", 2)[1:2]
    if status != [b"200"]:
        raise ValueError(f"status {status[0].decode()}" if status else "empty answer")
    return dict(json.loads(body))


async def _udp(url: SplitResult) -> dict[str, Any]:
    loop = asyncio.get_running_loop()
    host = url.hostname or ""
    with socket.socket(
        socket.AF_INET6 if ":" in host else socket.AF_INET, socket.SOCK_DGRAM
    ) as sock:
        sock.setblocking(False)
        sock.connect((host, url.port or 0))
        await loop.sock_sendall(sock, b"?\n")
        return dict(json.loads((await loop.sock_recv(sock, PAGE_LIMIT)).partition(b"\n")[0]))


async def _one(url: SplitResult, timeout: float, port: int, pending: list[float]) -> None:  # noqa: ASYNC109 - part of the result
    """Send a request from *port* (0: any). *pending* holds the start times of open requests."""
    started = time.monotonic()
    pending.append(started)
    page: dict[str, Any] = {}
    error = ""
    trace = _Trace()
    try:
        async with asyncio.timeout(timeout):
            page = await (_udp(url) if url.scheme == "udp" else _http(url, trace, port))
    except TimeoutError:
        # A time well above the limit shows that this program itself was stalled
        took = time.monotonic() - started
        where = f"on port {trace.own[1]}, connected, " if trace.own[1] else ""
        late = f", noticed after {took:.1f} s" if took > timeout + 0.5 else ""
        error = f"{where}no answer within {timeout:g} s{late}"
    except (OSError, ValueError) as problem:
        error = str(problem) or type(problem).__name__
    pending.remove(started)
    answer = {
        "started": started,
        "ok": not error,
        "server": page.get("server", ""),
        "peer": page.get("peer", ""),
        "own": (page.get("peer"), page.get("port")) == trace.own,
        "ms": round((time.monotonic() - started) * 1000, 1),
        "error": error,
        "pid": os.getpid(),
        "complete": pending[0] if pending else time.monotonic(),
    }
    sys.stdout.write(json.dumps(answer) + "\n")
    sys.stdout.flush()


async def generate(
    url: str,
    rate: float,
    concurrency: int,
    timeout: float,  # noqa: ASYNC109 - one request's, see _one
    *,
    fresh_ports: bool = False,
) -> None:
    """Send requests until SIGTERM or SIGINT, then wait for the pending ones.

    At most *concurrency* requests are pending. A request that has to wait for that is sent late,
    and the later ones keep the normal interval.
    """
    stop = asyncio.Event()
    loop = asyncio.get_running_loop()
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, stop.set)
    slow = asyncio.Event()
    loop.add_signal_handler(signal.SIGUSR1, slow.set)
    loop.add_signal_handler(signal.SIGUSR2, slow.clear)
    parts = urlsplit(url)
    slots = asyncio.Semaphore(concurrency)
    tasks: set[asyncio.Task[None]] = set()
    ports = cycle(OWN_PORTS if fresh_ports else [0])
    pending: list[float] = []

    def done(task: asyncio.Task[None]) -> None:
        tasks.discard(task)
        slots.release()
        if not task.cancelled() and task.exception():
            stop.set()

    due = loop.time()
    while not stop.is_set():
        await slots.acquire()
        task = asyncio.create_task(_one(parts, timeout, next(ports), pending))
        tasks.add(task)
        task.add_done_callback(done)
        due = max(due + 1 / (SLOW_RATE if slow.is_set() else rate), loop.time())
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout_at(due):
                await stop.wait()
    await asyncio.gather(*tasks)


@final
class Traffic:
    """Sends requests from a namespace and counts them. As a context manager it stops at the end."""

    def __init__(
        self,
        namespace: Namespace,
        url: str,
        *,
        rate: float = 20.0,
        concurrency: int = 8,
        timeout: float = 5.0,
        fresh_ports: bool = False,
    ) -> None:
        """With *fresh_ports*, a TCP request does not use the port of a recent request."""
        self.timeout: Final = timeout
        arguments = ["-m", "lvskeeper.lab.clients.traffic", "--url", url]
        arguments += ["--rate", str(rate), "--concurrency", str(concurrency)]
        arguments += ["--timeout", str(timeout), *(["--fresh-ports"] if fresh_ports else [])]
        self._answers: list[Answer] = []
        self._pid: int | None = None
        self._complete = float("-inf")
        """All requests that started before this time have ended."""
        self._program = Program(namespace, arguments, self._take, timeout=STOP_TIMEOUT)

    def __enter__(self) -> Self:
        self._program.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def stop(self) -> Counts:
        """Stop sending, wait for pending requests, and return the counts of all."""
        self._program.stop()
        self._complete = float("inf")
        return self.counts

    @contextlib.contextmanager
    def slowed(self) -> Iterator[None]:
        """Send only few requests during the block, and return when the usual rate is back."""
        self.wait_for(lambda seen: seen.sent >= 1)
        assert self._pid is not None
        os.kill(self._pid, signal.SIGUSR1)
        try:
            yield
        finally:
            os.kill(self._pid, signal.SIGUSR2)
        self.wait_for(lambda seen: seen.sent >= 3, since=self.mark())

    @property
    def counts(self) -> Counts:
        """The counts of all requests that have ended."""
        return self.since(float("-inf"))

    @property
    def failures(self) -> list[Answer]:
        """The requests that have failed."""
        with self._program.changed:
            return [answer for answer in self._answers if not answer.ok]

    @property
    def last(self) -> Answer | None:
        """The newest answer."""
        with self._program.changed:
            return self._answers[-1] if self._answers else None

    def mark(self) -> float:
        """Return the current time, for :meth:`since`."""
        return time.monotonic()

    def since(self, mark: float) -> Counts:
        """Return the counts of requests that started at *mark* or later and have ended."""
        with self._program.changed:
            return count([answer for answer in self._answers if answer.started >= mark])

    def begun(self, begin: float, end: float) -> list[Answer]:
        """Return the requests that started from *begin* to *end*, when all of them have ended.

        Raises ``TimeoutError``.
        """
        limit = self.timeout + STOP_TIMEOUT
        self._program.wait_for(lambda: self._complete, lambda complete: complete >= end, limit)
        with self._program.changed:
            return [answer for answer in self._answers if begin <= answer.started < end]

    def between(self, begin: float, end: float) -> Counts:
        """Return the counts of ended requests that were pending between *begin* and *end*."""
        with self._program.changed:
            return count(
                [
                    answer
                    for answer in self._answers
                    if answer.started < end and answer.ended >= begin
                ]
            )

    def first(self, since: float, predicate: Callable[[Answer], bool]) -> Answer:
        """Return the first successful response since a mark that *predicate* accepts.

        Raises ``ValueError`` if there is none.
        """
        with self._program.changed:
            return min(
                (
                    answer
                    for answer in self._answers
                    if answer.ok and answer.ended >= since and predicate(answer)
                ),
                key=lambda answer: answer.ended,
            )

    def longest_gap(self, since: float) -> tuple[Answer, Answer]:
        """Return the two successive successful responses with the longest time between them.

        The first of them may be the last one before *since*. Raises ``ValueError`` if there are
        fewer than two.
        """
        with self._program.changed:
            good = sorted(
                (answer for answer in self._answers if answer.ok), key=lambda answer: answer.ended
            )
        before = [answer for answer in good if answer.ended < since][-1:]
        after = before + [answer for answer in good if answer.ended >= since]
        return max(pairwise(after), key=lambda pair: pair[1].ended - pair[0].ended)

    def wait_for(
        self,
        predicate: Callable[[Counts], bool],
        timeout: float = 60.0,
        *,
        since: float = float("-inf"),
    ) -> Counts:
        """Wait until *predicate* accepts the counts of the requests since a mark; return them.

        Raises ``TimeoutError`` with the last counts.
        """
        return self._program.wait_for(lambda: self.since(since), predicate, timeout)

    def _take(self, line: str) -> None:
        fields = json.loads(line)
        self._pid, self._complete = fields.pop("pid"), fields.pop("complete")
        self._answers.append(Answer(**fields))


def main() -> None:
    """Parse the command line and send."""
    parser = argparse.ArgumentParser(
        prog="python -m lvskeeper.lab.clients.traffic", description=__doc__
    )
    parser.add_argument(
        "--url", required=True, help="http://ADDRESS:PORT/PATH or udp://ADDRESS:PORT"
    )
    parser.add_argument("--rate", type=float, default=20.0, help="requests a second")
    parser.add_argument("--concurrency", type=int, default=8, help="requests under way at most")
    parser.add_argument("--timeout", type=float, default=5.0, help="seconds for one request")
    parser.add_argument("--fresh-ports", action="store_true", help="use the client ports in turn")
    options = parser.parse_args()
    limits = options.rate, options.concurrency, options.timeout
    asyncio.run(generate(options.url, *limits, fresh_ports=options.fresh_ports))


if __name__ == "__main__":
    main()
