"""Benchmark of ``redispatch``: what new connections notice when a server dies, and what it costs.

It runs on IPVS in a VM whose clock counts instructions, beside keepalived and HAProxy. One of three
servers fails just after its check. Then 40 connections a second come for 15 s; they never try
again, and give up after 20 s.
"""

import asyncio
import contextlib
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

from bench import throughput
from bench.fast_path import lay_cable
from bench.measure import MISSED, Bound, Row, cpu_of_tree, show
from support.keepalived.program import pid_files
from support.networks.flat_network import LIPS, real_servers
from support.paths import TESTS
from support.traffic.dying_servers import Service, Visits, network_of, run_with_servers
from support.traffic.redispatch_scenarios import MAX_WAIT, START_TIMEOUT, farm, serving_farm
from tools import root_image

from lvskeeper.lab.daemon import Daemon
from lvskeeper.lab.servers import nginx_server
from lvskeeper.lab.topology import VIPS4, Laboratory, Plan, real_server
from lvskeeper.lab.vm.kernels import inside_vm
from lvskeeper.lab.vm.machine import Machine
from lvskeeper.lab.vm.runner import run_where_ipvs_is

RATE, SECONDS = 40, 15
CASES = [(scheduler, how) for scheduler in ("rr", "wlc") for how in ("refuses", "silent")]
PROGRAMS = (
    ("keepalived", "NAT"), ("HAProxy", "NAT"), ("HAProxy, tuned", "NAT"),
    ("lvskeeper", "NAT"), ("lvskeeper", "FNAT"),
)  # fmt: skip
MAX_SHARE = 1.13
"""The director's share of a new FULLNAT connection, in relation to that without the keyword."""
IDLE_SECONDS = 30


def haproxy_text(service: Service, *, tuned: bool) -> str:
    balance = "leastconn" if "wlc" in service.lines else "roundrobin"
    observe = " observe layer4 error-limit 1 on-error mark-down" * tuned
    return (
        f"listen s{service.port}\n bind {service.vip}:{service.port}\n mode tcp\n"
        f" balance {balance}\n retries 3\n option redispatch{' 1' * tuned}\n"
        f" timeout connect {1 if tuned else 3}s\n timeout client 60s\n timeout server 60s\n"
        " timeout check 3s\n option httpchk GET /check\n"
        f" default-server check inter 6s fastinter 1s fall 2 rise 1{observe}\n"
    ) + "".join(f" server s{at} {at}:{service.port}\n" for at in service.addresses)


@contextlib.contextmanager
def balancer(
    lab: Laboratory, who: str, services: list[Service], folder: Path, for_haproxy: Callable
) -> Iterator[None]:
    file = folder / "director.conf"
    if who == "lvskeeper":
        file.write_text(LIPS + "".join(service.text() for service in services))
        with Daemon(lab.director, file, folder / "run") as daemon:
            daemon.start(wait=False)
            yield
        return
    if who == "keepalived":
        file.write_text("".join(service.text(more="") for service in services))
        command = ["keepalived", "-n", "-C", "--no-syslog", "-f", str(file), *pid_files(folder)]
    else:
        file.write_text("global\n maxconn 2000\n" + "".join(map(for_haproxy, services)))
        command = ["haproxy", "-db", "-f", str(file)]
    lab.director.popen(command, stderr=subprocess.DEVNULL)
    yield


def failures(who: str, method: str) -> list[Visits]:
    """Return the visits in each of the cases."""
    services = [Service(method, f"lb_algo {scheduler}") for scheduler, _ in CASES]

    async def case(service: Service, how: str) -> Visits:
        while service.servers[0].checks < 3:  # noqa: ASYNC110 - the server has no event for that
            await asyncio.sleep(0.05)
        return await service.visits_after_failure(how, seconds=SECONDS, rate=RATE)

    async def all_cases() -> list[Visits]:
        for_haproxy = partial(haproxy_text, tuned="tuned" in who)
        with balancer(lab, who, services, Path(folder), for_haproxy):
            hows = (how for _, how in CASES)
            return await asyncio.gather(*map(case, services, hows, strict=True))

    with tempfile.TemporaryDirectory() as folder, network_of(services) as lab:
        return run_with_servers(lab.client, real_servers(lab), services, all_cases)


