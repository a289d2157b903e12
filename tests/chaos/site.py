"""Two directors with all features, three real servers and their clients, in namespaces."""

import contextlib
import itertools
import sys
from pathlib import Path

from chaos.kernel_state import DEVICES
from chaos.traffic import DENIED, Clients, serving
from support.daemon.commands import command
from support.waiting import wait_until

from lvskeeper.cli.client import Client
from lvskeeper.cli.commands.pair import HOME
from lvskeeper.lab import netns
from lvskeeper.lab.daemon import START_TIMEOUT, Daemon
from lvskeeper.lab.netns import Namespace, inside, run_ip, set_sysctls
from lvskeeper.lab.syscalls import mount, umount
from lvskeeper.lab.topology import QUICK, VIP_NETWORKS, VIPS4

TEXT = Path(__file__).with_name("pair.conf").read_text()
NETWORKS = {
    "front": ("192.0.2.{}/24", "2001:db8:c::{}/64"),
    "back": ("10.0.0.{}/24", "2001:db8:b::{}/64"),
    "sync": ("10.9.0.{}/24",),
}
CLIENT, SERVERS, DIRECTORS = 10, (21, 22, 23), (1, 2)
"""The last numbers of their addresses."""
POLL = 0.5


class Director:
    def __init__(self, number, host, folder):
        self.number, self.host, self.name = number, host, f"lb{number}"
        self.folder = folder / self.name
        self.run_dir, self.state_dir = self.folder / "run", self.folder / "state"
        self.deny_file = self.folder / "deny.txt"
        self.block = folder / "cluster.conf"
        self.daemon = Daemon(host, self.folder / "lvskeeper.conf", self.run_dir)
        self.daemon.options += ["-i", self.name, "--state-dir", str(self.state_dir)]
        self.daemon.options += ["--log-file", str(self.state_dir / "log"), "--log-level", "info"]

    def configure(self, text=TEXT):
        folder = self.folder.parent / "${_INSTANCE}"  # both directors must have the same text
        self.daemon.file.write_text(f"$FOLDER={folder}\ninclude {self.block}\n{text}")

    def command(self, *words):
        return self.host.run(
            [sys.executable, "-m", "lvskeeper", *words, f"--run-dir={self.run_dir}"]
        )

    def snapshot(self):
        return Client(self.run_dir).snapshot()

    def read(self, name):
        return inside(self.host.name, Path("/proc/thread-self/net", name).read_text)

    def is_master(self):
        return f" {VIPS4[0]}\n" in self.read("fib_trie")

    def process(self, name):
        """Return the ID of the daemon's descendant *name*, when there is one."""

        def find():
            pids = self.daemon.pids[:1]
            while pids:
                process = Path(f"/proc/{pids.pop()}")
                with contextlib.suppress(OSError):
                    if (process / "comm").read_text().strip().removeprefix("lvs:") == name:
                        return int(process.name)
                    for children in process.glob("task/*/children"):
                        pids += children.read_text().split()
            return None

        wait_until(find, f"{self.name} has no process {name}", pause=POLL)
        return find()


class Site:
    def __init__(self, folder):
        prefix = netns.laboratory_prefix()
        names = ("switch", CLIENT, *SERVERS, *DIRECTORS)
        self.hosts = {name: Namespace(f"{prefix}-{name}") for name in names}
        self.switch, self.client = self.hosts["switch"], self.hosts[CLIENT]
        self.directors = [Director(number, self.hosts[number], folder) for number in DIRECTORS]
        self._folder = folder
        self.seeds = itertools.count(1)

    def plug(self, number, *devices):
        """Create the *devices* of a host; their ends in the switch are `front1` and so on."""
        host, commands = self.hosts[number], ["link set lo up"]
        self.switch.ip(*(
            f"link add {name}{number} up master {name} type veth peer name {name} netns {host.name}"
            for name in devices
        ))  # fmt: skip
        for name in devices:
            commands.append(f"link set {name} up")
            commands += [f"address add {net.format(number)} dev {name}" for net in NETWORKS[name]]
        host.ip(*commands)

    def director(self, *, master):
        return next(director for director in self.directors if director.is_master() is master)

    @contextlib.contextmanager
    def running(self, text=TEXT, clients=Clients):
        with contextlib.ExitStack() as stack:
            for host in self.hosts.values():
                stack.callback(host.reap)
            stack.callback(netns.delete, [host.name for host in self.hosts.values()])
            self._build_network()
            self._join()
            for number in SERVERS:
                stack.enter_context(serving(self.hosts[number], f"10.0.0.{number}"))
            for director in self.directors:
                for folder in (director.run_dir, director.state_dir):
                    folder.mkdir(parents=True)
                    mount("none", str(folder), "tmpfs", options="size=8m,mode=755")
                    stack.callback(umount, str(folder))
                director.configure(text)
                director.deny_file.write_text(DENIED)
                stack.enter_context(director.daemon).start(wait=False)
            for director in self.directors:
                director.daemon.wait_for("daemon_ready", timeout=START_TIMEOUT)
            wait_until(lambda: any(map(Director.is_master, self.directors)), pause=POLL)
            self.clients = stack.enter_context(contextlib.closing(clients(self.client)))
            yield self

    def _join(self):
        """Make the block of `lvskeeper pair`, as one file for both."""
        pair = self._folder / "pair"
        nodes = (f"{director.name}=10.9.0.{director.number}" for director in self.directors)
        assert command("pair", *nodes, "--into", pair).status == 0
        block = (pair / "lb1/cluster.conf").read_text()
        self.directors[0].block.write_text(block.replace(str(HOME), f"{pair}/${{_INSTANCE}}"))

    def _build_network(self):
        run_ip(batch=[f"netns add {host.name}" for host in self.hosts.values()])
        loose = {f"ipv4/conf/{name}/rp_filter": "0" for name in ("all", "default")}
        for host in self.hosts.values():
            set_sysctls(host.name, QUICK | loose)
        self.switch.ip(*(f"link add {name} up type bridge mcast_snooping 0" for name in DEVICES))
        self.plug(CLIENT, "front")
        routes = (f"route add {network} dev front" for network in VIP_NETWORKS)
        self.client.ip(f"address add {DENIED}/24 dev front", *routes)
        for number in DIRECTORS:
            self.plug(number, *DEVICES)
        for number in SERVERS:
            host = self.hosts[number]
            set_sysctls(
                host.name, {"ipv4/conf/all/arp_ignore": "1", "ipv4/conf/all/arp_announce": "2"}
            )
            self.plug(number, "front", "back")
            host.ip(
                f"address add {VIPS4[2]}/32 dev lo",
                "route add 192.0.2.0/24 via 10.0.0.254 table 100",
                f"rule add from 10.0.0.{number} table 100",
            )
