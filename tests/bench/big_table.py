"""Benchmark of big tables: a small change or question must cost little, whatever their size."""

import contextlib
import itertools
import sys
import time
from collections.abc import Callable
from datetime import datetime
from typing import Final

from bench.measure import Row, at_once, middle_pair, show, show_confirmed, wait_until
from bench.whole_daemon import (
    LIMIT,
    NEVER,
    ON_ONE_PROCESSOR,
    OWN,
    Daemon,
    against_release,
    beside_release,
    costs,
    daemon,
    services,
)
from support.versions import LAST_RELEASE

from lvskeeper.observe.events.vips import VipChecksUnavailable

IDLE: Final = 10.0
"""Seconds for which the daemons without a due check are measured."""
SERVICES: Final = 1000
FAILING: Final = 5000
MAX_DELAY_RATIO: Final = 2
"""In relation to the last release. Waiting times vary much more than CPU times."""
LIMITED: Final = "deny 192.0.2.128/25\nclient_rate 50/s\nclient_connections 200"
REFUSING: Final = """table ip failing { chain input { type filter hook input priority -10;
ip daddr 198.19.0.0-198.19.19.255 meta l4proto tcp reject with tcp reset; }; }
"""
"""The first :data:`FAILING` real servers."""


def steady_work() -> list[Row]:
    # Of so many checks, one is due every two seconds. Without servers each would take one out.
    with beside_release(services(SERVICES), servers=True) as both:
        start = [running.cpu() for running in both]
        time.sleep(IDLE / 2)
        idle = [100 * spent / IDLE for spent in costs(both, lambda _: time.sleep(IDLE))]

        def least(count: int, work: Callable[[Daemon], object]) -> list[float]:
            # The least, because the comparison with the kernel's table adds to some.
            return list(map(min, zip(*(costs(both, work) for _ in range(count)), strict=True)))

        ready = least(15, lambda running: running.query("/readyz"))
        serving = least(15, lambda running: running.query("/v1/snapshot?virtual_server=198.18.0.1"))
        metrics = least(3, lambda running: running.query("/metrics"))
    return [
        against_release("start with 20,000 real servers", start, 1.15),
        against_release("  no check due, % of a core", idle, 1.4),
        against_release("  /readyz, ms", [1000 * spent for spent in ready], 1.5),
        against_release(
            "  the answer to status --is-serving, ms", [1000 * spent for spent in serving], 1.5
        ),
        against_release("  /metrics", metrics, 1.15),
    ]


def check_vip() -> list[Row]:
    def start() -> list[float]:
        with beside_release(services(SERVICES, kind="DR", lines="check_vip")) as both:
            for running in both:
                if found := running.events(VipChecksUnavailable.NAME):
                    sys.exit(f"{running.program}: {found}")
            return [running.cpu() for running in both]

    # Two single starts of the same code differ by up to a quarter.
    return [against_release("  start with check_vip", middle_pair(5, start), 1.25)]


def deny() -> list[Row]:
    networks = (f"203.0.113.{2 * number}" for number in itertools.count())
    with beside_release(services(SERVICES, 1, lines=LIMITED)) as both:
        costs(both, lambda running: running.query("/healthz"))

        def order() -> list[float]:
            fields = {"networks": [next(networks)]}
            return costs(both, lambda running: running.query("/v1/denials", fields))

        return [against_release("deny, 1,000 services with limits", middle_pair(5, order), 1.2)]


def start_under_checks() -> list[Row]:
    def seconds(program: str, every: float) -> float:
        text = services(SERVICES // 2, check="SSL_GET", every=every)
        with daemon(program, text, servers=True) as running:
            return running.wait_until_ready()

    what, own = "ready, 10,000 SSL_GET every 5 s", seconds(OWN, 5)
    return [
        against_release(what, (own, seconds(LAST_RELEASE, 5)), MAX_DELAY_RATIO),
        Row(what, own, "no check due", seconds(OWN, NEVER), goal=1.2),
    ]


def _delays(running: Daemon, event: str, command: str, since: float) -> list[float]:
    """Return the seconds from each *event* to the *command* in the table."""
    wait_until(lambda: running.log.read_text().count(f'"{event}"') >= FAILING, LIMIT, pause=1)

    def changes() -> dict[str, float]:
        lines = (running.folder / "changes").read_text().split("\n")[:-1]
        found = ((float(at), kind, name) for at, kind, name in map(str.split, reversed(lines)))
        return {name: at for at, kind, name in found if kind == command and at > since}

    wait_until(lambda: len(changes()) >= FAILING, LIMIT, pause=1)
    changed = changes()
    return [
        changed[found["real_server"]] - datetime.fromisoformat(found["timestamp"]).timestamp()
        for found in running.events(event)
    ]


def verdicts() -> None:
    """Compare two daemons that share a processor, while 5,000 servers fail and return.

    Alone, a daemon needs most of a core for this. Its longest delay then depends on how much is
    left, and so on the speed that the machine has in that minute.
    """

    def fail(running: Daemon) -> list[float]:
        since = time.time()
        running.host.run(["nft", "-f", "-"], input_text=REFUSING)
        return _delays(running, "real_server_down", "DEL_DEST", since)

    def recover(running: Daemon) -> list[float]:
        since = time.time()
        running.host.run(["nft", "delete table ip failing"])
        return _delays(running, "real_server_up", "NEW_DEST", since)

    def longest_delays(other: str, its_text: str) -> list[float]:
        with contextlib.ExitStack() as stack:
            both = [
                stack.enter_context(daemon(program, file, servers=True, prefix=ON_ONE_PROCESSOR))
                for program, file in ((OWN, text), (other, its_text))
            ]
            for running in both:
                running.wait_until_ready()
            downs = at_once(fail, both)
            time.sleep(2)  # until their clients are reset
            return [max(*down, *up) for down, up in zip(downs, at_once(recover, both), strict=True)]

    keywords = ("slow_start 20\non_server_down reset", "on_server_down keep")
    text, plain = (services(SERVICES, lines=lines, every=10) for lines in keywords)
    what = "verdict to kernel, longest of 10,000"
    seconds = middle_pair(3, lambda: longest_delays(LAST_RELEASE, text))
    show(against_release(what, seconds, MAX_DELAY_RATIO))
    with_both, without = middle_pair(3, lambda: longest_delays(OWN, plain))
    show(Row(what, with_both, "with both off", without, goal=1.2))


def delays() -> None:
    """Print the rows of waiting times, for ``make bench-long``."""
    show_confirmed(start_under_checks)
    verdicts()


def main() -> None:
    """Print the rows of CPU time."""
    for measure in (steady_work, check_vip, deny):
        show_confirmed(measure)


if __name__ == "__main__":
    main()
