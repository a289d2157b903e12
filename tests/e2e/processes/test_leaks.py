"""No process grows while every kind of probe, tracker and script runs, fails and is reloaded.

It counts rounds, not seconds. Each reload renames what it can and moves the servers, so that
whatever is kept by name or address shows too.
"""

import contextlib
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path
from statistics import median

import pytest
from support.kernel.toa import without_ipvs
from support.pair.cluster_nodes import make_files
from support.traffic import failing_servers as servers
from support.traffic.http_servers import certificates
from support.vrrp.daemon_site import instance, site
from support.vrrp.lan import PROMPT
from support.waiting import wait_until

from lvskeeper.core.health.spec import CheckKind
from lvskeeper.core.vrrp.tracking.priority import TrackKind

pytestmark = [pytest.mark.root, pytest.mark.long, pytest.mark.cold, pytest.mark.first_namespaces]

WARM_UP, ROUNDS = 24, 30
"""The first rounds fill the histories of events and probes."""
MAX_MEMORY = 60
"""Kilobytes a round. The allocators add up to 30, and a TLS session for each server 130."""
MAX_DESCRIPTORS = 4
"""One lost descriptor in each round with a certain fault makes 5."""
INTERVAL = 0.2
TLS_SERVERS = 20
OWN, PEER = "192.0.2.1", "192.0.2.2"
WATCHED = f"watch{os.getpid()}"
"""Process names count on the whole machine."""
UNHARMED = r'PING_CHECK|TCP_CHECK|AGENT_CHECK|check c\d+_(0|1|11)"|track="(file|virtual_server)'
"""What need not fail: the kernel answers, only a number changes, or no peer is better."""
DROP_BFD = """table ip loss { chain out {
    type filter hook output priority 0; udp dport 3784 drop; }; }"""
PROCESSES = {"lvs:director", "lvs:router", "lvs:checks", "lvs:bfd", "lvs:control"}


def block(head, *lines):
    return "\n".join([head + " {", *lines, "}\n"])


def probes(folder, host):
    """Return the checks on the wire, which real servers and a ``vrrp_check`` share."""
    url, regex = block("url", "path /"), block("url", "path /", "status_code 200", "regex we+ll")
    files = f"verify\nsni_name www.example.com\nca {folder}/ca.pem\ncertificate {folder}/own.pem"
    to, tls = f"connect_ip {host}\nconnect_port", f"connect_ip {host}\nconnect_port {servers.TLS}"
    udp = "connect_ip 127.0.0.1\nconnect_port"
    return [
        block("TCP_CHECK", f"{to} {servers.ECHO}"),
        block("TCP_CHECK", f"{to} {servers.ECHO}", "half_open"),
        block("TCP_CHECK", f"{to} {servers.ECHO}", 'send "ping"', 'expect "ping"'),
        block("HTTP_GET", f"{to} {servers.HTTP}", url, regex),
        block("HTTP_GET", f"{to} {servers.HTTP}", "keep_connection", url),
        block("SSL_GET", tls, regex),
        block("SSL_GET", tls, "keep_connection", url),
        block("SSL_GET", tls, files, url),
        block("SMTP_CHECK", f"{to} {servers.SMTP}"),
        block("UDP_CHECK", f"{udp} {servers.ECHO}", "payload 01", "require_reply 01"),
        block("DNS_CHECK", f"{udp} {servers.DNS}", "type A", "name a.example", "require_answer"),
        block("PING_CHECK", f"connect_ip {host}"),
    ]


def shared(folder, node):
    """Return what both directors have."""
    return block(
        "cluster", f"node here 1 {OWN}", f"node there 2 {PEER}", f"token_file {folder}/token",
        f"certificate {folder}/{node}.pem", f"key {folder}/{node}.key",
        f"ca {folder}/nodes.pem", "watch_links",
    ) + block(
        "bfd_instance peer", f"neighbor_ip {PEER if node == 'here' else OWN}",
        "min_rx 100", "min_tx 100", "idle_tx 1000",
    )  # fmt: skip


