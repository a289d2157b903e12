"""With `weight impaired`, a failure on both directors moves nothing, and one on the master does.

The backup notices each failure later than the master, most of them after its skew time.
"""

import contextlib
import os
import random
import shutil
import socket
import time

import pytest
from support.networks.forwarding_net import NEAR, forwarding_network
from support.vrrp.vip_recipes import RECIPES, VIP
from support.vrrp.vip_site import Director, settled, takeovers
from support.waiting import wait_until

from lvskeeper.lab.daemon import Daemon
from lvskeeper.lab.netns import inside

pytestmark = pytest.mark.root

INSTANCE = """
global_defs {{
    script_user root
}}
vrrp_instance web {{
    interface eth0
    virtual_router_id 51
    priority {priority}
    virtual_ipaddress {{
        192.0.2.10/24
    }}
    track_{kind} {{
        app weight impaired
    }}
}}
"""
ECHO = """
import socket
with socket.create_server(("", 7)) as server, server.accept()[0] as client:
    while data := client.recv(9):
        client.send(data)
"""


class Tracked:
    """What one director tracks; it is well at first."""

    text = ""

    def __init__(self, director, hosts, *, is_late):
        self.director, self.hosts, self.is_late = director, hosts, is_late
        self.file = director.daemon.file.with_name(f"app{os.getpid()}{int(is_late)}")
        self.prepare()


class Script(Tracked):
    kind = "script"

    def prepare(self):
        command = f"/bin/sh -c 'test ! -e {self.file} || {'sleep 9' if self.is_late else 'false'}'"
        self.text = f'vrrp_script app {{\nscript "{command}"\ninterval 1.5\n}}\n'

    def fail(self):
        self.file.touch()

    def repair(self):
        self.file.unlink()


class Check(Tracked):
    """It has the timing of the manual, and a server of its own."""

    kind = "check"

    def prepare(self):
        probe = "HTTP_GET {\nconnect_port 81\nurl {\npath /\n}\n}"
        self.text = f"vrrp_check app {{\ninterval 1\nfall 2\nrise 2\n{probe}\n}}\n"
        self.director.host.run(["nft", "add table ip app"])
        self.director.host.python("-m", "http.server", "-d", str(self.file.parent), "81")
        wait_until(lambda: ":81 " in self.director.host.run(["ss", "-ltn"]).stdout)

    def fail(self):
        verdict = "drop" if self.is_late else "reject with tcp reset"
        chain = f"chain in {{ type filter hook input priority 0; tcp dport 81 {verdict}; }}"
        self.director.host.run(["nft", f"table ip app {{ {chain}; }}"])

    def repair(self):
        self.director.host.run(["nft", "flush table ip app"])


class Process(Tracked):
    kind = "process"

    def prepare(self):
        shutil.copy("/bin/sleep", self.file)
        delay = f"terminate_delay {3 if self.is_late else 1.5}"
        self.text = f"vrrp_track_process app {{\nprocess {self.file.name}\n{delay}\n}}\n"
        self.repair()

    def fail(self):
        self._process.kill()
        self._process.wait()

    def repair(self):
        self._process = self.director.host.popen([str(self.file), "999"])


class File(Tracked):
    kind = "file"

    def prepare(self):
        self.text = f"track_file app {{\nfile {self.file}\n}}\n"

    def fail(self):
        self.file.write_text("1\n")

    def repair(self):
        self.file.write_text("0\n")


class Interface(Tracked):
    kind = "interface"

    def prepare(self):
        self.director.host.ip("link add app type veth peer name far", "link set app up")
        self.repair()

    def fail(self):
        self.director.host.ip("link set far down")

    def repair(self):
        self.director.host.ip("link set far up")


class Bfd(Tracked):
    """Each director has a neighbour of its own, which sends a packet each second."""

    kind = "bfd"

    def prepare(self):
        name = "near2" if self.is_late else "near1"
        session = (
            "bfd_instance app {{\nneighbor_ip {}\nmin_rx 1000\nmin_tx 1000\nmultiplier {}\n}}\n"
        )
        self.text = session.format(f"192.0.2.{NEAR[name]}", 3)
        self.file.write_text(session.format(self.director.program.address, 3 + self.is_late))
        self._neighbour = Daemon(self.hosts[name], self.file, self.file.with_suffix(".run"))
        self._neighbour.start()

    def fail(self):
        self._frozen = self._neighbour.freeze(self._neighbour.role("bfd"))

    def repair(self):
        self._neighbour.thaw(self._frozen)


class Pair:
    """Two directors, and a connection to the master that a move would end."""

    def __init__(self, stack, folder, kind, names):
        hosts = stack.enter_context(forwarding_network())
        self.directors, self.tracked = [], []
        for name, priority in zip(names, (150, 100), strict=True):
            (folder / name).mkdir()
            director = Director(RECIPES["haproxy"], hosts, name, folder / name)
            tracked = kind(director, hosts, is_late=bool(self.directors))
            text = INSTANCE.format(priority=priority, kind=kind.kind)
            director.daemon.file.write_text(tracked.text + text)
            director.program.start()
            director.host.python("-c", ECHO)
            stack.enter_context(director.daemon).start()
            self.directors.append(director)
            self.tracked.append(tracked)
        self.master = self.directors[0]
        wait_until(lambda: settled([*self.directors])[0] is self.master)
        self.mark = time.monotonic()
        connection = inside(hosts["client"].name, lambda: socket.create_connection((VIP, 7), 5))
        self._connection = stack.enter_context(connection)

    def fail_and_repair_both(self):
        for step, is_impaired in (("fail", True), ("repair", False)):
            for tracked in self.tracked:
                getattr(tracked, step)()
            self._wait_until_impaired(wanted=is_impaired)
            self.master.wait_for_adverts(2)
            assert not takeovers(self.directors, self.mark), step
            self._connection.send(b"x")
            assert self._connection.recv(9) == b"x"

    def _wait_until_impaired(self, *, wanted):
        def agree():
            return all(bool(it.instance().impairments) is wanted for it in self.directors)

        wait_until(
            lambda: agree() or takeovers(self.directors, self.mark), self.master.head, pause=0.2
        )


@pytest.fixture
def stack():
    with contextlib.ExitStack() as made:
        yield made


@pytest.mark.integration
@pytest.mark.parametrize(
    "kind",
    [Script, *(pytest.param(it, marks=pytest.mark.long) for it in (Process, File, Interface, Bfd))],
)
def test_only_a_failure_of_the_master_alone_moves_the_vip(stack, tmp_path, kind):
    pair = Pair(stack, tmp_path, kind, ("one", "two"))
    pair.fail_and_repair_both()
    pair.tracked[0].fail()
    wait_until(lambda: takeovers(pair.directors, pair.mark), pair.master.head)
    wait_until(pair.directors[1].serves)


@pytest.mark.long
@pytest.mark.parametrize("names", [("one", "two"), ("two", "one")])
def test_ten_shared_failures_at_random_offsets_lose_no_connection(stack, tmp_path, names):
    pair, offsets = Pair(stack, tmp_path, Check, names), random.Random(names[0])
    for tenth in offsets.sample(range(10), 10):
        # The checks run at whole seconds of this clock.
        wait_until(lambda tenth=tenth: int(time.monotonic() % 1 * 10) == tenth)
        pair.fail_and_repair_both()
