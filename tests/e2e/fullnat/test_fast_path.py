"""``fast_path`` with IPVS: the same traffic goes through a service with it and one without."""

import asyncio
import contextlib
import itertools
import json
import os
import re
import socket
import sys
import time
from pathlib import Path

import pytest
from support.daemon.commands import command
from support.kernel.toa import NEEDS_PROGRAMS, without_ipvs
from support.networks.fast_path_site import (
    PLAIN,
    WAIT_TIMEOUT,
    Twins,
    fast_packets,
    offload_checksums,
    route_replies,
    service,
    twin_services,
    until,
)
from support.networks.fullnat_net import namespace
from support.traffic.checked_exchanges import PORT, Servers

from lvskeeper.lab.daemon import Daemon
from lvskeeper.lab.netns import inside, set_sysctls
from lvskeeper.lab.topology import BACK, CLIENT4, FRONT, VIPS4, VIPS6, Laboratory, Plan, real_server

pytestmark = [pytest.mark.root, pytest.mark.asyncio, pytest.mark.timeout(400), NEEDS_PROGRAMS]

IPVS = pytest.param("ipvs", marks=[pytest.mark.ipvs, pytest.mark.long])
WITH_IPVS = pytest.mark.parametrize("site", [IPVS], indirect=True)
ALSO_WITHOUT = pytest.mark.parametrize("site", ["stand-in", IPVS], indirect=True)
"""An ordinary run has these tests on the host, where nftables translates in place of IPVS."""

VIP, VIP6, SERVER = VIPS4[0], VIPS6[0], real_server(1)[0]
LIPS = "local_address_group lips {\n10.0.0.10\nfd00::10\n}\n"
FNAT, NAT = "lb_kind FNAT\nladdr_group_name lips", "lb_kind NAT"
USUAL = twin_services(VIP, 80, FNAT) + twin_services(VIP6, 80, FNAT)
STAND_IN = f"""table inet standin {{ chain pre {{ type nat hook prerouting priority dstnat
    ip daddr {VIP} meta l4proto {{ tcp, udp }} dnat ip to {SERVER}:{PORT}
    ip6 daddr {VIP6} meta l4proto {{ tcp, udp }} dnat ip6 to [{real_server(1)[1]}]:{PORT}
}}; }}"""
AT_ONCE = 0.5
"""Seconds in which a change reaches all connections; a flow lives four times as long."""


class Site:
    def __init__(self, lab, daemon, servers):
        self.lab, self.daemon, self.servers = lab, daemon, servers

    async def configure(self, text):
        self.daemon.file.write_text(LIPS + text)
        if self.daemon.pids:
            mark = self.daemon.reload()
            wait = self.daemon.wait_for
            await asyncio.to_thread(wait, "reload_applied", since=mark, timeout=WAIT_TIMEOUT)
        else:
            await asyncio.to_thread(self.daemon.start)

    async def run(self, text, space=None):
        done = await asyncio.to_thread((space or self.lab.director).run, ["sh", "-ec", text])
        return done.stdout

    async def command(self, *words):
        done = await asyncio.to_thread(command, *words, "--run-dir", self.daemon.run_dir)
        assert done.status == 0, done
        return done.out

    @contextlib.asynccontextmanager
    async def twins(self, vip=VIP, port=80, protocol="tcp", **options):
        async with Twins(self.lab.client, vip, port, protocol, **options) as twins:
            await twins.are_fast(self.daemon)
            yield twins

    @contextlib.asynccontextmanager
    async def firewall(self, hook, rules):
        chain = f"chain c {{ type filter hook {hook} priority mangle; {rules}; }}"
        await self.run(f"nft 'table inet {hook}s {{ {chain}; }}'")
        try:
            yield
        finally:
            await self.run(f"nft delete table inet {hook}s")

    async def counters(self):
        return json.loads(await self.command("status", "-o", "json"))["director"]["fast_path"]

    async def ipvs(self, *words):
        """Run `lvskeeper ipvs`, which expects the runtime directory in its usual place."""
        return await self.run(
            "mount -t tmpfs run /run; mkdir /run/lvskeeper; "
            f"mount --bind {self.daemon.run_dir} /run/lvskeeper; "
            f"{sys.executable} -m lvskeeper ipvs {' '.join(words)}"
        )

    async def served(self):
        """Return the connections that the first real server has."""
        shown = await self.run(f"ss -Htn state established sport {PORT}", self.lab.servers[0])
        return {line.split()[-1] for line in shown.splitlines()}

    async def tracked(self, talker):
        """Return the words of the entry in conntrack: protocol, number, timeout, state."""
        port = talker.client.socket.getsockname()[1]
        return (await self.run(f"conntrack -L -p tcp -s {CLIENT4} --sport {port}")).split()


