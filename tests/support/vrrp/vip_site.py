"""Directors that run a file with a `vrrp_check`, each beside its program."""

import sys
import time
from functools import partial

from support.networks.forwarding_net import NEAR
from support.vrrp.vip_recipes import Program
from support.waiting import wait_until

from lvskeeper.cli.client import Client
from lvskeeper.lab.daemon import Daemon
from lvskeeper.observe.status.text import render_head


class Director:
    def __init__(self, recipe, hosts, name, folder):
        self.host, self.client, self.recipe = hosts[name], hosts["client"], recipe
        self.program = Program(recipe, self.host, f"192.0.2.{NEAR[name]}", folder)
        self.daemon = Daemon(self.host, folder / "file.conf", folder / name)

    def snapshot(self):
        return Client(self.daemon.run_dir).snapshot()

    def instance(self):
        return self.snapshot().router.instances[0]

    def head(self):
        return render_head(self.snapshot(), 0)

    def says(self, words):
        wait_until(lambda: words in self.head(), self.head, pause=0.2)

    def command(self, *words):
        line = [sys.executable, "-m", "lvskeeper", *words, "--run-dir", str(self.daemon.run_dir)]
        return self.host.run(line, check=False).stdout

    def serves(self):
        return self.recipe.ask(self.client) == self.program.address

    def wait_for_adverts(self, count):
        """Wait until this master has sent *count* more; it sends one a second."""
        goal = self.instance().counters.sent + count
        wait_until(lambda: self.instance().counters.sent >= goal, self.head, pause=0.2)


def settled(directors):
    """Wait until all are healthy and the master serves; return them, the master first."""

    def is_settled():
        directors.sort(key=lambda it: it.instance().state != "MASTER")
        follows = all(it.instance().master for it in directors[1:])
        is_healthy = not any(it.snapshot().problems for it in directors)
        return follows and is_healthy and directors[0].serves()

    wait_until(is_settled, lambda: "".join(it.head() for it in directors), pause=0.2)
    directors[0].daemon.wait_for("vrrp_state_changed", new="MASTER")
    return directors


def takeovers(directors, since):
    return [
        event.seen - since
        for it in directors
        for event in it.daemon.events("vrrp_state_changed", since=since, new="MASTER")
    ]


def move_the_vip(directors, fault):
    """Apply *fault* to the master; return it, and the seconds until another director took over."""
    master, *others = settled(directors)
    mark = time.monotonic()
    fault(master)
    wait_until(partial(takeovers, others, mark), master.head)
    wait_until(lambda: any(it.serves() for it in others), master.head)
    return master, min(takeovers(others, mark))
