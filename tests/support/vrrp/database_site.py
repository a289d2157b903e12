"""Two machines with a database and the file of docs/guides/database.md, and a client."""

import contextlib
import io
import itertools
import signal
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

from support.kernel import kernel_tables
from support.manual import configurations, page
from support.networks.fullnat_net import namespace
from support.pair.joined_pair import VIP, joined_pair
from support.waiting import wait_until

from lvskeeper.observe.status.text import render_head
from lvskeeper.units import parse_address

GUIDE = "guides/database"
WRITE_INTERVAL = 0.1
SAMPLE_INTERVAL = 0.02


def guide_block(start):
    """Return the guide's file or block that begins with *start*."""
    (text,) = (it for it in configurations(page(GUIDE)) if it.startswith(start))
    return text


def script_file():
    """Return Patroni's file with the guide's script instead of its checks."""
    instance = "".join(guide_block("vrrp_check leader").partition("vrrp_instance")[1:])
    tracked = instance.replace("track_check", "track_script").replace("postgres", "")
    return guide_block("vrrp_script") + tracked


def for_other_peer(text):
    """Return *text* as the guide wants it for keepalived."""
    lines = page(GUIDE).rpartition("```\n")[0].rpartition("```\n")[2]
    return text.replace("primary_only", "").replace("    interface", f"{lines}    interface")


def has_vip(host):
    return parse_address(VIP) in kernel_tables.addresses(host)


@contextlib.contextmanager
def repeating(work, interval):
    """Call *work* in a thread, once in each *interval*."""
    ends = threading.Event()

    def run():
        due = time.monotonic()
        while not ends.wait(due - time.monotonic()):
            work()
            due = max(due + interval, time.monotonic())

    with ThreadPoolExecutor(1) as thread:
        running = thread.submit(run)
        try:
            yield
        finally:
            ends.set()
        running.result()


class Writer:
    """Writes to the VIP ten times a second, each time on a new connection. No write waits."""

    def __init__(self, host, write):
        self._host, self._write, self._numbers = host, write, itertools.count()
        self.acknowledged, self.failed = [], []

    @contextlib.contextmanager
    def running(self):
        with (
            ThreadPoolExecutor(32) as threads,
            repeating(lambda: threads.submit(self._write_once), WRITE_INTERVAL),
        ):
            yield self

    def _write_once(self):
        number, is_done = next(self._numbers), False
        with namespace(self._host.name), contextlib.suppress(OSError):
            is_done = self._write(VIP, number)
        (self.acknowledged if is_done else self.failed).append(number)

    def wait_for_service(self):
        """Wait until the writes of two seconds have succeeded in a row."""
        begin = len(self.acknowledged)

        def in_a_row():
            last_failed = max(self.failed, default=-1)
            return sum(number > last_failed for number in self.acknowledged[begin:])

        wait_until(lambda: in_a_row() >= 2 / WRITE_INTERVAL, "the writes fail", pause=0.1)


class Machine:
    def __init__(self, director, database):
        self.director, self.database = director, database
        self.host, self.daemon, self.command = director.host, director.daemon, director.command
        self.name = director.daemon.file.stem

    def head(self):
        return render_head(self.director.snapshot(), 0)

    def problems(self):
        return {problem.kind.value for problem in self.director.snapshot().problems}

    def wait_for_problems(self, *kinds):
        wait_until(lambda: self.problems() == set(kinds), self.head, pause=0.2)


class Arrival(NamedTuple):
    """The VIP has appeared on a machine."""

    machine: Machine
    is_primary: bool
    at: float


class Site:
    def __init__(self, hosts, machines, folder, promoters):
        self.hosts, self.machines, self.folder = hosts, machines, folder
        self.writer = Writer(hosts["client"], machines[0].database.write)
        self.arrivals = []
        self._holders, self._promoters = [], promoters

    def start(self, text, *, is_joined=False):
        for machine in self.machines:
            if is_joined:
                machine.director.configure(text)
            else:
                machine.daemon.file.write_text(text)
            machine.daemon.start()

    def stop_promotions(self):
        for process in self._promoters:
            process.send_signal(signal.SIGSTOP)  # a closed port would be a problem of its own

    def holders(self):
        return [it for it in self.machines if has_vip(it.host)]

    def sample(self):
        before, self._holders = self._holders, self.holders()
        now = time.monotonic()
        for it in self._holders:
            if it not in before:
                self.arrivals.append(Arrival(it, it.database.is_primary(), now))

    def wait_for_vip(self, *machines):
        wait_until(lambda: self.holders() == [*machines], self.logs)

    def logs(self):
        return "\n".join(it.database.log()[-3000:] for it in self.machines)

    def settled(self):
        """Wait until a replica follows a primary that serves the client; return both."""

        def roles():
            pairs = itertools.permutations(self.machines)
            return [(a, b) for a, b in pairs if a.database.is_primary() and b.database.is_replica()]

        wait_until(roles, self.logs, pause=0.2)
        ((primary, replica),) = roles()
        self.wait_for_vip(primary)
        self.writer.wait_for_service()
        return primary, replica


@contextlib.contextmanager
def database_site(kind, **options):
    """Yield a site whose databases and client run. The first machine has the primary."""
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        folder.chmod(0o755)  # for the user postgres
        with contextlib.redirect_stdout(io.StringIO()):
            hosts, *directors = stack.enter_context(joined_pair(folder))
        machines = [
            Machine(it, kind(it.host, f"192.0.2.{number}", folder, **options))
            for number, it in enumerate(directors, 1)
        ]
        promoters = kind.start_all([it.database for it in machines], hosts["near1"], folder)
        site = Site(hosts, machines, folder, promoters)
        with site.writer.running(), repeating(site.sample, SAMPLE_INTERVAL):
            yield site
