"""Benchmark of checks: the whole daemon's CPU time for each, with 10,000 real servers.

Both daemons run in SCHED_RR, in turn. :func:`beside_load` runs them without it, beside processes
that take all the CPU they get.
"""

import contextlib
import os
import subprocess
import sys
import time
from collections.abc import Iterator
from typing import Final, NamedTuple

from bench.measure import Bound, Row, show, wait_until
from bench.whole_daemon import KEEPALIVED, LIMIT, OWN, PER_SERVICE, daemon, services

SERVERS: Final = 10_000
SECONDS: Final = 3.0
"""Of one measurement."""
MEASUREMENTS: Final = 3
"""The middle one counts."""
LIMITS: Final = {"TCP_CHECK": 1.3, "HTTP_GET": 1.15}
ENOUGH: Final = 0.9
"""Part of keepalived's checks that lvskeeper must make."""


class Found(NamedTuple):
    micro: float
    """Microseconds of CPU a check."""
    rate: float
    """Checks a second."""
    failures: int
    memory: float


def measure(program: str, check: str, every: float, *, first: bool = True) -> Found:
    text = services(SERVERS // PER_SERVICE, check=check, every=every)
    with daemon(program, text, servers=True) as running:
        wait_until(lambda: running.connections() > SERVERS * 1.2, LIMIT, pause=0.2)
        if first:  # only now: a start in SCHED_RR would starve the machine
            running.come_first()
        found = []
        for _ in range(MEASUREMENTS):
            count, began = running.connections(), time.monotonic()
            spent = running.cost(lambda: time.sleep(SECONDS))
            count = running.connections() - count
            found.append((1e6 * spent / max(count, 1), count / (time.monotonic() - began)))
        log = running.log.read_text()
        failures = log.count(" failed" if program == KEEPALIVED else '"real_server_down"')
        return Found(*sorted(found)[MEASUREMENTS // 2], failures, running.memory())


def compare(check: str, every: float) -> None:
    mine, theirs = (measure(program, check, every) for program in (OWN, KEEPALIVED))
    what = f"µs a {check}, {SERVERS / every:,.0f} a second"
    show(Row("P8", what, mine.micro, KEEPALIVED, theirs.micro, LIMITS[check], 0.9))
    show(Row("P8", "  seconds for 1,000 of them", 1000 / mine.rate, KEEPALIVED, 1000 / theirs.rate,
             1 / ENOUGH, 1))  # fmt: skip
    show(Bound("P8", "  false failures", mine.failures, theirs.failures, 0))
    show(Bound("P16", "  memory, PSS in MB", mine.memory, theirs.memory, 80))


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


def beside_load() -> None:
    """Print the rows of a busy machine."""
    for check in LIMITS:
        with load():
            mine, theirs = (measure(each, check, 5, first=False) for each in (OWN, KEEPALIVED))
        what = f"µs a {check}, beside load"
        show(Row("P10", what, mine.micro, KEEPALIVED, theirs.micro, 1.5, 1.1))
        show(Bound("P10", "  false failures", mine.failures, theirs.failures, 0))


def main() -> None:
    """Print the rows."""
    for every in (5, 1):
        for check in LIMITS:
            compare(check, every)


if __name__ == "__main__":
    main()