def configuration(folder, number):
    """Return the file of round *number*."""
    script, notify = f'"{folder}/script {number}"', f'"/bin/echo {number}"'
    timing = f"interval {INTERVAL}", "timeout 1", "rise 1", "fall 1", "weight -1"
    wire = probes(folder, f"127.1.{number}.1")
    many = [
        block("SSL_GET", f"connect_ip 127.2.{number}.{at + 1}", block("url", "path /"))
        for at in range(TLS_SERVERS)
    ]
    checks = [
        *wire,
        block("MISC_CHECK", f"misc_path {script}", "misc_timeout 1"),
        block("FILE_CHECK", f"track_file f{number}", "weight 0"),
        block("BFD_CHECK", "name peer"),
        block("AGENT_CHECK", "connect_ip 127.0.0.1", f"connect_port {servers.AGENT}"),
    ]
    real_servers = [
        block(f"real_server 127.3.{number}.{at + 1} 80", f"notify_up {notify}",
              f"notify_down {notify}", check)
        for at, check in enumerate(checks)
    ]  # fmt: skip
    service = f"198.51.100.{number + 1} 80"
    tracks = [
        block("track_check", *(f"c{number}_{at}" for at in range(len(wire))), f"many{number}"),
        block("track_script", f"s{number}"),
        block("track_file", f"f{number} weight -1"),
        block("track_process", f"p{number}"),
        block("track_interface", f"link{number} weight -1"),
        block("track_bfd", "peer weight -1"),
        block("track_virtual_server", f"{service} weight -1"),
    ]
    return "".join([
        shared(folder, "here"),
        block(
            "global_defs", "script_user root", "web_listen 127.0.0.1",
            f"web_certificate {folder}/own.pem", f"notify_fifo {folder}/fifo",
            f'notify_fifo_script "{folder}/reader"',
        ),
        *(block(f"vrrp_check c{number}_{at}", *timing, check) for at, check in enumerate(wire)),
        block(f"vrrp_check many{number}", "interval 1", *timing[1:], *many),
        block(f"vrrp_script s{number}", f"script {script}", *timing),
        block(f"track_file f{number}", f"file {folder}/number"),
        block(f"vrrp_track_process p{number}", f"process {WATCHED}", "weight -1"),
        block(f"vrrp_resource r{number}", f"start_command {notify}", f"stop_command {notify}",
              f"check_command {notify}", "interval 0.5"),
        instance("one", *tracks, f"notify {notify}", priority=200),
        instance(f"i{number}", block("resources", f"r{number}"), f"notify {notify}",
                 vrid=10 + number, vips=(f"192.0.2.{110 + number}",)),
        block(
            f"virtual_server {service}", "protocol TCP", "lb_kind NAT", "lb_algo wlc", "quorum 8",
            f"delay_loop {INTERVAL}", "warmup 0", "retry 0", "connect_timeout 0.5",
            f"quorum_up {notify}", f"quorum_down {notify}", *real_servers,
        ),
    ])  # fmt: skip


def usage(pid):
    """Return the name, kilobytes and descriptors of *pid* and each descendant, by process."""
    found, folder = {}, Path(f"/proc/{pid}")
    with contextlib.suppress(OSError, TypeError):  # a script has ended
        memory = re.findall(r"(?:RssAnon|VmSwap):\s*(\d+)", (folder / "status").read_text())
        name = (folder / "comm").read_text().strip()
        found[name, pid] = sum(map(int, memory)), len(list((folder / "fd").iterdir()))
        for children in folder.glob("task/*/children"):
            for child in children.read_text().split():
                found |= usage(int(child))
    return found


def memory_growth(values):
    """Return the usual growth in a round. A single step, as for a flight recording, is none."""
    cycle = len(servers.FAULTS)
    return median(new - old for old, new in zip(values, values[cycle:], strict=False)) / cycle


def descriptor_growth(values):
    """Return the growth between the halves of the run, without the probes that were running."""
    half = len(values) // 2
    return min(values[half:]) - min(values[:half])