def show_failures() -> None:
    print("a real server dies: failed / delayed connections, longest successful wait")
    print(f"     {'':22}" + "".join(f"{', '.join(case):>20}" for case in CASES))
    own = Visits()
    for who, method in PROGRAMS:
        cells = []
        for visits in failures(who, method):
            good = Visits(visit for visit in visits if not visit.error)
            cells.append(f"{len(visits) - len(good)} / {good.waited()}, {good.longest:.2f} s")
            own += visits if who == "lvskeeper" else ()
        name = who if "HAProxy" in who else f"{who}, {method}"
        print(f"     {name:22}" + "".join(f"{cell:>20}" for cell in cells), flush=True)
    show(Bound("redispatch: failed connections", sum(own.errors.values()), 0, 0, "HAProxy"))
    show(Bound("redispatch: longest wait", own.longest, 1, MAX_WAIT, "a repeated SYN"))


def request_cost(lab: Laboratory, url: str) -> float:
    lab.client.run(["wrk", "-t1", "-c1", "-d2s", url])  # until all neighbours are known
    return throughput.load(lab, url, 2 * throughput.PRECISE_SECONDS, kept=False)


def connection_cost(lab: Laboratory, folder: Path, keyword: str) -> float:
    """Return the CPU time of a request on a new connection, with the daemon running."""
    real = f"real_server {real_server(1)[0]} {throughput.SERVER_PORT} {{\nTCP_CHECK {{\n}}\n}}\n"
    file = folder / "cost.conf"
    file.write_text(
        f"{LIPS}virtual_server {VIPS4[0]} 80 {{\nprotocol TCP\nlb_algo wrr\nlb_kind FNAT\n"
        f"laddr_group_name lips\n{keyword}\n{real}"
        f"real_server {real_server(1)[0]} 9 {{\nweight 0\n}}\n}}\n"
    )
    with Daemon(lab.director, file, folder / "run") as daemon:
        daemon.start()
        cost = request_cost(lab, f"http://{VIPS4[0]}/")
        daemon.stop()
    return cost


def show_cost() -> None:
    costs = {}
    for keyword in ("", "redispatch"):
        # A new network each time, because the entries of earlier connections cost time.
        with tempfile.TemporaryDirectory() as name, Laboratory(Plan(servers=1, lips=False)) as lab:
            nginx_server(lab.servers[0], "rs1", throughput.SERVER_PORT, Path(name, "nginx"))
            throughput.route_clients(lab)
            cost = connection_cost(lab, Path(name), keyword)
            lay_cable(lab)
            url = f"http://{real_server(1)[0]}:{throughput.SERVER_PORT}/"
            costs[keyword] = cost - request_cost(lab, url)
    what = "redispatch: the director's share, FULLNAT"
    show(Row(what, costs["redispatch"], "without it", costs[""], MAX_SHARE, MAX_SHARE))


def idle_cost(servers: int, keyword: str) -> float:
    """Return the CPU seconds of a daemon without clients and checks, whose *servers* answer."""
    with (
        tempfile.TemporaryDirectory() as name,
        network_of([]) as lab,
        serving_farm(lab),
        Daemon(lab.director, Path(name, "farm.conf"), Path(name, "run")) as daemon,
    ):
        daemon.file.write_text(LIPS + farm(servers, keyword))
        daemon.start(wait=False)
        daemon.wait_for("daemon_ready", timeout=START_TIMEOUT)
        time.sleep(IDLE_SECONDS)
        before = sum(cpu_of_tree(daemon.pids[0]).values())
        time.sleep(IDLE_SECONDS)
        return sum(cpu_of_tree(daemon.pids[0]).values()) - before


def show_growth() -> None:
    for servers in (20, 20_000):
        plain, cost = (idle_cost(servers, keyword) for keyword in ("", "redispatch"))
        print(
            f"     idle, {servers:,} servers: {plain:.3f} s, with redispatch {cost:.3f} s",
            flush=True,
        )


def main() -> int:
    """Run it in a VM, or here if this is one; return 1 if a figure misses its limit."""
    if not inside_vm():
        with tempfile.TemporaryDirectory() as folder:
            root_image.write(image := Path(folder, "root.img"))
            command = ["env", f"PYTHONPATH={TESTS}", sys.executable, "-m", "bench.redispatch"]
            return run_where_ipvs_is(command, Machine(root_image=image, timeout=3600))
    show_cost()
    show_failures()
    show_growth()
    return int(bool(MISSED))


if __name__ == "__main__":
    sys.exit(main())
