"""Random traffic through a pair, with and without ``fast_path``, while everything changes.

Each connection has a twin that does the same with the same real server, through a service without
the keyword. ``make soak`` runs it for two hours.
"""

import asyncio
import contextlib
import itertools
import os
import re
import statistics
import time
from collections import Counter
from pathlib import Path
from random import Random

import pytest
from support.networks.fast_path_site import PLAIN, Twins, route_replies, tallies_of
from support.traffic.checked_exchanges import PORT, Datagrams, Servers, Stream

from lvskeeper.lab.clients.survivors import TIMEOUT
from lvskeeper.lab.pair import VIP4, VIP6
from lvskeeper.lab.synced import SyncedPair, configuration
from lvskeeper.lab.topology import real_server

SECONDS = int(os.environ.get("LVSKEEPER_SOAK", "300"))
pytestmark = [
    pytest.mark.root, pytest.mark.ipvs, pytest.mark.long, pytest.mark.asyncio,
    pytest.mark.timeout(SECONDS + 900),
]  # fmt: skip

TWINS = 10
HANGS = 120
"""Seconds; TCP doubles its pauses while a server is away."""
HEALTH = 8091
SERVICES = {
    100: ("TCP", "FNAT", "laddr_group_name lips\n"),
    101: ("TCP", "NAT", ""),
    102: ("UDP", "FNAT", "laddr_group_name lips\n"),
    103: ("TCP", "FNAT", "laddr_group_name lips\ntoa\nsyn_proxy above 1000/s\n"),
}
SOURCES = {VIP4: "192.0.2.{}", VIP6: "2001:db8:c::{}"}
CLIENTS = range(20, 36)


class Soak:
    def __init__(self, site, servers):
        self.site, self.servers, self.lab = site, servers, site.pair.lab
        self.weights, self.fast = {1: 1, 2: 1, 3: 1}, True
        self.counts, self.findings, self.memory = Counter(), [], []
        self.may_open = asyncio.Event()
        self.began, self.change = time.monotonic(), ""

    @property
    def running(self):
        return time.monotonic() < self.began + SECONDS

    def prepare(self):
        for vip, length in ((VIP4, "24"), (VIP6, "64 nodad")):
            sources = map(SOURCES[vip].format, CLIENTS)
            self.lab.client.ip(*(f"addr add {one}/{length} dev eth0" for one in sources))
        route_replies(self.lab)
        self.write()

    def write(self):
        services = "".join(
            self.service(vip, port, plain=plain)
            for vip, port, plain in itertools.product(SOURCES, SERVICES, (False, True))
        )
        for number in (1, 2):
            rest = configuration(number, self.site.folder / f"leave{number}")
            text = rest.partition("virtual_server")[0] + services
            (self.site.folder / f"director{number}.conf").write_text(text)

    def service(self, vip, port, *, plain):
        protocol, kind, more = SERVICES[port]
        check = (
            f"on_server_down reset\nTCP_CHECK {{\nconnect_port {HEALTH}\nconnect_timeout 20\n}}\n"
        )
        servers = "".join(
            f"real_server {real_server(number)[':' in vip]} {PORT} {{\nweight {weight}\n"
            f"{check if number == 3 else ''}}}\n"
            for number, weight in self.weights.items()
        )
        return (
            f"virtual_server {vip} {port + plain * PLAIN} {{\nlb_algo mh\nmh-fallback\n"
            f"lb_kind {kind}\nprotocol {protocol}\ndelay_loop 5\nretry 0\n{more}"
            f"fast_path {'yes' if self.fast and not plain else 'no'}\n{servers}}}\n"
        )

    async def talk(self, chance):
        while self.running:
            await self.may_open.wait()
            vip, port = chance.choice([*SOURCES]), chance.choice([*SERVICES])
            make = Datagrams if SERVICES[port][0] == "UDP" else Stream
            source = SOURCES[vip].format(chance.choice(CLIENTS))
            twins = [make(self.lab.client, vip, one, source) for one in (port, port + PLAIN)]
            name = f"{twins[0].socket.getsockname()[:2]} to {vip} {port}"
            outcome = await self.converse(twins, chance)
            self.counts[outcome.partition(":")[0]] += 1
            if outcome.startswith("only"):
                self.findings.append(f"{self.now()} {name}, after {self.change}: {outcome}")
                report(self.findings[-1])
            reset = chance.random() < 0.3
            for one in twins:
                one.close(reset=reset)

    async def converse(self, twins, chance):
        errors = await asyncio.gather(*(attempt(one.open()) for one in twins))
        if any(errors) or twins[0].server != twins[1].server:
            await asyncio.sleep(1)
            return "opened during a change"
        pause = chance.choice((0.1, 0.3, 1))
        for _ in range(chance.choice((3, 20, 100, 400))):
            up, down = (chance.choices((20, 1400, 4000, 100_000), (90, 6, 3, 1))[0] for _ in "ud")
            idle, delay = (chance.choices((0, 3, 20), (200, 3, 1))[0] for _ in "id")
            await asyncio.sleep(idle + pause * chance.random())
            errors = await asyncio.gather(
                *(attempt(one.exchange(up, down, delay)) for one in twins)
            )
            self.counts["exchanges"] += 1
            if any(errors):
                # The server may have failed between the two.
                await asyncio.sleep(3)
                fast, plain = [
                    error or await attempt(one.exchange())
                    for one, error in zip(twins, errors, strict=True)
                ]
                if fast and plain:
                    return "both ended"
                way = "with" if fast else "without"
                return f"only {way} fast_path: rs{twins[0].server} {fast or plain}"
            if not self.running:
                break
        return "completed"

    def now(self):
        return f"{time.monotonic() - self.began:5.0f} s"

    async def disturb(self, chance):
        changes = [
            self.reload, self.weigh, self.remove_server, self.fail_server, self.site.move,
            self.kill_director, self.switch_off, self.change_firewall,
        ]  # fmt: skip
        while self.running:
            for change in chance.sample(changes, len(changes)):
                self.may_open.set()
                await asyncio.sleep(chance.uniform(10, 25))
                if not self.running:
                    return
                if change in {self.site.move, self.kill_director}:
                    # The peer must know a connection before it can keep it.
                    self.may_open.clear()
                    await asyncio.sleep(3)
                self.change = change.__name__
                await asyncio.to_thread(change)
                self.counts[self.change] += 1
                self.memory.append(self.measure())
                report(self.now(), self.change, self.memory[-1], dict(self.counts))
        self.may_open.set()

    def measure(self):
        """Return KiB and files of the first daemon, which is never killed, and the kernel's KiB."""
        pids = [
            Path(f"/proc/{self.site.pair.daemons[1].role(one)}") for one in ("director", "router")
        ]
        used = [kib(pid / "status", "RssAnon") for pid in pids]
        report(f"        director and router: {used} KiB")
        return (
            sum(used),
            sum(len(list((pid / "fd").iterdir())) for pid in pids),
            sum(kib(Path("/proc/meminfo"), one) for one in ("SUnreclaim", "VmallocUsed", "Percpu")),
        )

    def reload(self):
        self.write()
        for daemon, mark in [(one, one.reload()) for one in self.site.pair.daemons.values()]:
            daemon.wait_for("reload_applied", since=mark, timeout=TIMEOUT)

    def weigh(self):
        self.weights[1] = (self.weights[1] + 1) % 3
        self.reload()

    def remove_server(self):
        del self.weights[2]
        self.reload()
        time.sleep(5)
        self.weights = dict(sorted((self.weights | {2: 1}).items()))
        self.reload()

    def fail_server(self):
        self.servers.refuse(3, HEALTH)
        time.sleep(25)
        self.servers.listen(3, HEALTH)

    def kill_director(self):
        if self.site.active == 1:
            self.site.move()
            time.sleep(10)
        mark = time.monotonic()
        self.site.destroy(2)
        self.site.served_by(1)
        self.site.restart_director(2)
        self.site.pair.daemons[2].wait_for("state_sync_peer_found", since=mark, timeout=TIMEOUT)

    def switch_off(self):
        for self.fast in (False, True):
            self.reload()

    def change_firewall(self):
        rule = "add table inet soak; add chain inet soak drops "
        rule += "{ type filter hook prerouting priority 0; }; add rule inet soak drops "
        active = self.site.active
        self.site.run(active, "nft", f"{rule} th dport {{ 100-103, 1100-1103 }} drop")
        time.sleep(3)
        self.site.run(active, "nft", "delete table inet soak")


