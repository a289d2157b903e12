"""Benchmark of ``fast_path``: what a request costs, against plain routing and against FULLNAT.

It runs like :mod:`bench.throughput`. The director's share is what a request costs more than with a
cable in the director's place. There is one real server, as behind the router: a second process
would cost more switches between processes.
"""

import contextlib
import tempfile
from collections.abc import Iterator
from pathlib import Path

from bench import throughput
from bench.measure import Row, show
from bench.throughput import CLIENTS, PORT, PRECISE_SECONDS, SERVER_PORT, Cost, Mode

from lvskeeper.kernel.bpf.fast_path import FastPathPrograms, devices_with_addresses
from lvskeeper.kernel.system.sysctls import ensure, required_for_missed_packets
from lvskeeper.lab.netns import Namespace, inside
from lvskeeper.lab.servers import nginx_server
from lvskeeper.lab.toa import toa_place
from lvskeeper.lab.topology import BACK, FRONT, VIPS4, Laboratory, Plan, real_server

KEPT_LIMIT, FRESH_LIMIT = 1.03, 1.05
CABLE, ROUTER, FULLNAT, FAST = "a cable", "a router", "FULLNAT", "FULLNAT, fast_path"


def switch_on() -> None:
    """Do what the daemon does for the keyword, in this network namespace."""
    ensure(required_for_missed_packets(900), set_allowed=True)
    ((key, entry),) = throughput.table(1, servers=1).items()
    with contextlib.closing(FastPathPrograms()) as programs:
        programs.fill([key], {(key, one): at for at, one in enumerate(entry.destinations)})
        programs.attach_to(devices_with_addresses())
        programs.permit(throughput.WAIT_TIMEOUT)


def join_networks(lab: Laboratory) -> None:
    """Put a cable in the place of the director."""
    Namespace(f"{lab.prefix}-switch").ip(
        "link add near type veth peer name far",
        f"link set near master {FRONT} up",
        f"link set far master {BACK} up",
    )
    lab.cut(1)


def lay_cable(lab: Laboratory) -> None:
    """Join both networks of the director, and let the client and the servers use that way."""
    join_networks(lab)
    lab.client.ip("route replace 10.1.0.0/16 via 10.0.0.254 dev eth0 onlink")
    lab.router.ip(f"route replace {CLIENTS} dev {BACK}")


def measure() -> Iterator[tuple[str, Cost]]:
    """Yield each way's name and cost."""

    def cost(address: str, port: int) -> Cost:
        url = f"http://{address}:{port}/"
        return Cost(*(throughput.load(lab, url, PRECISE_SECONDS, kept=it) for it in (False, True)))

    with (
        tempfile.TemporaryDirectory() as name,
        toa_place(Path(name)) as place,
        Laboratory(Plan(servers=1)) as lab,
    ):
        nginx_server(lab.servers[0], "rs1", SERVER_PORT, Path(name, "nginx"))
        throughput.route_clients(lab)
        throughput.program(lab, Mode(ROUTER, services=0, conntrack=False), place)
        yield ROUTER, cost(real_server(1)[0], SERVER_PORT)
        throughput.program(lab, throughput.lvskeeper_mode(1), place)
        yield FULLNAT, cost(VIPS4[0], PORT)
        throughput.program(lab, throughput.lvskeeper_mode(1), place)
        inside(lab.director.name, switch_on)
        yield FAST, cost(VIPS4[0], PORT)
        lay_cable(lab)
        yield CABLE, cost(real_server(1)[0], SERVER_PORT)


def main() -> None:
    """Print the rows, and the director's share."""
    costs = dict(measure())
    fast, cable = costs[FAST], costs.pop(CABLE)
    show(Row(f"kept: {FAST}", fast.kept, ROUTER, costs[ROUTER].kept, KEPT_LIMIT, KEPT_LIMIT))
    fresh = costs[FULLNAT].fresh
    show(Row(f"new: {FAST}", fast.fresh, FULLNAT, fresh, FRESH_LIMIT, FRESH_LIMIT))
    print("in 1,000 instructions a request: new connection, kept one; the director alone")
    for name, cost in costs.items():
        figures = (cost.fresh, cost.kept, cost.fresh - cable.fresh, cost.kept - cable.kept)
        print(f"          {name:36}", *(f"{1e3 * one:6.1f}" for one in figures), flush=True)


if __name__ == "__main__":
    main()