@pytest.fixture(scope="module")
def site(request, tmp_path_factory):
    folder = tmp_path_factory.mktemp("fast_path")
    with (
        Laboratory(Plan(servers=2)) as lab,
        Servers(lab.servers) as servers,
        Daemon(lab.director, folder / "lvskeeper.conf", folder / "run") as daemon,
        contextlib.ExitStack() as stack,
    ):
        if request.param == "stand-in":
            stack.enter_context(without_ipvs(daemon, folder / "table"))
            lab.director.run(["nft", "-f", "-"], input_text=STAND_IN)
        route_replies(lab)
        yield Site(lab, daemon, servers)
        assert not daemon.noise


def ports(twins):
    """Return the filter of ss for their sockets."""
    return " or ".join(f"sport {one.client.socket.getsockname()[1]}" for one in twins.both)


async def fall_silent_together(twins):
    """Check that no response comes any more, also through the fast path."""
    mark = time.monotonic() + AT_ONCE
    await asyncio.sleep(3)
    assert [one.since(mark) for one in twins.both] == [0, 0]


@pytest.mark.integration
@pytest.mark.parametrize("complete", ["client and server", "director"])
@pytest.mark.parametrize(
    "site", ["stand-in", pytest.param("ipvs", marks=pytest.mark.ipvs)], indirect=True
)
async def test_each_kind_of_service_carries_all_sizes_with_right_checksums(site, complete):
    async def carry(vip, port, protocol):
        async with site.twins(vip, port, protocol) as twins:
            for size in (1, 1399, 3000, 200_000):
                await asyncio.gather(*(one.exchange(size, size) for one in twins.both))
            plain = f"{twins.name.rpartition(':')[0]}:{port + PLAIN}"
            assert fast_packets(site.daemon, plain) == (0, 0)

    kinds = [
        (vip, port, protocol, lines)
        for vip in (VIP, VIP6)
        for port, lines in ((80, FNAT), (81, NAT), (82, f"{FNAT}\ntoa"))
        for protocol in ("tcp", "udp")[: 1 if "toa" in lines else 2]
    ]
    await site.configure(
        "".join(
            twin_services(vip, port, lines, protocol=protocol)
            for vip, port, protocol, lines in kinds
        )
    )
    devices = [(site.lab.client, "eth0"), (site.lab.servers[0], "eth0")]
    if complete == "director":
        devices = [(site.lab.director, FRONT), (site.lab.director, BACK)]
    with contextlib.ExitStack() as undo:
        for space, device in devices:
            offload_checksums(space, device, on=False)
            undo.callback(offload_checksums, space, device, on=True)
        await asyncio.gather(*(carry(*kind[:3]) for kind in kinds))
    for space in (site.lab.client, site.lab.servers[0]):
        errors = await site.run("nstat -as | grep -i 'csum\\|HdrErr' || true", space)
        assert not errors


@WITH_IPVS
async def test_services_with_a_mark_or_all_ports(site):
    everything = f"{NAT}\npersistence_timeout 60"
    await site.configure(
        service("fwmark 7", NAT, fast=True)
        + service("fwmark 8", NAT, fast=False)
        + service(f"{VIP} 0", everything, fast=True, target=0)
        + service(f"{VIP} {PORT + PLAIN}", NAT, fast=False)
    )
    marks = f"ip daddr {VIPS4[1]} meta mark set tcp dport map {{ 80 : 7, {80 + PLAIN} : 8 }}"
    async with site.firewall("prerouting", marks), site.twins(VIPS4[1], name="fwmark 7") as twins:
        await twins.work()
    async with site.twins(VIP, PORT, name=f"tcp {VIP}:0") as twins, twins.fast.lock:
        await asyncio.sleep(5)
        before = fast_packets(site.daemon, twins.name)
        await asyncio.sleep(5)
        assert fast_packets(site.daemon, twins.name) == before