async def attempt(work):
    """Return why *work* failed; nothing if it did not."""
    try:
        async with asyncio.timeout(HANGS):
            await work
    except OSError as error:
        return repr(error)
    return ""


def report(*words):
    print(*words, flush=True)  # noqa: T201 - progress and figures


def kib(file, name):
    return int(re.search(rf"^{name}:\s*(\d+)", file.read_text(), re.MULTILINE)[1])


async def test_no_connection_ends_or_hangs_only_with_the_fast_path(tmp_path):
    with SyncedPair(tmp_path) as site, Servers(site.pair.lab.servers, (PORT, HEALTH)) as servers:
        soak = Soak(site, servers)
        soak.prepare()
        site.start()
        for daemon in site.pair.daemons.values():  # rather now than after two hours
            daemon.wait_for("fast_path_attached", timeout=TIMEOUT)
        soak.began = time.monotonic()
        async with asyncio.TaskGroup() as tasks:
            for number in range(TWINS):
                tasks.create_task(soak.talk(Random(number)))
            await soak.disturb(Random(44))
            soak.may_open.set()
        tallies = tallies_of(site.pair.daemons[1])
    fast = {str(key): sum(one.totals[:2]) for (key, server), one in tallies.items() if not server}
    quarter = max(len(soak.memory) // 4, 1)
    early, late = (
        [statistics.median(column) for column in zip(*part, strict=True)]
        for part in (soak.memory[quarter : 2 * quarter], soak.memory[-quarter:])
    )
    report(f"{dict(soak.counts)}\nfast packets of director 1: {fast}\nmemory: {early} to {late}")
    assert [one for one in soak.findings if "only with " in one] == []
    assert soak.counts["completed"] > 2 * soak.counts["opened during a change"]
    assert sum(fast.values()) > soak.counts["exchanges"] / 4
    for before, after in zip(early, late, strict=True):
        assert after < 1.05 * before


async def test_connections_stay_fast_across_fail_overs_in_both_directions(tmp_path):
    """The new master knows them only from conntrackd, not in IPVS."""
    with SyncedPair(tmp_path) as site, Servers(site.pair.lab.servers, (PORT, HEALTH)) as servers:
        Soak(site, servers).prepare()
        site.start()
        async with contextlib.AsyncExitStack() as stack:
            clients = [
                await stack.enter_async_context(Twins(site.pair.lab.client, vip, port, protocol))
                for vip, port, protocol in (
                    (VIP4, 100, "tcp"),
                    (VIP6, 101, "tcp"),
                    (VIP4, 102, "udp"),
                )
            ]
            for move in (False, True, True):
                active = await asyncio.to_thread(site.move) if move else site.active
                for twins in clients:
                    await twins.work()
                    await twins.are_fast(site.pair.daemons[active])
                    await asyncio.gather(*(one.exchange(200_000, 200_000) for one in twins.both))
