"""An operator's planned work, as the manual has it, and what the clients may notice of it."""

import contextlib
import itertools
import random
import sys
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from math import inf

from chaos.copies.clients import ENDS, POLITE, PORT, Internet
from chaos.copies.rounds import BASE, VIPS
from chaos.planned.visitors import DNS, WEB, Visitors
from chaos.site import SERVERS, Site
from support.waiting import wait_until

from lvskeeper.lab.topology import VIP_NETWORKS

IDLE = 15
"""Seconds: the silence that the operator chooses."""
TOLERANCE = 5
"""Seconds by which a drain may return later than its clients allow."""
FIN_REPEATS = 3.5
"""Seconds for which a server repeats its FIN to a client that has vanished."""
DRAIN_LIMIT = 50
COMMAND_TIMEOUT = 180
QUERIES_OF_A_STOP = 70
"""A server stays stopped until the DNS clients have made so many."""
STOPPED = f"""table ip stopped {{ chain in {{ type filter hook input priority 0;
    tcp dport {{ {PORT}, {WEB} }} reject with tcp reset; udp dport {DNS} drop; }}; }}"""
"""The checks use another port, so that only the drain protects the clients."""


def configuration():
    text = BASE % ""
    for method, vip in VIPS.items():
        network = "192.0.2" if method == "DR" else "10.0.0"
        for protocol, port in (("TCP", PORT), ("TCP", WEB), ("UDP", DNS)):
            text += f"virtual_server {vip} {port} {{\nprotocol {protocol}\nlb_algo rr\n"
            text += f"lb_kind {method}\ndelay_loop 5\n"
            text += "laddr_group_name lips\n" * (method == "FNAT")
            for number in SERVERS:
                text += f"real_server {network}.{number} {port} {{\n"
                text += f"TCP_CHECK {{\nconnect_ip 10.0.0.{number}\nconnect_port 25\n}}\n}}\n"
            text += "}\n"
    return text


@contextlib.contextmanager
def work_on_a_pair(folder, seed):
    site = Site(folder)
    with site.running(configuration(), lambda _: Internet(site)):
        for director in site.directors:
            # Without any route, it would refuse the last packets for a VIP that it has given up.
            director.host.ip(*(f"route add {network} dev front" for network in VIP_NETWORKS))
            director.command("status", "--is-ready", "--limit", "3m")
        with contextlib.closing(Visitors(site, VIPS.values(), VIPS["DR"])) as visitors:
            yield Work(site, visitors, random.Random(seed))


