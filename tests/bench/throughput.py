"""Benchmark of the data path: what a request through the director costs, against plain IPVS NAT.

It runs where ip_vs is, in a VM that counts instructions as time, so that a second of CPU is 10**9
instructions whatever else the machine does. One CPU does all of it: the client (wrk), the network,
the director and the real servers (nginx), and so a ratio is nearer to 1 than the director's own.
The lines below the rows show what the director's own work costs, beyond the work of a router.
"""

import re
import socket
import sys
import tempfile
import time
from collections.abc import Iterator
from dataclasses import astuple, dataclass
from ipaddress import ip_network
from pathlib import Path
from random import Random
from typing import final

from bench.measure import Row, show

from lvskeeper.core.access.policy import Gate, Policy
from lvskeeper.core.access.rules import Present, Table
from lvskeeper.core.access.spec import Access, Networks, Rate
from lvskeeper.core.fullnat.pools import Pool
from lvskeeper.core.fullnat.ruleset import Ruleset, Source, render
from lvskeeper.core.fullnat.synproxy import Cookies, SynProxy
from lvskeeper.core.fullnat.timeouts import TIME_WAIT, OwnTimeouts
from lvskeeper.core.fullnat.toa import USUAL, ToaTables
from lvskeeper.core.health.spec import ForwardingPath
from lvskeeper.core.ipvs.diff import diff
from lvskeeper.core.ipvs.types import (
    Destination,
    DestKey,
    Entry,
    Family,
    Forward,
    Protocol,
    Service,
    ServiceKey,
)
from lvskeeper.kernel.bpf import proxy_protocol, vip_check
from lvskeeper.kernel.bpf.device_programs import attached_devices, detach
from lvskeeper.kernel.bpf.objects import PROXY_PROTOCOL, VIP_CHECK
from lvskeeper.kernel.bpf.toa import DirectorPrograms
from lvskeeper.kernel.bpf.toa_server import disable, enable
from lvskeeper.kernel.ipvs.client import IpvsClient
from lvskeeper.lab.netns import Namespace, inside, set_sysctls
from lvskeeper.lab.servers import nginx_server
from lvskeeper.lab.toa import Place, toa_place
from lvskeeper.lab.topology import BACK, VIPS4, Laboratory, Plan, local_addresses, real_server
from lvskeeper.units import parse_address

SERVERS = 2
PORT, SERVER_PORT = 80, 8080
MANY = 1_000
SECONDS = 1
"""Of the guest, for one measurement: the least that wrk takes, and some thousand requests."""
PRECISE_SECONDS = 3
"""For rows with an goal of a few per cent: single seconds differ by half a per cent."""
WAIT_TIMEOUT = 36_000
"""Seconds of the guest for a program: its clock leaps ahead whenever it waits for a disk."""
CONNECTIONS = 8
MSS = 1460
GOAL, MAX_RATIO = 1.11, 1.2
"""The goal is that of the original FULLNAT: at most a tenth fewer connections than with NAT."""
SYNPROXY_AIM, SYNPROXY_FLOOR = 1.33, 1.5
TOA_AIM, TOA_FLOOR = 1.2, 1.3
"""It also passes the client's address on, and removes forged options."""
SYNPROXY, TOA = "SYNPROXY", "TOA"
VIP_CHECKS = "router, check_vip"
VIP_CHECKS_AIM = 1.02
RATED, RATED_AIM = "syn_proxy above, no flood", 1.02
PROXIED, PROXIED_AIMS = "proxy_protocol", (1.15, 1.02)
"""For new and for kept connections."""
LISTED, LISTED_AIM = "deny, 100,000 networks", 1.03
LIMITED = "client_rate, client_connections"
PROXY_PORT = 8180
CLIENTS = "192.0.2.0/24"
FIREWALL = """
table inet bench {
  chain keep {
    type filter hook forward priority 0; policy accept;
    ct state invalid counter
  }
}
"""
"""What any firewall with connection tracking brings along."""
NAT_HOOK = """table inet hooks {
    chain keep { type nat hook postrouting priority 110; ct state invalid counter; }
}
"""
"""Connection tracking and a nat chain without a rule that translates."""


