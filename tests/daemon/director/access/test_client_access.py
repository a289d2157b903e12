"""Access rules in the kernel's nftables. A server on the director stands in for IPVS."""

import asyncio
import contextlib
import select
import socket
import struct

import msgspec
import pytest
from support.daemon.director_site import site
from support.ipvs.fake_ipvs import FakeIpvs
from support.networks.fullnat_net import (
    CLIENT,
    DIRECTOR,
    MARK,
    MARKING,
    SERVER4,
    SERVER6,
    VIP4,
    VIP4_MARKED,
    VIP6,
    Network,
    run,
)

from lvskeeper.core.access.denials import Denial
from lvskeeper.core.access.rules import TABLE
from lvskeeper.core.ipvs.dialect import MAINLINE
from lvskeeper.daemon.compile.load import load_file
from lvskeeper.daemon.ipc.channel import Stop
from lvskeeper.daemon.ipc.requests import Deny, GetSnapshot, MergeDenials
from lvskeeper.daemon.planning.director_start import plan
from lvskeeper.daemon.specs.director_message import read_director
from lvskeeper.kernel.ipvs.client import IpvsClient
from lvskeeper.observe.views.director import IpvsProcessView

pytestmark = [
    pytest.mark.integration,
    pytest.mark.root,
    pytest.mark.asyncio,
    pytest.mark.steady_clock(skip=False),
]

A, B, C = "192.0.2.10", "192.0.2.11", "192.0.2.77"
A6, SAME6, B6 = "2001:db8:a::1", "2001:db8:a::2", "2001:db8:b::1"
SERVED, REFUSED, SILENT = "served", "refused", "silent"
BOTH = pytest.mark.parametrize("family", [(VIP4, A, B), (VIP6, A6, B6)], ids=["IPv4", "IPv6"])
KINDS = pytest.mark.parametrize("kind", ["NAT", "DR"])


def service(lines, vip=VIP4, port=80, *, kind="NAT", protocol="TCP", head=""):
    server = SERVER6 if ":" in vip else SERVER4
    return (
        f"virtual_server {head or f'{vip} {port}'} {{\nprotocol {protocol}\nlb_kind {kind}\n"
        f"persistence_timeout 60\n{lines}\nreal_server {server} {0 if head else port} {{\n}}\n}}\n"
    )


class Clients:
    """Clients at several addresses, and servers on the director that accept them."""

    def __init__(self, network, stack):
        self.network, self.stack = network, stack
        for address in (B, C, A6, SAME6, B6):
            run(f"ip -n {network.name(CLIENT)} addr add {address} dev eth0 nodad")
        run("ip route add 2001:db8::/44 via 2001:db8:c::10")
        self.listeners, self.datagrams = {}, {}
        for port in (80, 81):
            both = {"family": socket.AF_INET6, "dualstack_ipv6": True, "backlog": 4096}
            self.listeners[port] = stack.enter_context(socket.create_server(("::", port), **both))
        self.datagrams = stack.enter_context(socket.socket(socket.AF_INET6, socket.SOCK_DGRAM))
        self.datagrams.bind(("::", 80))
        self.open = []
        # Neighbour discovery would wait two seconds for the link-local addresses.
        client = f"ip -n {network.name(CLIENT)}"
        for ip, device, address, other in (
            ("ip", "front", "2001:db8:c::10", f"{client} -br link show eth0"),
            (client, "eth0", "2001:db8:c::1", "ip -br link show front"),
        ):
            run(f"{ip} neigh replace {address} dev {device} lladdr {run(other).split()[2]}")

    def socket(self, source, kind=socket.SOCK_STREAM):
        with self.network.inside(CLIENT):
            made = socket.socket(socket.AF_INET6 if ":" in source else socket.AF_INET, kind)
        made.bind((source, 0))
        return self.stack.enter_context(made)

    def connect(self, source, vip=VIP4, port=80, patience=0.5):
        client = self.socket(source)
        client.settimeout(patience)
        try:
            client.connect((vip, port))
        except (ConnectionRefusedError, TimeoutError) as error:
            client.close()
            return SILENT if isinstance(error, TimeoutError) else REFUSED
        self.open.append((client, self.stack.enter_context(self.listeners[port].accept()[0])))
        return SERVED

    def send(self, client, vip=VIP4):
        client.connect((vip, 80))
        client.send(b"?")
        ready = select.select([client, self.datagrams], [], [], 0.5)[0]
        if self.datagrams in ready:
            self.datagrams.recv(10)
            return SERVED
        return REFUSED if client.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR) else SILENT

    def close_all(self, *, reset=False):
        for client, server in self.open:
            if reset:
                client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            client.close()
            server.close()
        self.open.clear()