@WITH_IPVS
async def test_the_keyword_cuts_no_connection_that_conntrack_does_not_know(site):
    fast = twin_services(VIP, 94, NAT)
    await site.configure(fast.replace("fast_path\n", ""))
    await site.run("sysctl -w net.ipv4.vs.conntrack=0")
    async with Twins(site.lab.client, VIP, 94) as older:
        await older.work()
        await site.configure(fast)
        async with site.twins(port=94):
            await asyncio.gather(*(one.exchange(200_000, 200_000) for one in older.both))


async def talk(site, meanwhile):
    """Send the same through both services until *meanwhile* is done; return its result."""
    twins, task = Twins(site.lab.client, VIP, 90), asyncio.create_task(meanwhile)
    for one in twins.both:
        await one.client.open()
    for count in itertools.count():
        await asyncio.gather(*(one.exchange(100, 700) for one in twins.both))
        await asyncio.sleep(0.02)
        if count >= 400 and task.done():
            break
    for one in twins.both:
        one.client.close()
    return task.result()


@WITH_IPVS
async def test_statistics_count_each_packet(site):
    async def listed():
        """Return packets and bytes of each service and its real server."""
        lines = (await site.ipvs("-Ln", "--stats", "--exact")).splitlines()
        return [list(map(int, line.split()[-4:])) for line in lines[-4:]]

    async def count_at_client():
        chains = "".join(
            f"chain {hook} {{ type filter hook {hook} priority 0; "
            f"tcp {side} 90 counter; tcp {side} {90 + PLAIN} counter; }}; "
            for hook, side in (("output", "dport"), ("input", "sport"))
        )
        await site.run(f"nft flush ruleset; nft 'table ip counts {{ {chains} }}'", site.lab.client)

    async def compare():
        """TCP does not acknowledge both connections alike, so the client counts each."""
        await asyncio.sleep(9)
        rules = await site.run("nft list ruleset", site.lab.client)
        counted = re.findall(r"packets (\d+) bytes (\d+)", rules)
        metrics, rows = await site.command("metrics"), await listed()
        for at, port in enumerate((90, 90 + PLAIN)):
            real = [int(counted[at + side][unit]) for unit in (0, 1) for side in (0, 2)]
            assert rows[2 * at : 2 * at + 2] == [real, real]
            shown = re.findall(rf"real_server_(?:packets|bytes)_total.*:{port}\".* (\S+)", metrics)
            assert list(map(float, shown)) == real

    async def steady_rates():
        await asyncio.sleep(25)
        lines = (await site.ipvs("-Ln", "--rate", "--exact")).splitlines()
        return [int(line.split()[-1]) for line in lines if line.startswith("TCP")]

    keep = "global_defs {\nlvs_keep_on_stop\n}\n"
    await site.configure(keep + twin_services(VIP, 90, FNAT))
    await count_at_client()
    fast, plain = await talk(site, steady_rates())
    assert fast == pytest.approx(plain, rel=0.3)
    await compare()
    assert min(fast_packets(site.daemon, f"tcp {VIP}:90")) > 300
    assert await asyncio.to_thread(site.daemon.stop) == 0
    await asyncio.to_thread(site.daemon.start)
    await talk(site, asyncio.sleep(0))
    await compare()
    await site.ipvs("-Z")
    assert await listed() == [[0] * 4] * 4
    await count_at_client()
    await asyncio.sleep(9)
    await talk(site, asyncio.sleep(0))
    await compare()


