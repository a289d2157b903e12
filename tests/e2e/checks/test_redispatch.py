"""``redispatch`` with the kernel's IPVS: what clients notice when real servers fail.

The services of a test fail at the same time, each in its own way.
"""

import asyncio
import contextlib
import sys
from functools import partial

import pytest
from support.traffic.dying_servers import PASSING_CHECK, Service
from support.traffic.redispatch_scenarios import MAX_WAIT, events, moves, open_tunnels, play, served

from lvskeeper.cli.client import Client
from lvskeeper.lab.vm.kernels import inside_vm
from lvskeeper.observe.status.explain import explain_server
from lvskeeper.observe.status.text import server_state

pytestmark = [
    pytest.mark.root,
    pytest.mark.ipvs,
    pytest.mark.skipif(not inside_vm(), reason="it judges durations: only in a VM"),
]


async def short_silence(service, daemon, lab):
    """The suspect is not down, shows in the status, and keeps its connections."""
    with contextlib.ExitStack() as stack:
        lasting = [stack.enter_context(await service.connect()) for _ in range(3)]
        before = [await service.ask(sock) for sock in lasting]
        failing = asyncio.create_task(service.visits_after_failure("silent", lasts=2.5, seconds=4))
        suspect = await asyncio.to_thread(
            daemon.wait_for, "real_server_suspect", virtual_server=service.name
        )
        snapshot = await asyncio.to_thread(Client(daemon.run_dir).snapshot)
        visits = served(await failing)
        assert [await service.ask(sock) for sock in lasting] == before
    (virtual,) = (item for item in snapshot.director.virtual_servers if item.name == service.name)
    first = virtual.servers[0]
    assert (first.name, first.up, first.weight) == (suspect.fields["real_server"], True, 0)
    assert [server.suspect for server in virtual.servers] == [True, False, False]
    assert (virtual.live, virtual.quorum) == (3, True)
    assert server_state(first) == "SUSPECT"
    assert "has been a suspect for" in str(explain_server(first, virtual))
    (cleared,) = events(daemon, service, "real_server_cleared")
    assert cleared.fields["reason"] == "it answers again"
    assert not events(daemon, service, "real_server_down", "quorum_lost")
    moved = sum(event.fields["clients"] for event in events(daemon, service, "clients_moved"))
    assert moved == visits.waited()
    command = [sys.executable, "-m", "lvskeeper", "metrics", "--run-dir", str(daemon.run_dir)]
    metrics = (await asyncio.to_thread(lab.director.run, command)).stdout
    labels = f'{{real_server="{first.name}",virtual_server="{service.name}"}}'
    assert f"lvskeeper_real_server_moved_clients_total{labels} {moved}.0\n" in metrics
    assert f"lvskeeper_real_server_suspect{labels} 0.0\n" in metrics
    assert 1 in {visit.server for visit in await service.visits(0.5)}
    return visits


async def all_refuse(service, _daemon, _lab):
    """No client hangs, whether the checks notice it or not."""
    visits = await service.visits_after_failure("refuses", servers=3)
    assert visits.errors, str(visits)
    assert "timeout" not in visits.errors, str(visits)
    assert visits.longest < MAX_WAIT, str(visits)
    return visits


async def probes_stay_unseen(service, daemon, _lab):
    """The probes in advance reach no program, and healthy servers are no suspects."""
    visits = served(await service.visits(3), limit=0.5)
    assert all("10.0.0.1" not in server.peers for server in service.servers)
    assert not events(daemon, service, "real_server_suspect", "clients_moved")
    return visits


async def restarts_in_turn(service, daemon, _lab):
    """Each server is back long before its next check, which would leave no server."""
    loop = asyncio.get_running_loop()
    for number, server in enumerate(service.servers):
        loop.call_later(0.5 + 2 * number, server.fail, "refuses")
        loop.call_later(1.2 + 2 * number, server.recover)
    visits = await service.visits(7)
    assert len(events(daemon, service, "real_server_suspect")) >= 3, str(visits)
    assert 1 in {visit.server for visit in visits[-15:]}
    if service.keyword != "redispatch no":
        return served(visits)
    assert sum(visits.errors.values()) <= 6, str(visits)
    return visits


@pytest.mark.integration
def test_no_new_connection_fails_when_a_real_server_dies(tmp_path):
    play(tmp_path, [
        (Service("NAT", "lb_algo wlc"), moves("silent")),
        (Service("FNAT"), moves("silent")),
        (Service("FNAT", ipv6=True), moves("refuses")),
        (Service("FNAT"), moves("icmp")),
        (Service("FNAT", "syn_proxy always", greets=True), moves("silent")),
        # The answer needs the whole question: a client that is woken must not lose its first byte.
        (Service("FNAT", "syn_proxy always"), moves("silent")),
        (Service("DR"), moves("silent")),
        (Service("NAT", "quorum 3"), short_silence),
        (Service("FNAT", "syn_proxy always", greets=True), all_refuse),
        (Service("NAT", check=PASSING_CHECK), all_refuse),
        (Service("NAT", check=PASSING_CHECK), probes_stay_unseen),
    ])  # fmt: skip


@pytest.mark.integration
def test_the_servers_restart_one_by_one(tmp_path):
    play(tmp_path, [
        (Service("FNAT", "lb_algo wlc"), restarts_in_turn),
        (Service("NAT", "retry 0\ndelay_loop 2"), restarts_in_turn),
        (Service("NAT", "lb_algo wlc", keyword="redispatch no"), restarts_in_turn),
    ])  # fmt: skip


