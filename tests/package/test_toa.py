"""The packages for real servers: installed, booted, upgraded and removed in a machine each.

A handshake from outside, as a director with ``toa`` sends it, shows what an application sees.
"""

import contextlib
import shutil
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import pytest
from support.networks.fullnat_net import run
from support.package.debian_box import ROOT, Machine
from support.package.machine_queries import RPM
from support.traffic.handshake import Handshake, mac_address, toa
from support.waiting import wait_until

pytestmark = [
    pytest.mark.package,
    pytest.mark.root,
    pytest.mark.in_order,
    pytest.mark.timeout(1200),
]

UNIT: Final = "lvskeeper-toa.service"
SETTINGS: Final = "etc/default/lvskeeper-toa"
ADDRESS, LIP, CLIENT = "192.0.2.1", "192.0.2.99", ("203.0.113.7", 4711)
PORT: Final = 8080
SERVER: Final = f"""
import socketserver
class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        while self.rfile.readline():
            self.wfile.write("{{}} {{}}\\n".format(*self.connection.getpeername()).encode())
socketserver.ThreadingTCPServer(("", {PORT}), Handler).serve_forever()
"""
"""An application that answers each client with the client's address."""


@dataclass
class Site:
    machine: Machine
    network: str
    install: tuple[str, ...]
    """The command that installs the package, and again for an upgrade."""
    remove: tuple[str, ...]

    @contextlib.contextmanager
    def handshake(self) -> Iterator[Handshake]:
        """Connect a director to the application."""
        mac = mac_address(self.network, "eth0")
        connection = Handshake((self.network, "far"), mac, LIP, (ADDRESS, PORT))
        with contextlib.closing(connection):
            yield connection

    def seen(self) -> tuple[str, int]:
        """Return the client that the application sees."""
        with self.handshake() as connection:
            return connection.peer(toa(*CLIENT))

    def state(self, name: str) -> str:
        return self.machine.run("systemctl", "show", "-P", name, UNIT).stdout.strip()


def debian_package(folder: Path) -> Path:
    command = [ROOT / "packaging/toa-deb.sh", folder]
    return Path(subprocess.run(command, check=True, capture_output=True, text=True).stdout.strip())


def rpm(folder: Path) -> Path:
    assert shutil.which("rpmbuild"), "apt-get install rpm"
    subprocess.run(
        ["rpmbuild", "-bb", "--quiet", "--nodeps", "--define", f"_topdir {folder}",
         "--define", f"_sourcedir {ROOT}", ROOT / "packaging/lvskeeper-toa.spec"],
        check=True,
    )  # fmt: skip
    (made,) = (folder / "RPMS").glob("*/*.rpm")
    return made


WAYS: Final = {
    "deb": (
        debian_package, ("python3", "libbpf1"),
        ("dpkg", "-i", "--force-confold"), ("dpkg", "--purge", "lvskeeper-toa"),
    ),
    "rpm": (
        rpm, ("python3", "libbpf1", "rpm"),
        (*RPM, "-U", "--force", "--nodeps"), (*RPM, "-e", "lvskeeper-toa"),
    ),
}  # fmt: skip


@pytest.fixture(scope="module", params=WAYS)
def site(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Site]:
    build, needed, install, remove = WAYS[request.param]
    package = build(tmp_path_factory.mktemp(request.param))
    with Machine() as machine:
        machine.install(*needed)
        shutil.copy(package, machine.root / "root")
        machine.boot()
        # Outside a container systemd does it
        machine.run("mount", "-t", "bpf", "bpf", "/sys/fs/bpf")
        machine.run("systemd-run", "--unit=who", "/usr/bin/python3", "-c", SERVER)
        with machine.named_network() as network:
            far = mac_address(network, "far")
            run(f"ip -n {network} neighbour add {LIP} lladdr {far} dev eth0")
            wait_until(lambda: f":{PORT} " in run(f"ip netns exec {network} ss -ltn"), "no server")
            made = Site(machine, network, (*install, f"/root/{package.name}"), remove)
            machine.run(*made.install)
            yield made


def test_the_unit_starts_and_applications_see_the_client(site: Site) -> None:
    assert site.state("ActiveState") == "inactive"
    assert site.seen()[0] == LIP
    (site.machine.root / SETTINGS).write_text(f'TRUST="{LIP}"\n')

    site.machine.run("systemctl", "enable", "--now", UNIT)

    assert site.state("ActiveState") == "active"
    assert site.seen() == CLIENT
    assert LIP in site.machine.run("lvskeeper-toa", "status").stdout


def test_an_upgrade_keeps_settings_and_open_connections(site: Site) -> None:
    with site.handshake() as connection:
        connection.open(toa(*CLIENT))
        site.machine.run(*site.install)
        connection.send("PA", data=b"who\n")
        assert connection.answer() == CLIENT
    assert site.seen() == CLIENT
    assert (site.machine.root / SETTINGS).read_text() == f'TRUST="{LIP}"\n'


def test_removed_it_leaves_nothing(site: Site) -> None:
    site.machine.run(*site.remove)

    assert site.seen()[0] == LIP
    assert "lvskeeper" not in site.machine.run("ls", "/sys/fs/bpf").stdout
    assert not (site.machine.root / "usr/lib/lvskeeper-toa").exists()