@final
@dataclass(frozen=True, slots=True)
class Mode:
    """A way through the director."""

    name: str
    services: int = 1
    """Virtual services in the table; 0: the director is a router."""
    conntrack: bool = True
    """``net.ipv4.vs.conntrack``."""
    nft: str = ""
    toa: bool = False
    """The real servers see the client: eBPF programs on the director, and on them."""
    vip_checks: bool = False
    """The programs of ``check_vip`` are at the device to the real servers."""
    headers: bool = False
    """The real servers get PROXY headers."""

    @property
    def port(self) -> int:
        """The port of the real servers."""
        return PROXY_PORT if self.headers else SERVER_PORT


@final
@dataclass(frozen=True, slots=True)
class Cost:
    """CPU seconds of a thousand requests."""

    fresh: float
    """With a connection for each."""
    kept: float
    """On connections that are kept."""


def service(number: int) -> ServiceKey:
    """Return the key of a service; the client asks the first service."""
    return ServiceKey(Family.INET, Protocol.TCP, parse_address(VIPS4[0]), PORT + number)


def table(
    services: int, port: int = SERVER_PORT, servers: int = SERVERS
) -> dict[ServiceKey, Entry]:
    """Return the IPVS table: every service has the same real servers."""
    keys = [DestKey(parse_address(real_server(n + 1)[0]), port) for n in range(servers)]
    held = {key: Destination(key, Forward.NAT, 1) for key in keys}
    return {key: Entry(Service(key, "rr"), held) for key in map(service, range(services))}


def fullnat(
    services: int,
    *,
    syn_proxy: bool = False,
    toa: bool = False,
    above: int = 0,
    shared: bool = False,
) -> str:
    """Return our tables for the services, with the laboratory's pool."""
    pool = Pool.of("lips", (parse_address(lip) for lip in local_addresses()[0]))
    keys = [service(number) for number in range(services)]
    cookies = Cookies(dict.fromkeys(keys, SynProxy(MSS, above=above)) if syn_proxy or above else {})
    sources = dict.fromkeys(keys, Source(pool.name))
    timeouts = OwnTimeouts(frozenset(keys), {"time_wait": TIME_WAIT}, {"replied": 300})
    ruleset = Ruleset((pool,), sources, cookies, strips_toa=toa, shares_ports=shared)
    return render(ruleset) + timeouts.text()


def access(rules: Access) -> str:
    """Return the table with *rules* for a FULLNAT service; the list is named ``long``."""
    gate = Gate("bench", (service(0),), rules, tracked=True)
    return Table(Policy((gate,), lists={"long": long_list()})).transaction(Present())


def long_list(count: int = 100_000) -> Networks:
    """Return networks outside the laboratory, with each prefix length from 8 to 32."""
    chance = Random(1)
    lengths = [*range(8, 33), *(chance.randint(20, 32) for _ in range(2 * count))]
    found: dict[tuple[bytes, int], None] = {}
    while len(found) < count:
        length = lengths.pop(0 if len(found) < 25 else -1)
        number = chance.randrange(11 << 24, 127 << 24) >> 32 - length << 32 - length
        found[number.to_bytes(4), length] = None
    return Networks.of(found)


def lvskeeper_mode(services: int, *, syn_proxy: bool = False, toa: bool = False) -> Mode:
    """Return the mode of our rulesets, the guard's among them."""
    name = f"FULLNAT, {SYNPROXY}" if syn_proxy else f"FULLNAT, {TOA}" if toa else "FULLNAT"
    if services > 1:
        name += f", {services:,} of them"
    rules = fullnat(services, syn_proxy=syn_proxy, toa=toa)
    return Mode(name, services, nft=NAT_HOOK + rules, toa=toa)


def modes() -> list[Mode]:
    """Return what is compared: what the rows need comes first, then what separates the parts."""
    limits = Access(connections=1000, rate=Rate(1_000_000, "second"))
    return [
        Mode("router", services=0, conntrack=False),
        Mode(VIP_CHECKS, services=0, conntrack=False, vip_checks=True),
        Mode("NAT", conntrack=False),
        lvskeeper_mode(1),
        lvskeeper_mode(1, toa=True),
        lvskeeper_mode(1, syn_proxy=True),
        Mode(RATED, nft=NAT_HOOK + fullnat(1, above=1_000_000)),
        Mode(PROXIED, nft=NAT_HOOK + fullnat(1), headers=True),
        Mode(LISTED, nft=NAT_HOOK + fullnat(1) + access(Access(deny=("long",)))),
        Mode(LIMITED, nft=NAT_HOOK + fullnat(1) + access(limits)),
        Mode("FULLNAT, shared ports", nft=NAT_HOOK + fullnat(1, shared=True)),
        Mode("NAT, conntrack", nft=FIREWALL),
        Mode("NAT, conntrack, nat hook", nft=NAT_HOOK),
        lvskeeper_mode(MANY),
        lvskeeper_mode(MANY, syn_proxy=True),
    ]