@pytest.fixture
def clients():
    with Network() as network, network.inside(DIRECTOR), contextlib.ExitStack() as stack:
        yield Clients(network, stack)


def director(folder):
    return site(FakeIpvs(MAINLINE), folder)


async def access_of(here):
    return msgspec.json.decode(
        (await here.question(GetSnapshot())).body, type=IpvsProcessView
    ).access


def tables():
    return run("nft list tables")


@BOTH
@KINDS
async def test_allow_serves_only_its_clients(clients, tmp_path, family, kind):
    vip, one, other = family
    group = f"allow_address_group office {{\n192.0.2.8-10\n{A6[:-1]}/48\n}}\n"
    text = "".join(service("allow office", vip, kind=kind, protocol=p) for p in ("TCP", "UDP"))
    async with director(tmp_path) as here:
        await here.applied(group + text)
        assert [clients.connect(who, vip) for who in (one, other)] == [SERVED, REFUSED]
        senders = [clients.socket(who, socket.SOCK_DGRAM) for who in (one, other)]
        assert [clients.send(sender, vip) for sender in senders] == [SERVED, REFUSED]
        assert clients.connect(other, vip, 81) == SERVED


async def test_no_track_wins_over_deny_and_deny_over_allow(clients, tmp_path):
    lines = f"allow 0.0.0.0/0\ndeny {A} {B}\nno_track {B}\nclient_refusal drop\nclient_rate 1/m"
    async with director(tmp_path) as here:
        await here.applied(service(lines))
        await here.question(Deny((B,)))
        found = [clients.connect(who) for who in (A, B, B, C, C)]
        assert found == [SILENT, SERVED, SERVED, SERVED, SILENT]


async def test_the_other_director_and_this_one_are_never_refused(clients, tmp_path):
    vrrp = (
        f"vrrp_instance a {{\ninterface front\nvirtual_router_id 1\nunicast_peer {{\n{B}\n}}\n"
        f"virtual_ipaddress {{\n{VIP4}\n}}\n}}\n"
    )
    async with director(tmp_path) as here:
        await here.applied(vrrp + service(f"allow {C}"))
        assert [clients.connect(who) for who in (A, B)] == [REFUSED, SERVED]
        socket.create_connection((VIP4, 80), 1).close()


async def test_services_are_found_as_ipvs_finds_them(clients, tmp_path):
    run("nft -f -", data=MARKING)
    text = service(f"deny {A}", port=0) + service("", port=81)
    text += service(f"deny {B}", head=f"fwmark {MARK}") + service(f"deny {A}", VIP4_MARKED)
    async with director(tmp_path) as here:
        await here.applied(text)
        assert [clients.connect(A, VIP4, port) for port in (80, 81)] == [REFUSED, SERVED]
        assert [clients.connect(who, VIP4_MARKED) for who in (A, B)] == [SERVED, REFUSED]


