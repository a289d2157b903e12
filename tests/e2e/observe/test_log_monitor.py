"""The log as the only monitor: real daemons, a real journald, and the guide's log watcher."""

import contextlib
import random
import re
import shutil
import socket
import time
from pathlib import Path

import pytest
from support.harness.stories import side_by_side
from support.ipvs.fake_ipvs import FakeIpvs
from support.ipvs.table_server import TableServer
from support.observe.log_reader import problems_in, problems_of
from support.package.units import FILE, under_systemd
from support.pair.two_networks import CLIENT, FRONT, VIRTUAL, Shape, address, two_networks
from support.paths import ROOT, TESTS
from support.waiting import LIMIT, wait_until

from lvskeeper.cli.client import Client
from lvskeeper.core.ipvs.dialect import MAINLINE
from lvskeeper.lab.netns import inside
from lvskeeper.observe.views.snapshot import ProblemsView

pytestmark = pytest.mark.root

VIP, SERVER = address(FRONT, VIRTUAL), address(FRONT, CLIENT)
PORTS = 8001, 8002, 8003


def known(director):
    return problems_in((event.name, event.fields) for event in director.daemon.logged)


def kinds(director):
    return {kind for kind, _ in known(director)}


def a_dead_backup_has_its_lines_without_a_client(folder):
    with two_networks(folder, Shape(interval=0.2), interval=1) as (_, first, second):
        first.daemon.start()
        first.wait_for("problem_began", kind="peer_silent", subject="lb2")
        second.daemon.start()
        first.wait_for("problem_ended", kind="peer_silent")
        wait_until(lambda: not known(first), lambda: str(known(first)))
        second.daemon.kill()
        wait_until(lambda: kinds(first) == {"peer_silent"})


def a_firewall_has_its_lines_without_a_lasting_process(folder):
    with two_networks(folder, Shape(interval=0.2, joined=False), interval=1) as (_, first, _):
        chain = "chain c { type filter hook input priority 0; meta l4proto 112 drop; }"
        first.host.run(["nft", f"table inet other {{ {chain}; }}"])
        first.daemon.start()
        first.wait_for("problem_began", kind="peer_firewall")
        wait_until(lambda: first.daemon.pids[1:] == [first.daemon.role("router")])


def an_address_that_keeps_being_removed_is_a_problem(folder):
    with two_networks(folder, Shape(interval=0.2, joined=False), interval=1) as (_, first, _):
        first.daemon.start()

        def is_reported():
            first.host.run(["ip", "address", "delete", f"{VIP}/24", "dev", FRONT], check=False)
            return "drift_returns" in kinds(first)

        wait_until(is_reported, pause=1.5)


def a_full_runtime_directory_is_a_problem_until_it_has_room(folder):
    with two_networks(folder, Shape(interval=0.2, joined=False), interval=1) as (_, first, _):
        daemon = first.daemon
        mount = f"mkdir {daemon.run_dir}; mount -t tmpfs -o size=1m,mode=755 none {daemon.run_dir}"
        start = "os.execv(sys.executable, [sys.executable, *sys.argv[1:]])"
        daemon.wrapper += ["-c", f"import os, sys; os.system({mount!r}); {start}"]
        daemon.start()
        filler = Path(f"/proc/{daemon.pids[0]}/root{daemon.run_dir}/filler")
        with contextlib.suppress(OSError):
            filler.write_bytes(bytes(2 << 20))
        daemon.file.write_text(daemon.file.read_text().replace(VIP, address(FRONT, 101)))
        daemon.reload()
        first.wait_for("problem_began", kind="file_unusable")
        filler.unlink()
        first.wait_for("problem_ended", kind="file_unusable")


ends, test_story = side_by_side([
    a_dead_backup_has_its_lines_without_a_client,
    a_firewall_has_its_lines_without_a_lasting_process,
    an_address_that_keeps_being_removed_is_a_problem,
    a_full_runtime_directory_is_a_problem_until_it_has_room,
])  # fmt: skip
test_story = pytest.mark.integration(test_story)


