"""``redispatch`` does no harm where it cannot help, and works beside the rest of a director."""

import asyncio
import contextlib
import socket
import time
from functools import partial

import pytest
from support.kernel.firewall_rule_sets import FIREWALLS
from support.kernel.firewall_services import RULES
from support.networks.flat_network import real_servers
from support.traffic.dying_servers import PASSING_CHECK, Service
from support.traffic.redispatch_scenarios import (
    MAX_WAIT,
    START_TIMEOUT,
    events,
    farm,
    moves,
    play,
    served,
    serving_farm,
)

from lvskeeper.core.fullnat.timed_sets import MAX_ELEMENTS
from lvskeeper.core.ipvs.segments import bare_segment
from lvskeeper.core.ipvs.types import DestKey
from lvskeeper.core.redispatch.budget import WINDOW
from lvskeeper.core.redispatch.rules import ALIVE_TIMEOUT, TABLE
from lvskeeper.lab.vm.kernels import inside_vm
from lvskeeper.units import parse_address

pytestmark = [
    pytest.mark.root,
    pytest.mark.ipvs,
    pytest.mark.long,
    pytest.mark.timeout(4 * START_TIMEOUT),
    pytest.mark.skipif(not inside_vm(), reason="it judges durations: only in a VM"),
]

SYN = 0x02
FORGED = "203.0.113.0/24"
FLOOD_INTERVAL = 0.02
"""Seconds between two groups of 20 SYNs."""
MAX_WAIT_FOR_THIRD_SYN = 3.5
"""Seconds. A client sends its third SYN after three seconds, and its fourth after seven."""


def netem(space, device, setting):
    space.run(["tc", "qdisc", "add", "dev", device, "root", "netem", *setting.split()])


def wait_for(daemon, name, **fields):
    return asyncio.to_thread(daemon.wait_for, name, timeout=START_TIMEOUT, **fields)


async def no_suspect(service, daemon, _lab, seconds=10, rate=40):
    visits = await service.visits(seconds, rate)
    assert not visits.errors, str(visits)
    assert not events(daemon, service, "real_server_suspect", "clients_moved"), str(visits)
    return visits


def test_servers_that_all_fail_or_are_overloaded(tmp_path):
    async def all_silent(service, daemon, _lab):
        visits = await service.visits_after_failure("silent", servers=3)
        assert set(visits.errors) <= {"ECONNREFUSED", "ECONNRESET"}, str(visits)
        assert len(events(daemon, service, "real_server_down")) == 3
        return visits

    async def all_silent_for_a_moment(service, daemon, _lab):
        visits = served(await service.visits_after_failure("silent", servers=3, lasts=2.5), 3.5)
        assert not events(daemon, service, "real_server_down")
        return visits

    async def queue_is_full(service, _daemon, _lab):
        visits = served(await service.visits_after_failure("stalls", lasts=2.5, rate=40), 3.5)
        # Only the clients in the queue wait for the server.
        assert visits.waited(MAX_WAIT) <= 3, str(visits)
        return visits

    async def overloaded(service, _daemon, _lab):
        for server in service.servers:
            server.slow_down(accepts_per_second=11)
        return served(await service.visits(10, rate=40), limit=20)

    play(tmp_path, [
        # Its verdict must come while the kernel still notes the SYNs of the first clients.
        (Service("NAT", "delay_loop 2"), all_silent),
        (Service("FNAT", "syn_proxy always", greets=True), all_silent),
        (Service("FNAT", "syn_proxy always\ndefence_tcp_drop", greets=True), all_silent),
        (Service("FNAT"), all_silent_for_a_moment),
        (Service("FNAT"), queue_is_full),
        (Service("NAT", check=PASSING_CHECK), overloaded),
    ])  # fmt: skip


def test_a_dead_daemon_costs_a_refused_client_one_second(tmp_path):
    async def refuses(service, daemon, _lab):
        daemon.kill()
        await service.visits(ALIVE_TIMEOUT)
        visits = await service.visits_after_failure("refuses")
        assert set(visits.errors) <= {"ECONNREFUSED", "ECONNRESET"}, str(visits)
        assert visits.longest < MAX_WAIT, str(visits)
        return visits

    services = Service("NAT"), Service("FNAT"), Service("FNAT", "syn_proxy always", greets=True)
    play(tmp_path, [(service, refuses) for service in services])