@BOTH
@KINDS
@pytest.mark.parametrize("reset", [False, True])
async def test_a_client_has_at_most_its_connections(clients, tmp_path, family, kind, reset):
    vip, one, other = family

    def is_full():
        return one[:-1] in run(f"nft list table inet {TABLE} | sed -n '/set full/,/}}/p'")

    async with director(tmp_path) as here:
        await here.applied(service("client_connections 3", vip, kind=kind))
        assert [clients.connect(one, vip) for _ in range(3)] == [SERVED] * 3
        await here.until(lambda: kind == "NAT" or is_full())
        assert clients.connect(SAME6 if vip == VIP6 else one, vip) == REFUSED
        assert clients.connect(other, vip) == SERVED
        # A reload keeps the counts.
        await here.applied(service(f"client_connections 3\ndeny {C}", vip, kind=kind))
        assert clients.connect(one, vip) == REFUSED
        for client, server in clients.open:
            client.sendall(b"open")
            assert server.recv(10) == b"open"
        clients.close_all(reset=reset)
        await asyncio.sleep(0.05)  # the kernel collects closed connections once per clock tick
        await here.until(lambda: not is_full())
        assert [clients.connect(one, vip) for _ in range(3)] == [SERVED] * 3


@KINDS
async def test_closed_connections_do_not_count(clients, tmp_path, kind):
    async with director(tmp_path) as here:
        await here.applied(service("client_connections 200", kind=kind))
        for _ in range(1000):
            assert clients.connect(A) == SERVED
            clients.close_all()
            await asyncio.sleep(0)


@BOTH
@pytest.mark.parametrize("more", ["", "client_connections 100"])
@KINDS
async def test_the_rate_counts_connections_and_not_packets(clients, tmp_path, family, kind, more):
    vip, one, other = family
    lines = f"client_rate 2/m\n{more}"
    async with director(tmp_path) as here:
        await here.applied(
            "".join(service(lines, vip, kind=kind, protocol=p) for p in ("TCP", "UDP"))
        )
        found = [clients.connect(who, vip) for who in (one, one, one, other)]
        assert found == [SERVED, SERVED, REFUSED, SERVED]
        first, second, third = (clients.socket(one, socket.SOCK_DGRAM) for _ in range(3))
        found = [
            clients.send(sender, vip) for sender in (first, first, first, second, third, first)
        ]
        assert found == [SERVED, SERVED, SERVED, SERVED, REFUSED, SERVED]


async def test_a_reload_changes_a_long_list_without_a_gap(clients, tmp_path):
    file, found = tmp_path / "deny.txt", set()
    networks = "".join(
        f"{11 + n % 100}.{n // 25_600}.{n // 100 % 256}.0/24\n" for n in range(100_000)
    )

    def ask():
        while not done:
            found.update((who, clients.connect(who, patience=10)) for who in (A, B))
            clients.close_all(reset=True)

    async with director(tmp_path) as here:
        file.write_text(f"{networks}{A}\n")
        await here.applied(service(f"deny file {file}"))
        done = False
        asking = asyncio.create_task(asyncio.to_thread(ask))
        file.write_text(f"{networks}9.0.0.0/24\n192.0.2.8/31\n{A}\n{C}\n")
        try:
            await here.applied(service(f"deny file {file}"))
        finally:
            done = True
            await asking
        assert found == {(A, REFUSED), (B, SERVED)}
        assert clients.connect(C) == REFUSED
        assert run(f"nft -t list table inet {TABLE}").count("set list4_24") == 1


async def test_the_rules_stay_without_a_daemon_and_go_at_a_stop(clients, tmp_path):
    text = service(f"deny {A}\nclient_connections 1")
    async with director(tmp_path) as here:
        await here.applied(text)
        assert [clients.connect(who) for who in (A, B)] == [REFUSED, SERVED]
    assert clients.connect(A) == REFUSED
    async with director(tmp_path) as here:
        await here.applied(text)
        assert [clients.connect(who) for who in (A, B)] == [REFUSED, REFUSED]
        await here.query(Stop(remove=True))
    assert TABLE not in tables()


