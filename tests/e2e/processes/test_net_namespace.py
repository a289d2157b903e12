"""``net_namespace``: the daemon and the commands work in the network namespace of the file."""

import json
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.request import urlopen

import pytest
from support.waiting import LIMIT, wait_until

from lvskeeper.errors import ExitStatus
from lvskeeper.lab import netns
from lvskeeper.lab.netns import Namespace

pytestmark = [pytest.mark.integration, pytest.mark.root]

VIP = "192.0.2.10"
INSTANCE = f"""
vrrp_instance VI_1 {{
    version 3
    interface lan0
    virtual_router_id 51
    advert_int 0.1
    virtual_ipaddress {{
        {VIP}/24
    }}
}}
"""
WEB = "127.0.0.1:9180"


SERVICE = f"""
global_defs {{
    script_user root
    lvs_sync_daemon lan0 id 7
}}
virtual_server {VIP} 80 {{
    protocol TCP
    vip_bind_dev lan0
    delay_loop 1
    alpha
    real_server 198.51.100.11 80 {{
        TCP_CHECK {{
        }}
        MISC_CHECK {{
            misc_path "/sbin/ip address show dev wan0"
        }}
    }}
}}
virtual_server {VIP} 81 {{
    protocol TCP
    delay_loop 1
    alpha
    ha_suspend
    real_server 198.51.100.11 80 {{
        TCP_CHECK {{
        }}
    }}
}}
"""
"""Its real server is only outside, and its address on a device that is only inside."""


class Machine:
    """The namespace in which everything starts, and the namespace that the file names."""

    def __init__(self, outside: Namespace, inside: Namespace, folder: Path) -> None:
        self.outside, self.inside = outside, inside
        self.file = folder / "one.conf"
        self.run_dir = folder / "run"
        self.write(inside.name)

    def write(self, namespace: str, ipvs: str = "") -> None:
        lines = f"net_namespace {namespace}\n" if namespace else ""
        lines += f"net_namespace_ipvs {ipvs}\n" if ipvs else ""
        self.file.write_text(lines + INSTANCE)

    def write_service(self, namespace: str) -> None:
        """Write a virtual server with its IPVS in *namespace*."""
        self.file.write_text(f"net_namespace_ipvs {namespace}\n{SERVICE}")

    def command(
        self, *arguments: object, before: tuple[str, ...] = ()
    ) -> subprocess.CompletedProcess[str]:
        """Run a command of lvskeeper outside; it may change the namespace of its process."""
        argv = [*before, sys.executable, "-m", "lvskeeper", *map(str, arguments)]
        return self.outside.run(argv, check=False)

    def start(self) -> subprocess.Popen[str]:
        return self.outside.popen([
            sys.executable, "-m", "lvskeeper", "run", "-f", str(self.file),
            "--run-dir", str(self.run_dir), "--web", WEB,
        ])  # fmt: skip

    def holds_vip(self) -> bool:
        return VIP in self.inside.run(["ip", "-br", "address"]).stdout


@pytest.fixture
def machine(tmp_path: Path) -> Iterator[Machine]:
    prefix = netns.laboratory_prefix()
    outside, inside = (Namespace(f"{prefix}-{role}") for role in ("outside", "inside"))
    try:
        netns.run_ip(batch=[f"netns add {one.name}" for one in (outside, inside)])
        outside.ip("link set lo up")
        inside.ip(
            "link add lan0 type veth peer far",
            "link set far up",
            "link set lan0 up",
            "address add 192.0.2.1/24 dev lan0",
        )
        yield Machine(outside, inside, tmp_path)
    finally:
        netns.delete([outside.name, inside.name])
        outside.reap()


def test_commands_look_at_the_namespace_of_the_file(machine: Machine) -> None:
    here = ("--run-dir", machine.run_dir)
    assert machine.command("check", machine.file).returncode == ExitStatus.OK
    planned = machine.command("plan", *here, machine.file)
    assert "if it becomes master" in planned.stdout
    assert "note:" not in planned.stdout
    doctor = machine.command("doctor", *here, "--listen", 0, "-f", machine.file)
    assert "lan0 up" in doctor.stdout
    machine.write("")
    refused = machine.command("check", machine.file)
    assert "no interface 'lan0'" in refused.stdout


def test_a_namespace_that_cannot_be_entered(machine: Machine) -> None:
    unprivileged = ("setpriv", "--bounding-set=-sys_admin", "--inh-caps=-sys_admin")
    start = ("run", "-f", machine.file, "--run-dir", machine.run_dir)
    done = machine.command(*start, before=unprivileged)
    assert done.returncode == ExitStatus.PERMISSION
    assert "NetworkNamespacePath=/run/netns/" in done.stderr
    machine.write("no-such-namespace")
    checked = machine.command("check", machine.file)
    assert checked.returncode == ExitStatus.CONFIG
    assert "ip netns add no-such-namespace" in checked.stdout
    done = machine.command(*start)
    assert done.returncode == ExitStatus.NOT_FOUND
    assert "ip netns add no-such-namespace" in done.stderr


