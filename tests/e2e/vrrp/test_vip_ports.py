"""A master says so if its checks pass and its VIP is not served, and keeps the VIP."""

import contextlib
import re
import socket
import subprocess
import time
from pathlib import Path

import pytest
from support.networks.forwarding_net import forwarding_network
from support.vrrp.vip_recipes import DNSMASQ, RECIPES, VIP, Program, manual_file, start_upstream
from support.vrrp.vip_site import Director
from support.waiting import wait_until

from lvskeeper.core.vrrp.vip_probes import MIN_FAILURES, PROBE_INTERVAL
from lvskeeper.daemon.router.tracking.vip_ports import (
    CONFIRM_DELAY,
    FIRST_PROBE_DELAY,
    READ_INTERVAL,
)
from lvskeeper.kernel.netlink.channel import NetlinkError
from lvskeeper.kernel.network import listeners
from lvskeeper.lab.netns import inside, set_sysctls

pytestmark = [pytest.mark.integration, pytest.mark.root]

WEB = manual_file("haproxy")
UNCHECKED = "vrrp_instance" + WEB.partition("vrrp_instance")[2].partition("track_check")[0] + "}"
VIP6 = "2001:db8::10"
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


def wait_for_the_first_verdict(one):
    one.wait_for_adverts(int(FIRST_PROBE_DELAY) + 3 * MIN_FAILURES + 5)


def count(one, match, action=""):
    """Count the packets that the master sends to itself; return a function for their number."""
    chain = f"type filter hook input priority 0; iif lo {match} counter {action};"
    one.host.run(["nft", f"table inet count {{ chain in {{ {chain} }}; }}"])
    listing = ["nft", "list table inet count"]
    return lambda: int(re.search(r"packets (\d+)", one.host.run(listing).stdout)[1])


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
    probes = count(one, f"ip daddr {VIP}")
    start(one, manual_file("dns"))
    one.wait_for_adverts(int(PROBE_INTERVAL) + 15)
    assert probes() == 2
    assert not kinds(one)


def test_lost_probes_are_repeated_and_no_problem(one, tmp_path):
    start_upstream(one.hosts, tmp_path)
    Program(DNSMASQ, one.host, "192.0.2.1", tmp_path).start()
    probes = count(one, f"ip daddr {VIP}", "numgen inc mod 1000 < 2 drop")
    start(one, manual_file("dns"))

    def has_passed():
        assert not kinds(one)
        return probes() == 3

    wait_until(has_passed, pause=0.2)
    assert not one.daemon.events("vip_not_served")


def test_dnsmasq_answers_the_first_probe_of_an_ipv6_vip(one, tmp_path):
    start_upstream(one.hosts, tmp_path)
    Program(DNSMASQ, one.host, "192.0.2.1", tmp_path).start()
    probes = count(one, f"ip6 daddr {VIP6} udp dport 53")
    start(one, manual_file("dns").replace(f"{VIP}/24", f"{VIP6}/64"))
    wait_until(probes, pause=0.2)
    one.wait_for_adverts(5)
    assert not kinds(one)
    assert probes() == 1
    assert DNSMASQ.ask(one.client, VIP6)


@pytest.mark.long
@pytest.mark.parametrize("prefix", [64, 128])
def test_the_probe_of_an_ipv6_vip_meets_what_a_client_meets(one, tmp_path, prefix):
    """Unbound leaves the source to the kernel, which avoids the VIP only if that is deprecated."""
    start_upstream(one.hosts, tmp_path)
    run(one, "unbound", UNBOUND + "interface: 0.0.0.0\ninterface: ::\naccess-control: ::/0 allow\n")
    start(one, manual_file("dns").replace(f"{VIP}/24", f"{VIP6}/{prefix}"))
    wait_for_the_first_verdict(one)
    is_served = RECIPES["dns"].ask(one.client, VIP6) is not None
    assert (is_served, kinds(one)) == ((True, []) if prefix == 64 else (False, ["vip_not_served"]))


