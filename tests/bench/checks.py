"""Benchmark of checks: the whole daemon's CPU time for each.

The two programs of a row run at the same time on one processor, so both have the same speed.
"""

import contextlib
import os
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from functools import partial
from typing import Final, NamedTuple

from bench.measure import Bound, Row, at_once, middle_pair, show, show_confirmed, wait_until
from bench.whole_daemon import (
    HAPROXY,
    KEEPALIVED,
    LIMIT,
    ON_ONE_PROCESSOR,
    OWN,
    PER_SERVICE,
    PORTS,
    Daemon,
    against_release,
    beside_release,
    daemon,
    server_address,
    services,
)

SERVERS: Final = 10_000
EVERY: Final = 5.0
"""Seconds between two checks of a server: 2,000 checks a second."""
MAX_MISSING: Final = 0.1
MAX_RATIO: Final = 1.15
"""In relation to the last release, with the same file."""
FAILURE: Final = {OWN: '"real_server_down"', KEEPALIVED: " failed", HAPROXY: " is DOWN"}


class Kind(NamedTuple):
    check: str
    keyword: str = ""
    goal: float = 1.0
    """In relation to keepalived, which has no such keyword."""

    def __str__(self) -> str:
        return f"{self.check} with {self.keyword}" if self.keyword else self.check

    def text(self, servers: int, every: float) -> str:
        count = servers // PER_SERVICE
        return services(count, check=self.check, every=every, in_check=self.keyword)

    def counter(self, running: Daemon) -> Callable[[], int]:
        return running.connections if self.check == "TCP_CHECK" else running.requests


TCP, HTTP, SSL = Kind("TCP_CHECK"), Kind("HTTP_GET"), Kind("SSL_GET")
HALF_OPEN = Kind("TCP_CHECK", "half_open", goal=0.9)
KINDS: Final = (
    TCP,
    HTTP,
    SSL,
    HALF_OPEN,
    Kind("HTTP_GET", "keep_connection", goal=0.6),
    Kind("SSL_GET", "keep_connection", goal=0.1),
)


class Found(NamedTuple):
    micro: float
    """Microseconds of CPU a check."""
    rate: float
    """Checks a second."""
    failures: int
    memory: float


def _for_haproxy(check: str, servers: int, every: float) -> str:
    """Return a file with the same checks. HAProxy's TCP checks are half open by default."""
    http = "option httpchk GET /\n" if check.endswith("GET") else ""
    tls = " check-ssl verify none" if check == "SSL_GET" else ""
    head = (
        "global\nmaxconn 100\ndefaults\nmode tcp\ntimeout connect 3s\ntimeout client 3s\n"
        f"timeout server 3s\ntimeout check 3s\n{http}default-server inter {every:g}s fall 2{tls}\n"
        "frontend unused\nbind 127.0.0.1:1\n"
    )
    parts = [head]
    for number in range(servers):
        parts.append(f"backend b{number}\n" * (number % PER_SERVICE == 0))
        parts.append(f"server s{number} {server_address(number)}:{PORTS[check]} check\n")
    return "".join(parts)


def _sample(running: Daemon, kind: Kind, seconds: float) -> Found:
    checks = kind.counter(running)
    count, began = checks(), time.monotonic()
    spent = running.cost(lambda: time.sleep(seconds))
    count = checks() - count
    failures = running.log.read_text().count(FAILURE.get(running.program, FAILURE[OWN]))
    rate = count / (time.monotonic() - began)
    return Found(1e6 * spent / max(count, 1), rate, failures, running.memory())


def _wait_for_first_round(running: Daemon, kind: Kind, servers: int) -> None:
    checks = kind.counter(running)
    wait_until(lambda: checks() > servers * 1.1, LIMIT, pause=0.2)


def _servers(kind: Kind) -> int:
    """Return the number of real servers; a processor cannot make 2,000 handshakes a second."""
    return SERVERS // 8 if kind == SSL else SERVERS


