"""Directors on the real FULLNAT kernel, Linux 2.6.32: emulated machines beside namespaces.

A switch joins two directors, a client and two web servers. The directors have nothing but the
bundle of ``make bundle``.
"""

import json
import os
import re
import shutil
import socket
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Final, final

from support.paths import ROOT, TESTS
from support.waiting import wait_until

from lvskeeper.lab import netns
from lvskeeper.lab.netns import Namespace, run_ip
from lvskeeper.lab.servers import Server, start_servers

VARIABLE: Final = "LVSKEEPER_FULLNAT_KERNEL"
KERNEL: Final = os.environ.get(VARIABLE, "")
"""The path of a bzImage of Linux 2.6.32 with the FULLNAT patch v3."""
QEMU: Final = "qemu-system-x86_64"
TREE: Final = ROOT / ".cache/bundle/root"
GUEST: Final = TESTS / "support/networks/fullnat_guest.py"
PORT: Final = 7777
PID: Final = "/run/lvskeeper/lvskeeper.pid"
FILE: Final = "/etc/lvskeeper/lvskeeper.conf"
README: Final = re.search(
    r"^```\n(vrrp_instance.*?)^```", (ROOT / "README.md").read_text(), re.DOTALL | re.MULTILINE
)
HOSTS: Final = {"client": 50, "web1": 21, "web2": 22}
"""Hosts and the last number of their addresses; the switch has 250, the directors 1 and 2."""
OLD_MAC: Final = "02:00:00:00:00:99"
OPTIONS: Final = "console=ttyS0 root=/dev/vda rw init=/init panic=1"
BOOT: Final = 240.0
"""Seconds. An idle machine needs 10."""
START: Final = 240.0
"""Seconds. The daemon needs 5 there."""


def missing() -> str:
    """Return why these directors cannot run here, or nothing."""
    if not KERNEL:
        return f"needs a kernel in {VARIABLE}: a bzImage of Linux 2.6.32 with the FULLNAT patch v3"
    if not Path(KERNEL).is_file():
        return f"{VARIABLE} names no file"
    for program in (QEMU, "micromamba"):
        if shutil.which(program) is None:
            return f"needs {program}"
    return ""


@final
class Director:
    """One machine, which is off at first."""

    def __init__(self, switch: Namespace, number: int, image: Path) -> None:
        self.address: Final = f"192.0.2.{number}"
        self._switch = switch
        self._number = number
        self._image = image
        self._console = image.with_name(f"console{number}")
        self._machine: subprocess.Popen[str] | None = None
        self._log = ""
        self._starts = 0

    def boot(self) -> None:
        """Switch it on if it is off, and wait until it runs commands."""
        if self._machine is not None:
            return
        device = f"tap{self._number}"
        with self._console.open("wb") as console:
            self._machine = self._switch.popen(
                [
                    QEMU, "-accel", "tcg,thread=multi", "-cpu", "qemu64", "-m", "768", "-nographic",
                    "-no-reboot", "-kernel", KERNEL,
                    "-drive", f"file={self._image},if=virtio,format=raw,snapshot=on",
                    "-device", f"e1000,netdev=net,mac=52:54:00:00:00:0{self._number}",
                    "-netdev", f"tap,id=net,ifname={device},script=no,downscript=no",
                    "-append", f"{OPTIONS} director={self._number}",
                ],
                stdout=console, stderr=console,
            )  # fmt: skip
        wait_until(self._answers, lambda: self.console[-2000:], limit=BOOT)

    def _answers(self) -> bool:
        assert self._machine is not None
        assert self._machine.poll() is None, self.console[-2000:]
        try:
            self._ask([], log="/proc/uptime")
        except OSError, ValueError:
            return False
        return True

    def cut(self) -> None:
        """Switch it off at once."""
        assert self._machine is not None
        self._machine.kill()
        self._machine.wait()
        self._machine = None

    def run(self, *argv: str, text: str = "") -> str:
        """Run a command there, with *text* as its standard input; return its output."""
        status, output = self._ask(argv, text=text)
        assert status == 0, f"{' '.join(argv)}: {status}\n{output}"
        return output

    def status_of(self, *argv: str) -> tuple[int, str]:
        """Run a command there; return its exit status and output."""
        return self._ask(argv)

    def write(self, configuration: str) -> None:
        """Replace the configuration file."""
        self._ask([], files={FILE: configuration}, log=FILE)

    def start(self, configuration: str) -> None:
        """Start the daemon, and wait until it has applied *configuration*."""
        self._starts += 1
        self._log = f"/var/log/{self._starts}"
        self._ask(["lvskeeper", "run"], files={FILE: configuration}, log=self._log)
        self.wait_for("daemon_ready", limit=START)

    def stop(self, number: str = "SIGTERM") -> None:
        """Send the daemon a signal if one runs, and wait for its end."""
        if self._machine is None:
            return
        program = (
            "import os, signal, sys, time; from pathlib import Path\n"
            f"pid = int(Path({PID!r}).read_text()); os.kill(pid, signal.{number})\n"
            "while Path(f'/proc/{pid}/cmdline').read_bytes(): time.sleep(0.05)"
        )
        self._ask(["python3.15", "-c", program])

    def log(self) -> str:
        """Return the log since the last start."""
        return self._ask([], log=self._log)[1]

    def refusals(self) -> list[str]:
        """Return the lines of the log about changes that the kernel refused."""
        return [line for line in self.log().splitlines() if re.search(r'refused"(?!: 0)', line)]

    @property
    def console(self) -> str:
        """What the kernel has reported since the boot."""
        return self._console.read_text(errors="replace")

    def wait_for(self, event: str, text: str = "", limit: float = 60.0) -> None:
        """Wait until the log has *event*, with *text* in the same line."""

        def found() -> bool:
            lines = self.log().splitlines()
            return any(f'"event": "{event}"' in line and text in line for line in lines)

        wait_until(found, self.log, limit=limit, pause=0.5)

    def _ask(
        self,
        argv: Sequence[str],
        *,
        files: dict[str, str] | None = None,
        log: str = "",
        text: str = "",
    ) -> tuple[int, str]:
        message = {"argv": argv, "files": files or {}, "log": log, "text": text}
        request = json.dumps(message).encode() + b"\n"

        def ask() -> bytes:
            with socket.create_connection((self.address, PORT), 3) as sock:
                sock.settimeout(START)
                sock.sendall(request)
                with sock.makefile("rb") as stream:
                    return stream.read()

        answer = json.loads(netns.inside(self._switch.name, ask))
        return answer["status"], answer["output"]


