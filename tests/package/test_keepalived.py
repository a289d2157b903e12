"""A keepalived pair is switched to lvskeeper and back by apt alone."""

import contextlib
import platform
import re
import sys
import textwrap
import threading
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import pytest
from support.manual import page
from support.package.conf_sites import SITES, Site
from support.package.debian_builds import drop_in_of, package_of
from support.package.debian_disk import disk_with
from support.package.debian_vm import TEST_SECONDS, DebianVm
from support.package.installed_director import installed_director, set_up_machine, who
from support.pair.joined_pair import VIP
from support.versions import LAST_RELEASE, released_first_configuration

pytestmark = [
    pytest.mark.package,
    pytest.mark.root,
    pytest.mark.timeout(TEST_SECONDS),
    pytest.mark.skipif(platform.machine() != "x86_64", reason="needs an x86-64 host"),
]

FILE = "/etc/keepalived/keepalived.conf"
PREPARE = "apt-get install -y --no-install-recommends keepalived snmpd snmp"
SWITCH = "apt-get install -y /root/lvskeeper-keepalived_*.deb"
BACK = "apt-get remove -y lvskeeper-keepalived"
SERVICE = f"tcp {VIP} 80"
GATEWAY = "198.51.100.1"
SERVERS = ("198.51.100.21", "198.51.100.22")
REAL_SERVERS = "".join(
    f" real_server {address} 80 {{\n  TCP_CHECK {{\n   connect_timeout 20\n  }}\n }}\n"
    for address in SERVERS
)
# With sh, each director chooses the same server, and sloppy_tcp lets it take a connection over.
CONFIGURATION = f"""
vrrp_instance web {{
 interface eth0
 virtual_router_id 51
 @lb1 priority 150
 advert_int 3
 virtual_ipaddress {{
  {VIP}/24
  {GATEWAY}/24 dev eth1
 }}
}}
virtual_server {VIP} 80 {{
 protocol TCP
 lb_algo sh
 lb_kind NAT
 delay_loop 10
{REAL_SERVERS}}}
"""


def site(number):
    return Site(
        (SERVICE,),
        (f"eth0 192.0.2.{number + 1}/24", f"eth1 198.51.100.{number + 1}/24"),
        tuple(f"{address}/24" for address in SERVERS),
        host_name=f"lb{number}",
        servers=(f"route add default via {GATEWAY}",),
        commands="modprobe ip_vs; echo 1 | tee /proc/sys/net/ipv4/{ip_forward,vs/sloppy_tcp}",
    )


@pytest.fixture(scope="module")
def disk(package, release):
    return disk_with(package, release, f"{PREPARE}; systemctl disable snmpd")


@pytest.fixture
def pair(package, disk):
    """Yield the network with its client, the master and the backup, both with keepalived."""
    with installed_director(disk, site(1)) as network, DebianVm(disk, beside=network.vm) as two:
        set_up_machine(two, site(2))

        def start(machine):
            machine.write({FILE: CONFIGURATION})
            machine.copy(drop_in_of(package), "/root")
            machine.run("systemctl start keepalived")

        with ThreadPoolExecutor() as pool:
            list(pool.map(start, (network.vm, two)))
        network.wait(lambda: is_master(network.vm) and not is_master(two), "lb1 is not master")
        network.serves()
        yield network, network.vm, two
        for machine in (network.vm, two):
            sys.stdout.write(machine.run("journalctl -b -u keepalived -o short-precise"))


def is_master(machine):
    return f" {VIP}/" in machine.run("ip address")


def runs_lvskeeper(machine):
    machine.run("systemctl is-active keepalived")
    return "python" in machine.run("cat /proc/$(systemctl show -P MainPID keepalived)/maps")


def connections_counted(machine):
    """Return the counter of the service, which begins at 0 if that is added again."""
    return int(machine.run("ipvsadm -Ln --stats --exact").splitlines()[3].split()[2])


@contextlib.contextmanager
def clients(network):
    """Yield the outcomes of clients that come one after the other."""
    outcomes, done = [], threading.Event()

    def come():
        while not done.wait(0.2):
            try:
                outcomes.append(network.query(SERVICE)["server"])
            except OSError as error:
                outcomes.append(error)

    with ThreadPoolExecutor() as pool:
        coming = pool.submit(come)
        try:
            yield outcomes
        finally:
            done.set()
        coming.result()


def test_apt_switches_a_pair_and_back_while_clients_are_served(pair):
    network, master, backup = pair
    backup.write({FILE: CONFIGURATION.replace("lb_kind NAT", "lb_kind FNAT")})
    status, output = backup.call(SWITCH)
    assert status, output
    assert f"{FILE}:" in output
    assert "nothing was changed" in output
    assert not backup.run("dpkg-divert --list '*keepalived*'")
    backup.write({FILE: CONFIGURATION})

    with contextlib.ExitStack() as stack:
        held = [stack.enter_context(network.connect(SERVICE)) for _ in range(20)]
        outcomes = stack.enter_context(clients(network))
        for command in (SWITCH, BACK):
            for machine in (backup, master):
                counted, failed = connections_counted(machine), len(outcomes)
                sys.stdout.write(machine.run(command))
                assert runs_lvskeeper(machine) == (command == SWITCH)
                network.wait(lambda: is_master(master) and not is_master(backup), "no master")
                assert connections_counted(machine) >= counted
                assert all(who(connection)["server"] for connection in held)
                errors = [one for one in outcomes[failed:] if isinstance(one, OSError)]
                sys.stdout.write(f"{len(outcomes) - failed} clients, errors: {errors}\n")
                # Only the client of the moment of a fail-over, there and back
                assert len(errors) <= (2 if machine is master else 0)
            if command == SWITCH:
                assert "PROBLEM" not in master.run("lvskeeper status")
                assert "nothing to do" in master.run("lvskeeper plan")


