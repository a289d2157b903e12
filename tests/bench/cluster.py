"""Benchmark of a cluster: how long requests fail after a failure, and which connections survive.

It runs on this host: FRR, BFD, addresses and FULLNAT's ruleset are real, and an nftables rule
translates the destination in the place of IPVS. ``python -m bench.cluster [PART ...]``, with
``tests`` as PYTHONPATH, as root.
"""

import os
import resource
import selectors
import socket
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from support.pair.cluster_host import stand_in
from support.paths import TESTS

from lvskeeper.lab.cluster import CONF, VIP, Cluster, Timers
from lvskeeper.lab.netns import inside
from lvskeeper.lab.topology import BACK, FRONT

RATE: Final = 100.0
"""Requests per second, each on a new connection."""
WAIT_TIMEOUT: Final = 0.5
"""Seconds after which a request without an answer has failed."""
WATCHED: Final = 2.0
"""Seconds of requests after the routes have changed."""
CONNECTIONS: Final = 2000
NODES: Final = 4
ANSWER_TIME: Final = 4.0
"""Seconds that all connections together have for their answers."""
STATE_SYNC: Final = (CONF / "state-sync.conf").read_text()
REQUEST: Final = b"GET / HTTP/1.1\r\nHost: laboratory\r\n\r\n"


@contextmanager
def running(directors: int, timers: Timers, extra: str = "") -> Iterator[Cluster]:
    """Yield a cluster whose directors all announce the address."""
    os.environ["PYTHONPATH"] = str(TESTS)
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        cluster = Cluster(
            folder, directors=directors, timers=timers, wrap=stand_in(folder, lambda: cluster)
        )
        with cluster:
            for number in cluster.numbers:
                cluster.route(number)
            cluster.start(*cluster.numbers, change=lambda text: text + extra)
            cluster.wait_for(*cluster.numbers)
            yield cluster


def outages(name: str, timers: Timers, extra: str = "") -> None:
    """Print the time from each kind of failure to the last request that failed."""
    with running(2, timers, extra) as cluster:
        lab = cluster.lab
        events: tuple[tuple[str, Callable[[], object], Callable[[], object]], ...] = (
            ("clean stop", lambda: cluster.stop(1), lambda: cluster.start(1)),
            ("no real server left", lambda: lab.cut(1, BACK), lambda: lab.mend(1)),
            ("link to the router", lambda: lab.cut(1, FRONT, seen=False), lambda: lab.mend(1)),
            ("death", lambda: lab.cut(1, seen=False), lambda: lab.mend(1)),
        )
        for title, happen, repair in events:
            with cluster.traffic(RATE, WAIT_TIMEOUT) as traffic:
                traffic.wait_for(lambda seen: seen.sent >= RATE)
                if timers.bfd:
                    cluster.wait_for_bfd()
                mark = traffic.mark()
                happen()
                cluster.wait_for(2)
                time.sleep(WATCHED)
                traffic.stop()
                failures = [one.started - mark for one in traffic.failures if one.ended >= mark]
                sent = traffic.since(mark).sent
            last = max(failures, default=0.0)
            print(f"{name:12} {title:22} {last:6.2f} s {len(failures):5} of {sent}", flush=True)
            repair()
            cluster.wait_for(1, 2)


def answered(connections: list[socket.socket]) -> list[socket.socket]:
    """Send a request on each connection; return those that get an answer."""
    alive = []
    with selectors.DefaultSelector() as selector:
        for connection in connections:
            try:
                connection.sendall(REQUEST)
                selector.register(connection, selectors.EVENT_READ)
            except OSError:
                continue
        deadline = time.monotonic() + ANSWER_TIME
        while selector.get_map() and time.monotonic() < deadline:
            for key, _ in selector.select(deadline - time.monotonic()):
                found = key.fileobj
                assert isinstance(found, socket.socket)
                selector.unregister(found)
                try:
                    if found.recv(65536):
                        alive.append(found)
                except OSError:
                    continue
    return alive


def survivors(name: str, nodes: int, extra: str = "") -> None:
    """Print how many connections survive while half of the *nodes* leave and return."""
    with running(nodes, Timers(), extra) as cluster:
        leaving, staying = cluster.numbers[: nodes // 2], cluster.numbers[nodes // 2 :]
        connections = inside(
            cluster.lab.client.name,
            lambda: [socket.create_connection((VIP, 80), 5) for _ in range(CONNECTIONS)],
        )
        found = [len(connections := answered(connections))]
        for options, serving in ((["--limit", "0"], staying), (["--cancel"], cluster.numbers)):
            for number in leaving:
                run_dir = str(cluster.daemons[number].run_dir)
                command = [sys.executable, "-m", "lvskeeper", "handover", "--run-dir", run_dir]
                cluster.lab.directors[number - 1].run([*command, *options], check=False)
            cluster.wait_for(*serving)
            found.append(len(connections := answered(connections)))
        for connection in connections:
            connection.close()
        print(
            f"{name}, {len(leaving)} of {nodes} nodes leave: {found[0]} connections, "
            f"{found[1]} survive, {found[2]} after the return",
            flush=True,
        )


PARTS: Final[dict[str, Callable[[], None]]] = {
    "bfd": lambda: outages("with BFD", Timers((100, 3), 3)),
    "no-bfd": lambda: outages("without BFD", Timers(None, 3)),
    "state-sync": lambda: outages("state_sync", Timers((100, 3), 3), STATE_SYNC),
    "survivors": lambda: survivors("FULLNAT", NODES),
    "survivors-state-sync": lambda: survivors("FULLNAT with state_sync", NODES, STATE_SYNC),
}


def main(parts: list[str] | None = None) -> None:
    """Run the *parts*, or all of them."""
    limit = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
    for part in parts or PARTS:
        PARTS[part]()


if __name__ == "__main__":
    main(sys.argv[1:])