def carry(director: Namespace, services: int) -> None:
    """Let the director send the clients' addresses for the services; for none, end it."""

    def follow() -> None:
        hook = DirectorPrograms.OBJECT.hook
        detach(hook, attached_devices(hook))
        if services:
            programs = DirectorPrograms()
            lips = frozenset(map(parse_address, local_addresses()[0]))
            programs.fill(ToaTables(lips, dict.fromkeys(map(service, range(services)), USUAL)))
            programs.attach_to([socket.if_nametoindex(BACK)])
            programs.close()

    inside(director.name, follow)


def watch(director: Namespace, *, wanted: bool) -> None:
    """Put the programs of ``check_vip`` at the device to the real servers, or take them away."""

    def follow() -> None:
        device = [socket.if_nametoindex(BACK)]
        detach(VIP_CHECK.hook, device)
        if wanted:
            programs = vip_check.VipCheckPrograms()
            programs.fill(vip_check.give_marks([ForwardingPath(parse_address(VIPS4[0]))]))
            programs.attach_to(device)
            programs.close()

    inside(director.name, follow)


def send_headers(director: Namespace, *, wanted: bool) -> None:
    """Put the programs of ``proxy_protocol`` at the device to the servers, or take them away."""

    def follow() -> None:
        device = [socket.if_nametoindex(BACK)]
        detach(PROXY_PROTOCOL.hook, device)
        if wanted:
            programs = proxy_protocol.ProxyPrograms()
            (entry,) = table(1, PROXY_PORT).values()
            programs.fill(dict.fromkeys(entry.destinations, True))
            programs.attach_to(device)
            programs.close()

    inside(director.name, follow)


def program(lab: Laboratory, mode: Mode, place: Place) -> None:
    """Bring the director and the real servers into a mode."""
    carry(lab.director, mode.services if mode.toa else 0)
    watch(lab.director, wanted=mode.vip_checks)
    send_headers(lab.director, wanted=mode.headers)
    disable(place.pins)
    if mode.toa:
        enable(list(map(ip_network, local_addresses()[0])), place.cgroup, place.pins)
    director = lab.director
    text = "flush ruleset\n" + mode.nft
    director.run(["nft", "-f", "-"], input_text=text, timeout=WAIT_TIMEOUT)
    director.run(["conntrack", "-F"], check=False, timeout=WAIT_TIMEOUT)

    def follow() -> int:
        client = IpvsClient()
        client.open()
        desired, actual = table(mode.services, mode.port, len(lab.servers)), client.table()
        failures = client.apply(diff(desired, actual, owned=desired.keys() | actual.keys()))
        client.close()
        return len(failures)

    if inside(director.name, follow):
        sys.exit(f"{mode.name}: the kernel refused services")
    set_sysctls(director.name, {"ipv4/vs/conntrack": str(int(mode.conntrack))})


def idle() -> float:
    """Return the seconds that the CPU has had nothing to do."""
    return int(Path("/proc/stat").read_text().split()[4]) / 100


def load(lab: Laboratory, url: str, seconds: int, *, kept: bool) -> float:
    """Return the CPU seconds of a thousand requests of wrk."""
    words = ["wrk", "-t1", f"-c{CONNECTIONS}", f"-d{seconds}s", url]
    if not kept:
        words += ["-H", "Connection: close"]
    unused, began = idle(), time.monotonic()
    said = lab.client.run(words, timeout=WAIT_TIMEOUT).stdout
    took, unused = time.monotonic() - began, idle() - unused
    # wrk rounds its duration to 10 ms, which is 1 % of a run. Its rate is exact.
    done = re.search(r"(\d+) requests in .*Requests/sec: *([\d.]+)", said, re.DOTALL)
    if done is None or "Non-2xx" in said or "Socket errors" in said:
        sys.exit(f"wrk has failed:\n{said}")
    count = int(done[1])
    lasted = count / float(done[2])
    if took - unused < 0.9 * lasted:
        sys.exit(f"the CPU was idle for {lasted - took + unused:.2f} of {lasted:.2f} s")
    return 1000 * lasted / count