def first_site(number):
    addresses = (f"eth0 192.0.2.{number + 1}/24", f"eth1 198.51.100.{number + 1}/24")
    return replace(SITES["first"], director=addresses, host_name=f"lb{number}")


def test_the_manual_upgrades_a_released_pair_that_then_reboots_under_traffic(package, release):
    old = package_of(LAST_RELEASE, release)
    disk = disk_with(old, release, f"{PREPARE} netbase; systemctl disable snmpd")
    version = package.name.split("_")[1].rpartition("+")[0]
    manual = page("guides/upgrade")
    upgrade = re.search(r"(?m)^    (apt install .*keepalived_NEW.deb)", manual)[1]
    with (
        installed_director(disk, first_site(1)) as network,
        DebianVm(disk, beside=network.vm) as two,
    ):
        machines = network.vm, two
        set_up_machine(two, first_site(2))

        def prepare(machine):
            for file in (drop_in_of(old), package, drop_in_of(package)):
                machine.copy(file, "/root")
            machine.run(f"apt-get install -y /root/{drop_in_of(old).name}")
            machine.write({FILE: released_first_configuration()})
            machine.run("systemctl start keepalived")

        def install(machine):
            sys.stdout.write(machine.run(f"cd /root; {upgrade.replace('NEW', '*')} -y"))

        def reboot(machine):
            machine.reboot()
            machine.run("systemctl is-system-running --wait")

        with ThreadPoolExecutor() as pool:
            list(pool.map(prepare, machines))
        network.wait(lambda: sum(map(is_master, machines)) == 1, "not one master")
        network.serves()
        with clients(network) as outcomes:
            for step in (install, reboot):
                for number, machine in enumerate(sorted(machines, key=is_master)):
                    before = len(outcomes)
                    step(machine)
                    network.wait(lambda: sum(map(is_master, machines)) == 1, "not one master")
                    status = machine.run("lvskeeper status -o wide")
                    assert f"lvskeeper {version}, pid " in status, status
                    enough = len(outcomes) + 10
                    network.wait(lambda count=enough: len(outcomes) > count, "no clients")
                    errors = [one for one in outcomes[before:] if isinstance(one, OSError)]
                    sys.stdout.write(
                        f"{step.__name__}: {len(outcomes) - before} clients, {errors}\n"
                    )
                    assert len(errors) <= number  # the client of the moment of the fail-over
        assert all(map(runs_lvskeeper, machines))
        assert "PROBLEM" not in max(machines, key=is_master).run("lvskeeper status")


@pytest.fixture
def alone(package, disk):
    with installed_director(disk, site(1)) as network:
        network.vm.copy(drop_in_of(package), "/root")
        yield network


def test_ebpf_works_under_keepalived_s_unit_and_the_manual_moves_on_to_the_service(alone):
    network, master = alone, alone.vm
    master.write({FILE: CONFIGURATION})
    master.run(f"{SWITCH}; systemctl start keepalived")
    master.write({FILE: CONFIGURATION.replace("lb_kind NAT", "lb_kind NAT\n proxy_protocol v2")})
    master.run("lvskeeper reload")
    network.wait(lambda: is_master(master), "no master")
    network.serves()
    seen = network.query(SERVICE)
    assert seen["proxy"] == seen["client"], seen
    master.run(f"lvskeeper drain {SERVERS[0]}")
    network.wait(lambda: connections_counted(master), "IPVS adds up its counters every 2 s")
    counted = connections_counted(master)
    steps = page("guides/own-service").partition("\n#")[0]
    master.run("\n".join(re.findall(r"^ {7}(\S.*)", steps, re.MULTILINE)))
    assert connections_counted(master) >= counted > 0
    network.serves()
    assert "drain" in network.is_well()


def test_snmpd_gets_answers_from_the_service_with_the_lines_of_the_manual(disk):
    blocks = re.findall(r"(?:^    .*\n)+", page("guides/snmp"), re.MULTILINE)
    enabling, for_snmpd, commands = map(textwrap.dedent, blocks[:3])
    with installed_director(disk, site(1)) as network:
        vm = network.vm
        vm.write({"/etc/lvskeeper/lvskeeper.conf": enabling + CONFIGURATION})
        assert "no snmpd answers" in vm.call("lvskeeper doctor --listen 0")[1]
        vm.run("systemctl start snmpd lvskeeper")
        assert "does not let lvskeeper use" in vm.call("lvskeeper doctor --listen 0")[1]
        vm.write({"/etc/snmp/snmpd.conf.d/lvskeeper.conf": for_snmpd})
        network.serves()
        *preparation, walk = commands.splitlines()
        vm.run("\n".join(preparation))
        network.wait(lambda: "INTEGER: 2" in vm.call(walk)[1], "no MASTER over SNMP")
        counted = vm.run(walk.replace(".2.3.1.4", ".3.3.1.27"))
        assert int(counted.split()[-1]) == connections_counted(vm) > 0
        assert "snmpd accepts" in vm.call("lvskeeper doctor --listen 0")[1]
        network.is_well()
