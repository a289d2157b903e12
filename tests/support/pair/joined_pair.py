"""Two directors with DR, set up as docs/guides/join.md says."""

import contextlib
import re
import shlex
import shutil
import sys
import time

from support.ipvs.fake_ipvs import FakeIpvs
from support.ipvs.table_server import TableServer
from support.manual import configurations, page
from support.networks.forwarding_net import forwarding_network
from support.paths import ROOT
from support.waiting import LIMIT, wait_until

from lvskeeper.cli.client import Client
from lvskeeper.cli.commands.pair import HOME
from lvskeeper.cli.main import main
from lvskeeper.core.ipvs.dialect import MAINLINE
from lvskeeper.lab.daemon import Daemon

(STATE_SYNC,) = configurations(page("guides/state-sync"))
PAIR_COMMAND = shlex.split(
    re.search(r"^ +lvskeeper (pair .*)", page("guides/join"), re.MULTILINE)[1]
)
README = (ROOT / "README.md").read_text()
FIRST_CONFIGURATION = re.search(r"(?ms)^```\n(vrrp_instance.*?)^```", README)[1]
VIP = "192.0.2.10"
SERVERS = {"near1": "192.0.2.21", "near2": "192.0.2.22"}
HOSTS = {"lb1": "one", "lb2": "two"}


def web_service(
    *, vip=VIP, port=80, router_id=51, lb_kind="DR", in_instance="", in_first_server=""
):
    """Return an instance and its virtual server; the last two arguments are further whole lines."""
    return f"""
vrrp_instance web {{
    interface eth0
{in_instance}    virtual_router_id {router_id}
    virtual_ipaddress {{
        {vip}
    }}
}}
virtual_server {vip} {port} {{
    protocol TCP
    lb_algo rr
    lb_kind {lb_kind}
    real_server {SERVERS["near1"]} {port} {{
{in_first_server}    }}
    real_server {SERVERS["near2"]} {port} {{
    }}
}}
"""


TEXT = web_service()


class JoinedDirector:
    """A daemon with its folders; *table* is its IPVS if that is in memory."""

    def __init__(self, name, host, folder, table):
        self.host, self.table = host, table
        self.block = folder / "pair" / name / "cluster.conf"
        self.block.write_text(self.block.read_text().replace(str(HOME), str(self.block.parent)))
        self.state_dir = folder / f"{name}-state"
        self.state_dir.mkdir()
        self.daemon = Daemon(host, folder / f"{name}.conf", folder / f"{name}-run")
        self.daemon.options += ["-i", name, "--state-dir", str(self.state_dir)]
        if table is not None:
            self.daemon.wrapper += ["-m", "support.ipvs.on_table", str(table.path)]

    def configure(self, text):
        """Write the file: the block of the pair, and *text*."""
        self.daemon.file.write_text(f"include {self.block}\n{text}")

    def command_line(self, *words):
        return [sys.executable, "-m", "lvskeeper", *words, "--run-dir", str(self.daemon.run_dir)]

    def command(self, *words):
        """Run lvskeeper as an operator on this director."""
        return self.host.run(self.command_line(*words), timeout=LIMIT, check=False)

    def snapshot(self):
        return Client(self.daemon.run_dir).snapshot()

    def weights(self):
        """Return the weights in the table in memory, without drained servers."""
        with self.table.lock:
            entries = list(self.table.kernel.table.values())
            found = [dest for entry in entries for dest in entry.destinations.items()]
        return {key.address[-1]: dest.weight for key, dest in found if dest.weight}

    def wait_for_outlook(self, *, keeps):
        """Wait until `status sync` says so; return its reasons."""

        def view():
            return self.snapshot().director.state_sync

        wait_until(lambda: view() and view().keeps is keeps, lambda: str(view()), pause=0.5)
        return "; ".join(view().doubts)

    def start(self, *, master):
        mark = time.monotonic()
        self.daemon.start()
        if master:
            self.daemon.wait_for("vrrp_state_changed", new="MASTER", since=mark, timeout=LIMIT)
        else:
            self.daemon.wait_for("vrrp_master_learned", since=mark, timeout=LIMIT)

    def shut_down(self):
        """Stop the daemon, and empty what a reboot would."""
        assert self.daemon.stop() == 0
        shutil.rmtree(self.daemon.run_dir)


@contextlib.contextmanager
def joined_pair(folder, text=TEXT, *, in_memory=False):
    """Yield the hosts and both directors, which are not started."""
    assert main([*PAIR_COMMAND, "--into", str(folder / "pair")]) == 0
    with contextlib.ExitStack() as stack:
        hosts = stack.enter_context(forwarding_network())
        directors = []
        for name, host in HOSTS.items():
            table = None
            if in_memory:
                table = stack.enter_context(TableServer(FakeIpvs(MAINLINE), folder / name))
            director = JoinedDirector(name, hosts[host], folder, table)
            director.configure(text)
            stack.enter_context(director.daemon)
            directors.append(director)
        yield hosts, *directors