@pytest.mark.parametrize("expire", [0, 1])
@WITH_IPVS
async def test_connections_of_a_removed_server_stop_at_once(site, expire):
    sysctls = f"global_defs {{\nipvs_sysctls {{\nexpire_nodest_conn {expire}\n}}\n}}\n"
    await site.configure(sysctls + USUAL)
    async with site.twins() as twins:
        await site.configure(sysctls + twin_services(VIP, 80, FNAT, servers={2: 1}))
        await fall_silent_together(twins)
        assert abs(twins.fast.answered[-1] - twins.plain.answered[-1]) < AT_ONCE
        if expire:
            await until(lambda: twins.fast.error and twins.plain.error)
        else:
            await site.configure(sysctls + USUAL)
            await twins.work()


@WITH_IPVS
async def test_drained_connections_outlive_short_timeouts_and_count_as_active(site):
    def text(tcp, servers):
        timeouts = f"global_defs {{\nlvs_timeouts tcp {tcp}\n}}\n"
        return timeouts + twin_services(VIP, 91, FNAT, servers=servers)

    await site.configure(text(6, {1: 1}))
    async with site.twins(port=91) as twins:
        await site.configure(text(6, {1: 1, 2: 1}))
        await site.command("drain", SERVER)
        await asyncio.sleep(15)
        await twins.work()
        table = await site.ipvs("-Ln")
        rows = re.findall(rf"-> {SERVER}:\d+ +\w+ +(\d+) +(\d+) +(\d+)", table)
        assert rows == [("0", "1", "0")] * 2, table
        async with site.twins(port=91) as others:
            assert [one.client.server for one in others.both] == [2, 2]
    await site.command("undrain", SERVER)
    await site.configure(text(900, {1: 1}))


@pytest.mark.parametrize("narrow", ["route", "router"])
@pytest.mark.parametrize("ipv6", [False, True])
@WITH_IPVS
async def test_a_path_becomes_narrower(site, narrow, ipv6):
    await site.configure(USUAL)
    vip, server = (VIP, VIP6)[ipv6], real_server(1)[ipv6]
    space, way = site.lab.director, f"via {('10.0.0.254', 'fd00::fe')[ipv6]}"
    if narrow == "router":
        space, way = site.lab.router, "dev rs1"
    async with site.twins(vip) as twins:
        await site.run(f"ip route add {server} {way} mtu lock 1300", space)
        try:
            for one in twins.both:
                await one.exchange(300_000, 20)
            await twins.are_fast(site.daemon)
            shown = await site.run(f"ss -Htin state established {ports(twins)}", site.lab.client)
        finally:
            await site.run(f"ip route del {server} {way}", space)
            for one in (site.lab.client, site.lab.director):
                await site.run("ip route flush cache; ip -6 route flush cache", one)
    assert re.findall(r"pmtu:(\d+)", shown) == ["1300"] * 2


@pytest.mark.integration
@ALSO_WITHOUT
@pytest.mark.steady_clock(skip=False)
async def test_a_firewall_stops_open_connections_at_once(site):
    await site.configure(USUAL)
    async with site.twins() as twins:
        async with site.firewall("prerouting", f"ip saddr {CLIENT4} drop"):
            await fall_silent_together(twins)
        await twins.work()


@WITH_IPVS
async def test_deny_stops_open_connections_at_once(site):
    await site.configure(USUAL)
    async with site.twins() as twins:
        await site.command("deny", CLIENT4)
        await fall_silent_together(twins)
        await site.command("undeny", CLIENT4)


@WITH_IPVS
async def test_the_next_hop_gets_another_mac_address(site):
    await site.configure(USUAL)
    set_sysctls(site.lab.router.name, {f"ipv4/conf/{BACK}/arp_notify": "1"})
    async with site.twins() as twins:
        for last in range(1, 5):
            mark = time.monotonic()
            await site.run(f"ip link set {BACK} address 02:00:00:00:00:0{last}", site.lab.router)
            await asyncio.sleep(2.6)
            times = [one for one in twins.fast.answered if one > mark - 1]
            assert max(map(float.__sub__, [*times[1:], time.monotonic()], times, strict=True)) < 1


