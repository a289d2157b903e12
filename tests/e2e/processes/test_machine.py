"""What a start opens and changes on the machine, and what a stop leaves. IPVS is in memory."""

import contextlib
import socket
import struct
import time
from fnmatch import fnmatch
from pathlib import Path

import pytest
from support.pair.joined_pair import joined_pair, web_service
from support.paths import ROOT, TESTS
from support.waiting import LIMIT, wait_until

from lvskeeper.cli.generate.machine import CHANGES
from lvskeeper.lab.daemon import Daemon
from lvskeeper.lab.netns import inside, set_sysctls
from lvskeeper.sysctl_command import dotted

pytestmark = [pytest.mark.integration, pytest.mark.root]

CLIENT = {4: "192.0.2.100", 6: "2001:db8::100"}
SERVER = {4: "198.51.100.21", 6: "2001:db8:1::21"}
BYSTANDER = {4: "198.51.100.22", 6: "2001:db8:1::22"}
VIPS = {4: "192.0.2.10", 6: "2001:db8::10"}
SILENCE = 0.5
"""Seconds after which a packet counts as dropped."""
NAT = "".join(
    f"virtual_server {VIPS[it]} 80 {{\nprotocol TCP\nlb_kind NAT\n"
    f"real_server {SERVER[it]} 80 {{\nPING_CHECK {{\n}}\n}}\n}}\n"
    for it in VIPS
)
SYNC = "state_sync {\ninterface eth1\naddress 198.51.100.2\npeer 198.51.100.3\nMORE\n}\n"


@pytest.fixture
def site(tmp_path, monkeypatch):
    """Yield the hosts and a director that is the gateway between both networks."""
    monkeypatch.setenv("PYTHONPATH", f"{TESTS}:{ROOT}")
    with joined_pair(tmp_path, in_memory=True) as (hosts, one, _):
        set_sysctls(one.host.name, {"ipv4/ip_forward": "0", "ipv6/conf/all/forwarding": "0"})
        hosts["client"].ip(
            "route add 198.51.100.0/24 via 192.0.2.1", "route add 2001:db8:1::/64 via 2001:db8::1"
        )
        for name in ("far1", "far2"):
            hosts[name].ip(
                "route replace default via 198.51.100.2", "route replace default via 2001:db8:1::2"
            )
        one.daemon.file.write_text(NAT)
        yield hosts, one
        assert not one.daemon.noise


def open_socket(host, address, kind):
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    return inside(host.name, lambda: socket.socket(family, kind))


def passes(source, target, address, kind, limit):
    """Return whether the first packet reaches *target*. Its answer must then arrive, too."""
    with open_socket(target, address, kind) as far, open_socket(source, address, kind) as near:
        far.bind((address, 0))
        far.settimeout(limit)
        near.settimeout(limit)
        try:
            if kind == socket.SOCK_STREAM:
                far.listen()
                near.connect(far.getsockname())
                return True
            near.sendto(bytes(4000), far.getsockname())
            data, sender = far.recvfrom(4000)
        except TimeoutError:
            return False
        far.sendto(data, sender)
        return near.recv(4000) == data


def reached(source, target, addresses, limit=SILENCE):
    kinds = socket.SOCK_STREAM, socket.SOCK_DGRAM
    return {passes(source, target, at, it, limit) for at in addresses.values() for it in kinds}


def sysctls(host):
    def read():
        found = {}
        for path in Path("/proc/sys/net").rglob("*"):
            with contextlib.suppress(OSError):
                found[dotted(str(path.relative_to("/proc/sys")))] = path.read_text()
        del found["net.netfilter.nf_conntrack_count"]
        return found

    return inside(host.name, read)


def assert_only_servers_pass(hosts):
    assert reached(hosts["far1"], hosts["client"], CLIENT, LIMIT) == {True}
    assert reached(hosts["client"], hosts["far1"], SERVER) == {False}
    assert reached(hosts["client"], hosts["far2"], BYSTANDER) == {False}


def test_only_the_real_servers_pass_and_a_stop_restores_the_machine(site):
    hosts, director = site
    set_sysctls(director.host.name, {"ipv4/conf/all/accept_redirects": "0"})
    before = sysctls(director.host)
    director.daemon.start()
    assert_only_servers_pass(hosts)

    running = sysctls(director.host)
    listed = [name for change in CHANGES for name in change.names]
    changed = {name for name in running if running[name] != before[name]}
    unlisted = {name for name in changed if not any(fnmatch(name, it) for it in listed)}
    assert {name.rpartition(".")[2] for name in unlisted} == {"forwarding"}  # the kernel's copies
    tables = director.host.run(["nft", "list", "tables"]).stdout.split()[2::3]
    assert set(tables) <= set(listed)

    director.daemon.kill()
    assert_only_servers_pass(hosts)
    mark = time.monotonic()
    director.daemon.start()
    assert not director.daemon.events("sysctl_set", since=mark)
    director.host.run(["nft", "flush ruleset"])
    wait_until(lambda: "lvskeeper_forward" in director.host.run(["nft", "list tables"]).stdout)
    assert_only_servers_pass(hosts)

    assert director.daemon.stop() == 0
    assert sysctls(director.host) == before
    assert not director.host.run(["nft", "list ruleset"]).stdout


@pytest.mark.parametrize("when", ["before", "after"])
def test_a_machine_that_must_be_a_router_stays_one(site, when):
    hosts, director = site
    on = {"ipv4/ip_forward": "1", "ipv6/conf/all/forwarding": "1"}
    if when == "before":
        set_sysctls(director.host.name, on)
    director.daemon.start()
    set_sysctls(director.host.name, on)
    wait_until(lambda: reached(hosts["client"], hosts["far2"], BYSTANDER) == {True})
    assert director.daemon.stop() == 0
    assert reached(hosts["client"], hosts["far2"], BYSTANDER, LIMIT) == {True}