def test_a_name_server_may_ignore_the_address_of_its_own_machine(one, tmp_path):
    start_upstream(one.hosts, tmp_path)
    lines = "interface: 0.0.0.0\ninterface-automatic: yes\naccess-control: 192.0.2.1/32 deny\n"
    run(one, "unbound", UNBOUND + lines)
    probes = count(one, f"ip daddr {VIP}")
    start(one, manual_file("dns"))
    wait_until(lambda: probes() == 2, pause=0.2)
    one.wait_for_adverts(4)
    assert probes() == 2
    assert not kinds(one)


def test_many_sockets_cost_the_router_little(one):
    hold = (
        "import resource, socket, time\n"
        "resource.setrlimit(resource.RLIMIT_NOFILE, (20000, 20000))\n"
        "held = [socket.socket(type=socket.SOCK_DGRAM) for _ in range(19000)]\n"
        "for port, sock in enumerate(held, 10000): sock.bind(('', port))\n"
        "print(flush=True); time.sleep(1000)"
    )
    assert one.host.python("-c", hold, stdout=subprocess.PIPE).stdout.readline()
    start(one, UNCHECKED)
    one.wait_for_adverts(2)
    loop = Path(f"/proc/{one.daemon.role('router')}/schedstat")
    before = int(loop.read_text().split()[0])
    for _ in range(5):
        one.wait_for_adverts(1)
        assert not kinds(one)
    # CPU time, not the clock. To read all these sockets once takes 80 ms.
    assert int(loop.read_text().split()[0]) - before < 80e6


def test_only_a_port_with_a_client_is_missed_and_only_until_a_reload(one):
    process = haproxy(one, ":80", ":8080")
    start(one, UNCHECKED)
    wait_until(lambda: RECIPES["haproxy"].ask(one.client) is not None)
    with (
        inside(one.client.name, lambda: socket.create_connection((VIP, 80))),
        inside(one.client.name, lambda: socket.create_connection(("192.0.2.1", 8080))),
    ):
        one.wait_for_adverts(int(READ_INTERVAL) + 3)
    assert not kinds(one)
    process.kill()
    one.says(f"nothing listens on TCP port 80 at {VIP} any more")
    assert kinds(one) == ["vip_port_gone"]
    assert len(one.daemon.events("vip_port_gone")) == 1
    one.daemon.wait_for("reload_applied", since=one.daemon.reload())
    assert not kinds(one)


@pytest.mark.long
def test_a_port_that_is_closed_at_one_reading_is_no_problem(one):
    process = haproxy(one, ":80")
    start(one, UNCHECKED)
    wait_until(lambda: RECIPES["haproxy"].ask(one.client) is not None)
    with inside(one.client.name, lambda: socket.create_connection((VIP, 80))):
        one.daemon.wait_for("reload_applied", since=one.daemon.reload())  # a reading follows
        one.wait_for_adverts(int(READ_INTERVAL) - 1)
    process.kill()
    one.wait_for_adverts(3)
    assert not kinds(one)
    haproxy(one, ":80")
    one.wait_for_adverts(int(CONFIRM_DELAY) + 2)
    assert not kinds(one)
    assert not one.daemon.events("vip_port_gone")


@pytest.mark.long
@pytest.mark.parametrize(
    ("case", "expected"),
    [("loopback", ["vip_not_served"]), ("admin port", []), ("gateway", [])],
)
def test_a_port_at_loopback_is_wrong_only_if_the_vip_is_meant_for_it(one, case, expected):
    haproxy(one, "127.0.0.1:80", ":443" if case == "admin port" else ":8404")
    set_sysctls(one.host.name, {"ipv4/ip_forward": str(int(case == "gateway"))})
    start(one, WEB)
    wait_for_the_first_verdict(one)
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
    one.daemon.wait_for("reload_applied", since=one.daemon.reload())
    assert kinds(one) == ["vip_not_served"]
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
    monkeypatch.setattr(listeners, "ask_sock_diag", refuse)
    assert inside(one.host.name, read) == expected
