"""`vrrp_resource` with real daemons, a cloud, and a client of its floating address."""

import contextlib
import os
import signal
import time

import pytest
from support.harness.stories import side_by_side
from support.pair.cloud import API, FLOATING, cloud_of
from support.pair.two_networks import FRONT, Shape, two_networks
from support.vrrp.lan import HAS_KEEPALIVED
from support.waiting import LIMIT, wait_until

from lvskeeper.core.resources.spec import LONGEST_PAUSE
from lvskeeper.errors import ExitStatus

pytestmark = [pytest.mark.integration, pytest.mark.root]

RESOURCE = f"""vrrp_resource address {{
start_command "{API}/claim"
check_command "{API}/owner"
interval 1
timeout 4
}}
"""


@contextlib.contextmanager
def pair_in_a_cloud(folder, block=RESOURCE, lines="nopreempt\nresources {\naddress\n}"):
    shape = Shape(joined=False, unicast=True, interval=0.5, lines=lines)
    with two_networks(folder, shape, interval=1) as (site, *both), cloud_of(site) as cloud:
        for director in both:
            file = director.daemon.file
            excluded = "virtual_ipaddress_excluded {\n"
            text = file.read_text().replace(excluded, f"{excluded}{FLOATING}/32 dev {FRONT}\n")
            file.write_text(block + text)
        yield site, cloud, *both


def start(site, cloud):
    """Start the directors in turn, so that the first is master."""
    first, second = site.directors
    first.daemon.start()
    wait_until(cloud.serves, pause=0.1)
    second.daemon.start()
    second.wait_for("vrrp_master_learned")


def serves_from(site, cloud, director):
    wait_until(lambda: site.holders() == [cloud.owner] == [director] and cloud.serves(), pause=0.1)


def three_calls_fail(folder):
    with pair_in_a_cloud(folder) as (site, cloud, first, second):
        cloud.fails = lambda _: len(cloud.calls) <= 3
        start(site, cloud)
        assert cloud.calls == [first] * 4
        assert first.command("handover").returncode == 0
        assert cloud.owner is second
        assert "address   front     started" in second.command("status", "resources").stdout
        assert 'resource_started{resource="address"' in second.command("metrics").stdout


def a_call_hangs(folder):
    with pair_in_a_cloud(folder) as (site, cloud, first, second):
        start(site, cloud)
        cloud.hangs = lambda _: cloud.calls.count(second) == 1
        first.daemon.stop()
        serves_from(site, cloud, second)
        assert "killed after" in second.wait_for("resource_failed").fields["reason"]


def one_director_is_refused(folder):
    with pair_in_a_cloud(folder) as (site, cloud, first, second):
        start(site, cloud)
        cloud.fails = lambda caller: caller is second
        done = first.command("handover")
        assert done.returncode == ExitStatus.REFUSED, done.stdout
        assert "the peer has not started the resources of front" in done.stderr
        serves_from(site, cloud, first)
        assert "'address' of instance front has failed to start" in second.command("status").stdout


def a_start_without_effect_is_no_successful_handover(folder):
    with pair_in_a_cloud(folder) as (site, cloud, first, second):
        file = second.daemon.file
        file.write_text(file.read_text().replace(f"{API}/claim", "/bin/true"))
        start(site, cloud)
        assert first.command("handover").returncode == ExitStatus.REFUSED
        serves_from(site, cloud, first)
        assert first.daemon.stop() == 0
        wait_until(lambda: "has passed no check" in second.command("status").stdout, pause=0.5)


def the_cloud_is_down(folder):
    with pair_in_a_cloud(folder) as (site, cloud, first, second):
        start(site, cloud)
        since, cloud.fails = time.monotonic(), lambda _: True
        second.wait_for("vrrp_impaired", impairments="resource does not start (address)")
        serves_from(site, cloud, first)
        first.daemon.wait_for("resource_failed", failures=4, since=since, timeout=LIMIT)
        assert "start_command: exit status 22" in first.command("explain", "front").stdout
        cloud.fails = lambda _: False
        wait_until(lambda: "no problem" in first.command("status").stdout, pause=1)
        assert len(second.daemon.events("vrrp_state_changed", new="MASTER")) == 1