@pytest.mark.parametrize(
    ("burst", "limit"),
    # Limit D17: the daemon must read a full set first, and so can miss a client's second SYN.
    [(0, MAX_WAIT), (MAX_ELEMENTS, MAX_WAIT_FOR_THIRD_SYN)],
    ids=["steady", "after_a_full_set"],
)
def test_forged_syns_make_no_suspect(tmp_path, burst, limit):
    async def flood(service, sock):
        target = DestKey(parse_address(service.vip), service.port)
        number = 0
        while True:
            source = DestKey(bytes((203, 0, 113, 1 + number % 250)), 2000 + number // 250)
            sock.sendto(bare_segment(source, target, SYN), (service.vip, 0))
            if number >= burst and number % 20 == 0:
                await asyncio.sleep(FLOOD_INTERVAL)
            number += 1

    async def scenario(service, daemon, lab):
        with socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_RAW) as sock:
            flooding = asyncio.create_task(flood(service, sock))
            await asyncio.sleep(0)
            await no_suspect(service, daemon, lab, seconds=5)
            visits = served(await service.visits_after_failure("silent"), limit)
            flooding.cancel()
        return visits

    def route_nowhere(lab):
        for space in lab.directors:
            sink = ("link add nowhere type dummy", "link set nowhere up")
            space.ip(*sink, f"route add {FORGED} dev nowhere")

    # The servers run in this process, and answer no check during the burst.
    play(tmp_path, [(Service("DR", "retry 5"), scenario)], prepare=route_nowhere)


@pytest.mark.parametrize(
    ("method", "where", "delay", "limit"),
    [("DR", "clients", 0.3, 1.8), ("FNAT", "servers", 0.1, 1.4), ("FNAT", "servers", 0.4, 4.0)],
)
def test_a_long_round_trip_makes_no_suspect(tmp_path, method, where, delay, limit):
    def slow_down(lab):
        ends = [(space, "back") for space in real_servers(lab)]
        for space, device in [(lab.client, "eth0")] if where == "clients" else ends:
            netem(space, device, f"delay {delay * 1000:.0f}ms")

    async def scenario(service, daemon, lab):
        await no_suspect(service, daemon, lab, seconds=5, rate=5)
        await no_suspect(service, daemon, lab, seconds=3)
        return served(await service.visits_after_failure("silent"), limit)

    play(tmp_path, [(Service(method), scenario)], prepare=slow_down)


def test_lost_packets_make_no_suspect(tmp_path):
    def lose(lab):
        for space in lab.directors:
            space.run(["nft", "-f", "-"], input_text=(
                "table inet loss { chain c { type filter hook prerouting priority -400;\n"
                "iifname back meta l4proto tcp numgen inc mod 47 0 drop; }; }"
            ))  # fmt: skip

    scenario = partial(no_suspect, seconds=30)
    play(tmp_path, [(Service("NAT", check=PASSING_CHECK), scenario)], prepare=lose)


def test_a_server_that_refuses_the_director_is_never_a_suspect(tmp_path):
    service = Service("FNAT", check=PASSING_CHECK)

    def admit_only_lips(lab):
        rule = f"ip saddr 10.0.0.1 tcp dport {service.port} reject with tcp reset"
        chain = f"chain c {{ type filter hook input priority 0; {rule}; }}"
        real_servers(lab)[0].run(["nft", f"table inet wall {{ {chain}; }}"])

    async def scenario(service, daemon, _lab):
        found = await wait_for(daemon, "real_server_unprobed")
        assert found.fields["reason"] == "connection refused"
        visits = served(await service.visits_after_failure("silent", lasts=0.9))
        assert not events(daemon, service, "real_server_suspect")
        return visits

    play(tmp_path, [(service, scenario)], prepare=admit_only_lips)