def route_clients(lab: Laboratory) -> None:
    """Let the client reach the real servers without FULLNAT, too."""
    for number, space in enumerate(lab.servers, 1):
        space.ip(f"route add {CLIENTS} via 10.1.{number}.1")
    lab.router.ip(f"route add {CLIENTS} via 10.0.0.1")
    lab.client.ip("route add 10.1.0.0/16 via 192.0.2.1")


def measure() -> Iterator[tuple[str, Cost]]:
    """Yield each mode's name and cost."""
    with (
        tempfile.TemporaryDirectory() as name,
        toa_place(Path(name)) as place,
        Laboratory(Plan(servers=SERVERS)) as lab,
    ):
        for number, space in enumerate(lab.servers, 1):
            with place.joined():
                nginx_server(space, f"rs{number}", SERVER_PORT, Path(name, f"nginx{number}"))
                folder = Path(name, f"proxied{number}")
                nginx_server(space, f"rs{number}", PROXY_PORT, folder, listen="proxy_protocol")
        route_clients(lab)
        for mode in modes():
            program(lab, mode, place)
            asked = (VIPS4[0], PORT) if mode.services else (real_server(1)[0], SERVER_PORT)
            url = "http://{}:{}/".format(*asked)
            seconds = PRECISE_SECONDS if mode.name in {"FULLNAT", RATED, LISTED} else SECONDS
            fresh = load(lab, url, seconds, kept=False)
            yield mode.name, Cost(fresh, load(lab, url, seconds, kept=True))


def main() -> None:
    """Print each mode as soon as it is measured, the rows, and what each part costs."""
    print("1,000 requests on new connections each, and on kept ones; a guest's CPU in all")
    costs: dict[str, Cost] = {}
    for name, cost in measure():
        costs[name] = cost
        print(f"{name:36} {1e3 * cost.fresh:7.1f} {1e3 * cost.kept:7.1f} ms", flush=True)
        if name == VIP_CHECKS:
            print_pair(name, cost, costs["router"], VIP_CHECKS_AIM, VIP_CHECKS_AIM)
        if name == RATED:
            print_pair(name, cost, costs["FULLNAT"], RATED_AIM, RATED_AIM)
        if name == LISTED:
            print_pair(name, cost, costs["FULLNAT"], LISTED_AIM, LISTED_AIM)
        if name == PROXIED:
            base = costs["FULLNAT"]
            for what, spent, anchor, goal in zip(
                ("new", "kept"), astuple(cost), astuple(base), PROXIED_AIMS, strict=True
            ):
                show(Row(f"{what}: {name}", spent, "FULLNAT", anchor, goal + 0.05, goal))
        if name.startswith("FULLNAT"):
            print_rows(name, cost, costs["NAT"])
    router = costs["router"]
    print("beyond a router, in 1,000 instructions a request: new connection, kept one")
    for name, cost in costs.items():
        fresh, kept = 1e3 * (cost.fresh - router.fresh), 1e3 * (cost.kept - router.kept)
        print(f"          {name:36} {fresh:6.1f} {kept:6.1f}", flush=True)


def print_rows(name: str, cost: Cost, nat: Cost) -> None:
    """Print how a mode compares with plain NAT."""
    goal, limit = GOAL, MAX_RATIO
    if SYNPROXY in name:
        goal, limit = SYNPROXY_AIM, SYNPROXY_FLOOR
    elif TOA in name:
        goal, limit = TOA_AIM, TOA_FLOOR
    print_pair(name, cost, nat, limit, goal)


def print_pair(name: str, cost: Cost, other: Cost, limit: float, goal: float) -> None:
    """Print the rows of a mode for new and for kept connections."""
    against = {VIP_CHECKS: "a router", RATED: "FULLNAT", LISTED: "FULLNAT"}.get(
        name, "IPVS NAT, 1,000 times"
    )
    for what, spent, anchor in (("new", cost.fresh, other.fresh), ("kept", cost.kept, other.kept)):
        show(Row(f"{what}: {name}", spent, against, anchor, limit, goal))


if __name__ == "__main__":
    main()
