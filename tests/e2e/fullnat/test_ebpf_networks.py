"""Each eBPF keyword in each network, on a real IPVS: it works, or the daemon says why not."""

import contextlib
import ctypes
import os
import re
import socket
import struct
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from chaos.traffic import GREETING, NEW_TIMEOUT, Service, visit
from support.daemon.commands import command, output
from support.kernel.toa import NEEDS_PROGRAMS
from support.networks.many_networks import (
    LACKED,
    NETWORKS,
    NUMBERS,
    PORTS,
    configuration,
    ip,
    many_networks,
    vip_of,
)
from support.waiting import LIMIT, wait_until

from lvskeeper.cli.client import Client
from lvskeeper.kernel.bpf.libbpf import LIBRARY
from lvskeeper.lab.daemon import Daemon
from lvskeeper.lab.netns import inside, set_sysctls
from lvskeeper.lab.topology import CLIENT4, CLIENT6, VIPS6
from lvskeeper.lab.vm.kernels import inside_vm

pytestmark = [pytest.mark.integration, pytest.mark.root, pytest.mark.ipvs, NEEDS_PROGRAMS]

CLIENTS = 8
POLL = 1.0
MIRROR = "prio 1 u32 match u32 0 0 action mirred egress mirror dev b1"


class Site:
    def __init__(self, hosts, daemon):
        self.hosts, self.daemon, self.director = hosts, daemon, hosts["director"]

    def view(self):
        return Client(self.daemon.run_dir).snapshot().director

    def states(self, name):
        found = {virtual.name: virtual.state for virtual in self.view().virtual_servers}
        number = NUMBERS[name]
        states = {word: found[f"tcp {vip_of(number)}:{port}"] for word, port in PORTS.items()}
        return states | {"lacked": found[f"tcp {vip_of(LACKED + number)}:443"]}

    def query(self, name, keyword):
        """Return what went wrong for a client; empty if the server saw its address."""
        service = Service(name, vip_of(NUMBERS[name]), PORTS[keyword])
        try:
            inside(self.hosts["client"].name, lambda: visit(service))
        except OSError as error:
            return str(error)
        return ""

    def connect(self, address, port):
        return inside(
            self.hosts["client"].name, lambda: socket.create_connection((address, port), LIMIT)
        )

    def is_fast(self, name):
        """Return whether packets of a served connection have taken the fast path."""
        before = self.view().fast_path["forwarded"]
        with self.connect(vip_of(NUMBERS[name]), PORTS["fast_path"]) as sock:
            sock.recv(GREETING)
            for _ in range(100):
                echo(sock)
        return self.view().fast_path["forwarded"] > before

    def all_work(self, name):
        good = dict.fromkeys(PORTS, "up") | {"lacked": "down"}
        wait_until(lambda: self.states(name) == good, lambda: str(self.states(name)), pause=POLL)
        for keyword in ("proxy_protocol", "toa", "check_vip"):
            assert {self.query(name, keyword) for _ in range(CLIENTS)} == {""}, keyword
        wait_until(lambda: self.is_fast(name), "no packet takes the fast path", pause=POLL)
        view = self.view()
        assert view.toa["forged"] == 0
        assert f"10.{NUMBERS[name]}.0.2:" not in str(view.refusals)

    def reports(self, name, cause, *, toa):
        """Clients get no header, and all places say so; *toa* is what happens to its clients."""

        def is_known():
            assert self.query(name, "toa") == toa
            assert self.query(name, "proxy_protocol") == "timed out", "it must not reach the server"
            named = {problem.subject for problem in self.view().refusals if cause in problem.text}
            return named >= {"proxy_protocol", *["toa"] * bool(toa)}

        assert any(is_known() for _ in range(3)), self.view().refusals
        service = f"{vip_of(NUMBERS[name])}:{PORTS['proxy_protocol']}"
        place = ("--run-dir", self.daemon.run_dir)
        assert command("status", "--is-serving", service, *place).status == 1
        assert cause in command("explain", "vs", service, *place).out
        with socket.socket(socket.AF_UNIX) as control:
            control.connect(str(self.daemon.run_dir / "control.sock"))
            control.sendall(b"GET /readyz HTTP/1.0\r\n\r\n")
            answer = b"".join(iter(lambda: control.recv(4096), b"")).decode()
        assert " 503 " in answer
        assert service in answer
        self.is_fast(name)
        assert self.query(name, "check_vip") == ""
        assert self.states(name)["check_vip"] == "up"

    def tc(self, words):
        self.director.run(["tc", *words.split()])

    def doctor(self):
        return output(self.daemon, "doctor", "-f", self.daemon.file)