async def test_a_new_director_removes_rules_that_its_file_lacks(clients, tmp_path):
    async with director(tmp_path) as here:
        await here.applied(service(f"deny {A}"))
    async with director(tmp_path) as here:
        await here.applied(service(""))
        assert clients.connect(A) == SERVED
        assert TABLE not in tables()


async def test_a_removed_service_keeps_its_rules_while_ipvs_has_it(clients, tmp_path):
    async with director(tmp_path) as here:
        await here.applied(service(f"allow {B}") + service("", port=81))
        (tmp_path / "new.conf").write_text(service("", port=81))
        spec = read_director(load_file(str(tmp_path / "new.conf")).spec)
        access = here.director._reconciler.access
        await access.before_table(spec)
        assert clients.connect(A) == REFUSED
        await access.after_table(spec)
        assert clients.connect(A) == SERVED


@pytest.mark.parametrize("damage", ["flush ruleset", f"flush chain inet {TABLE} services"])
async def test_the_rules_return_after_a_flush(clients, tmp_path, damage):
    async with director(tmp_path) as here:
        await here.applied(service(f"deny {A}"))
        run(f"nft {damage}")
        await here.until(lambda: here.named("ruleset_repaired"))
        assert clients.connect(A) == REFUSED


async def test_a_wave_has_two_events_and_names_the_busiest(clients, tmp_path, monkeypatch):
    monkeypatch.setattr("lvskeeper.core.access.waves.WAVE_END_DELAY", 1.0)
    async with director(tmp_path) as here:
        await here.applied(service(f"deny {A}\nallow {A} {C}"))
        for who in [A] * 30 + [B] * 2:
            clients.connect(who)
        await here.until(lambda: here.named("refusals_ended"))
        ((began,), (ended,)) = here.named("clients_refused"), here.named("refusals_ended")
        assert (began.virtual_server, began.causes) == (f"tcp {VIP4}:80", "deny, allow")
        assert (ended.packets, ended.busiest) == (32, f"{A} (30), {B} (2)")
        (view,) = (await access_of(here)).refused
        assert view.packets == {"allow": 2, "deny": 30, "command": 0}


@BOTH
async def test_an_order_ends_open_connections_and_spares_other_ports(clients, tmp_path, family):
    vip, one, other = family
    async with director(tmp_path) as here:
        await here.applied(service("", vip))
        assert clients.connect(one, vip) == SERVED
        assert (await here.question(Deny((one,), reason="scans"))).problem is None
        ((client, _),) = clients.open
        client.sendall(b"more")
        with pytest.raises(ConnectionResetError):
            client.recv(10)
        assert [clients.connect(who, vip) for who in (one, other)] == [REFUSED, SERVED]
        assert clients.connect(one, vip, 81) == SERVED
        await here.question(Deny((one,), lift=True))
        assert clients.connect(one, vip) == SERVED
        assert TABLE not in tables()
        assert [event.why[:14] for event in here.named("denial_ended")] == ["lifted by root"]


async def test_an_order_survives_a_stop_and_ends_in_time(clients, tmp_path):
    async with director(tmp_path) as here:
        await here.applied(service(""))
        await here.question(Deny(("192.0.2.64/26",), reason="scans"))
        await here.query(Stop(remove=True))
    async with director(tmp_path) as here:
        await here.applied(service(""))
        await here.question(Deny((A,), for_seconds=1.5))
        assert [clients.connect(who) for who in (A, B, C)] == [REFUSED, SERVED, REFUSED]
        await here.until(lambda: here.named("denial_ended"))
        assert [clients.connect(who) for who in (A, C)] == [SERVED, REFUSED]
        (left,) = (await access_of(here)).denials
        assert (left.network, left.seconds_left, left.reason) == ("192.0.2.64/26", None, "scans")


