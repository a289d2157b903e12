"""A master says so if its checks pass and its VIP is not served, and keeps the VIP."""

import contextlib
import re
import socket
import subprocess
import time

import pytest
from support.networks.forwarding_net import forwarding_network
from support.vrrp.vip_recipes import RECIPES, VIP, manual_file, start_upstream
from support.vrrp.vip_site import Director
from support.waiting import wait_until

from lvskeeper.daemon.router.tracking.vip_ports import FIRST_PROBE_DELAY, PROBE_INTERVAL
from lvskeeper.kernel.netlink.channel import NetlinkError
from lvskeeper.kernel.network import listeners
from lvskeeper.lab.netns import inside, set_sysctls

pytestmark = [pytest.mark.integration, pytest.mark.root]

WEB = manual_file("haproxy")
UNBOUND = """server:
    username: ""
    chroot: ""
    pidfile: ""
    use-syslog: no
    module-config: iterator
    access-control: 0.0.0.0/0 allow
    local-data: "router.home.arpa. A 192.0.2.1"
"""


@pytest.fixture
def one(tmp_path):
    with forwarding_network() as hosts:
        director = Director(RECIPES["dns"], hosts, "one", tmp_path)
        director.hosts = hosts
        with director.daemon:
            yield director


def start(one, text):
    one.daemon.file.write_text(text)
    one.daemon.start()
    one.daemon.wait_for("vrrp_state_changed", new="MASTER")
    return time.monotonic()


def run(one, program, text):
    file = one.daemon.file.with_name(program)
    file.write_text(text)
    options = {"unbound": "-dc", "haproxy": "-db -f"}[program].split()
    process = one.host.popen([program, *options, str(file)], stderr=subprocess.DEVNULL)
    wait_until(lambda: f"pid={process.pid}," in one.host.run(["ss", "-lntup"]).stdout)
    return process


def haproxy(one, *binds):
    lines = "".join(f" bind {bind}\n" for bind in binds)
    return run(one, "haproxy", f"frontend web\n mode http\n{lines} monitor-uri /healthz\n")


def kinds(one):
    return [problem.kind.value for problem in one.snapshot().problems]


def wait_for_the_first_probe(one):
    one.wait_for_adverts(int(FIRST_PROBE_DELAY) + 3)


@pytest.mark.parametrize(
    ("line", "words"),
    [
        ("", "connection refused"),
        pytest.param(
            "interface: 0.0.0.0", "may leave from another address", marks=pytest.mark.long
        ),
    ],
)
def test_the_guide_with_an_unbound_that_does_not_serve_the_vip(one, tmp_path, line, words):
    start_upstream(one.hosts, tmp_path)
    unbound = run(one, "unbound", f"{UNBOUND}    {line}\n")
    mark = start(one, manual_file("dns"))
    one.says("check dns passes on this machine, but not at the VIP")
    assert RECIPES["dns"].ask(one.client) is None
    assert words in one.head()
    assert "`interface-automatic: yes`" in one.head()
    assert one.head().splitlines()[0].endswith("Not all clients are served; MASTER; 1 problem")
    assert 'kind="vip_not_served"' in one.command("metrics")
    assert not one.daemon.events("vrrp_state_changed", "vrrp_impaired", since=mark)
    if line:
        one.daemon.wait_for("vip_not_served", instance="dns")
    unbound.kill()
    unbound.wait()
    one.program.start()
    one.says("no problem")
    assert one.serves()


@pytest.mark.long
def test_a_served_vip_gets_one_probe_in_each_interval(one, tmp_path):
    start_upstream(one.hosts, tmp_path)
    one.program.start()
    chain = f"type filter hook input priority 0; iif lo ip daddr {VIP} counter;"
    one.host.run(["nft", f"table ip count {{ chain in {{ {chain} }}; }}"])
    start(one, manual_file("dns"))
    one.wait_for_adverts(int(PROBE_INTERVAL) + 15)
    assert "packets 2 " in one.host.run(["nft", "list table ip count"]).stdout
    assert not kinds(one)


def test_a_port_that_has_gone_is_a_problem_until_a_reload(one):
    process = haproxy(one, ":80")
    start(
        one, "vrrp_instance" + WEB.partition("vrrp_instance")[2].partition("track_check")[0] + "}"
    )
    one.wait_for_adverts(2)
    assert not kinds(one)
    process.kill()
    one.says(f"nothing listens on TCP port 80 at {VIP} any more")
    assert kinds(one) == ["vip_port_gone"]
    one.daemon.wait_for("reload_applied", since=one.daemon.reload())
    assert not kinds(one)


