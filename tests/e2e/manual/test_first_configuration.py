"""The README's first configuration serves a client, and prints what is shown."""

import re
import time

import pytest
from support.daemon.console_sessions import differences, is_as_shown, steps_of
from support.manual import assert_as_shown, command_of, page
from support.networks.forwarding_net import answers
from support.observe.scraping import get
from support.paths import ROOT
from support.waiting import PAUSE, wait_until

from lvskeeper.cli.client import Client
from lvskeeper.lab import netns
from lvskeeper.lab.daemon import Daemon
from lvskeeper.lab.netns import Namespace, run_ip, set_sysctls
from lvskeeper.lab.servers import Server, start_servers
from lvskeeper.observe.page.history import HOUR

pytestmark = [pytest.mark.root, pytest.mark.ipvs, pytest.mark.timeout(300)]

README = (ROOT / "README.md").read_text()
SHOWN = page("reference/status") + page("guides/checks")
CONFIGURATION = re.search(r"^```\n(vrrp_instance.*?)^```", README, re.DOTALL | re.MULTILINE)
HOSTS = {"client": 100, "one": 1, "two": 2, "web1": 21, "web2": 22}
"""Hosts of one network, and the last number of their addresses."""
VIP, WEB = "192.0.2.10", ("web1", "web2")


@pytest.fixture
def network():
    """One switch with a client, two directors and two web servers: nothing else is prepared."""
    prefix = netns.laboratory_prefix()
    hosts = {name: Namespace(f"{prefix}-{name}") for name in (*HOSTS, "switch")}
    try:
        run_ip(batch=[f"netns add {host.name}" for host in hosts.values()])
        hosts["switch"].ip("link add br0 type bridge", "link set br0 up")
        for name, number in HOSTS.items():
            switch = hosts["switch"]
            switch.ip(
                f"link add {name} type veth peer name eth0 netns {hosts[name].name}",
                f"link set {name} master br0 up",
            )
            hosts[name].ip(
                "link set lo up", "link set eth0 up", f"address add 192.0.2.{number}/24 dev eth0"
            )
            set_sysctls(hosts[name].name, {"ipv6/conf/all/accept_dad": "0"})
        yield hosts
    finally:
        netns.delete([host.name for host in hosts.values()])
        for host in hosts.values():
            host.reap()


def check_of_second_server(daemon):
    (check,) = Client(daemon.run_dir).snapshot().director.virtual_servers[0].servers[1].checks
    return check


def output_between_probes(host, daemon, command):
    """Return the lines of *command*; while a probe runs, it cannot name the time of the next."""
    lines = []

    def ran_between_probes():
        lines[:] = command_of(host, daemon)(*command.split()[1:]).stdout.splitlines()
        return not any("a probe is running" in line for line in lines)

    wait_until(ran_between_probes, lambda: "\n".join(lines))
    return lines


@pytest.mark.claim("docs/start/pair.md")
def test_a_client_is_served_by_one_director_and_then_by_the_other(network, tmp_path):
    file = tmp_path / "lvskeeper.conf"
    file.write_text(CONFIGURATION[1])
    servers = [Server(network[name], name, http=[80]) for name in WEB]
    start_servers(servers)
    with (
        Daemon(network["one"], file, tmp_path / "one") as one,
        Daemon(network["two"], file, tmp_path / "two") as two,
    ):
        one.start()
        one.wait_for("vrrp_state_changed", new="MASTER", timeout=60)
        two.start()
        two.wait_for("vrrp_master_learned", timeout=60)
        for daemon in (one, two):
            found = answers(network["client"], VIP, WEB)
            assert found.keys() == {"web1", "web2"}
            assert set(found.values()) <= {"192.0.2.200", "192.0.2.201"}
            if daemon is one:
                assert_as_shown("start/director", command_of(network["one"], one))
                one.stop()
                two.wait_for("vrrp_state_changed", new="MASTER", timeout=60)

        servers[1].kill()
        two.wait_for("real_server_down")
        # A probe that the kill has interrupted fails for another reason
        wait_until(lambda: "refused" in check_of_second_server(two).reason)
        for command in ("lvskeeper status", "lvskeeper explain 192.0.2.22"):
            printed = output_between_probes(network["two"], two, command)
            for text in (README, SHOWN):
                (step,) = [step for step in steps_of(text) if step.command == command]
                assert is_as_shown(step.shown, printed), differences(step, printed)


@pytest.mark.long
def test_the_status_page_has_graphs_of_the_kernels_counters(network, tmp_path):
    file, web = tmp_path / "lvskeeper.conf", tmp_path / "web"
    file.write_text(CONFIGURATION[1])
    start_servers([Server(network[name], name, http=[80]) for name in ("web1", "web2")])
    with Daemon(network["one"], file, tmp_path / "one") as one:
        one.options += ["--web", f"unix:{web}"]
        one.start()
        one.wait_for("vrrp_state_changed", new="MASTER", timeout=60)
        # The page is not asked meanwhile: the samples must not wait for a reader.
        end = time.monotonic() + 2 * HOUR.step
        while time.monotonic() < end:
            assert answers(network["client"], VIP, WEB)
            time.sleep(PAUSE)
        shown = get(web, "/")[2].decode()
    assert "1 service up; 2 of 2 real servers up" in shown
    peaks = dict(re.findall(r'aria-label="(\w+), peak ([\d.]+)', shown))
    assert float(peaks["new"]) > 0
    assert float(peaks["traffic"]) > 0