class Rounds:
    """Breaks and repairs all that the daemon of *pair* watches."""

    def __init__(self, pair, folder):
        self.pair, self.folder, self.host = pair, folder, pair.lan.own

    def states(self):
        """Return the value of each check and track that a fault must reach."""
        url = "https://127.0.0.1:9650/metrics"
        metrics = self.host.run(["curl", "-sk", "--noproxy", "*", url], check=False).stdout
        pattern = r"^lvskeeper_(?:check_up|vrrp_track_well)\{(.*)\} (\d)"
        return dict(re.findall(pattern, metrics, re.MULTILINE))

    def wait_for(self, value, *, but=()):
        def others():
            found = self.states() or {"no metrics": ""}
            return [it for it in found if found[it] != value and not re.search(but or "^$", it)]

        wait_until(lambda: not others(), lambda: f"not {value}: {others()}", pause=INTERVAL)

    def set_fault(self, fault):
        for name, text in (("fault", fault), ("number", "1" if fault else "0")):
            (self.folder / "new").write_text(text)
            (self.folder / "new").replace(self.folder / name)

    def add_link(self, number):
        """Give each round a new link, because a flapping link counts as down for a minute."""
        own, other = f"link{number}", f"end{number}"
        self.host.ip(f"link add {own} up type veth peer {other}", f"link set {other} up")

    def renew_certificate(self, number):
        name = self.folder / ("client", "server")[number % 2]
        new = self.folder / "new"
        new.write_text(name.with_suffix(".pem").read_text() + name.with_suffix(".key").read_text())
        new.chmod(0o600)
        new.replace(self.folder / "own.pem")

    def reload(self, number):
        daemon = self.pair.daemon
        daemon.file.write_text(PROMPT + configuration(self.folder, number))
        self.host.run([sys.executable, "-m", "lvskeeper", "reload", f"--run-dir={daemon.run_dir}"])

    def play(self, number):
        """Play one round, and return what the processes use while all is well."""
        self.add_link(number)
        self.reload(number)
        self.host.ip(f"link delete link{number - 1}")
        self.set_fault("")
        with self.host.popen([f"{self.folder}/{WATCHED}", "1000"]) as process:
            try:
                self.wait_for("1")
                used = usage(self.pair.daemon.pids[0])
            finally:
                process.kill()
        self.renew_certificate(number)
        self.set_fault(servers.FAULTS[number % len(servers.FAULTS)])
        self.host.ip(f"link set link{number} down")
        self.pair.lan.theirs.run(["nft", DROP_BFD])
        self.wait_for("0", but=UNHARMED)
        self.pair.lan.theirs.run(["nft", "delete table ip loss"])
        return used


def make_programs(folder):
    shutil.copy("/bin/sleep", folder / WATCHED)
    script = f'echo "$1"; case $(cat {folder}/fault) in hang) sleep 1000;; ?*) exit 1;; esac'
    for name, text in (("script", script), ("reader", 'exec cat "$1" >/dev/null')):
        (folder / name).write_text(f"#!/bin/sh\n{text}\n")
        (folder / name).chmod(0o755)


def test_the_file_has_every_kind():
    text = configuration(Path("/"), 0)
    assert [kind for kind in CheckKind if f"{kind.value} {{" not in text] == []
    assert [kind for kind in TrackKind if f"track_{kind.value} {{" not in text] == []


def test_no_process_keeps_growing(tmp_path):
    make_files(tmp_path, "here", "there")
    (tmp_path / "ca.pem").rename(tmp_path / "nodes.pem")
    certificates(tmp_path)
    make_programs(tmp_path)
    there = shared(tmp_path, "there") + instance("one", priority=190)
    with (
        site(tmp_path, configuration(tmp_path, 0), there) as pair,
        without_ipvs(pair.daemon, tmp_path / "table"),
    ):
        rounds = Rounds(pair, tmp_path)
        rounds.add_link(0)
        rounds.set_fault("")
        rounds.renew_certificate(0)
        rounds.host.python("-m", servers.__name__, str(tmp_path), stderr=subprocess.DEVNULL)
        for name, daemon in (("here", pair.daemon), ("there", pair.peer)):
            (tmp_path / name).mkdir()
            daemon.options += ["-i", name, "--log-level", "info", f"--state-dir={tmp_path / name}"]
            daemon.start()
        samples = [rounds.play(number + 1) for number in range(WARM_UP + ROUNDS)][WARM_UP:]
        assert not pair.daemon.events("role_died")
    lasting = set.intersection(*map(set, samples))
    assert {name for name, _ in lasting} >= PROCESSES
    growing = []
    for name, pid in sorted(lasting):
        memory, descriptors = zip(*(sample[name, pid] for sample in samples), strict=True)
        if memory_growth(memory) > MAX_MEMORY:
            growing.append(f"{name}: kB {memory}")
        if descriptor_growth(descriptors) > MAX_DESCRIPTORS:
            growing.append(f"{name}: descriptors {descriptors}")
    assert not growing, "\n".join(growing)
