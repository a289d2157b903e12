"""What the kernel refuses is absent in every answer of a daemon.

Everything is real except the IPVS table, which is in memory and refuses on request.
"""

import errno
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import pytest
from support.daemon.commands import Done, command
from support.ipvs.fake_ipvs import FakeIpvs
from support.ipvs.table_server import TableServer
from support.networks.fullnat_net import empty_namespace, run
from support.paths import TESTS
from support.waiting import LIMIT, wait_until

from lvskeeper.core.ipvs.codec.encode import Command
from lvskeeper.core.ipvs.dialect import MAINLINE
from lvskeeper.errors import ExitStatus

pytestmark = [pytest.mark.integration, pytest.mark.root]

VIP: Final = "198.51.100.1"
NAME: Final = f"tcp {VIP}:80"
SERVER: Final = "10.0.0.1:80"


class Unwilling(FakeIpvs):
    """A kernel that refuses new real servers on request."""

    refuses = False

    def handle(self, request: bytes) -> int:
        if self.refuses and request[16] == Command.NEW_DEST:
            return errno.EINVAL
        return super().handle(request)


def service(*numbers: int, extra: str = "", kind: str = "NAT", head: str = "") -> str:
    servers = "".join(f"  real_server 10.0.0.{n} 80 {{\n    weight 1\n  }}\n" for n in numbers)
    return (
        f"{head}virtual_server {VIP} 80 {{\n  protocol TCP\n  lb_algo rr\n  lb_kind {kind}\n"
        f"{extra}{servers}}}\n"
    )


class Site:
    """A daemon on a table in memory."""

    def __init__(self, folder: Path, server: TableServer) -> None:
        self.kernel = server.kernel
        self.file, self.run_dir, self.log = folder / "it.conf", folder / "run", folder / "log"
        self.file.write_text(service(1))
        arguments = [sys.executable, "-m", "support.ipvs.on_table", str(server.path), "run"]
        arguments += ["-f", str(self.file), "--run-dir", str(self.run_dir)]
        environment = {**os.environ, "PYTHONPATH": f"{TESTS}:{TESTS.parent}"}
        with self.log.open("wb") as log:
            self.process = subprocess.Popen(arguments, env=environment, stderr=log)
        wait_until(lambda: "daemon_ready" in self.log.read_text(), self.log.read_text)

    def query(self, *words: str) -> Done:
        return command(*words, "--run-dir", self.run_dir)

    def reload(self, text: str) -> Done:
        self.file.write_text(text)
        return self.query("reload")

    def metric(self, name: str) -> float:
        (line,) = (one for one in self.query("metrics").out.splitlines() if one.startswith(name))
        return float(line.rpartition(" ")[2])


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    with empty_namespace(), TableServer(Unwilling(MAINLINE), tmp_path / "table") as server:
        run(f"ip link set lo up; ip addr add {VIP}/32 dev lo")
        made = Site(tmp_path, server)
        try:
            yield made
        finally:
            made.process.terminate()
            made.process.wait(LIMIT)


def test_a_real_server_that_the_kernel_refuses_is_absent_everywhere(site: Site) -> None:
    assert site.reload(service(1)).status == ExitStatus.OK
    site.kernel.refuses = True
    partly = site.reload(service(1, 2))
    assert partly.status == ExitStatus.KERNEL, partly
    assert "1 change failed; lvskeeper tries again" in partly.err
    assert f"- add destination 10.0.0.2:80 to {NAME}" in partly.err
    assert "  1/2  " in site.query("status", "vs").out
    lost = site.reload(service(3))
    assert lost.status == ExitStatus.LOST, lost
    assert f"{NAME}: up -> down: the kernel refuses: add destination 10.0.0.3:80" in lost.out
    shown = site.query("status").out
    assert "DOWN" in shown
    assert "0/1" in shown
    assert "the kernel rejects the real server" in shown
    assert "10.0.0.3:80 is absent: the kernel refuses it" in site.query("explain", "vs", VIP).out
    assert "is absent: the kernel refuses to add" in site.query("explain", "rs", "10.0.0.3").out
    assert site.query("status", "--is-serving", VIP).status == ExitStatus.ATTENTION
    assert site.metric("lvskeeper_real_server_up{") == 0
    assert site.metric("lvskeeper_virtual_server_real_servers_up{") == 0
    assert site.metric("lvskeeper_virtual_server_quorum{") == 0
    assert site.metric("lvskeeper_last_reload_successful{") == 0
    site.kernel.refuses = False
    wait_until(lambda: site.metric("lvskeeper_real_server_up{") == 1, site.log.read_text)
    assert site.query("status", "--is-serving", VIP).status == ExitStatus.OK


def test_an_address_and_a_sysctl_that_are_missing_are_named(site: Site) -> None:
    device("back0")
    head = "global_defs {\n  lvs_manage_sysctls no\n}\n"
    site.reload(service(1, head=head))  # otherwise the daemon restores the sysctl
    run("sysctl -qw net.ipv4.ip_forward=0")
    head += "local_address_group lips {\n  10.9.0.1 back0\n  fd00::9 back0\n}\n"
    done = site.reload(service(1, kind="FNAT", extra="  laddr_group_name lips\n", head=head))
    assert done.status == ExitStatus.KERNEL, done
    shown, explained = site.query("status").out, site.query("explain", "vs", VIP).out
    for text in ("net.ipv4.ip_forward is 0, not 1: ", "local address fd00::9 on back0: "):
        assert f"\n- the kernel refuses: {text}" in done.err
        assert f"PROBLEM: the kernel refuses: {text}" in shown
        assert f"PROBLEM: the kernel refuses: {text}" in explained


def test_an_address_is_announced_only_while_the_kernel_serves_it(site: Site) -> None:
    device("dum0")
    announced = "  announce\n  vip_bind_dev dum0\n"
    assert site.reload(service(1, extra=announced)).status == ExitStatus.OK
    assert VIP in run("ip addr show dev dum0")
    site.kernel.refuses = True
    assert site.reload(service(2, extra=announced)).status == ExitStatus.LOST
    assert VIP not in run("ip addr show dev dum0")
    site.kernel.refuses = False
    wait_until(lambda: VIP in run("ip addr show dev dum0"), site.log.read_text)


def device(name: str) -> None:
    """Make a device that refuses IPv6 addresses."""
    run(f"ip link add {name} type veth peer {name}x; ip link set {name} up")
    run(f"sysctl -qw net.ipv6.conf.{name}.disable_ipv6=1")