def echo(sock):
    sock.send(b"x")
    assert sock.recv(1) == b"x"


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    folder = tmp_path_factory.mktemp("networks")
    with (
        many_networks() as hosts,
        Daemon(hosts["director"], folder / "lvskeeper.conf", folder / "run") as daemon,
    ):
        made = Site(hosts, daemon)
        made.tc("qdisc add dev front clsact")
        made.tc("filter add dev front ingress protocol ip flower ip_proto sctp action drop")
        ip(made.director, "link set bN master uN", NUMBERS["br_netfilter"])
        ip(hosts["br_netfilter"], "link set bN arp off", NUMBERS["br_netfilter"])
        made.tc(f"qdisc add dev b{NUMBERS['br_netfilter']} ingress")
        daemon.file.write_text(configuration())
        daemon.options += ["--log-level", "info"]
        daemon.start()
        daemon.wait_for("vrrp_state_changed", new="MASTER")
        yield made
        assert not daemon.noise


@pytest.mark.parametrize("name", sorted(NETWORKS.keys() - {"on_director", "policy_route"}))
def test_all_keywords_work_beside_a_flower_filter(site, name):
    if name == "changed_route":
        ip(site.director, "route replace 10.N.0.0/25 via 10.N.3.2", NUMBERS[name])
        ip(site.hosts[name], "route replace default via 10.N.3.1", NUMBERS[name])
        assert site.query(name, "proxy_protocol") == ""
    site.all_work(name)


@pytest.mark.parametrize(
    "removal", ["qdisc del dev a1 clsact", "filter del dev a1 egress", "filter del dev a1 ingress"]
)
def test_removed_programs_return_within_a_second(site, removal):
    since = time.monotonic()
    site.tc(removal)
    for keyword in PORTS:
        repair = site.daemon.wait_for("programs_repaired", since=since, keyword=keyword)
        assert repair.seen - since < 1 or not inside_vm()
    site.all_work("plain")


def test_a_client_is_refused_while_the_programs_are_missing_and_served_at_its_next_syn(site):
    def refusals():
        return site.director.run(["nft", "-s", "list set inet lvskeeper_headers failed4"]).stdout

    number = NUMBERS["container"]
    frozen = site.daemon.freeze(site.daemon.role("director"))
    site.tc(f"qdisc del dev a{number} clsact")
    with ThreadPoolExecutor() as pool:
        connecting = pool.submit(site.connect, vip_of(number), PORTS["proxy_protocol"])
        wait_until(lambda: f"10.{number}.0.2" in refusals())
        assert not connecting.done()
        site.daemon.thaw(frozen)
        with connecting.result() as sock:
            assert sock.recv(GREETING).split()[0].decode() == CLIENT4


@pytest.mark.long
def test_a_device_has_its_programs_when_it_comes_up_again(site):
    number = NUMBERS["container"]
    ip(site.director, "link set aN down", number)
    wait_until(lambda: site.states("container")["check_vip"] == "down", pause=POLL)
    ip(site.director, "link set aN up", number)
    assert site.query("container", "toa") == ""
    site.all_work("container")


