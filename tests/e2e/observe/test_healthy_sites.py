"""Healthy sites with dnsmasq, Unbound and HAProxy raise no problem, although packets are lost.

LVSKEEPER_HEALTHY_SECONDS shortens the ten minutes.
"""

import contextlib
import os
import re
import subprocess
import time
from collections import Counter
from itertools import product

import pytest
from support.networks.forwarding_net import forwarding_network
from support.vrrp.vip_recipes import DNSMASQ, RECIPES, UPSTREAM, VIP, manual_file, start_upstream
from support.vrrp.vip_site import Director
from support.waiting import wait_until

SECONDS = int(os.environ.get("LVSKEEPER_HEALTHY_SECONDS", "600"))
VIP6 = "2001:db8::10"
PROGRAMS = {"dnsmasq": DNSMASQ, "unbound": RECIPES["dns"], "haproxy": RECIPES["haproxy"]}
BOTH_FAMILIES = {
    "interface: 0.0.0.0": "interface: 0.0.0.0\ninterface: ::\naccess-control: ::/0 allow",
    "bind :80": "bind :::80 v4v6",
}
LOSS = f"""table inet loss {{
    chain in {{
        type filter hook input priority 0
        ip saddr . ip daddr {{ 127.0.0.1 . 127.0.0.1, {UPSTREAM} . 198.51.100.2 }} accept
        numgen random mod 100 0 counter drop
    }}
}}"""
"""It hits clients, and the probes of the VIP with their replies. It spares the tracked checks,
which would rightly fail after `fall` lost probes in a row."""

pytestmark = [pytest.mark.long, pytest.mark.root, pytest.mark.timeout(SECONDS + 300)]


class Site:
    """A master with its program and a client, in a network of their own."""

    def __init__(self, stack, program, vip, folder):
        folder.mkdir()
        self.name, self.vip, self.recipe = f"{program} at {vip}", vip, PROGRAMS[program]
        hosts = stack.enter_context(forwarding_network())
        start_upstream(hosts, folder)
        self.master = Director(self.recipe, hosts, "one", folder)
        self.answers = Counter()
        self._start_program(folder / "program.conf")
        for host in (self.master.host, self.master.client):
            host.run(["nft", LOSS])
        text = manual_file("haproxy" if program == "haproxy" else "dns")
        daemon = stack.enter_context(self.master.daemon)
        daemon.file.write_text(text if vip == VIP else text.replace(f"{VIP}/24", f"{vip}/64"))
        daemon.start()

    def _start_program(self, file):
        command = self.recipe.command(file, "192.0.2.1", wrong=False)
        for old, new in BOTH_FAMILIES.items():
            file.write_text(file.read_text().replace(old, new))
        self.master.host.popen(command, stderr=subprocess.DEVNULL)
        wait_until(lambda: self.recipe.ask(self.master.host, "127.0.0.1"), self.name)

    def is_served(self):
        return self.recipe.ask(self.master.client, self.vip) == "192.0.2.1"

    def sample(self):
        self.answers[self.is_served()] += 1
        assert not self.master.snapshot().problems, f"{self.name}: {self.master.head()}"

    def lost(self):
        listing = self.master.host.run(["nft", "list table inet loss"]).stdout
        return int(re.search(r"packets (\d+)", listing)[1])


def test_healthy_sites_raise_no_problem_in_ten_minutes_with_loss(tmp_path):
    with contextlib.ExitStack() as stack:
        sites = [
            Site(stack, program, vip, tmp_path / str(number))
            for number, (program, vip) in enumerate(product(PROGRAMS, (VIP, VIP6)))
        ]
        for site in sites:
            wait_until(site.is_served, site.master.head)
        end = time.monotonic() + SECONDS

        def has_ended():
            for site in sites:
                site.sample()
            return time.monotonic() > end

        wait_until(has_ended, limit=2 * SECONDS, pause=0.2)
        assert sum(site.lost() for site in sites)
        for site in sites:
            assert site.answers[True] > 0.9 * site.answers.total(), (site.name, site.answers)
            log = site.master.daemon
            assert not log.events("vip_not_served", "vip_port_gone"), site.name
            warnings = log.events(level="warning") + log.events(level="error")
            assert not [it for it in warnings if site.vip in str(it.fields)], site.name