@contextlib.contextmanager
def capture(space, device):
    """Yield a list that gets the IPv4 frames with TCP at *device*, as tcpdump sees them."""
    frames = []
    with namespace(space.name):
        sock = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(3))
    with sock:
        sock.bind((device, 0))
        sock.setblocking(False)

        def read():
            with contextlib.suppress(BlockingIOError):
                while frame := sock.recv(2000):
                    if frame[12:14] == b"\x08\x00" and frame[23] == socket.IPPROTO_TCP:
                        frames.append(frame)

        read()
        frames.clear()
        asyncio.get_running_loop().add_reader(sock, read)
        yield frames
        asyncio.get_running_loop().remove_reader(sock)


@WITH_IPVS
async def test_frames_are_visible_and_alike_also_if_rules_change_them(site):
    async def headers():
        """Return the MAC addresses, DSCP and TTL of frames to the server, and to the client."""
        await asyncio.sleep(AT_ONCE)
        with capture(site.lab.director, BACK) as back, capture(site.lab.director, FRONT) as front:
            began = time.monotonic()
            await asyncio.sleep(4)
        assert min(len(back), len(front)) >= 2 * sum(one.since(began) - 1 for one in twins.both)
        leaving = [one for one in back if one[30:34] == socket.inet_aton(SERVER)]
        leaving += [one for one in front if one[30:34] == socket.inet_aton(CLIENT4)]
        found = {(one[:12], one[15] >> 2, one[22]) for one in leaving}
        return sorted(one[1:] for one in found)

    await site.configure(USUAL)
    async with site.twins() as twins:
        assert await headers() == [(0, 62), (0, 63)]
        async with site.firewall("postrouting", "ip protocol tcp ip dscp set ef"):
            assert await headers() == [(46, 62), (46, 63)]
        async with site.firewall("postrouting", "ip protocol tcp ip ttl set 9"):
            assert await headers() == [(0, 9), (0, 9)]
        assert (await site.counters())["unsuitable"] > 0


@WITH_IPVS
async def test_a_shaper_sees_marks_and_classes(site):
    await site.configure(USUAL)
    await site.run(
        f"tc qdisc add dev {BACK} root handle 1: prio; "
        f"tc filter add dev {BACK} parent 1: handle 7 fw classid 1:3; "
        f"tc qdisc add dev {FRONT} root handle 1: prio"
    )
    rules = f"ip daddr {SERVER} meta mark set 7; ip daddr {CLIENT4} meta priority set 0x10003"
    try:
        async with site.firewall("postrouting", rules), site.twins() as twins:
            await twins.fall_silent()
            for device in (BACK, FRONT):
                shown = await site.run(f"tc -s class show dev {device} classid 1:3")
                sent = int(re.search(r"(\d+) pkt", shown)[1])
                assert sent >= sum(len(one.answered) for one in twins.both)
    finally:
        await site.run(f"tc qdisc del dev {BACK} root; tc qdisc del dev {FRONT} root")


@WITH_IPVS
async def test_connections_behind_cookies_take_the_kernels_path(site):
    await site.configure(twin_services(VIP, 92, f"{FNAT}\nsyn_proxy always"))
    before = await site.counters()
    async with Twins(site.lab.client, VIP, 92) as twins:
        await asyncio.sleep(6)
        await asyncio.gather(*(one.exchange(200_000, 200_000) for one in twins.both))
    after = await site.counters()
    assert after["forwarded"] == before["forwarded"]
    assert after["unsuitable"] > before["unsuitable"]


@WITH_IPVS
async def test_servers_get_proxy_headers(site):
    async def serve(reader, writer):
        header = await reader.readexactly(28)
        clients.append((socket.inet_ntoa(header[16:20]), int.from_bytes(header[24:26])))
        await site.servers.serve(1, reader, writer)

    clients = []
    await site.configure(twin_services(VIP, 93, f"{FNAT}\nproxy_protocol v2", target=8093))
    with namespace(site.lab.servers[0].name):
        sock = socket.create_server(("", 8093))
    with contextlib.closing(await asyncio.start_server(serve, sock=sock)):
        async with site.twins(port=93) as twins:
            await asyncio.gather(*(one.exchange(200_000, 200_000) for one in twins.both))
            assert clients[-2:] == [one.client.socket.getsockname() for one in twins.both]