def test_a_server_on_the_director_is_down_before_its_first_client(site):
    assert site.states("on_director")["proxy_protocol"] == "down"
    site.reports("on_director", "is this machine", toa="")


def test_an_unforeseen_way_is_found_by_its_clients(site):
    name, number = "policy_route", NUMBERS["policy_route"]
    ip(site.hosts[name], "route add 10.N.0.200 via 10.N.3.1", number)
    site.reports(name, "other devices", toa="")
    metrics = command("metrics", "--run-dir", site.daemon.run_dir).out
    assert re.search(rf'(?m)^(?=.*state="down").*{vip_of(number)}:8080.* 1(\.0)?$', metrics)
    ip(site.hosts[name], "route delete 10.N.0.200", number)

    def has_recovered():
        assert site.query(name, "proxy_protocol") == site.query(name, "toa") == ""
        return "other devices" not in str(site.view().refusals)

    wait_until(has_recovered, pause=POLL)
    site.all_work(name)


def test_a_server_may_answer_checks_through_a_device_that_no_route_to_it_names(site):
    name, number = "policy_route", NUMBERS["policy_route"]
    strict, rule = f"ipv4/conf/b{number}/rp_filter", f"from {vip_of(number)} to 10.N.2.1 table 7"
    since = time.monotonic()
    set_sysctls(site.director.name, {strict: "1"})
    ip(site.hosts[name], f"route add default via 10.N.3.1 table 7; rule add {rule}", number)
    try:
        before = site.view().probes[0].good
        wait_until(lambda: site.view().probes[0].good > before + 6 * len(NETWORKS), pause=POLL)
        assert site.query(name, "check_vip") == ""
        assert not site.daemon.events("real_server_down", since=since)
    finally:
        ip(site.hosts[name], f"rule delete {rule}", number)
        set_sysctls(site.director.name, {strict: "0"})


@contextlib.contextmanager
def mirror(site, side):
    site.tc(f"filter add dev a1 {side} {MIRROR}")
    try:
        yield "the tc filter `u32` with prio 1"
    finally:
        site.tc(f"filter del dev a1 {side} prio 1")


@contextlib.contextmanager
def tcx(site, side):
    """Attach a program that returns TCX_PASS."""
    library, code = ctypes.CDLL(LIBRARY), struct.pack("<QQ", 0xB7, 0x95)
    program = library.bpf_prog_load(3, b"other", b"GPL", code, ctypes.c_size_t(2), None)
    place = 46 if side == "ingress" else 47
    link = inside(
        site.director.name,
        lambda: library.bpf_link_create(program, socket.if_nametoindex("a1"), place, None),
    )
    os.close(program)
    if link < 0:
        pytest.skip("tcx needs Linux 6.6")
    try:
        yield "a tcx program"
    finally:
        os.close(link)


@pytest.mark.parametrize("side", [pytest.param("ingress", marks=pytest.mark.long), "egress"])
@pytest.mark.parametrize("other", [mirror, pytest.param(tcx, marks=pytest.mark.long)])
def test_a_program_that_takes_the_packets_first_is_named(site, other, side):
    with other(site, side) as what:
        cause = f"{what} at {side} of a1"
        site.reports("plain", cause, toa="wrong address" if side == "egress" else "")
        wait_until(lambda: site.states("plain")["lacked"] == "up", pause=POLL)
        assert site.states("plain")["check_vip"] == "up"
    wait_until(lambda: cause not in str(site.view().refusals), pause=POLL)
    site.all_work("plain")


