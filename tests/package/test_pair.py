"""The manual's pair on two clean machines, with its own commands."""

import contextlib
import json
import platform
import re
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from itertools import cycle

import pytest
from support.manual import page, section
from support.package.debian_builds import package_of
from support.package.debian_disk import disk_with
from support.package.debian_vm import TEST_SECONDS, DebianVm
from support.package.installed_director import installed_director, set_up_machine, who
from support.package.vm_pair import SERVICE, VISIT_INTERVAL, is_master, site, visitors
from support.pair.joined_pair import FIRST_CONFIGURATION, SERVERS, STATE_SYNC
from support.versions import LAST_RELEASE, released_first_configuration

pytestmark = [
    pytest.mark.package,
    pytest.mark.root,
    pytest.mark.timeout(TEST_SECONDS),
    pytest.mark.skipif(platform.machine() != "x86_64", reason="needs an x86-64 host"),
]

SECTION = section("guides/join", "Set it up")
# These read prose, which repeats no package test. At the import, `make test` checks them.
ON_ONE, ON_TWO = SECTION.split("On lb2", 1)
INCLUDE = "include /etc/lvskeeper/cluster/cluster.conf"
assert f"`{INCLUDE}`" in SECTION
PREPARATION = (
    "apt-get install -y conntrackd firewalld ufw && systemctl disable conntrackd firewalld"
)
FIREWALLS = {
    "firewalld": "systemctl start firewalld; until firewall-cmd --state; do sleep 1; done",
    "ufw": "ufw --force enable",
}
DRAINED, OTHER = SERVERS.values()
CONNECTIONS = 200
MONITORING = page("guides/prometheus")
UPGRADE = page("guides/upgrade")
IS_READY = "lvskeeper status --is-ready --limit 5m"
assert f"`{IS_READY}`" in UPGRADE
AS_LOGGED_IN = "systemd-run --quiet --scope --slice=user.slice"
"""The test's shell is a service, and the daemon's CPUWeight would leave it a sixth of the time."""


def commands(text):
    """Return the manual's commands in *text*, except those that copy and install the package."""
    return "\n".join(re.findall(r"^ {4,}((?:lvskeeper|install) .*)", text, re.MULTILINE))


@pytest.fixture(scope="module")
def disk(release_package, release):
    return disk_with(release_package, release, PREPARATION)


@pytest.fixture
def pair(disk):
    with joined(disk) as made:
        yield made


@contextlib.contextmanager
def joined(disk, first=FIRST_CONFIGURATION):
    """Yield the network with its client, and both machines, set up and not started."""
    with installed_director(disk, site(1)) as network, DebianVm(disk, beside=network.vm) as two:
        one = network.vm
        set_up_machine(two, site(2))
        text = f"{first}{INCLUDE}\n{STATE_SYNC}"
        one.write({"/etc/lvskeeper/lvskeeper.conf": text})
        one.run(f"cd /root; {commands(ON_ONE)}")
        packed = one.run("tar -cz -C /root/lvskeeper-pair lb2 | base64")
        two.write({"/root/lvskeeper.conf": text, "/root/packed": packed})
        two.run(f"cd /root; base64 -d packed | tar -xz; {commands(ON_TWO)}")
        yield network, one, two
        sys.stdout.write(two.run("journalctl -b -u lvskeeper -o cat"))


def on_both(machines, work):
    with ThreadPoolExecutor() as pool:
        return list(pool.map(work, machines))


def start(machine):
    machine.run("lvskeeper rehearse")
    assert ", 0 problems" in machine.call("lvskeeper doctor")[1]
    machine.run("systemctl enable --now lvskeeper")


def keeps(machine):
    return bool(re.search(r"^yes ", machine.run("lvskeeper status sync"), re.MULTILINE))


def wait_for_answers(network, machines):
    """Wait until each node answers the other: the port opens some time after the unit is ready."""

    def has_answers(machine):
        status = machine.call("lvskeeper status -o wide")[1]
        return versions_of(status) == ["lb1", "lb2"] and "no answer from" not in status

    network.wait(lambda: all(on_both(machines, has_answers)), "a node does not answer its peer")


