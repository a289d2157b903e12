"""Benchmark of the defaults that protect clients: what they cost the director, with NAT and DR.

It runs like :mod:`bench.throughput`, but with the daemon, which decides what the kernel needs. The
director's share is what a request costs more than with a cable in the director's place.

    PYTHONPATH=tests python -m bench.defaults
"""

import contextlib
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

from bench import throughput
from bench.fast_path import join_networks
from bench.measure import HEADING, Row, show
from bench.throughput import CLIENTS, PRECISE_SECONDS, SECONDS, SERVER_PORT, Cost
from support.networks.flat_network import flat_network, real_servers, server_address
from support.paths import TESTS

from lvskeeper.lab.daemon import Daemon
from lvskeeper.lab.netns import set_sysctls
from lvskeeper.lab.servers import nginx_server
from lvskeeper.lab.topology import BACK, VIPS4, Laboratory
from lvskeeper.lab.vm.kernels import inside_vm
from lvskeeper.lab.vm.machine import Machine
from lvskeeper.lab.vm.runner import run_where_ipvs_is

SWITCHED_OFF = "redispatch no\non_server_down keep\ncheck_vip no\n"
KEPT_GOAL = 1.15
SERVERS = server_address(1, 0), server_address(1, 1)
"""`redispatch` needs two. One nginx has both, as a second process would cost more switches."""


def text(method: str, more: str) -> str:
    check = "HTTP_GET {\nurl {\npath /\n}\nconnect_timeout 3\n}\n"
    servers = "".join(f"real_server {at} {SERVER_PORT} {{\n{check}}}\n" for at in SERVERS)
    return (
        f"virtual_server {VIPS4[0]} {SERVER_PORT} {{\ndelay_loop 6\nlb_algo rr\n"
        f"lb_kind {method}\nprotocol TCP\n{more}{servers}}}\n"
    )


@contextlib.contextmanager
def network() -> Iterator[tuple[Laboratory, Path]]:
    """Yield a new network: the entries and the sysctls of an earlier daemon would cost time."""
    with tempfile.TemporaryDirectory() as name, flat_network(1) as lab:
        nginx_server(real_servers(lab)[0], "rs1", SERVER_PORT, Path(name, "nginx"))
        yield lab, Path(name)


def cost(lab: Laboratory, address: str) -> Cost:
    url = f"http://{address}:{SERVER_PORT}/"
    kept = throughput.load(lab, url, PRECISE_SECONDS, kept=True)
    return Cost(throughput.load(lab, url, SECONDS, kept=False), kept)


def with_daemon(method: str, more: str) -> Cost:
    with (
        network() as (lab, folder),
        Daemon(lab.director, folder / "director.conf", folder / "run") as daemon,
    ):
        daemon.file.write_text(text(method, more))
        daemon.start(wait=False)
        daemon.wait_for("daemon_ready", timeout=throughput.WAIT_TIMEOUT)
        # A whole round of checks: until then, a server may wait for its first one.
        lab.client.run(["sleep", "10"], timeout=throughput.WAIT_TIMEOUT)
        return cost(lab, VIPS4[0])


def with_cable(method: str) -> Cost:
    """Let the packets take the ways of *method*: with DR, only the requests pass the cable."""
    with network() as (lab, _):
        (server,) = real_servers(lab)
        join_networks(lab)
        # Else its device in the client's network would answer for the other one.
        set_sysctls(server.name, {"ipv4/conf/all/arp_ignore": "1"})
        address = VIPS4[0] if method == "DR" else SERVERS[0]
        lab.client.ip(f"route replace {address} via {SERVERS[0]} dev eth0 onlink")
        server.ip(f"route replace {CLIENTS} dev {BACK} table 100")
        return cost(lab, address)


def main() -> None:
    """Print the rows for each method."""
    print("the director's share of a request, in 1,000 instructions: an unchanged file")
    for method in ("NAT", "DR"):
        cable = with_cable(method)
        own, plain = (with_daemon(method, more) for more in ("", SWITCHED_OFF))
        for what, spent, anchor, base, goal in (
            ("kept", own.kept, plain.kept, cable.kept, KEPT_GOAL),
            ("new", own.fresh, plain.fresh, cable.fresh, None),
        ):
            shares = 1e3 * (spent - base), "switched off", 1e3 * (anchor - base)
            show(Row(f"{what}: the defaults, {method}", *shares, goal=goal))


if __name__ == "__main__":
    if not inside_vm():
        command = ["env", f"PYTHONPATH={TESTS}", sys.executable, "-m", "bench.defaults"]
        sys.exit(run_where_ipvs_is(command, Machine(cpus=1, icount=True, timeout=3600)))
    print(HEADING)
    main()