def test_a_service_without_the_keyword_is_refused_at_once(tmp_path):
    """It has the same real servers as a service with the keyword."""
    service = Service("NAT", check=PASSING_CHECK)
    other = Service("FNAT", "persistence_timeout 60", check=PASSING_CHECK)

    async def scenario(service, _daemon, _lab):
        served(await other.visits(0.5))
        for server in service.servers:
            server.fail("refuses")
        visits = await other.visits(1)
        assert (visits.errors, visits.waited()) == ({"ECONNREFUSED": len(visits)}, 0)
        return visits

    play(tmp_path, [(service, scenario)], more=other.text(more=""))


def test_reloads_keep_suspects_and_waiting_clients(tmp_path):
    async def reload(daemon, text):
        daemon.file.write_text(text)
        await wait_for(daemon, "reload_applied", since=daemon.reload())

    def weights(lab):
        listing = lab.director.run(["ipvsadm", "-Sn"]).stdout.splitlines()
        return sorted(int(line.split()[-1]) for line in listing if ":8000 -r" in line)

    async def scenario(service, daemon, lab):
        text = daemon.file.read_text()
        more = text.replace("rr", "wrr") + Service("FNAT", number=9).text()
        failing = asyncio.create_task(service.visits_after_failure("silent", seconds=5))
        await wait_for(daemon, "real_server_suspect", virtual_server=service.name)
        await reload(daemon, more)
        visits = served(await failing)
        assert weights(lab) == [0, 1, 1]
        assert len(events(daemon, service, "real_server_suspect", "real_server_cleared")) == 1

        await reload(daemon, text.replace("redispatch", "redispatch no"))
        assert weights(lab) == [1, 1, 1]
        assert "pending" not in lab.director.run(["nft", "list", "ruleset"]).stdout

        service.servers[0].recover()
        await service.visits(WINDOW, rate=1)  # no reload renews the budget, which is used up
        await reload(daemon, text)
        await moves("refuses")(service, daemon, lab)
        return visits

    play(tmp_path, [(Service("FNAT", check=PASSING_CHECK), scenario)])


def test_it_works_after_a_flush_of_the_ruleset_and_a_kill(tmp_path):
    async def scenario(service, daemon, lab):
        since = time.monotonic()
        lab.director.run(["nft", "flush", "ruleset"])
        await wait_for(daemon, "ruleset_repaired", since=since)
        while TABLE not in lab.director.run(["nft", "list", "tables"]).stdout:
            await service.visit()
        await moves("silent", lasts=1.5)(service, daemon, lab)
        daemon.end(daemon.role("director"))
        await wait_for(daemon, "role_revived", since=since)
        return await moves("silent")(service, daemon, lab)

    expected = ("ruleset_repaired", "role_died")
    play(tmp_path, [(Service("FNAT"), scenario)], expected=expected)


@pytest.mark.parametrize("name", ["small", "firewalld-2.3.1", "docker-20.10.fixed-all", "ufw"])
def test_beside_a_firewall(tmp_path, name):
    file = RULES / f"{name}.nft"
    if name != "small" and not file.exists():
        pytest.skip(f"{file} is missing")
    rules = FIREWALLS["firewalld"] if name == "small" else file.read_text()

    def load(lab):
        opened = rules.replace("tcp dport 80 ", "tcp dport 8000-8020 ")
        lab.director.run(["nft", "-f", "-"], input_text=opened)

    scenarios = [
        (Service(method, lines, greets=bool(lines)), moves(how))
        for method, lines in (("NAT", ""), ("FNAT", ""), ("FNAT", "syn_proxy always"))
        for how in ("refuses", "silent", "icmp")
    ]
    play(tmp_path, [*scenarios, (Service("DR"), moves("silent"))], prepare=load)


def test_among_20000_real_servers(tmp_path):
    async def scenario(service, daemon, lab):
        await service.visits(60, rate=1)  # for the probes in advance
        visits = await moves("silent")(service, daemon, lab)
        assert not daemon.events("real_server_unprobed")
        return visits

    with contextlib.ExitStack() as stack:
        scenarios = [(Service("FNAT"), scenario)]
        play(
            tmp_path,
            scenarios,
            prepare=lambda lab: stack.enter_context(serving_farm(lab)),
            more=farm(20_000),
        )