def versions_of(status):
    """Return the directors whose version *status* shows: they have answered."""
    return re.findall(r"director (lb\d).*: lvskeeper \d", status)


def serving(network):
    network.serves()
    with contextlib.ExitStack() as stack:  # open connections make wlc use every server
        return {who(stack.enter_context(network.connect(SERVICE)))["server"] for _ in range(10)}


def test_connections_and_a_drain_outlive_a_fail_over_and_the_drain_two_reboots(pair):
    network, *machines = pair
    on_both(machines, start)
    wait_for_answers(network, machines)
    network.wait(lambda: sum(map(is_master, machines)) == 1, "not one master")
    assert serving(network) == {DRAINED, OTHER}

    with contextlib.ExitStack() as stack:
        connections = [stack.enter_context(network.connect(SERVICE)) for _ in range(CONNECTIONS)]
        servers = [who(connection)["server"] for connection in connections]
        network.wait(lambda: all(on_both(machines, keeps)), "a fail-over would cut connections")
        backup, master = sorted(machines, key=is_master)
        assert "also on lb" in master.run(f"lvskeeper drain {DRAINED}")
        for status in on_both(machines, lambda machine: machine.run("lvskeeper status -o wide")):
            assert versions_of(status) == ["lb1", "lb2"]
            assert not re.search("PROBLEM|differ", status), status

        master.run("systemctl stop lvskeeper")
        assert [who(connection)["server"] for connection in connections] == servers
        assert serving(network) == {OTHER}
        orders = backup.run("lvskeeper status overrides")
        # Connections that have just ended count too, as they do in IPVS
        assert int(re.search(r"draining +(\d+)", orders)[1]) >= servers.count(DRAINED) > 0, orders

    on_both(machines, DebianVm.reboot)
    on_both(machines, lambda machine: machine.run("systemctl is-system-running --wait"))
    wait_for_answers(network, machines)
    assert serving(network) == {OTHER}
    network.is_well()
    max(machines, key=is_master).run("systemctl stop lvskeeper")
    assert serving(network) == {OTHER}


@pytest.mark.parametrize("firewall", FIREWALLS)
def test_behind_a_firewall_the_commands_of_doctor_are_enough(pair, firewall):
    def follow_doctor(machine):
        machine.run(FIREWALLS[firewall])
        findings = json.loads(machine.call("lvskeeper doctor -o json")[1])
        for finding in findings:
            if finding["verdict"] == "problem":
                sys.stdout.write(f"{finding['text']}\n{machine.run(finding['command'])}")
        start(machine)

    network, *machines = pair
    on_both(machines, follow_doctor)
    wait_for_answers(network, machines)
    network.wait(lambda: all(on_both(machines, keeps)), "a fail-over would cut connections")
    assert serving(network) == {DRAINED, OTHER}
    for status in on_both(machines, lambda machine: machine.run("lvskeeper status")):
        assert "PROBLEM" not in status, status
    (master,) = filter(is_master, machines)
    with network.connect(SERVICE) as connection:
        server = who(connection)["server"]
        assert "the machine can be rebooted" in master.run("lvskeeper handover")
        assert who(connection)["server"] == server
    assert serving(network) == {DRAINED, OTHER}