class Work:
    def __init__(self, site, visitors, chooser):
        self.site, self._clients, self._visitors = site, site.clients, visitors
        self._chooser, self._violations = chooser, []
        self._moved_at = -inf

    def steps(self):
        """Do one step at a time, and yield its result. No client vanishes in the first round."""
        for turn in itertools.count():
            for number in SERVERS:
                yield self._deploy(number, is_impolite=turn > 0)
            for _ in self.site.directors:
                yield self._hand_over()

    def take_violations(self):
        found = Counter()
        for source in (self._violations, self._visitors.failures, self._clients.failures):
            while source:
                found[source.pop()] += 1
        for director in self.site.directors:
            found.update(map(str, director.daemon.take_noise()))
        return [f"{number} x {text}" for text, number in found.items()]

    def totals(self):
        counts = {"connections": len(self._clients.connections), **self._visitors.counts}
        return ", ".join(f"{number} {name}" for name, number in counts.items())

    def _deploy(self, number, *, is_impolite):
        for vip in VIPS.values():
            for _ in range(2 * len(SERVERS)):
                self._connect(vip)
        own = [found for found in self._clients.open if found.number == number]
        self._use(own)
        self._chooser.shuffle(own)
        sleepers = [own.pop()] if is_impolite else []
        names = f"10.0.0.{number}", f"192.0.2.{number}"
        director, began = self._chooser.choice(self.site.directors), time.monotonic()
        options = ["--wait", f"--limit={DRAIN_LIMIT}", *[f"--idle={IDLE}"] * is_impolite]
        with ThreadPoolExecutor(1) as thread:
            draining = thread.submit(self._run, director, "drain", *names, *options)
            ordered = director.daemon.wait_for("override_given", since=began).seen
            ended, silent = self._end_clients(own, ENDS if is_impolite else ENDS[:2])
            returned = draining.result()
        # A session may sleep, a client may have vanished, and a move restarts the silence.
        silent = max(silent, self._moved_at, *(found.used for found in sleepers))
        late = returned - max(ordered, ended, silent + IDLE)
        if returned < max(ended, *(found.used + IDLE for found in sleepers), -inf):
            self._violations.append("the drain returns while a client needs the server")
        if late > TOLERANCE:
            self._violations.append(f"the drain returns {late:.0f} s late")
        self._use(sleepers)  # no order has cut them
        for found in sleepers:
            found.end(*POLITE)
        self._restart(number)
        self._run(director, "undrain", *names, "--wait")
        self._use(self._clients.open)
        return f"server {number} on {director.name}: the drain returns after {late:+.1f} s"

    def _end_clients(self, clients, ends):
        """Return when the last of the busy *clients* has left, and when the silence has begun."""
        ended = silent = -inf
        while clients:
            self._use(clients)
            time.sleep(self._chooser.uniform(0, 1))
            self._use(leaving := clients[:2])
            clients = clients[2:]
            for found in leaving:
                ended = time.monotonic()
                found.end(*(steps := self._chooser.choice(ends)))
                if steps[0] != "client resets" and "client vanishes" in steps:
                    silent = max(silent, ended + FIN_REPEATS * ("server closes" in steps))
        return ended, silent

    def _restart(self, number):
        host = self.site.hosts[number]
        host.run(["nft", STOPPED])
        counts = self._visitors.counts
        enough = counts["queries"] + QUERIES_OF_A_STOP
        wait_until(lambda: counts["queries"] >= enough, pause=0.2)
        host.run(["nft", "delete table ip stopped"])

    def _hand_over(self):
        """Open connections all the time, so that some are young and some in their handshake."""
        old, new = (self.site.director(master=role) for role in (True, False))
        for director in (new, old):
            self._run(director, "status", "--is-ready", "--limit", "2m")
        before = len(self._clients.connections)
        with ThreadPoolExecutor(1) as thread:
            handing = thread.submit(self._run, old, "handover")
            while not handing.done():
                self._connect(self._chooser.choice([*VIPS.values(), *[VIPS["DR"]] * 3]))
                self._use(self._clients.open[-12:-8])
                time.sleep(0.02)
        self._moved_at = handing.result()
        young = self._clients.connections[before:]
        self._use(self._clients.open)
        if not new.is_master():
            self._violations.append(f"{new.name} is not master")
        self._run(old, "handover", "--cancel")
        for found in young[:-12]:
            found.end(*POLITE)
        return f"{old.name} hands over, with {len(young)} new connections"

    def _connect(self, vip):
        try:
            self._clients.connect(vip)
        except (AssertionError, OSError, ValueError) as error:
            self._violations.append(f"a new connection to {vip} fails: {error}")

    def _use(self, connections):
        for found in connections:
            try:
                found.use()
            except AssertionError as error:
                self._violations.append(str(error))
                found.end("client resets", "server resets")

    def _run(self, director, *words):
        """Run a command of lvskeeper; return when it has ended."""
        command = [sys.executable, "-m", "lvskeeper", *words, f"--run-dir={director.run_dir}"]
        done = director.host.run(command, check=False, timeout=COMMAND_TIMEOUT)
        if done.returncode:
            last = "\n    ".join([*done.stdout.splitlines()[-12:], *done.stderr.splitlines()])
            self._violations.append(
                f"`{' '.join(words)}` exits with {done.returncode}:\n    {last}"
            )
        return time.monotonic()