@WITH_IPVS
async def test_ipvs_rewrites_ftp(site):
    async def serve(reader, writer):
        with contextlib.closing(writer):
            while line := await reader.readline():
                passive = b"227 Entering Passive Mode (10,1,1,2,200,1).\r\n"
                writer.write(passive if line == b"PASV\r\n" else b"200 OK\r\n")

    await site.run("modprobe ip_vs_ftp")
    with namespace(site.lab.servers[0].name):
        listener = socket.create_server(("", 21))
    with contextlib.closing(await asyncio.start_server(serve, sock=listener)):
        for fast in (False, True):
            await site.configure(USUAL + service(f"{VIP} 21", NAT, fast=fast, target=21))
            with namespace(site.lab.client.name):
                sock = socket.create_connection((VIP, 21))
            reader, writer = await asyncio.open_connection(sock=sock)
            with contextlib.closing(writer):
                for line in [*[b"NOOP\r\n"] * 100, b"PASV\r\n"]:
                    writer.write(line)
                    reply = await reader.readline()
            assert b"(198,51,100,1,200,1)" in reply


@pytest.mark.integration
@ALSO_WITHOUT
async def test_conntrack_keeps_idle_connections_and_notices_their_end(site):
    await site.configure(USUAL)
    async with site.twins() as twins:
        await twins.fall_silent()
        for one in twins.both:
            assert int((await site.tracked(one))[2]) > 880
            one.client.socket.shutdown(socket.SHUT_WR)
        async with asyncio.timeout(WAIT_TIMEOUT):
            for one in twins.both:
                while (await site.tracked(one))[3] != "TIME_WAIT":  # noqa: ASYNC110 - no event
                    await asyncio.sleep(0.1)
    others = await site.served()
    async with site.twins() as twins:
        await twins.fall_silent()
    async with asyncio.timeout(WAIT_TIMEOUT):
        while await site.served() - others:  # noqa: ASYNC110 - the server's kernel changes it
            await asyncio.sleep(0.1)


@contextlib.contextmanager
def on_one_cpu():
    """veth has a queue for each CPU, so packets that two CPUs send change their order anyway."""
    allowed = os.sched_getaffinity(0)
    # After a fork, Thread.native_id of the main thread is still that of the parent.
    threads = [int(task.name) for task in Path("/proc/self/task").iterdir()]
    for thread in threads:
        os.sched_setaffinity(thread, {min(allowed)})
    try:
        yield
    finally:
        for thread in threads:
            os.sched_setaffinity(thread, allowed)


@pytest.mark.long
@pytest.mark.parametrize("site", ["stand-in"], indirect=True)
async def test_a_long_upload_stays_in_order_and_its_reset_reaches_the_server(site):
    """After 2 GB that conntrack has missed, the sequence number of the reset looks old to it."""
    await site.configure(USUAL)
    others = await site.served()
    async with site.twins() as twins:
        await twins.fall_silent()
        with on_one_cpu():
            for one in twins.both:
                for _ in range(3000):
                    await one.exchange(1_000_000, 1)
        shown = await site.run(f"ss -Htin state established {ports(twins)}", site.lab.client)
        assert "reord_seen" not in shown
    await asyncio.sleep(1)
    assert await site.served() <= others


@WITH_IPVS
async def test_it_stays_off_while_conntrack_is_strict(site):
    name = "net.netfilter.nf_conntrack_tcp_be_liberal"
    await site.configure("global_defs {\nlvs_manage_sysctls no\n}\n" + USUAL)
    await site.run(f"sysctl -w {name}=0")
    await asyncio.sleep(3)
    before = await site.counters()
    async with Twins(site.lab.client, VIP, 80) as twins:
        await asyncio.gather(*(one.exchange(1_000_000, 1_000_000) for one in twins.both))
        assert await site.counters() == before
        assert site.daemon.events("sysctl_wrong", sysctl=name)
        await site.run(f"sysctl -w {name}=1")
        await twins.are_fast(site.daemon)


