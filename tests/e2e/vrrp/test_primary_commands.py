"""`handover`, `doctor`, `reload` and the playbooks on a pair with `primary_only`."""

import contextlib
import json
import shutil
import sys
import time

import pytest
from support.config.primary_files import check, instance
from support.pair.two_networks import Shape, two_networks
from support.paths import ROOT
from support.waiting import LIMIT, wait_until

from lvskeeper.errors import ExitStatus

pytestmark = [pytest.mark.integration, pytest.mark.root]

PATRONI = """
import http.server, pathlib, sys
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(int(pathlib.Path(sys.argv[1]).read_text() or 503))
        self.send_header("Content-Length", "0")
        self.end_headers()
    def log_message(self, *_):
        pass
http.server.ThreadingHTTPServer(("", 8008), Handler).serve_forever()
"""
"""Gives any status at any time, which a real database does not."""
PRIMARY, REPLICA = 200, 503
SHAPE = Shape(interval=0.2, joined=False, lines="track_check {\nleader\n}")


def answer(director, status):
    director.daemon.file.with_suffix(".status").write_text(str(status))


def view(director):
    return director.snapshot().router.instances[0]


def wait_for_adverts(director):
    """Wait for several master-down times of a director that is not master."""
    goal = view(director).counters.received + 12
    wait_until(lambda: view(director).counters.received >= goal, pause=0.1)


@pytest.fixture
def pair(tmp_path):
    """Yield the site, the primary and the replica."""
    with two_networks(tmp_path, SHAPE) as (site, *both), contextlib.ExitStack() as stack:
        for director, status in zip(both, (PRIMARY, REPLICA), strict=True):
            file = director.daemon.file
            file.write_text(check("primary_only\ninterval 0.2\ntimeout 5") + file.read_text())
            answer(director, status)
            server = director.host.popen(
                [sys.executable, "-c", PATRONI, str(file.with_suffix(".status"))]
            )
            stack.callback(server.kill)
            director.daemon.start()
        site.traffic.wait_for(both[0])
        wait_until(lambda: view(both[1]).is_replica and view(both[1]).advertising)
        yield site, *both


def test_handover_refuses_on_the_primary_and_never_moves_the_vip(pair):
    site, first, second = pair
    file = first.daemon.file
    file.write_text(file.read_text() + instance(tracked="", name="web"))
    assert first.command("reload").returncode == 0
    for words in ((), ("--force",)):
        done = first.command("handover", *words)
        assert done.returncode == ExitStatus.REFUSED
        assert "the database must move first" in done.stderr
        assert "only web" in done.stderr
    assert not any(it.handover for it in first.snapshot().router.instances)

    done = second.command("handover", "--reason", "kernel")
    assert (done.returncode, done.stderr) == (0, "")
    assert "192.0.2.1 is master of front" in done.stdout
    assert "the machine can be rebooted" in done.stdout

    answer(first, REPLICA)
    answer(second, PRIMARY)
    site.traffic.wait_for(second)
    assert "master whenever it is the primary" in second.command("status").stdout
    since = time.monotonic()
    answer(first, PRIMARY)
    first.wait_for("vrrp_state_changed", since=since, new="BACKUP")
    wait_for_adverts(first)
    assert not second.daemon.events("vrrp_state_changed", "vrrp_impaired", since=since)
    assert site.holders() == [second]
    assert first.command("handover", "front").returncode == ExitStatus.REFUSED
    assert "the database decides" in second.command("handover", "--cancel").stdout


def test_a_replica_without_a_master_needs_force(pair):
    site, first, second = pair
    assert first.daemon.stop() == 0
    assert not site.holders()
    done = second.command("handover")
    assert done.returncode == ExitStatus.REFUSED
    assert "no master advertises front" in done.stderr
    assert second.command("handover", "--force").returncode == 0


def test_doctor_and_reload_accept_a_replica(pair):
    _, _, replica = pair
    file = replica.daemon.file

    def doctor():
        done = replica.command("doctor", "--listen", "1", "-f", str(file), "-o", "json")
        return {(it["topic"], it["verdict"]) for it in json.loads(done.stdout)}

    def faults():
        return {topic for topic, verdict in doctor() if verdict in {"warning", "problem"}}

    assert {("checks", "ok"), ("as client", "ok")} <= doctor()
    assert faults().isdisjoint({"checks", "daemon", "as client", "programs", "fail-over"})
    for old, new in (("", ""), ("timeout 5", "timeout 4"), ("priority 120", "priority 160")):
        file.write_text(file.read_text().replace(old, new))
        done = replica.command("reload")
        assert (done.returncode, done.stderr, len(done.stdout.splitlines())) == (0, "", 2), (
            done.stdout
        )
    text = file.read_text()
    for line, change in (
        ("weight impaired", "REPLICA -> BACKUP"),
        ("primary_only", "BACKUP -> REPLICA"),
    ):
        file.write_text(text.replace("primary_only", line))
        done = replica.command("reload")
        assert (done.returncode, done.stderr) == (0, "")
        assert change in done.stdout
    file.write_text(file.read_text().replace("instance front", "instance db"))
    done = replica.command("reload")
    assert (done.returncode, done.stderr) == (0, "")
    assert "db: added, REPLICA" in done.stdout

    assert replica.daemon.stop() == 0
    assert faults().isdisjoint({"checks", "as client", "programs"})
    answer(replica, 401)
    assert "checks" in faults()


@pytest.mark.long  # only `make release` installs Ansible
def test_the_upgrade_playbook_refuses_before_it_changes_anything(pair, tmp_path):
    site, *both = pair
    folder = tmp_path / "ansible"
    shutil.copytree(ROOT / "conf/ansible", folder)
    (folder / "host_vars").mkdir()
    for director in both:
        program = tmp_path / f"{director.name}-bin/lvskeeper"
        program.parent.mkdir()
        line = f'{sys.executable} -m lvskeeper "$@" --run-dir {director.daemon.run_dir}'
        program.write_text(f"#!/bin/sh\nexec {line}\n")
        program.chmod(0o755)
        python = program.with_name("python")
        python.write_text(f'#!/bin/sh\nPATH={program.parent}:$PATH exec /usr/bin/python3 "$@"\n')
        python.chmod(0o755)
        (folder / f"host_vars/{director.name}.yml").write_text(
            f"ansible_python_interpreter: {python}"
        )
    roles = folder / "tasks/roles.yml"
    roles.write_text(roles.read_text().replace("--is-master web", "--is-master front"))
    variables = "LC_ALL=C.UTF-8", f"ANSIBLE_HOME={folder}", f"HOME={folder}"
    line = "ansible-playbook -c local -e ansible_become=false upgrade.yml </dev/null 2>&1"
    done = site.client.run(
        ["env", "-C", str(folder), *variables, "sh", "-c", line], check=False, timeout=LIMIT
    )
    assert done.returncode == 2, done.stdout
    assert done.stdout.count("the database must move first") == done.stdout.count("changed=0") == 2
