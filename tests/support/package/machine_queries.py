"""What the tests of all packages ask of the booted machine in which they are installed."""

import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache
from typing import Final

from support.package.debian_box import Machine, host_release
from support.paths import ROOT
from support.waiting import wait_until

CONFIG: Final = """
global_defs {
    vrrp_rt_priority 50
    vrrp_no_swap
}
vrrp_instance VI_1 {
    version 3
    state BACKUP
    interface eth0
    virtual_router_id 51
    priority 150
    advert_int 0.1
    virtual_ipaddress {
        192.0.2.10/24
    }
}
"""
FILE: Final = "etc/lvskeeper/lvskeeper.conf"
UNIT: Final = "lvskeeper.service"
FORCE: Final = ("--force-debian",) if host_release() == "bookworm" else ()
"""Debian's rpm before 4.20 installs only with this option."""
RPM: Final = ("rpm", *FORCE, "--dbpath", "/var/lib/rpm")


@cache
def build_version() -> str:
    """Return the version that a package of this tree gets."""
    command = [sys.executable, ROOT / "packaging/version.py"]
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout.strip()


def show(machine: Machine, name: str) -> str:
    """Return the property *name* of the unit."""
    return machine.run("systemctl", "show", "-P", name, UNIT).stdout.strip()


def addresses(machine: Machine) -> str:
    """Return the addresses of eth0, in a line."""
    return machine.run("ip", "-br", "address", "show", "dev", "eth0").stdout


def journal(machine: Machine) -> str:
    """Return what the unit has logged."""
    machine.run("journalctl", "--sync")
    return machine.run("journalctl", "-u", UNIT, "-o", "cat").stdout


def becomes_master(machine: Machine) -> None:
    """Wait until it is MASTER and has the address."""
    wait_until(lambda: show(machine, "StatusText") == "MASTER 1/1", "no master", limit=60)
    assert "192.0.2.10/24" in addresses(machine)


@contextmanager
def with_director(machine: Machine) -> Iterator[None]:
    """Give the daemon a director, which keeps the services at an upgrade; VRRP alone needs none."""
    file = machine.root / FILE
    file.write_text(f"{CONFIG}state_sync {{\n    external\n}}\n")
    machine.run("systemctl", "reload", UNIT)
    yield
    file.write_text(CONFIG)
    machine.run("systemctl", "reload", UNIT)
