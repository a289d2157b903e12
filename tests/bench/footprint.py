"""Benchmark of what users of no newer feature pay: start, reload and memory.

keepalived is far ahead in these, so the limits are ratios to an earlier release.
"""

import time
from functools import partial
from statistics import median
from typing import Final

from bench.measure import Row, show, wait_until
from bench.whole_daemon import KEEPALIVED, LIMIT, OWN, daemon, services

RELEASE: Final = "7f62ade6"
ROUNDS: Final = 3
INSTANCE: Final = (
    "vrrp_instance web {\nstate MASTER\ninterface eth0\nvirtual_router_id 1\npriority 255\n"
    "virtual_ipaddress {\n192.0.2.100/24\n}\n}\n"
)


def start(program: str) -> float:
    with daemon(program, services(1000)) as running:
        running.wait_until_ready()
        return running.cpu()


def reload(program: str) -> float:
    with daemon(program, services(1000, 2)) as running:
        running.wait_until_ready()
        texts = (services(1000, 2, first_weight=11 + turn) for turn in range(5))
        costs = []
        for text in texts:
            time.sleep(2)  # or two reloads would share the process that stores events
            costs.append(running.cost(partial(running.reload, text)))
        return median(costs)


def memory(text: str, program: str) -> float:
    with daemon(program, text, servers=True) as running:
        running.wait_until_ready()
        wait_until(lambda: "192.0.2.100" in running.host.run(["ip", "address"]).stdout, LIMIT)
        time.sleep(3)  # nothing of the start is left to do then
        return running.memory()


def main() -> None:
    """Print the rows."""
    pair = INSTANCE + services(2, 4, check="HTTP_GET", every=5)
    for what, measure, rounds in (
        ("start, 1,000 x 20 real servers", start, ROUNDS),
        ("reload, 1,000 x 2, one change", reload, ROUNDS),
        ("memory, only VRRP, PSS in MB", partial(memory, INSTANCE), 1),
        ("memory, a small pair, PSS in MB", partial(memory, pair), 1),
    ):
        found = [(measure(OWN), measure(RELEASE)) for _ in range(rounds)]
        own, before = map(min, zip(*found, strict=True))
        show(Row("F", what, own, RELEASE, before, 1.1, 1))
        theirs = measure(KEEPALIVED)
        print(f"{'':46}{own:8.3f}  {KEEPALIVED:22} {theirs:8.3f}  {own / theirs:5.3f}", flush=True)


if __name__ == "__main__":
    main()