def test_the_daemon_serves_there(machine: Machine) -> None:
    here = ("--run-dir", machine.run_dir)
    daemon = machine.start()
    wait_until(machine.holds_vip, "no VIP in the namespace")
    assert VIP not in machine.outside.run(["ip", "-br", "address"]).stdout

    def reload() -> subprocess.CompletedProcess[str]:
        return machine.command("reload", *here)

    # The control socket opens after the first configuration is applied.
    wait_until(lambda: machine.command("status", *here).returncode == 0, "no status", pause=0.1)
    page = netns.inside(machine.outside.name, lambda: urlopen(f"http://{WEB}/healthz").status)
    assert page == 200
    assert reload().returncode == ExitStatus.OK
    machine.write("")
    refused = reload()
    assert refused.returncode == ExitStatus.CONFIG
    assert "net_namespace needs a restart" in refused.stdout + refused.stderr

    # All processes are frozen before the first one is killed, so that none removes the VIP.
    pids = machine.outside.run(["ip", "netns", "pids", machine.inside.name]).stdout.split()
    for number in (signal.SIGSTOP, signal.SIGKILL):
        for pid in pids:
            os.kill(int(pid), number)
    daemon.wait(LIMIT)
    assert machine.holds_vip()
    elsewhere = machine.command("run", "-f", machine.file, *here)
    assert elsewhere.returncode == ExitStatus.REFUSED
    assert "lvskeeper cleanup" in elsewhere.stderr
    assert machine.command("cleanup", *here).returncode == ExitStatus.OK
    assert not machine.holds_vip()


def test_vrrp_does_not_follow_ipvs(machine: Machine) -> None:
    here = ("--run-dir", machine.run_dir)
    machine.write(machine.inside.name, ipvs=machine.outside.name)
    assert machine.command("check", machine.file).returncode == ExitStatus.OK
    assert "if it becomes master" in machine.command("plan", *here, machine.file).stdout
    doctor = machine.command("doctor", *here, "--listen", 0, "-f", machine.file)
    assert "lan0 up" in doctor.stdout

    daemon = machine.start()
    wait_until(machine.holds_vip, "no VIP in the namespace")

    def instances() -> list[dict[str, object]]:
        asked = machine.command("status", "-o", "json", *here)
        return json.loads(asked.stdout)["router"]["instances"] if asked.returncode == 0 else []

    wait_until(lambda: bool(instances()), "no status")
    # The control process reads the counters in the namespace of IPVS, and these addresses here.
    assert instances()[0]["devices"] == {VIP: "lan0"}
    machine.write(machine.inside.name)
    refused = machine.command("reload", *here)
    assert refused.returncode == ExitStatus.CONFIG
    assert "net_namespace_ipvs needs a restart" in refused.stdout + refused.stderr
    daemon.terminate()
    assert daemon.wait(LIMIT) == 0
    assert not machine.holds_vip()


def served(namespace: Namespace) -> str:
    return namespace.run(["ipvsadm", "--list", "--numeric"], check=False).stdout


@pytest.mark.ipvs
@pytest.mark.long
def test_only_ipvs_is_in_its_namespace(machine: Machine) -> None:
    here = ("--run-dir", machine.run_dir)
    machine.outside.ip(
        "link add wan0 type veth peer name far0",
        "link set far0 up",
        "link set wan0 up",
        "address add 198.51.100.11/24 dev wan0",
    )
    listener = netns.inside(
        machine.outside.name, lambda: socket.create_server(("198.51.100.11", 80), backlog=4096)
    )
    machine.write_service(machine.inside.name)
    assert machine.command("check", machine.file).returncode == ExitStatus.OK
    planned = machine.command("plan", *here, machine.file)
    assert planned.returncode == ExitStatus.ATTENTION, planned.stderr
    with listener:
        daemon = machine.start()
        server = "198.51.100.11:80"
        wait_until(lambda: server in served(machine.inside), "no real server", limit=60)
        wait_until(machine.holds_vip, "no VIP in the namespace")
        assert server not in served(machine.outside)
        assert "syncid=7" in machine.inside.run(["ipvsadm", "--list", "--daemon"]).stdout

        def snapshot() -> dict[str, Any]:
            asked = machine.command("status", "-o", "json", *here)
            return json.loads(asked.stdout) if asked.returncode == 0 else {}

        wait_until(lambda: bool(snapshot()), "no status")
        first, second = snapshot()["director"]["virtual_servers"]
        assert first["devices"] == {VIP: "lan0"}
        assert first["servers"][0]["traffic"] is not None
        # As in keepalived, ha_suspend looks where VRRP adds addresses.
        assert not second["servers"][0]["up"]
        machine.outside.ip(f"address add {VIP}/32 dev wan0")

        def resumed() -> bool:
            return snapshot()["director"]["virtual_servers"][1]["servers"][0]["up"]

        wait_until(resumed, "checks stay paused")
        assert 'address="192.0.2.10"' in machine.command("metrics", *here).stdout
        planned = machine.command("plan", *here, machine.file)
        assert "the kernel is as configured" in planned.stdout
        doctor = machine.command("doctor", *here, "--listen", 0, "-f", machine.file)
        assert "no route to real server 198.51.100.11" in doctor.stdout, "the route is outside"

        daemon.kill()
        daemon.wait(LIMIT)