@pytest.mark.parametrize(
    ("order", "message"),
    [
        (Deny((A, "host")), "'host' is neither an address nor a network"),
        (Deny(("192.0.2.1/24",)), "192.0.2.1/24 is an address in the network 192.0.2.0/24"),
        (Deny(("192.0.0.0/2",)), "192.0.0.0/2 is a large part of the internet"),
        (Deny((A,), lift=True), f"no order denies {A}"),
    ],
)
async def test_a_wrong_order_changes_nothing(clients, tmp_path, order, message):
    async with director(tmp_path) as here:
        await here.applied(service(""))
        assert (await here.question(order)).problem.message.startswith(message)
        assert clients.connect(A) == SERVED


async def test_the_order_of_another_node_holds_here(clients, tmp_path):
    async with director(tmp_path) as here:
        await here.applied(service(""))
        await here.question(MergeDenials((Denial(A, 1.0, None, "root", "lb2"),)))
        assert clients.connect(A) == REFUSED
        assert [event.by for event in here.named("client_denied")] == ["root on lb2"]


async def test_a_damaged_file_of_orders_is_reported_and_kept(clients, tmp_path):
    (tmp_path / "denials.json").write_text('{"format": 2}')
    async with director(tmp_path) as here:
        await here.applied(service(""))
        assert "denials.json cannot be read" in here.named("upkeep_failed")[0].message
        assert (tmp_path / "denials.unreadable").read_text() == '{"format": 2}'
        assert clients.connect(A) == SERVED


async def test_plan_compares_the_rules_with_the_kernel(clients, tmp_path):
    def planned(text):
        (tmp_path / "new.conf").write_text(text)
        spec = read_director(load_file(str(tmp_path / "new.conf")).spec)
        client = IpvsClient(here.kernel.socket, load=lambda: None, sysctls=here.kernel.sysctls)
        with clients.network.inside(DIRECTOR):
            client.open()
            return [change.what for change in plan(spec, client, tmp_path)]

    async with director(tmp_path) as here:
        await here.applied(service(f"deny {A}"))
        assert await asyncio.to_thread(planned, service(f"deny {A}")) == []
        changed = await asyncio.to_thread(planned, service(f"deny {B}"))
        assert changed == [f"set access rules of tcp {VIP4}:80: deny {B}"]
        for lines in (f"deny {A}\nclient_refusal drop", "client_refusal drop"):
            (changed,) = await asyncio.to_thread(planned, service(lines))
            assert changed.startswith("set access rules")
        (removed,) = await asyncio.to_thread(planned, service(""))
        assert removed.startswith("remove access rules")


async def test_an_order_leaves_the_rules_of_services_in_place(clients, tmp_path):
    def rules():
        listed = run(f"nft -a list table inet {TABLE}").splitlines()
        return [line for line in listed if "goto limits" in line or "update @rate" in line]

    async with director(tmp_path) as here:
        await here.applied(service("client_rate 100/s"))
        before = rules()
        assert len(before) == 2
        for order, result in (
            (Deny((A,)), REFUSED),
            (Deny((B,)), REFUSED),
            (Deny((A,), lift=True), SERVED),
        ):
            await here.question(order)
            assert clients.connect(A) == result
        assert rules() == before, "with their handles"
        assert not here.named("ruleset_repaired")


@pytest.mark.usefixtures("clients")
async def test_a_question_about_one_service_gets_only_that(tmp_path):
    async def names(name):
        body = (await here.question(GetSnapshot(virtual_server=name))).body
        return [it.name for it in msgspec.json.decode(body, type=IpvsProcessView).virtual_servers]

    async with director(tmp_path) as here:
        await here.applied(service(""))
        assert (await names(VIP4), await names("")) == ([f"tcp {VIP4}:80"], [])
        await here.applied(service("") + service("", port=81))
        assert await names(f"{VIP4}:81") == [f"tcp {VIP4}:81"]