class Troubles:
    """Random faults, repairs, flaps and reloads of a master with a virtual server."""

    def __init__(self, site, folder, rng):
        self.site, self.rng, self.failing = site, rng, folder / "failing"
        self.first, self.second = site.directors
        self.base = self.first.daemon.file.read_text()
        self.listeners, self.ports = {}, set(PORTS[:2])
        for port in PORTS:
            self.switch(port)
        self.write()

    def write(self, more=""):
        servers = "".join(
            f"real_server {SERVER} {port} {{\nTCP_CHECK {{\n}}\n}}\n" for port in self.ports
        )
        self.first.daemon.file.write_text(
            f'vrrp_script chk {{\nscript "/bin/test ! -e {self.failing}"\ninterval 1\n}}\n'
            f"{self.base}virtual_server {VIP} 80 {{\nprotocol TCP\nlb_algo rr\nlb_kind NAT\n"
            f"delay_loop 0.2\nretry 0\n{servers}}}\n{more}"
        )

    def switch(self, port):
        if port in self.listeners:
            self.listeners.pop(port).close()
        else:
            self.listeners[port] = inside(
                self.site.client.name, lambda: socket.create_server(("", port), backlog=4096)
            )

    def a_server_fails_or_returns(self):
        self.switch(self.rng.choice(PORTS))

    def a_server_flaps(self):
        """More often than the log shows an event."""
        port = self.rng.choice(sorted(self.ports))
        for _ in range(self.rng.randrange(12, 15)):
            self.switch(port)
            wait_until(lambda: self.states()[f"{SERVER}:{port}"] is (port in self.listeners))

    def a_script_fails_or_passes(self):
        if self.failing.exists():
            self.failing.unlink()
        else:
            self.failing.touch()

    def the_peer_dies_or_starts(self):
        if self.second.daemon.pids:
            self.second.daemon.stop()
        else:
            self.second.daemon.start()

    def a_reload_changes_the_servers(self):
        port = self.rng.choice(PORTS[1:])
        self.ports ^= {port}
        self.write()
        mark = self.first.daemon.reload()
        name = "real_servers_added" if port in self.ports else "real_servers_removed"
        self.first.wait_for(name, since=mark, real_servers=f"{SERVER}:{port}")
        self.first.wait_for("reload_applied", since=mark)

    def a_reload_is_refused(self):
        self.write("no_such_keyword\nvirtual_server {\n}\n")
        self.first.wait_for("reload_refused", since=self.first.daemon.reload())
        self.write()

    def a_process_dies(self):
        wait_until(self.last_lines_are_true, pause=0.5)  # lines that wait would die with it
        mark, role = time.monotonic(), self.rng.choice(["director", "router"])
        self.first.daemon.end(self.first.daemon.role(role))
        self.first.wait_for("role_revived", since=mark)

    def the_daemon_restarts(self):
        assert self.first.daemon.stop() == 0
        self.first.daemon.start()

    def states(self):
        snapshot = Client(self.first.daemon.run_dir).snapshot(f"{VIP}:80")
        return {it.name: it.up for it in snapshot.director.virtual_servers[0].servers}

    def is_logged(self):
        """Return whether the log says what `status` does, and what is true."""
        logged, snapshot = known(self.first), self.first.snapshot()
        listed = Client(self.first.daemon.run_dir).get("/problems", ProblemsView)
        self.seen = logged, problems_of(snapshot)
        down = {f"{SERVER}:{port}" for port in self.ports - self.listeners.keys()}
        return (
            logged == problems_of(snapshot) == problems_of(listed)
            and {name for kind, name in logged if kind == "server_down"} == down
            and (("instance_fault", "front") in logged) is self.failing.exists()
            and (("peer_silent", "lb2") in logged) is not bool(self.second.daemon.pids)
        )

    def last_lines_are_true(self):
        started = self.first.daemon.events("daemon_started")[-1].seen
        names = "real_server_up", "real_server_down", "real_servers_added"
        last = {
            event.fields.get("real_server") or event.fields["real_servers"]: event.name
            for event in self.first.daemon.events(*names, since=started)
        }
        return all(last.get(name) != names[up] for name, up in self.states().items())


