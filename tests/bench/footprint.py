"""Benchmark of what every user pays: start, reload and memory."""

import itertools
import tempfile
import time
from functools import partial
from pathlib import Path
from typing import Final

from bench.access_list import SERVICE, long_list_of_networks
from bench.measure import Row, middle_pair, show_confirmed, wait_until
from bench.whole_daemon import (
    KEEPALIVED,
    LIMIT,
    OWN,
    RELEASE,
    against_release,
    beside_release,
    costs,
    daemon,
    services,
)

INSTANCE: Final = (
    "vrrp_instance web {\nstate MASTER\ninterface eth0\nvirtual_router_id 1\npriority 255\n"
    "virtual_ipaddress {\n192.0.2.100/24\n}\n}\n"
)


def start() -> list[Row]:
    def cost(program: str) -> float:
        with daemon(program, services(1000)) as running:
            running.wait_until_ready()
            return running.cpu()

    return [Row("start with 20,000 real servers", cost(OWN), KEEPALIVED, cost(KEEPALIVED))]


def reload() -> list[Row]:
    texts = (services(1000, 2, first_weight=weight) for weight in itertools.count(11))
    with beside_release(services(1000, 2)) as both:

        def once() -> list[float]:
            time.sleep(2)  # or two reloads would share the process that stores events
            return costs(both, lambda running, text=next(texts): running.reload(text))  # noqa: B008

        own, before = middle_pair(5, once)
    with daemon(KEEPALIVED, services(1000, 2)) as running:
        running.wait_until_ready()
        theirs = running.cost(partial(running.reload, next(texts)))
    what = "reload of 1,000 virtual servers, one changed"
    return [against_release(what, (own, before), 1.15), Row(what, own, KEEPALIVED, theirs)]


def access_list() -> list[Row]:
    with tempfile.NamedTemporaryFile("w") as file:
        Path(file.name).write_text("\n".join(long_list_of_networks()))
        with beside_release(SERVICE % f"deny file {file.name}") as both:
            seconds = [running.cpu() for running in both]
    return [against_release("start with 100,000 denied networks", seconds, 1.15)]


def memory(what: str, text: str) -> list[Row]:
    def megabytes(program: str) -> float:
        with daemon(program, text, servers=True) as running:
            running.wait_until_ready()
            wait_until(lambda: "192.0.2.100" in running.host.run(["ip", "address"]).stdout, LIMIT)
            time.sleep(3)  # nothing of the start is left to do then
            return running.memory()

    own, before, theirs = map(megabytes, (OWN, RELEASE, KEEPALIVED))
    return [against_release(what, (own, before), 1.1), Row(what, own, KEEPALIVED, theirs)]


def main() -> None:
    """Print the rows."""
    pair = INSTANCE + services(2, 4, check="HTTP_GET", every=5)
    for measure in (
        start,
        reload,
        access_list,
        partial(memory, "memory with one VRRP instance, MB", INSTANCE),
        partial(memory, "memory with that and 8 real servers, MB", pair),
    ):
        show_confirmed(measure)


if __name__ == "__main__":
    main()