def test_the_manual_reboots_both_under_traffic_and_prometheus_scrapes_them(pair, tmp_path):
    network, *machines = pair
    (client,) = re.findall(r"inet (192\.0\.2\.\d+)/", network.client.run(["ip", "address"]).stdout)
    web = re.search(r"(?ms)^global_defs {\n +web_listen 0.*?^}\n", MONITORING)[0]
    for machine in machines:
        machine.write({"/root/web": web.replace("192.0.2.50 198.51.100.0/24", client)})
        machine.run("cat /root/web >> /etc/lvskeeper/lvskeeper.conf")
    on_both(machines, start)
    network.serves()
    network.wait(lambda: all(on_both(machines, keeps)), "a fail-over would cut connections")

    procedure = commands(page("guides/reboot"))
    handover = procedure.partition(" && ")[0]  # Prometheus does not run yet
    with contextlib.ExitStack() as stack:
        connections = [stack.enter_context(network.connect(SERVICE)) for _ in range(CONNECTIONS)]
        servers = [who(connection)["server"] for connection in connections]
        results = stack.enter_context(visitors(network))
        for machine in sorted(machines, key=is_master):
            wait_for_answers(network, machines)
            network.wait(lambda: all(on_both(machines, keeps)), "state_sync is not ready")
            assert "the machine can be rebooted" in machine.run(handover)
            machine.reboot()
            machine.run("systemctl is-system-running --wait")
            assert [who(connection)["server"] for connection in connections] == servers
    assert set(results) == {DRAINED, OTHER}, [one for one in results if not isinstance(one, str)]

    scrape = re.search(r"(?s)```yaml\n(scrape_configs.*?)```", MONITORING)[1]
    (file := tmp_path / "prometheus.yml").write_text(f"global: {{scrape_interval: 10s}}\n{scrape}")
    options = f"--config.file={file}", f"--storage.tsdb.path={tmp_path / 'data'}"
    network.client.popen(["prometheus", *options], stderr=subprocess.DEVNULL)
    curl = ["curl", "-s", "--noproxy", "*"]
    query = f"http://{client}:9090/api/v1/query?query=count(lvskeeper_info)"
    network.wait(lambda: '"2"]' in network.client.run([*curl, query], check=False).stdout, "scrape")
    stranger = network.servers_host.run([*curl, "http://192.0.2.2:9650/metrics"], check=False)
    assert stranger.returncode in {52, 56}, "the connection was not closed at once"


@contextlib.contextmanager
def busy_connections(network):
    """Ask on some open connections in turn. Each must keep its server to the end."""
    done = threading.Event()

    def ask(connections):
        servers = [who(connection)["server"] for connection in connections]
        for connection, server in cycle(zip(connections, servers, strict=True)):
            if done.wait(VISIT_INTERVAL):
                return
            assert who(connection)["server"] == server

    with contextlib.ExitStack() as stack, ThreadPoolExecutor() as pool:
        asking = pool.submit(ask, [stack.enter_context(network.connect(SERVICE)) for _ in range(4)])
        try:
            yield
        finally:
            done.set()
        asking.result()


def test_an_upgrade_from_the_last_release_and_the_way_back_lose_no_connection(
    release_package, release
):
    packages = {"NEW": release_package, "OLD": package_of(LAST_RELEASE, release)}
    disk = disk_with(packages["OLD"], release, PREPARATION)
    with joined(disk, released_first_configuration()) as (network, *machines):
        files = {f"/root/lvskeeper_{name}.deb": it.read_bytes() for name, it in packages.items()}
        on_both(machines, lambda machine: machine.write(files))
        on_both(machines, start)
        network.serves()
        network.wait(lambda: all(on_both(machines, keeps)), "a fail-over would cut connections")
        with contextlib.ExitStack() as stack:
            idle = [stack.enter_context(network.connect(SERVICE)) for _ in range(CONNECTIONS)]
            servers = [who(connection)["server"] for connection in idle]
            stack.enter_context(busy_connections(network))
            results = stack.enter_context(visitors(network))
            for name, package in packages.items():
                install = re.search(rf"(?m)^    (apt install .*lvskeeper_{name}.deb)$", UPGRADE)[1]
                version = subprocess.check_output(["dpkg-deb", "-f", package, "Version"], text=True)
                for machine in sorted(machines, key=is_master):
                    machine.run(f"cd /root; {AS_LOGGED_IN} {install} -y; {IS_READY}")
                    status = machine.run("lvskeeper status -o wide")
                    sys.stdout.write(f"{status}{len(results)} new connections so far\n")
                    assert f"lvskeeper {re.sub(r'[+]deb\d+', '', version.strip())}, pid " in status
                assert [who(connection)["server"] for connection in idle] == servers
                network.wait(lambda: all(on_both(machines, keeps)), "state_sync is not ready")
                for machine in machines:
                    assert "PROBLEM" not in machine.run("lvskeeper status")
    assert set(results) == {DRAINED, OTHER}, [one for one in results if not isinstance(one, str)]