def beside_the_release(kind: Kind) -> list[Row]:
    """Return the row that finds a regression."""
    servers = 200 if kind.check == SSL.check else 1000
    with beside_release(kind.text(servers, 1), servers=True) as both:
        for running in both:
            _wait_for_first_round(running, kind, servers)
        # A second of the cheapest checks takes 20 ms, so any regular job would decide the ratio.
        micro = middle_pair(
            5, lambda: at_once(lambda running: _sample(running, kind, 2).micro, both)
        )
    return [against_release(f"{kind}, {servers:,} a second, µs", micro, MAX_RATIO)]


def beside(peer: str, kind: Kind) -> list[Row | Bound]:
    """Return the rows of lvskeeper beside *peer*, which makes the check without any keyword."""
    plain = Kind(kind.check)
    write = partial(_for_haproxy, kind.check) if peer == HAPROXY else plain.text
    start = partial(daemon, servers=True, prefix=ON_ONE_PROCESSOR)
    with contextlib.ExitStack() as stack:
        first = stack.enter_context(start(OWN, kind.text(_servers(kind), EVERY)))
        if kind.keyword and plain == SSL:  # its first handshakes need the whole processor
            _wait_for_first_round(first, kind, SERVERS)
        second = stack.enter_context(start(peer, write(_servers(plain), EVERY)))
        _wait_for_first_round(first, kind, _servers(kind))
        _wait_for_first_round(second, plain, _servers(plain))
        own, theirs = at_once(lambda running: _sample(running, kind, EVERY), [first, second])
    rate = _servers(kind) / EVERY
    what = f"{kind}, {rate:,.0f} a second, µs"
    if peer == HAPROXY:
        return [Row(what, own.micro, peer, theirs.micro)]
    return [
        Row(what, own.micro, peer, theirs.micro, goal=kind.goal),
        Row("  memory, MB", own.memory, peer, theirs.memory),
        Bound("  false failures", own.failures, theirs.failures, 0),
        Bound("  part of the checks that was not made", max(0, 1 - own.rate / rate),
              max(0, 1 - theirs.rate * EVERY / _servers(plain)), MAX_MISSING),
    ]  # fmt: skip


def alone(program: str, kind: Kind, every: float, *, real_time: bool) -> Found:
    """Measure *program* with the machine to itself."""
    with daemon(program, kind.text(SERVERS, every), servers=True) as running:
        _wait_for_first_round(running, kind, SERVERS)
        if real_time:  # only now: a start in SCHED_RR would starve the machine
            running.come_first()
        return sorted(_sample(running, kind, 3) for _ in range(3))[1]


@contextlib.contextmanager
def load() -> Iterator[None]:
    """Keep each processor busy with twice what it can do."""
    hogs = [
        subprocess.Popen([sys.executable, "-c", "while True: pass"])
        for _ in range(2 * (os.cpu_count() or 1))
    ]
    try:
        yield
    finally:
        for hog in hogs:
            hog.kill()
            hog.wait()


def at_full_speed() -> None:
    """Print the rows of 10,000 checks a second."""
    for kind in (TCP, HTTP):
        own, theirs = (alone(program, kind, 1, real_time=True) for program in (OWN, KEEPALIVED))
        show(Row(f"{kind}, 10,000 a second, µs", own.micro, KEEPALIVED, theirs.micro, goal=1))
        show(Row("  seconds for 1,000 checks", 1000 / own.rate, KEEPALIVED, 1000 / theirs.rate))
        show(Bound("  false failures", own.failures, theirs.failures, 0))


def beside_load() -> None:
    """Print the rows of a busy machine, without SCHED_RR."""
    for kind in (TCP, HTTP):
        with load():
            own, theirs = (
                alone(program, kind, EVERY, real_time=False) for program in (OWN, KEEPALIVED)
            )
        show(Row(f"{kind} beside load, µs", own.micro, KEEPALIVED, theirs.micro, goal=1.1))
        show(Bound("  false failures", own.failures, theirs.failures, 0))


def main() -> None:
    """Print the rows."""
    for kind in KINDS:
        show_confirmed(partial(beside_the_release, kind))
    for kind in KINDS:
        show_confirmed(partial(beside, KEEPALIVED, kind))
    for kind in (HALF_OPEN, HTTP, SSL):
        show_confirmed(partial(beside, HAPROXY, kind))


if __name__ == "__main__":
    main()