@pytest.mark.long
def test_the_qdisc_ingress_is_named_and_takes_only_its_own_servers_down(site):
    frozen = site.daemon.freeze(site.daemon.role("director"))
    site.tc("qdisc del dev a1 clsact")
    site.tc("qdisc add dev a1 ingress")
    site.tc(f"qdisc del dev a{NUMBERS['container']} clsact")  # it must get its programs anyway
    site.daemon.thaw(frozen)
    try:
        wait_until(lambda: "a1 has the qdisc `ingress`" in str(site.view().refusals), pause=POLL)
        assert site.query("plain", "proxy_protocol") == "timed out"
        wait_until(lambda: site.states("plain")["proxy_protocol"] == "down", pause=POLL)
        assert site.query("plain", "check_vip") == site.query("container", "proxy_protocol") == ""
        assert site.states("plain")["check_vip"] == "up"
        assert site.states("container")["proxy_protocol"] == "up"
    finally:
        site.tc("qdisc del dev a1 ingress")
    wait_until(lambda: "`ingress`" not in str(site.view().refusals), pause=POLL)
    site.all_work("plain")


@pytest.mark.long
def test_doctor_names_the_causes_and_no_false_one(site):
    assert f"clients of {vip_of(NUMBERS['container'])} get" not in (found := site.doctor())
    assert f"clients of {vip_of(LACKED + NUMBERS['container'])} get" in found
    assert "the server is this machine" in found
    checked = site.director.run(
        [sys.executable, "-m", "lvskeeper", "check", str(site.daemon.file)], check=False
    )
    assert "a server on the director gets no header" in checked.stdout + checked.stderr
    with mirror(site, "ingress") as what:
        found = site.doctor()
    assert all(re.search(f"{keyword}:? {what}", found) for keyword in PORTS), found
    assert f"clients of {vip_of(1)} get" not in found


@pytest.mark.long
def test_a_mirror_that_passes_packets_on_does_no_harm(site):
    site.tc(f"filter add dev a1 ingress {MIRROR} continue")
    site.all_work("plain")
    assert not [problem for problem in site.view().refusals if "u32" in problem.text]
    site.tc("filter del dev a1 ingress prio 1")


def test_a_client_with_an_extension_header_does_not_reach_the_server(site):
    def connect():
        with socket.socket(socket.AF_INET6) as sock:
            sock.settimeout(NEW_TIMEOUT)
            sock.setsockopt(
                socket.IPPROTO_IPV6, socket.IPV6_DSTOPTS, bytes([0, 0, 1, 4, 0, 0, 0, 0])
            )
            sock.connect((VIPS6[0], PORTS["proxy_protocol"]))

    service = Service("six", VIPS6[0], PORTS["proxy_protocol"], CLIENT6)
    for _ in range(2):
        inside(site.hosts["client"].name, lambda: visit(service))
        with pytest.raises(TimeoutError):
            inside(site.hosts["client"].name, connect)
    view = site.view()
    assert view.proxy_headers["missing"] >= 2
    assert view.virtual_servers[0].state == "up", "such clients must not take a service down"


@pytest.mark.long
def test_clients_may_use_the_ports_of_checks(site):
    ports = range(20_000, 20_010)
    limits = "ipv4/ip_local_port_range"
    set_sysctls(site.director.name, {limits: f"{ports[0]} {ports[-1]}"})
    try:
        before = site.view().probes[0].good
        wait_until(lambda: site.view().probes[0].good > before + 2 * len(NETWORKS), pause=POLL)
    finally:
        set_sysctls(site.director.name, {limits: "32768 60999"})
    service = Service("direct", vip_of(1), PORTS["check_vip"])
    inside(site.hosts["client"].name, lambda: [visit(service, port) for port in ports])


def test_a_fast_flow_through_two_devices_does_not_renew_itself(site):
    """The kernel would never see it again, and its entry would expire."""
    before = site.view().fast_path
    with site.connect(vip_of(NUMBERS["use_ipvlan"]), PORTS["fast_path"]) as sock:
        sock.recv(GREETING)
        for _ in range(1000):
            echo(sock)
    grown = {name: count - before[name] for name, count in site.view().fast_path.items()}
    assert 0 < grown["learnt"] < grown["forwarded"] / 20