@final
class FullnatSite:
    """The switch, the client, the web servers, and the directors, which are off at first."""

    def __init__(self, hosts: dict[str, Namespace], image: Path) -> None:
        self.client: Final = hosts["client"]
        self.servers: Final = {
            name: Server(hosts[name], name, http=[80, 443]) for name in ("web1", "web2")
        }
        self.hosts: Final = hosts
        self.one: Final = Director(hosts["switch"], 1, image)
        self.two: Final = Director(hosts["switch"], 2, image)

    def served(self, address: str, count: int, port: int = 80) -> dict[str, int]:
        """Send requests one after another; return how often each server, or error, came."""
        done = self.client.run(
            [sys.executable, "-c", ASK, address, str(port), str(count)], timeout=300
        )
        found: dict[str, int] = json.loads(done.stdout)
        return found

    def mislead(self, *addresses: str) -> None:
        """Have the client and the servers know another machine's MAC for *addresses*."""
        for name in HOSTS:
            self.hosts[name].ip(
                *(f"neigh replace {one} lladdr {OLD_MAC} dev eth0 nud stale" for one in addresses)
            )

    @contextmanager
    def connected(self, address: str) -> Iterator[None]:
        """Hold a connection of the client to port 80 of *address*."""

        def connect() -> socket.socket:
            return socket.create_connection((address, 80), 5)

        with netns.inside(self.client.name, connect):
            yield


ASK: Final = """
import collections, json, socket, sys
address, port, count = sys.argv[1], int(sys.argv[2]), int(sys.argv[3])
found = collections.Counter()
for _ in range(count):
    try:
        with socket.create_connection((address, port), 5) as sock:
            sock.settimeout(5)
            sock.sendall(b"GET / HTTP/1.0\\r\\nConnection: close\\r\\n\\r\\n")
            page = b"".join(iter(lambda: sock.recv(4096), b""))
        found[json.loads(page.partition(b"\\r\\n\\r\\n")[2])["server"]] += 1
    except (OSError, ValueError) as error:
        found[str(error)] += 1
print(json.dumps(found))
"""


@contextmanager
def fullnat_site(folder: Path) -> Iterator[FullnatSite]:
    """Yield the site; its machines and files end with it."""
    image = make_image(folder)
    prefix = netns.laboratory_prefix()
    hosts = {name: Namespace(f"{prefix}-{name}") for name in (*HOSTS, "switch")}
    switch = hosts["switch"]
    try:
        run_ip(batch=[f"netns add {host.name}" for host in hosts.values()])
        switch.ip("link add br0 type bridge", "link set br0 up", "addr add 192.0.2.250/24 dev br0")
        switch.ip(*(f"tuntap add tap{number} mode tap" for number in (1, 2)))
        switch.ip(*(f"link set tap{number} master br0 up" for number in (1, 2)))
        for name, number in HOSTS.items():
            switch.ip(
                f"link add {name} type veth peer name eth0 netns {hosts[name].name}",
                f"link set {name} master br0 up",
            )
            hosts[name].ip(
                "link set lo up", "link set eth0 up", f"addr add 192.0.2.{number}/24 dev eth0",
                f"addr add 2001:db8::{number}/64 dev eth0 nodad",
            )  # fmt: skip
        site = FullnatSite(hosts, image)
        start_servers([*site.servers.values()])
        yield site
    finally:
        netns.delete([host.name for host in hosts.values()])
        for host in hosts.values():
            host.reap()


def make_image(folder: Path) -> Path:
    """Return the disk of a director, with the product as it is now."""
    made = TREE / "opt/lvskeeper/bin/lvskeeper"
    build = ("pyproject.toml", "packaging/bundle.sh", "packaging/hatch_build.py")
    sources = [*(ROOT / name for name in build), *(ROOT / "lvskeeper").rglob("*.py")]
    if not made.exists() or made.stat().st_mtime < max(one.stat().st_mtime for one in sources):
        bundle = [ROOT / "packaging/bundle.sh", "tree"]
        subprocess.run(bundle, check=True, stdout=subprocess.DEVNULL)
    for name in ("proc", "sys", "dev", "run", "tmp", "root", "var/log", "etc/lvskeeper"):
        (TREE / name).mkdir(parents=True, exist_ok=True)
    (TREE / "etc/passwd").write_text("root:x:0:0:root:/root:/bin/sh\n")
    (TREE / "etc/group").write_text("root:x:0:\n")
    shutil.copy(GUEST, TREE / "init")
    (TREE / "init").chmod(0o755)
    image = folder / "director.img"
    options = ["-O", "^64bit,^metadata_csum,^huge_file", "-I", "128"]
    subprocess.run(
        ["mkfs.ext3", "-q", *options, "-d", TREE, image, "300M"],
        check=True, capture_output=True, env=os.environ | {"PATH": "/usr/sbin:/sbin:/usr/bin:/bin"},
    )  # fmt: skip
    return image
