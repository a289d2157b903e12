"""The VIP follows a `vrrp_check`: the manual's files with HAProxy, Unbound and nginx."""

import contextlib
import re
import resource
import time

import pytest
from support.networks.forwarding_net import forwarding_network
from support.traffic.http_servers import certificates
from support.vrrp.vip_recipes import RECIPES, Program, manual_file, start_upstream
from support.vrrp.vip_site import Director, move_the_vip, settled, takeovers
from support.waiting import wait_until

pytestmark = [pytest.mark.integration, pytest.mark.root]

BOUNDS = {"haproxy": 7.61, "dns": 9.61, "api": 7.61}
"""`fall` times (`interval` plus `timeout`), plus the master-down time."""
HAPROXY = manual_file("haproxy")
LOSE_ONE = """table ip loss { set lost { type inet_service; flags dynamic; size 1; }
    chain in { type filter hook input priority 0;
        iif lo ct state new th dport %d update @lost { th sport } counter drop; }; }"""
"""Drops all packets of the next probe."""


@pytest.fixture
def site(tmp_path):
    """Return a function that starts the directors of a recipe, or one director with a text."""
    certificates(tmp_path)
    with forwarding_network() as hosts, contextlib.ExitStack() as stack:

        def start(name="haproxy", text=None):
            (tmp_path / "file.conf").write_text(text or manual_file(name))
            names = ("one", "two", "near1")[: 1 if text else RECIPES[name].directors]
            directors = [Director(RECIPES[name], hosts, host, tmp_path) for host in names]
            if name == "dns":
                start_upstream(hosts, tmp_path)
            for director in directors:
                director.program.start()
                stack.enter_context(director.daemon).start()
            return settled(directors)

        yield start


@pytest.mark.parametrize("name", RECIPES)
def test_a_stop_a_hang_and_a_wrong_answer_move_the_vip(site, name):
    directors = site(name)
    for fault, reason in (
        (Program.stop, "connection refused"),
        (Program.hang, "timed out"),
        (Program.answer_wrongly, RECIPES[name].wrong_answer),
    ):
        master, seconds = move_the_vip(directors, lambda it, fault=fault: fault(it.program))
        assert seconds < BOUNDS[name], fault
        master.says(reason)
        master.program.start()


@pytest.mark.parametrize("name", RECIPES)
def test_one_lost_probe_moves_nothing(site, name):
    master, *others = site(name)
    mark = time.monotonic()
    master.host.run(["nft", LOSE_ONE % RECIPES[name].port])

    def details():
        return " ".join(str(it.fields) for it in master.daemon.events(since=mark))

    wait_until(lambda: details().count("timed out") >= 2, details)  # it has failed, then passed
    master.wait_for_adverts(2)
    assert not master.daemon.events("vrrp_impaired", "vrrp_state_changed", since=mark)
    assert not takeovers(others, mark)
    assert master.serves()


def test_each_view_has_the_reason_and_a_reload_keeps_the_state(site):
    (one,) = site(text=HAPROXY.replace("rise 2", "rise 1000"))
    file = one.daemon.file
    one.program.answer_wrongly()
    one.says("master although it is impaired")
    for words in ("status", "explain instance web", "events", f"doctor --listen 0 -f {file}"):
        assert "HTTP_GET 127.0.0.1:80: status 503" in one.command(*words.split()), words
    assert "check haproxy" in one.command("metrics")
    assert re.search("vrrp_check haproxy .* DOWN .* status 503", one.command("status", "checks"))
    one.program.start()
    file.write_text(file.read_text().replace("interval 1", "interval 0.5"))
    one.daemon.wait_for("reload_applied", since=one.daemon.reload())
    one.wait_for_adverts(2)
    assert one.instance().impairments, "a new check would pass with its first success"


def test_a_check_that_cannot_run_is_no_failure(site):
    (one,) = site(text=HAPROXY.replace("fall 2", "fall 1"))
    mark, pid = time.monotonic(), one.daemon.role("checks")
    one.daemon.freeze(pid)
    one.says("haproxy cannot run")
    one.daemon.wait_for("reload_applied", since=one.daemon.reload())
    assert "haproxy cannot run" in one.head()
    one.daemon.thaw([pid])
    one.says("no problem")
    resource.prlimit(pid, resource.RLIMIT_NOFILE, (3, 3))
    one.says("too many open files")
    one.daemon.end(pid)
    one.says("no problem")
    assert not one.daemon.events("vrrp_impaired", "vrrp_state_changed", since=mark)
    one.program.stop()
    one.says("connection refused")


@pytest.mark.parametrize("line", ["weight impaired\ninit_fail", ""])
def test_a_check_that_has_never_run_does_not_pass_and_leaves_a_master(site, line):
    (one,) = site(text=HAPROXY)
    assert one.daemon.stop() == 0
    text = HAPROXY.replace("HTTP_GET {", "SSL_GET {\ncertificate /nonexistent")
    one.daemon.file.write_text(text.replace("weight impaired", line))
    one.daemon.start()
    one.says("so instance web is impaired")
    one.says(": MASTER;")
    assert [track.impairs for track in one.instance().tracks] == [True]


def test_a_reload_reads_the_authority_again(site, tmp_path):
    authority, other = tmp_path / "trusted.pem", tmp_path / "other"
    other.mkdir()
    certificates(other)
    authority.write_text((tmp_path / "ca.pem").read_text())
    verified = f"SSL_GET {{\nverify\nca {authority}"
    (one,) = site("api", manual_file("api").replace("SSL_GET {", verified))
    authority.write_text((other / "ca.pem").read_text())
    one.daemon.reload()
    one.says("the certificate is not accepted")


def test_a_reload_with_an_emptied_certificate_impairs_until_that_is_repaired(site, tmp_path):
    file, text = tmp_path / "own.pem", (tmp_path / "client.pem").read_text()
    file.write_text(text)
    with_files = f"SSL_GET {{\ncertificate {file}\nkey {tmp_path}/client.key"
    (one,) = site("api", manual_file("api").replace("SSL_GET {", with_files))
    file.write_text("")
    one.daemon.reload()
    one.says("so instance api is impaired")
    assert f"certificate {file}: " in one.head()
    file.write_text(text)
    one.says("no problem")


def test_a_reload_starts_and_ends_the_process_and_moves_nothing(site):
    plain = (
        "vrrp_instance" + HAPROXY.partition("vrrp_instance")[2].partition("track_check")[0] + "}\n"
    )
    (one,) = site(text=plain)
    mark, before = time.monotonic(), one.daemon.pids
    one.daemon.file.write_text(HAPROXY.replace("weight impaired", ""))
    one.daemon.reload()
    wait_until(lambda: [it.well for it in one.instance().tracks] == [True], one.head, pause=0.2)
    pid = one.daemon.role("checks")
    assert pid not in before
    one.daemon.file.write_text(plain)
    one.daemon.reload()
    wait_until(lambda: pid not in one.daemon.pids)
    assert not one.daemon.events("vrrp_state_changed", since=mark)


def test_a_failed_check_starts_its_resource_again(site, tmp_path):
    started = tmp_path / "started"
    (one,) = site(
        text=HAPROXY.replace("track_check", "resources")
        + f'vrrp_resource haproxy {{\nstart_command "/usr/bin/touch {started}"\n'
        "user root\ninterval 1\ncheck haproxy\n}\n"
    )
    wait_until(lambda: one.instance().resources[0].state == "started", one.head, pause=0.2)
    started.unlink(missing_ok=True)
    one.program.hang()
    assert "timed out" in str(one.daemon.wait_for("resource_failed").fields)
    wait_until(started.exists)
