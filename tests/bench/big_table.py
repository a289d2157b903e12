"""Benchmark of big tables: a small change or question must cost little, whatever their size.

``python -m bench.big_table [ROW ...]`` prints some of the rows.
"""

import sys
import time
from datetime import datetime
from functools import partial
from statistics import median, quantiles
from typing import Final

from bench.measure import Bound, Row, show, wait_until
from bench.whole_daemon import KEEPALIVED, LIMIT, NEVER, OWN, Daemon, daemon, services

from lvskeeper.observe.events.vips import VipChecksUnavailable

RELEASE: Final = "1cb8859e"
"""Its `deny` and its metrics are the anchors."""
SERVICES: Final = 1000
FAILING: Final = 5000
LIMITED: Final = "deny 192.0.2.128/25\nclient_rate 50/s\nclient_connections 200"
REFUSING: Final = """table ip failing { chain input { type filter hook input priority -10;
ip daddr 198.19.0.0-198.19.19.255 meta l4proto tcp reject with tcp reset; }; }
"""
"""The first :data:`FAILING` real servers."""


def idle_share(program: str, seconds: float = 15) -> float:
    # Of so many checks, one is due every two seconds. Without servers each would take one out.
    with daemon(program, services(SERVICES), servers=True) as running:
        running.wait_until_ready()
        running.come_first()
        time.sleep(seconds / 2)
        return 100 * running.cost(lambda: time.sleep(seconds)) / seconds


def idle() -> None:
    show(Bound("S1", "no check due, % of a core", idle_share(OWN), idle_share(KEEPALIVED, 2), 3))


def start_under_checks() -> None:
    def seconds(every: float) -> float:
        text = services(SERVICES // 2, check="SSL_GET", every=every)
        with daemon(OWN, text, servers=True) as running:
            return running.wait_until_ready()

    show(Row("S2", "ready, 10,000 SSL_GET every 5 s", seconds(5), "no check due", seconds(NEVER),
             2, 1.2))  # fmt: skip


def check_vip() -> None:
    def cost(lines: str) -> float:
        with daemon(OWN, services(SERVICES, kind="DR", lines=lines)) as running:
            running.wait_until_ready()
            if running.events(VipChecksUnavailable.NAME):
                sys.exit(running.log.read_text()[-3000:])
            return running.cpu()

    show(Row("S3", "start with check_vip", cost("check_vip"), "without it", cost(""), 3, 1.5))


def deny() -> None:
    def cost(program: str) -> float:
        with daemon(program, services(SERVICES, 1, lines=LIMITED)) as running:
            running.wait_until_ready()
            running.query("/healthz")
            orders = ({"networks": [f"203.0.113.{2 * number}"]} for number in range(3))
            return median(running.cost(partial(running.query, "/v1/denials", it)) for it in orders)

    show(
        Row("S4", "deny, 1,000 services with limits", cost(OWN), RELEASE, cost(RELEASE), 0.1, 0.05)
    )


def questions() -> None:
    def costs(count: int) -> tuple[float, float]:
        with daemon(OWN, services(count)) as running:
            running.wait_until_ready()
            ready = partial(running.query, "/readyz")
            serving = partial(running.command, "status", "--is-serving", "198.18.0.1")
            # The least, because the drift watch works at other times
            return tuple(min(running.cost(ask) for _ in range(9)) for ask in (ready, serving))

    names = ("/readyz, ms", "status --is-serving, ms")
    for name, many, few in zip(names, costs(SERVICES), costs(1), strict=True):
        show(Row("S5", name, 1000 * many, "20 real servers", 1000 * few, 3, 1.5))


def metrics() -> None:
    def cost(program: str) -> float:
        with daemon(program, services(SERVICES)) as running:
            running.wait_until_ready()
            return min(running.cost(lambda: running.query("/metrics")) for _ in range(2))

    show(Row("S6", "/metrics", cost(OWN), RELEASE, cost(RELEASE), 0.333, 0.25))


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
    def delay(lines: str) -> float:
        with daemon(OWN, services(SERVICES, lines=lines, every=10), servers=True) as running:
            running.wait_until_ready()
            since = time.time()
            running.host.run(["nft", "-f", "-"], input_text=REFUSING)
            delays = _delays(running, "real_server_down", "DEL_DEST", since)
            time.sleep(2)  # until their clients are reset
            since = time.time()
            running.host.run(["nft", "delete table ip failing"])
            delays += _delays(running, "real_server_up", "NEW_DEST", since)
            most = quantiles(delays, n=100)[-1]
            print(f"     S7 median {median(delays):.3f} s, 99 % within {most:.3f} s")
            return max(delays)

    # The longest delay of one run varies by half.
    runs = [(delay("slow_start 20\non_server_down reset"), delay("")) for _ in range(3)]
    with_both, without = map(median, zip(*runs, strict=True))
    what = "verdict to kernel, longest of 10,000"
    show(Row("S7", what, with_both, "without both keywords", without, 2, 1.2))


ROWS: Final = (idle, start_under_checks, check_vip, deny, questions, metrics, verdicts)


def main(*names: str) -> None:
    """Print the rows; without names all."""
    for row in ROWS:
        if not names or row.__name__ in names:
            row()


if __name__ == "__main__":
    main(*sys.argv[1:])