@pytest.mark.long
@pytest.mark.parametrize(
    ("case", "expected"),
    [("loopback", ["vip_not_served"]), ("admin port", []), ("gateway", [])],
)
def test_a_port_at_loopback_is_wrong_only_if_the_vip_is_meant_for_it(one, case, expected):
    haproxy(one, "127.0.0.1:80", ":443" if case == "admin port" else ":8404")
    set_sysctls(one.host.name, {"ipv4/ip_forward": str(int(case == "gateway"))})
    start(one, WEB)
    wait_for_the_first_probe(one)
    assert [kind for kind in kinds(one) if kind.startswith("vip_")] == expected


@pytest.mark.long
def test_each_family_of_the_vips_needs_the_service(one):
    haproxy(one, ":80")
    start(
        one,
        WEB.replace("track_check", "virtual_ipaddress_excluded {\n2001:db8::10\n}\ntrack_check"),
    )
    one.says("but not at the VIP: TCP_CHECK [2001:db8::10]:80: connection refused")


def test_doctor_names_a_firewall_that_closes_the_checked_port_to_all(one):
    haproxy(one, ":80", ":8404")
    one.daemon.file.write_text(WEB)
    set_sysctls(one.host.name, {"ipv4/ip_forward": "0"})
    admitted = "iif lo accept; ip protocol 112 accept; tcp dport 8404 accept;"
    chain = f"type filter hook input priority 0; policy drop; {admitted}"
    one.host.run(["nft", f"table ip own {{ chain in {{ {chain} }}; }}"])
    doctor = ["doctor", "--listen", "0", "-f", str(one.daemon.file)]
    said = one.command(*doctor)
    assert re.search(r"warning +firewall .* drops the clients of TCP port 80 on eth0", said), said
    one.host.run(["sh", "-c", re.search(r"-> (nft insert .*)", said)[1]])
    assert RECIPES["haproxy"].ask(one.client, "192.0.2.1") is not None
    assert re.search(r"^ok +firewall", one.command(*doctor), re.MULTILINE)


def test_vrrp_strict_is_a_problem_beside_a_program_unless_the_machine_forwards(one):
    haproxy(one, ":80")
    set_sysctls(one.host.name, {"ipv4/ip_forward": "0"})
    start(one, "global_defs {\nvrrp_strict\n}\n" + WEB)
    one.says(f"vrrp_strict or no_accept drops the clients of TCP port 80 at {VIP}")
    assert RECIPES["haproxy"].ask(one.client) is None
    set_sysctls(one.host.name, {"ipv4/ip_forward": "1"})
    one.says("no problem")
    set_sysctls(one.host.name, {"ipv4/ip_forward": "0"})
    one.daemon.file.write_text(WEB)
    one.daemon.wait_for("reload_applied", since=one.daemon.reload())
    assert not kinds(one)
    assert RECIPES["haproxy"].ask(one.client) is not None


def test_a_failed_check_is_the_only_problem_of_its_stopped_program(one):
    process = haproxy(one, ":80")
    start(one, WEB)
    one.wait_for_adverts(2)
    process.kill()
    one.says("master although it is impaired")
    assert kinds(one) == ["unhealthy_master"]


def test_sock_diag_and_proc_list_the_same_sockets(one, monkeypatch):
    def refuse(*_):
        raise NetlinkError(2)

    def read():
        with contextlib.ExitStack() as stack:
            for address, family in (("127.0.0.1", socket.AF_INET), ("::", socket.AF_INET6)):
                stack.enter_context(socket.create_server((address, 81), family=family))
            udp = stack.enter_context(socket.socket(socket.AF_INET6, socket.SOCK_DGRAM))
            udp.bind(("::ffff:192.0.2.1", 53))
            return listeners.tcp_listeners(), listeners.udp_listeners()

    expected = [(bytes((127, 0, 0, 1)), 81), (bytes(16), 81)], [(bytes((192, 0, 2, 1)), 53)]
    assert inside(one.host.name, read) == expected
    monkeypatch.setattr(listeners, "_from_netlink", refuse)
    assert inside(one.host.name, read) == expected