def the_loser_of_two_masters_calls_last(folder):
    without_check = f'vrrp_resource address {{\nstart_command "{API}/claim"\n}}\n'
    with pair_in_a_cloud(folder, without_check) as (site, cloud, first, second):
        start(site, cloud)
        site.lose("meta l4proto 112")
        wait_until(lambda: cloud.owner is second)
        site.repair()
        serves_from(site, cloud, first)


def a_reload_and_a_crash_restart_nothing(folder):
    block = RESOURCE.replace("interval", 'stop_command "/bin/true"\ninterval')
    with pair_in_a_cloud(folder, block) as (_, cloud, first, _):
        first.daemon.start()
        first.wait_for("resource_started", by="start")
        assert first.command("reload").returncode == 0
        (router,) = (role.pid for role in first.snapshot().daemon.roles if role.name == "router")
        os.kill(router, signal.SIGKILL)
        first.wait_for("resource_started", by="check")
        assert (cloud.calls, first.daemon.events("resource_stopped")) == ([first], [])
        assert first.daemon.stop() == 0
        first.wait_for("resource_stopped")


def a_stop_that_fails_is_no_successful_handover(folder):
    block = RESOURCE.replace("interval", 'stop_command "/bin/false"\ninterval')
    with pair_in_a_cloud(folder, block) as (site, cloud, first, second):
        start(site, cloud)
        done = first.command("handover")
        assert (done.returncode, cloud.owner) == (ExitStatus.TIMED_OUT, second)
        assert "a resource of front has not stopped here" in done.stderr


def a_program_that_keeps_crashing_is_a_problem(folder):
    runs = folder / "runs"
    block = f"""vrrp_resource address {{
start_command "/usr/bin/touch {runs}"
check_command "/usr/bin/test -e {runs}"
stop_command "/bin/true"
interval 1
attempts 5
}}
"""
    with pair_in_a_cloud(folder, block) as (_, _, first, _):
        first.daemon.start()
        for starts in (1, 2, 3):
            wait_until(lambda n=starts: len(first.daemon.events("resource_started")) == n)
            runs.unlink()
        assert first.wait_for("resource_keeps_crashing").fields["crashes"] == 3
        assert "instance front keeps crashing, 3 times" in first.command("status").stdout
        assert 'kind="resource_crashes"' in first.command("metrics").stdout


ends, test_story = side_by_side([
    three_calls_fail, a_call_hangs, one_director_is_refused, the_cloud_is_down,
    the_loser_of_two_masters_calls_last, a_reload_and_a_crash_restart_nothing,
    a_stop_that_fails_is_no_successful_handover, a_start_without_effect_is_no_successful_handover,
    a_program_that_keeps_crashing_is_a_problem,
])  # fmt: skip


@pytest.mark.long
@pytest.mark.skipif(not HAS_KEEPALIVED, reason="keepalived is not installed")
@pytest.mark.parametrize("fault", ["fails", "hangs", "is called last by the loser"])
def test_keepalived_with_notify_master_serves_no_client_afterwards(fault, tmp_path):
    with pair_in_a_cloud(tmp_path, "", f'notify_master "{API}/claim"') as (site, cloud, *both):
        if hasattr(cloud, fault):
            setattr(cloud, fault, lambda _: len(cloud.calls) == 1)
        for director in both:
            pids = (f"--{name}={tmp_path}/{director.name}{name}" for name in ("pid", "vrrp_pid"))
            director.host.popen(["keepalived", "-nPf", str(director.daemon.file), *pids])
            wait_until(lambda: cloud.calls)
        if not hasattr(cloud, fault):
            site.lose("meta l4proto 112")
            wait_until(lambda: cloud.owner is both[1])
            site.repair()
        wait_until(lambda: site.holders() == both[:1])
        rounds = len(site.traffic.sent) + LONGEST_PAUSE
        wait_until(lambda: cloud.serves() or len(site.traffic.sent) > rounds, pause=1)
        assert not cloud.serves()
