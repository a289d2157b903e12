"""A director that runs from the package, under its unit, with a client and real servers."""

import contextlib
import json
import re
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from typing import Any, Final

from support.package.conf_sites import Site, ip_commands
from support.package.debian_disk import Disk
from support.package.debian_vm import DebianVm
from support.traffic.site_servers import GREETINGS, SiteServers
from support.waiting import wait_until

from lvskeeper.lab.netns import inside, set_sysctls

FILE: Final = "/etc/lvskeeper/lvskeeper.conf"
START: Final = "systemctl enable --now lvskeeper"
WAIT_TIMEOUT: Final = 180.0
"""Seconds for what takes some ten in emulation."""
REQUEST_SECONDS: Final = 20.0
CERTIFICATE: Final = (
    "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=www.example.com"
    " -addext subjectAltName=DNS:www.example.com -keyout key.pem -out ca.pem"
)
SERVER_SYSCTLS: Final = {
    "ipv4/conf/all/arp_ignore": "1", "ipv4/conf/all/arp_announce": "2",
    "ipv4/conf/all/rp_filter": "0", "ipv4/conf/default/rp_filter": "0",
}  # fmt: skip


def who(connection: socket.socket) -> dict[str, Any]:
    """Return what the server has seen of the *connection*, and as ``client`` its true address."""
    connection.sendall(b"WHO\n")
    answer = connection.recv(1000)
    if not answer:
        raise ConnectionError("closed without an answer")
    return json.loads(answer) | {"client": list(connection.getsockname()[:2])}


def set_up_machine(vm: DebianVm, site: Site) -> None:
    """Give *vm* the name, addresses and scripts of the director of *site*, also after a reboot."""
    network = "\n".join(["ip -batch - <<END", *ip_commands(site.director), "END\n"])
    files = {"/etc/network.sh": network, "/etc/hostname": f"{site.host_name}\n", **site.scripts}
    vm.write(files, 0o755)
    vm.run(f"hostname {site.host_name}; sh -e /etc/network.sh; {site.commands}")


class InstalledDirector:
    """What an administrator and a client do, and see."""

    def __init__(self, vm: DebianVm, site: Site) -> None:
        self.vm: Final = vm
        self._site = site
        self.addresses: Final = [one.partition("/")[0] for one in site.real_servers]
        self.client: Final = vm.host("client")
        self.client.ip(*ip_commands(site.client))
        subprocess.run(CERTIFICATE.split(), cwd=vm.folder, check=True, capture_output=True)
        authority = (vm.folder / "ca.pem").read_text()
        self.certificate: Final = vm.folder / "server.pem"
        self.certificate.write_text(authority + (vm.folder / "key.pem").read_text())
        host = self.servers_host = vm.host("servers")
        set_sysctls(host.name, SERVER_SYSCTLS)
        host.ip(*ip_commands((" ".join((site.server_device, *site.real_servers)), *site.servers)))
        self.servers: Final = SiteServers(host, self.certificate)
        vm.write({"/etc/ssl/certs/our-ca.pem": authority})
        set_up_machine(vm, site)

    def connect(self, service: str, seconds: float = REQUEST_SECONDS) -> socket.socket:
        """Return the client's connection to *service*, which is ``tcp ADDRESS PORT``."""
        protocol, address, port = service.split()
        family = socket.AF_INET6 if ":" in address else socket.AF_INET
        kind = socket.SOCK_DGRAM if protocol == "udp" else socket.SOCK_STREAM
        with contextlib.ExitStack() as stack:
            made = stack.enter_context(
                inside(self.client.name, lambda: socket.socket(family, kind))
            )
            made.settimeout(seconds)
            made.connect((address, int(port)))
            if int(port) in GREETINGS:
                made.recv(100)
            stack.pop_all()
        return made

    def query(self, service: str, seconds: float = REQUEST_SECONDS) -> dict[str, Any]:
        """Return :func:`who` of a new connection."""
        with self.connect(service, seconds) as connection:
            return who(connection)

    def wait(self, condition: Callable[[], object], complaint: str) -> None:
        """Wait for *condition*, seldom enough to leave the machine its processor."""
        wait_until(condition, complaint, limit=WAIT_TIMEOUT, pause=0.5)

    def serves(self) -> None:
        """Wait until each service answers; then it must answer several clients in a row."""

        def answers(service: str) -> bool:
            with contextlib.suppress(OSError):
                return bool(self.query(service, 2))
            return False

        for service in self._site.services:
            self.wait(lambda one=service: answers(one), f"{service} serves no client")
            for _ in range(4):
                self.query(service)

    def checks_servers(self) -> None:
        """Wait for a new check of each real server: the kernel would serve without a daemon."""
        self.servers.checked.clear()
        own = {one.split()[1] for one in self._site.services}
        # `check_vip` asks at the virtual address
        self.wait(
            lambda: self.servers.checked >= set(self.addresses) or self.servers.checked >= own,
            "not every real server is checked",
        )

    def is_well(self, *, kills: int = 0) -> str:
        """Return the status. It has no problem, and only the test has ended processes."""
        status = self.vm.run("lvskeeper status")
        assert "PROBLEM" not in status, status
        journal = self.journal()
        assert "daemon_ready" in journal
        assert not re.findall(r".*(?:Traceback|_unavailable).*", journal)
        assert len(re.findall(r"^role_died ", journal, re.MULTILINE)) == kills
        assert self.unit("NRestarts") == "0"
        return status

    def unit(self, name: str) -> str:
        """Return the property *name* of the unit."""
        return self.vm.run(f"systemctl show -P {name} lvskeeper").strip()

    def journal(self) -> str:
        """Return what the units of lvskeeper have logged since the boot."""
        return self.vm.run("journalctl --sync; journalctl -b -u 'lvskeeper*' -o cat")

    def director_pid(self) -> str:
        """Return the ID of the director process, or nothing."""
        found = self.vm.call("grep -slx lvs:director /proc/[0-9]*/comm")[1]
        return " ".join(re.findall(r"\d+", found))

    def kill_director(self) -> None:
        """Kill the director process, and wait until its successor has the configuration."""
        old = self.director_pid()
        self.vm.run(f"kill -9 {int(old)}")
        self.wait(lambda: self.director_pid() not in {"", old}, "no new director process")
        revived = "journalctl -b -f -n all -u lvskeeper -o cat"
        self.vm.run(f"grep -q -m1 role_revived <(timeout {WAIT_TIMEOUT:.0f} {revived} 2>&1)")

    def reboot(self) -> None:
        """Reboot, and wait until systemd has started the unit on its own."""
        self.vm.reboot()
        self.vm.call("timeout 300 systemctl is-system-running --wait")
        assert self.unit("ActiveState") == "active"


@contextlib.contextmanager
def installed_director(disk: Disk, site: Site) -> Iterator[InstalledDirector]:
    """Boot a new machine in *site*. pytest shows its journal after a failure."""
    with DebianVm(disk) as vm:
        director = InstalledDirector(vm, site)
        with director.servers.running(director.addresses, tunnels=site.tunnels):
            try:
                yield director
            finally:
                with contextlib.suppress(AssertionError, OSError):
                    sys.stdout.write(director.journal()[-20000:])