def test_a_dnat_rule_of_the_machine_works(site):
    hosts, director = site
    director.daemon.start()
    rule = f"tcp dport 2222 dnat to {BYSTANDER[4]}:22"
    chain = f"chain c {{ type nat hook prerouting priority dstnat; {rule}; }}"
    director.host.run(["nft", f"table ip own {{ {chain}; }}"])
    with inside(hosts["far2"].name, lambda: socket.create_server(("", 22))):
        connect = lambda: socket.create_connection(("192.0.2.1", 2222), LIMIT)  # noqa: E731
        inside(hosts["client"].name, connect).close()


def test_a_default_route_from_router_advertisements_stays(site):
    hosts, director = site

    def advertise():
        with socket.socket(socket.AF_INET6, socket.SOCK_RAW, socket.IPPROTO_ICMPV6) as sock:
            sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_HOPS, 255)
            advert = struct.pack("!BBHBBHII", 134, 0, 0, 64, 0, 1800, 0, 0)
            sock.sendto(advert, ("ff02::1", 0, 0, socket.if_nametoindex("eth0")))

    def has_route():
        return "proto ra" in director.host.run(["ip", "-6", "route", "show", "default"]).stdout

    wait_until(lambda: inside(hosts["gateway"].name, advertise) or has_route(), pause=0.2)
    director.daemon.start()
    assert has_route()
    assert director.daemon.stop() == 0
    assert has_route()


@pytest.mark.parametrize("more", ["", "check_source no"])
def test_only_the_peer_reaches_the_port_of_state_sync(site, more):
    hosts, director = site
    director.daemon.file.write_text(SYNC.replace("MORE", more) + web_service())
    director.daemon.start()

    def arrives(name):
        """Return whether a datagram passes; a second one, to another port, shows when to look."""
        chain = "chain c { type filter hook input priority 9; add @ports { udp dport }; }"
        ports = "set ports { type inet_service; flags dynamic; }"
        director.host.run(["nft", f"table inet seen {{ {ports}; {chain}; }}"])
        director.host.run(["nft", "flush set inet seen ports"])
        with open_socket(hosts[name], "198.51.100.2", socket.SOCK_DGRAM) as sock:
            for port in (3780, 4444):
                sock.sendto(b"", ("198.51.100.2", port))

        def seen():
            return director.host.run(["nft", "list set inet seen ports"]).stdout

        wait_until(lambda: "4444" in seen())
        return "3780" in seen()

    assert arrives("two")
    assert arrives("far1") is bool(more)
    hosts["two"].ip("route add 198.51.100.2 via 192.0.2.1 src 198.51.100.3")
    assert arrives("two") is bool(more)


@pytest.mark.parametrize("more", ["", "check_unicast_src no"])
def test_a_unicast_instance_does_not_yield_to_a_stranger_behind_a_router(site, tmp_path, more):
    hosts, director = site

    def text(priority, peer, lines=""):
        return (
            f"vrrp_instance web {{\ninterface eth0\nvirtual_router_id 51\npriority {priority}\n"
            f"{lines}\nunicast_peer {{\n{peer}\n}}\nvirtual_ipaddress {{\n{VIPS[4]}\n}}\n}}\n"
        )

    director.host.ip("link delete eth1", "route add default via 192.0.2.254")
    hosts["far1"].ip("route replace default via 198.51.100.254")
    director.daemon.file.write_text(text(100, "192.0.2.2", more))
    director.start(master=True)
    with Daemon(hosts["far1"], tmp_path / "copy.conf", tmp_path / "copy") as copy:
        copy.file.write_text(text(150, "192.0.2.1"))
        mark = time.monotonic()
        copy.start()
        found = "vrrp_state_changed" if more else "vrrp_advert_rejected"
        director.daemon.wait_for(found, since=mark, timeout=LIMIT)
        assert bool(director.daemon.events("vrrp_state_changed", since=mark)) is bool(more)


@pytest.mark.parametrize("name", ["vrrp.51/rp_filter", "all/rp_filter", "eth0/arp_ignore"])
def test_a_sysctl_of_a_vmac_that_another_program_rewrites_is_repaired(site, name):
    _, director = site
    director.daemon.file.write_text(web_service(in_instance="use_vmac\n"))
    director.daemon.start()
    sysctl = dotted(f"net/ipv4/conf/{name}")
    wanted, mark = sysctls(director.host)[sysctl], time.monotonic()
    set_sysctls(director.host.name, {f"ipv4/conf/{name}": "2"})
    director.daemon.wait_for("sysctl_set", since=mark, timeout=LIMIT, sysctl=sysctl)
    assert sysctls(director.host)[sysctl] == wanted


def test_root_runs_no_script_that_every_user_can_write(site, tmp_path):
    _, director = site
    script, trace = tmp_path / "script", tmp_path / "ran"
    script.write_text(f"#!/bin/sh\ntouch {trace}\n")
    script.chmod(0o777)
    uses = f"track_script {{\nit\n}}\nnotify_master {script}\n"
    text = f"vrrp_script it {{\nscript {script}\n}}\n" + web_service(in_instance=uses)
    director.daemon.file.write_text(text)

    def test():
        return director.command("run", "-f", str(director.daemon.file), "--config-test")

    refused = test()
    assert (refused.returncode, f"chmod go-w {script}" in refused.stderr) == (2, True)
    director.start(master=True)
    wait_until(lambda: "writable by everybody" in str(director.snapshot().problems))
    assert director.daemon.stop() == 0
    assert not trace.exists()

    script.chmod(0o755)
    assert test().returncode == 0
    director.start(master=True)
    assert trace.exists()
