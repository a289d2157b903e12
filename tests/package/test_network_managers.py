"""The package beside the network managers of Ubuntu and RHEL, as Debian packages them.

Each removes the addresses of other programs when it sets up an interface again.
"""

import re
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.package.debian_box import Machine, host_release
from support.package.machine_queries import CONFIG, FILE, UNIT, addresses, becomes_master, journal
from support.waiting import wait_until

pytestmark = [pytest.mark.package, pytest.mark.root, pytest.mark.timeout(1200)]

NETWORK = "[Match]\nName=eth0\n[Network]\nAddress=192.0.2.1/24\n"
ROUTES = (
    "virtual_routes {\n198.51.100.0/24 dev eth0\n}\nvirtual_rules {\nfrom 192.0.2.10 table 7\n}\n"
)
# In this machine, which has no udev, a restart of networkd 252 alone removes no address.
RECONFIGURE = " && networkctl reconfigure eth0" if host_release() == "bookworm" else ""
MANAGERS = {
    "systemd-networkd": (
        f"printf '{NETWORK}' >/etc/systemd/network/10-lan.network",
        f"systemctl restart systemd-networkd{RECONFIGURE}",
    ),
    "NetworkManager": (
        "nmcli connection add con-name lan type ethernet ifname eth0 ip4 192.0.2.1/24",
        "nmcli connection up lan",
    ),
}
"""How each is configured, and what makes it set up the interface again."""


@pytest.fixture(scope="module")
def booted(package: Path) -> Iterator[Machine]:
    with Machine() as machine:
        shutil.copy(package, machine.root / "root/lvskeeper.deb")
        machine.install("/root/lvskeeper.deb", "network-manager")
        machine.chroot("systemctl", "disable", "NetworkManager")
        (machine.root / FILE).write_text(CONFIG.replace("advert_int", f"{ROUTES}advert_int"))
        machine.boot()
        # Without udev, both manage interfaces only if sysfs is read-only.
        machine.run("mount", "-o", "remount,bind,ro", "/sys")
        # The manager must add the address, as on a real machine. networkd 252 hangs if the
        # address already exists without a broadcast address.
        machine.run("ip", "address", "delete", "192.0.2.1/24", "dev", "eth0")
        yield machine


def is_whole(machine: Machine) -> bool:
    return (
        "192.0.2.10/24" in addresses(machine)
        and "198.51.100.0/24" in machine.run("ip", "route").stdout
        and "from 192.0.2.10 lookup 7" in machine.run("ip", "rule").stdout
    )


@pytest.mark.parametrize("manager", MANAGERS)
def test_what_it_removes_returns_and_doctor_does_not_warn(booted: Machine, manager: str) -> None:
    configure, again = MANAGERS[manager]
    booted.run("systemctl", "start", manager)
    booted.run("sh", "-ec", f"{configure} && {again}")
    booted.run("systemctl", "start", UNIT)
    try:
        becomes_master(booted)
        before = len(journal(booted))
        booted.run("sh", "-ec", again)
        loss = re.compile(f'vip_lost .* by=".*{manager}')
        wait_until(lambda: loss.search(journal(booted), before), lambda: journal(booted), limit=30)
        wait_until(lambda: is_whole(booted), lambda: journal(booted), limit=5)
        becomes_master(booted)
        route = "ip", "route", "get", "192.0.2.2"
        wait_until(lambda: " src 192.0.2.1 " in booted.run(*route).stdout, lambda: journal(booted))
        found = booted.run("lvskeeper", "doctor", "--listen", "0", check=False).stdout
        assert not re.search(r"^warning +managers", found, re.MULTILINE), found
        assert re.search(rf"^note +managers +{manager} manages eth0", found, re.MULTILINE), found
        commands = re.findall(r"-> (mkdir .*)", found)
        assert len(commands) == 2 * (manager == "systemd-networkd"), found
        for command in commands:
            booted.run("sh", "-ec", command)
        assert "-> mkdir" not in booted.run("lvskeeper", "doctor", "--listen=0", check=False).stdout
        booted.run("systemctl", "restart", UNIT)
        becomes_master(booted)
    finally:
        booted.run("systemctl", "stop", UNIT, f"{manager}.*")
