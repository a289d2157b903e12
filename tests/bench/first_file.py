"""Benchmark of the README's first configuration: what clients notice of the usual incidents.

It runs on IPVS in a VM whose clock counts instructions, with nginx, beside keepalived with the same
checks and HAProxy's TCP mode. Clients never try again, and give up after 10 s.
"""

import asyncio
import sys
import tempfile
import time
from functools import partial
from pathlib import Path

from bench.measure import MISSED, Bound, show
from bench.redispatch import balancer
from bench.web_farm import WebService
from support.paths import TESTS
from support.traffic.dying_servers import network_of
from tools import root_image

from lvskeeper.lab.netns import inside
from lvskeeper.lab.vm.kernels import inside_vm
from lvskeeper.lab.vm.machine import Machine
from lvskeeper.lab.vm.runner import run_where_ipvs_is

PROGRAMS = {"keepalived": "NAT", "HAProxy": "NAT", "lvskeeper": "FNAT"}
SECONDS, RATE, KEEPERS = 30, 4, 30
PAUSES = (1, 2, 3, 5)
RESTART_RATE = 10
CAPACITY, OVERLOAD = 10, 1.1
OVERLOAD_SECONDS = 120
"""The queues pass the timeout of the checks after about one minute."""


def haproxy_text(service: WebService) -> str:
    """Return HAProxy's TCP mode at its best: it checks as often, and moves and resets clients."""
    return (
        f"listen s{service.port}\n bind {service.vip}:{service.port}\n mode tcp\n"
        " balance leastconn\n retries 3\n option redispatch 1\n timeout connect 1s\n"
        " timeout client 60s\n timeout server 60s\n timeout check 2s\n option httpchk GET /\n"
        " default-server check inter 2s fastinter 500ms fall 2 rise 1"
        " on-marked-down shutdown-sessions\n"
    ) + "".join(f" server s{at} {at}:{service.port}\n" for at in service.used)


def failed(visits: list) -> int:
    return sum(bool(visit.error) for visit in visits)


async def breaks(service: WebService, how: str) -> tuple[int, int]:
    """Return the failed new connections, and the failed requests on kept ones."""
    lead = 5  # for the kept connections to open, and for the next check
    end = time.monotonic() + lead + SECONDS
    keepers = [service.keep_connection(number / KEEPERS, end) for number in range(KEEPERS)]
    keeping = asyncio.gather(*keepers)
    await asyncio.sleep(lead / 2)
    await service.servers[0].next_check()
    getattr(service.servers[0], how)()
    return failed(await service.visits(SECONDS, RATE)), sum(await keeping)


async def restarts(service: WebService) -> tuple[int, int]:
    """Return the failed connections, and all."""
    visits = []
    for pause in PAUSES:
        visits += await service.visits_in_restarts(pause, RESTART_RATE)
    return failed(visits), len(visits)


async def overload(service: WebService) -> tuple[int, int]:
    visits = await service.visits(OVERLOAD_SECONDS, OVERLOAD * CAPACITY * service.count)
    return failed(visits), len(visits)


CASES = {
    "answers 500": (partial(breaks, how="answer_500"), {}),
    "hangs": (partial(breaks, how="hang"), {}),
    "2 restart": (restarts, {}),
    "3 restart": (restarts, {"count": 3}),
    "overload": (overload, {"capacity": CAPACITY}),
}


def measure(who: str, **settings: str) -> dict[str, tuple[int, int]]:
    services = [WebService(PROGRAMS[who], **own, **settings) for _, own in CASES.values()]

    async def case(service: WebService, play) -> tuple[int, int]:
        for server in 2 * service.servers:  # until the checks have found their rhythm
            await server.next_check()
        return await play(service)

    async def all_cases() -> list[tuple[int, int]]:
        for service in services:
            await service.start(lab, Path(folder))
        with balancer(lab, who, services, Path(folder), haproxy_text):
            return await asyncio.gather(
                *map(case, services, (play for play, _ in CASES.values()), strict=True)
            )

    with tempfile.TemporaryDirectory() as folder, network_of(services) as lab:
        results = inside(lab.client.name, lambda: asyncio.run(all_cases()))
    print(f"     {who:12}" + "".join(f"{a:>8} / {b:<4}" for a, b in results), flush=True)
    return dict(zip(CASES, results, strict=True))


def compare() -> None:
    print("the first configuration: failed new connections / failed requests on kept ones, or all")
    print(f"     {'':12}" + "".join(f"{name:>15}" for name in CASES))
    found = {who: measure(who) for who in PROGRAMS}
    own, theirs = found["lvskeeper"], found["HAProxy"]
    for name in ("answers 500", "hangs"):
        usual = sum(theirs[name])
        show(Bound(f"first file, {name}: failures", sum(own[name]), usual, usual, "HAProxy"))
    for name in ("2 restart", "3 restart"):
        show(Bound(f"first file, {name}: failures", own[name][0], theirs[name][0], 0, "HAProxy"))
    limit = theirs["overload"][0]
    show(Bound("first file, overload: failures", own["overload"][0], limit, limit, "HAProxy"))


def main() -> int:
    """Run it in a VM, or here if this is one; return 1 if a figure misses its limit."""
    if not inside_vm():
        with tempfile.TemporaryDirectory() as folder:
            root_image.write(image := Path(folder, "root.img"))
            command = ["env", f"PYTHONPATH={TESTS}", sys.executable, "-m", "bench.first_file"]
            return run_where_ipvs_is(command, Machine(root_image=image, timeout=3600))
    compare()
    return int(bool(MISSED))


if __name__ == "__main__":
    sys.exit(main())