@pytest.mark.integration
def test_a_closed_port_of_a_group_costs_only_its_own_clients(tmp_path):
    first, second = Service("NAT", check=PASSING_CHECK), Service("NAT", check=PASSING_CHECK)
    group = f"virtual_server_group both {{\n{first.vip} 8000\n{first.vip} 8001\n}}\n"
    block = first.text().replace(f"{first.vip} 8000", "group both").replace(" 8000 {", " 0 {")
    first.text, second.text = (lambda: group + block), (lambda: "")

    async def closes(service, daemon, _lab):
        visits = served(await service.visits_after_failure("refuses"))
        (suspect,) = daemon.events("real_server_suspect")
        assert suspect.fields["reason"] == "port 8000: connection refused"
        assert 1 in {visit.server for visit in served(await second.visits(1), limit=0.5)}
        return visits

    async def stays(_service, _daemon, _lab):
        return "it has served"

    play(tmp_path, [(first, closes), (second, stays)])


@pytest.mark.long
@pytest.mark.parametrize("how", ["refuses", "silent", "icmp"])
@pytest.mark.parametrize("ipv6", [False, True], ids=["IPv4", "IPv6"])
def test_with_each_feature(tmp_path, how, ipv6):
    features = (
        ("NAT", ""), ("NAT", "syn_proxy always"), ("NAT", "lb_algo mh\nmh-port"),
        ("FNAT", "lb_algo wlc"),
        ("FNAT", "syn_proxy always"), ("FNAT", "syn_proxy above 1000/s"), ("FNAT", "toa"),
        ("FNAT", "proxy_protocol v2"), ("FNAT", "fast_path"), ("FNAT", "delay_loop 60"),
        ("NAT", "inhibit_on_failure"), ("FNAT", "on_server_down reset\nslow_start 5\nlb_algo wrr"),
    )  # fmt: skip
    scenarios = [(Service(method, lines, ipv6), moves(how)) for method, lines in features]
    scenarios.append((Service("FNAT", "syn_proxy always", ipv6, greets=True), moves(how)))
    play(tmp_path, scenarios)


@pytest.mark.long
def test_a_client_of_syn_proxy_may_retransmit_while_it_is_moved(tmp_path):
    async def in_turn(service, daemon, lab):
        async with turn:
            return await moves("silent", seconds=0.5, rate=400)(service, daemon, lab)

    turn = asyncio.Lock()
    services = (Service(method, "syn_proxy always", ipv6=True) for method in ("NAT", "FNAT") * 2)
    play(tmp_path, [(service, in_turn) for service in services])


@pytest.mark.long
def test_without_connection_tracking(tmp_path):
    async def untracked(service, daemon, lab):
        visits = await moves("silent", servers=2, rate=40)(service, daemon, lab)
        assert "ct " not in lab.director.run(["nft", "list", "ruleset"]).stdout
        return visits

    scenarios = [
        (Service("NAT", ipv6=ipv6), moves(how))
        for how in ("refuses", "silent", "icmp")
        for ipv6 in (False, True)
    ]
    play(tmp_path, [*scenarios, (Service("NAT"), untracked)])


@pytest.mark.long
def test_with_direct_routing_and_tunnels(tmp_path):
    async def drops_its_refusals(service, daemon, lab):
        rule = f"ip saddr {service.vip} tcp sport {service.port} tcp flags == rst | ack"
        service.servers[0].add_rule("output", f"{rule} tcp sequence 0 drop", table="manual")
        return await moves("refuses")(service, daemon, lab)

    silent = (
        Service("DR", ipv6=True), Service("DR", "check_vip"), Service("TUN"),
        Service("TUN", ipv6=True), Service("TUN", servers_ipv6=True),
        Service("TUN", ipv6=True, servers_ipv6=False), Service("TUN type gre"),
        Service("TUN type gre csum"), Service("TUN type gue port 6080"),
        Service("TUN type gue port 6080 remcsum"),
    )  # fmt: skip
    scenarios = [(service, moves("silent")) for service in silent]
    scenarios += [(Service(method), drops_its_refusals) for method in ("DR", "TUN")]
    play(tmp_path, scenarios, prepare=partial(open_tunnels, [service for service, _ in scenarios]))


@pytest.mark.long
def test_a_host_that_stops_answering_arp(tmp_path):
    async def vanishes(service, _daemon, lab):
        server = service.servers[0]
        length = 64 if service.ipv6 else 24
        await asyncio.to_thread(server.space.ip, f"addr del {server.address}/{length} dev back")
        await asyncio.to_thread(lab.director.ip, f"neigh del {server.address} dev back")
        visits = served(await service.visits(3))
        assert visits.waited(), str(visits)
        return visits

    def give_up_soon(lab):
        # The director's own ICMP error then comes before the probe has decided.
        for family in ("ipv4", "ipv6"):
            lab.director.run(["sysctl", "-q", f"net.{family}.neigh.back.retrans_time_ms=20"])

    lines = "delay_loop 60"
    methods = [(method, ipv6) for method in ("NAT", "FNAT", "DR") for ipv6 in (False, True)]
    scenarios = [(Service(method, lines, ipv6), vanishes) for method, ipv6 in methods]
    play(tmp_path, scenarios, prepare=give_up_soon)
