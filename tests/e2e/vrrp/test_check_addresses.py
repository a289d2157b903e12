"""A `vrrp_check` without `connect_ip` finds its service, or says where that listens."""

import contextlib
import socket
import sys

import pytest
from support.networks.forwarding_net import forwarding_network
from support.waiting import wait_until

from lvskeeper.cli.client import Client
from lvskeeper.lab.daemon import Daemon
from lvskeeper.lab.netns import inside
from lvskeeper.observe.status.text import render_head
from lvskeeper.observe.views.public import public

pytestmark = [pytest.mark.integration, pytest.mark.root]

VIP4, VIP6, OWN = "192.0.2.10", "2001:db8:77::10", "203.0.113.7"
TCP, UDP = "TCP_CHECK", "UDP_CHECK"
CASES = {
    # VIPs of its instances, the probe, where the service listens, and the advice; None: it passes
    8001: ([VIP6], TCP, "::", None),
    8002: ([VIP6], TCP, "127.0.0.1", None),
    8003: ([VIP6], UDP, "::", None),
    8004: ([VIP6], TCP, None, "No program listens on TCP port 8004"),
    8005: ([VIP4, VIP6], TCP, "::", "listens only on IPv6: write `connect_ip ::1`"),
    8006: ([VIP4], TCP, OWN, f"listens only on {OWN}: write `connect_ip {OWN}` on this director"),
    8007: ([VIP4], TCP, VIP4, f"listens only on the VIP {VIP4}: let the program listen on 127"),
    8008: ([VIP4], UDP, OWN, f"UDP port 8008 listens only on {OWN}"),
    8009: ([VIP4], TCP, f"::ffff:{OWN}", f"TCP port 8009 listens only on {OWN}:"),
}


def file_of(cases):
    text, users = "", {}
    for port, (vips, probe, _, _) in cases.items():
        text += f"vrrp_check c{port} {{\ntimeout 2\nweight -1\n"
        text += f"{probe} {{\nconnect_port {port}\n}}\n}}\n"
        for vip in vips:
            users[vip] = f"{users.get(vip, '')}c{port}\n"
    for vip, checks in users.items():
        text += (
            f"vrrp_instance i{len(vip)} {{\ninterface eth0\nvirtual_router_id {len(vip)}\n"
            f"virtual_ipaddress {{\n{vip}\n}}\ntrack_check {{\n{checks}}}\n}}\n"
        )
    return text


def listen(address, port, probe):
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    sock = socket.socket(family, socket.SOCK_STREAM if probe == TCP else socket.SOCK_DGRAM)
    if family == socket.AF_INET6:
        sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, address == "::")
    sock.bind((address, port))
    if probe == TCP:
        sock.listen(1000)
    return sock


@contextlib.contextmanager
def director(folder, cases, *sysctls, text=None):
    (folder / "file.conf").write_text(text or file_of(cases))
    with forwarding_network() as hosts, contextlib.ExitStack() as stack:
        host = hosts["one"]
        host.run(["sysctl", "-w", "net.ipv4.ip_nonlocal_bind=1", *sysctls])
        host.run(["ip", "address", "add", OWN, "dev", "lo"])
        for port, (_, probe, address, _) in cases.items():
            if address:
                stack.enter_context(
                    inside(host.name, lambda at=(address, port, probe): listen(*at))
                )
        daemon = stack.enter_context(Daemon(host, folder / "file.conf", folder / "one"))
        daemon.start()
        yield host, daemon


def verdicts(daemon):
    instances = Client(daemon.run_dir).snapshot().router.instances
    return {track.name: track.well for instance in instances for track in instance.tracks}


def test_status_and_doctor_say_where_a_refusing_port_listens(tmp_path):
    with director(tmp_path, CASES) as (host, daemon):
        wanted = {f"check c{port}": case[3] is None for port, case in CASES.items()}
        wait_until(lambda: verdicts(daemon) == wanted, lambda: str(verdicts(daemon)), pause=0.2)
        problems = public(Client(daemon.run_dir).snapshot()).problems
        line = [sys.executable, "-m", "lvskeeper", "doctor", "--listen", "0", "-f", daemon.file]
        doctor = host.run([*map(str, line), "--run-dir", str(daemon.run_dir)], check=False).stdout
    for port, (*_, advice) in CASES.items():
        assert (advice or f"c{port} passes") in " ".join(doctor.split())
        steps = [it.remedy for it in problems if f"c{port} fails" in it.text]
        assert bool(steps) == bool(advice)
        assert all(advice in step for step in steps)


def test_a_refusal_is_a_failure_also_without_ipv6_on_the_loopback(tmp_path):
    cases = {8001: ([VIP6], TCP, None, ""), 8002: ([VIP6], UDP, None, "")}
    with director(tmp_path, cases, "net.ipv6.conf.lo.disable_ipv6=1") as (_, daemon):

        def failures():
            (instance,) = Client(daemon.run_dir).snapshot().router.instances
            return [track.failure for track in instance.tracks]

        wanted = [f"{case[1]} 127.0.0.1:{port}: connection refused" for port, case in cases.items()]
        wait_until(lambda: failures() == wanted, lambda: str(failures()), pause=0.2)


def says(daemon, words):
    def head():
        return render_head(Client(daemon.run_dir).snapshot(), 0)

    wait_until(lambda: words in head(), head, pause=0.2)
    return head()


def test_status_does_not_claim_that_clients_of_a_service_at_the_vip_fail(tmp_path):
    cases = {8007: CASES[8007]}
    text = file_of(cases).replace("weight -1", "weight impaired")
    with director(tmp_path, cases, text=text) as (_, daemon):
        head = says(daemon, "master although it is impaired")
    assert "Clients may not be served" in head
    assert "listens only on the VIP" in head
    assert "and fail" not in head


def test_the_check_of_a_resource_may_ask_the_vip(tmp_path):
    cases = {8007: CASES[8007]}
    text = file_of(cases).replace("weight -1", "").replace("track_check", "resources")
    text += (
        "vrrp_resource c8007 {\nstart_command /bin/true\nuser root\ninterval 1\ncheck c8007\n}\n"
    )
    with director(tmp_path, cases, text=text) as (_, daemon):
        says(daemon, f"write `connect_ip {VIP4}`")