@pytest.mark.parametrize("kind", ["vlan id 5", "bond", "bridge", "macvlan"])
@WITH_IPVS
async def test_clients_arrive_at_other_devices(site, kind):
    await site.configure(USUAL)
    director, client = site.lab.director, site.lab.client
    director.ip(f"link add wire type veth peer name wire netns {client.name}")
    for last, space in enumerate((director, client), 1):
        made = [f"link add link wire name top type {kind}"]
        if kind in {"bond", "bridge"}:
            made = [f"link add top type {kind}", "link set wire master top"]
        set_sysctls(space.name, {"ipv4/conf/wire/arp_ignore": "1"})  # as below a VMAC
        space.ip(*made, "link set wire up", "link set top up")
        space.ip(f"addr add 203.0.113.{last}/24 dev top")
    client.ip(f"route add {VIP} via 203.0.113.1")
    try:
        async with site.twins() as twins:
            await asyncio.gather(*(one.exchange(200_000, 200_000) for one in twins.both))
    finally:
        client.ip("link del top")
        director.ip("link del top", "link del wire")


@WITH_IPVS
async def test_doctor_names_what_prevents_it(site):
    async def findings():
        words = ("doctor", "-f", site.daemon.file, "--listen", "0")
        done = await asyncio.to_thread(inside, site.lab.director.name, lambda: command(*words))
        return [" ".join(line.split()) for line in done.out.splitlines() if " fast_path " in line]

    await site.configure(USUAL)
    assert await findings() == [
        "ok fast_path the kernel accepts the eBPF programs",
        "ok fast_path the programs will be at front, back",
    ]
    await site.run(
        "modprobe br_netfilter; ip link add br0 up type bridge; ip addr add 10.9.9.1/24 dev br0; "
        f"ip link add tunnel up type ipip remote 10.0.0.254; ip route add {SERVER} dev tunnel"
    )
    try:
        found = "\n".join(await findings())
    finally:
        await site.run("ip link del br0; ip link del tunnel; rmmod br_netfilter")
    assert f"packets to {SERVER} will take the kernel's path: tunnel is no Ethernet" in found
    assert "replies that arrive at br0 will take the kernel's path" in found
    await site.run("ip link add policed up type veth; tc qdisc add dev policed ingress")
    try:
        mark = time.monotonic()
        await site.run("ip addr add 10.9.9.1/24 dev policed")
        assert "policed has the qdisc `ingress`" in (await findings())[1]
        await until(lambda: site.daemon.events("fast_path_unavailable", since=mark))
    finally:
        await site.run("ip link del policed")


@pytest.mark.integration
@ALSO_WITHOUT
@pytest.mark.steady_clock(skip=False)
async def test_connections_outlive_reloads_and_deaths_and_nothing_stays_behind(site):
    async def filters():
        shown = [f"tc filter show dev {one} ingress" for one in (FRONT, BACK)]
        return (await site.run("; ".join(shown))).count("lvskeeper_fast_path")

    daemon = site.daemon
    await site.configure(USUAL)
    async with site.twins() as twins:
        await site.configure(USUAL.replace("fast_path\n", ""))
        assert await filters() == 0
        await twins.work()
        await site.configure(USUAL)
        await twins.are_fast(daemon)
        await site.run(f"tc qdisc del dev {FRONT} clsact")
        await twins.are_fast(daemon)
        daemon.end(daemon.role("director"))
        await asyncio.sleep(3)
        await twins.are_fast(daemon)
        await asyncio.to_thread(daemon.kill)
        await asyncio.sleep(6)
        # Without the daemon, which would pass on changes, the kernel has all packets again.
        async with site.firewall("prerouting", f"ip saddr {CLIENT4} drop"):
            await fall_silent_together(twins)
        await twins.work()
        await asyncio.to_thread(daemon.start)
        await twins.are_fast(daemon)
        await twins.work()
    await asyncio.to_thread(daemon.kill)
    assert await filters() == 2
    python = " ".join([sys.executable, *daemon.wrapper])
    await site.run(f"{python} -m lvskeeper cleanup --run-dir {daemon.run_dir}")
    assert await filters() == 0
    assert not list(daemon.run_dir.glob("fast_path*"))
    # Removing the package only stops the daemon.
    await asyncio.to_thread(daemon.start)
    assert await filters() == 2
    assert await asyncio.to_thread(daemon.stop) == 0
    assert await filters() == 0
    assert not list(daemon.run_dir.glob("fast_path*"))