def play(folder, seed, rounds, table=None):
    rng, shape = random.Random(seed), Shape(interval=0.2, lines="track_script {\nchk\n}")
    with two_networks(folder, shape, interval=1) as (site, first, second):
        script = 'vrrp_script chk {\nscript "/bin/true"\n}\n'
        second.daemon.file.write_text(script + second.daemon.file.read_text())
        troubles = Troubles(site, folder, rng)
        first.daemon.options += ["--log-level", "info"]  # debug would log all repeats
        first.daemon.wrapper += ["-m", "support.ipvs.on_table", str(table)] if table else []
        first.daemon.start()
        steps = [step for name, step in vars(Troubles).items() if name.startswith(("a_", "the_"))]
        chosen = [*rng.sample(steps, len(steps)), *rng.choices(steps, k=4 * rounds - len(steps))]
        for number, step in enumerate(chosen, 1):
            step(troubles)
            if not number % 4:
                wait_until(troubles.is_logged, lambda: f"{chosen}: {troubles.seen}", pause=0.5)
                wait_until(troubles.last_lines_are_true, pause=0.5)
        assert not first.daemon.noise, "each line is an event"
        for listener in troubles.listeners.values():
            listener.close()


@pytest.mark.integration
@pytest.mark.timeout(5 * LIMIT)
def test_a_reader_of_the_log_ends_with_the_list_of_status(tmp_path, monkeypatch):
    monkeypatch.setenv("PYTHONPATH", f"{TESTS}:{ROOT}")
    with TableServer(FakeIpvs(MAINLINE), tmp_path / "table"):
        play(tmp_path, seed=0, rounds=3, table=tmp_path / "table")


@pytest.mark.long
@pytest.mark.ipvs
@pytest.mark.timeout(25 * LIMIT)
@pytest.mark.parametrize("seed", [1, 2])
def test_so_it_does_on_a_real_ipvs(tmp_path, seed):
    play(tmp_path, seed, rounds=6)


TRACKED = """
vrrp_script chk {
    script "/bin/test ! -e /etc/failing"
    interval 1
    weight impaired
}
vrrp_instance web {
    interface eth0
    virtual_router_id 51
    advert_int 0.2
    version 3
    virtual_ipaddress {
        192.0.2.10
    }
    track_script {
        chk
    }
}
"""


@pytest.mark.integration
@pytest.mark.skipif(not Path("/lib/systemd/systemd").exists(), reason="needs systemd")
@pytest.mark.skipif(not shutil.which("sec"), reason="needs sec")
def test_the_rule_of_the_guide_works_with_journald_and_sec():
    guide = (ROOT / "docs/guides/logs.md").read_text()
    (rule,) = re.findall(r"```\n(type=Single.*?)```", guide, re.DOTALL)
    (watcher,) = re.findall(r"^    (journalctl .*\| sec .*)", guide, re.MULTILINE)
    with under_systemd() as director:
        root, mails = director.root, director.root / "var/mails"
        (root / "etc/lvskeeper.sec").write_text(rule)
        (root / "usr/bin/mail").write_text("#!/bin/sh\ncat >>/var/mails\n")
        (root / "usr/bin/mail").chmod(0o755)
        (root / FILE).write_text(TRACKED)
        (root / FILE).chmod(0o644)
        mails.touch()
        director.run("systemd-run", "sh", "-c", watcher)
        director.run("systemctl", "start", "lvskeeper")
        wait_until(lambda: "192.0.2.10/" in director.run("ip", "address").stdout, pause=0.3)

        def journal(*options):
            return director.run("journalctl", "-u", "lvskeeper", "-o", "cat", *options).stdout

        (root / "etc/failing").touch()
        about = "role=supervisor kind=unhealthy_master subject=web cost=outage"
        wait_until(lambda: f"problem_began {about}" in mails.read_text(), journal)
        assert f"problem_began {about}" in journal("-p", "err")
        (root / "etc/failing").unlink()
        wait_until(lambda: f"problem_ended {about}" in mails.read_text(), journal)
        (root / FILE).write_text(TRACKED.replace("interval 1", "interval often"))
        director.run("systemctl", "reload", "lvskeeper", check=False)
        wait_until(lambda: "kind=reload_failed" in mails.read_text(), journal)
        assert len(mails.read_text().splitlines()) == 3
        pid = director.run("systemctl", "show", "-P", "MainPID", "lvskeeper").stdout.strip()
        own = director.run("journalctl", "-o", "cat", f"_PID={pid}").stdout.splitlines()
        assert [line for line in own if not re.match(r"\w+ role=", line)] == []
