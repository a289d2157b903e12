"""The files of docs/guides/database.md with real Patroni and etcd, and Redis and Sentinel."""

import contextlib
import json
import re
import shutil
import signal
import time

import pytest
from support.manual import assert_as_shown
from support.paths import ROOT
from support.vrrp.database_site import GUIDE, database_site, guide_block
from support.vrrp.databases import Patroni, Redis, http_request, start_logged
from support.waiting import wait_until

from lvskeeper.observe.metrics.dashboards import RULES

PROGRAMS = ("patroni", "etcd", "redis-server", "prometheus")
pytestmark = [
    pytest.mark.root,
    pytest.mark.long,
    pytest.mark.skipif(
        not all(map(shutil.which, PROGRAMS)), reason=f"needs {PROGRAMS}: make ready-release"
    ),
]

WEB = "global_defs {\nweb_listen 0.0.0.0 9650\nweb_allow 192.0.2.100\n}\n"
ALERT_TIMEOUT = 120
both_databases = pytest.mark.parametrize("kind", [Patroni, Redis])


@contextlib.contextmanager
def started(kind, *, is_joined=False, in_instance="", more=""):
    """Yield the site, its primary and its replica. The VIP must never come to a replica."""
    text = guide_block(f"vrrp_check {kind.CHECK}").replace("interface", f"{in_instance}\ninterface")
    with database_site(kind) as site:
        site.start(text + more, is_joined=is_joined)
        yield site, *site.settled()
        assert all(arrival.is_primary for arrival in site.arrivals)


def visited(site):
    return [arrival.machine for arrival in site.arrivals]


def assert_clean(primary, replica):
    for machine, state in ((primary, "MASTER"), (replica, "REPLICA")):
        wanted = f": {state}; no problem"
        wait_until(lambda it=machine, wanted=wanted: wanted in it.head(), machine.head, pause=0.2)
        for words in (["status"], ["status", "--is-ready", "--limit", "50s"]):
            done = machine.command(*words)
            assert done.returncode == 0, done
        done = machine.command("doctor", "-f", str(machine.daemon.file), "-i", machine.name)
        report = done.stdout + done.stderr
        assert " 0 problems" in report, report
        assert set(re.findall(r"(?m)^(\w+) +(?:checks|daemon) ", report)) == {"ok"}, report


@both_databases
@pytest.mark.parametrize("is_joined", [False, True])
def test_the_vip_follows_a_switchover_and_all_views_are_clean(kind, is_joined):
    with started(kind, is_joined=is_joined) as (site, old, new):
        assert_clean(old, new)
        if kind is Patroni and not is_joined:
            assert_as_shown(GUIDE, new.command)
        old.database.switch_over()
        site.wait_for_vip(new)
        assert site.settled() == (new, old)
        assert_clean(new, old)
        assert visited(site) == [old, new]


def test_a_dead_patroni_is_a_problem_and_returns_as_a_replica():
    with started(Patroni, in_instance="@lb1 priority 150") as (site, old, new):
        old.database.crash()
        site.wait_for_vip()
        new.wait_for_problems("no_primary")
        site.wait_for_vip(new)
        old.wait_for_problems("instance_fault")
        assert "connection refused" in old.head()
        old.database.start()
        assert site.settled() == (new, old)
        assert_clean(new, old)
        assert visited(site) == [old, new]


def test_a_stopped_postgresql_under_a_living_patroni_is_a_problem():
    with started(Patroni) as (_, _, replica):
        (replica.database.folder / "data/postgresql.auto.conf").write_text("invalid")
        replica.database.signal_postgres(signal.SIGINT)
        replica.wait_for_problems("instance_fault")
        assert "check postgres: HTTP_GET 127.0.0.1:8008: status 503" in replica.head()


def test_a_redis_that_restarts_as_a_stale_master_draws_no_clients():
    with started(Redis, in_instance="@lb1 priority 150") as (site, old, new):
        old.database.crash()
        site.wait_for_vip(new)
        site.writer.wait_for_service()
        old.wait_for_problems("instance_fault")
        before, mark = set(site.writer.acknowledged), time.monotonic()
        old.database.start()
        old.daemon.wait_for("vrrp_primaries", since=mark, primaries=2)
        assert site.settled() == (new, old)
        assert visited(site) == [old, new]
        assert set(site.writer.acknowledged) - before <= new.database.stored()


@both_databases
def test_without_lvskeeper_on_the_primary_the_replica_leaves_the_vip_alone(kind):
    with started(kind) as (site, primary, replica):
        mark = time.monotonic()
        assert primary.daemon.stop() == 0
        replica.daemon.wait_for("vrrp_primaries", since=mark, primaries=0)
        replica.wait_for_problems("no_primary")
        assert not site.holders()
        primary.daemon.start()
        assert site.settled() == (primary, replica)
        replica.daemon.wait_for("vrrp_primaries", since=mark, primaries=1)
        assert visited(site) == [primary, primary]


def test_a_wrong_password_is_a_problem():
    with started(Redis) as (_, _, replica):
        replica.database.ask("CONFIG SET requirepass other")
        replica.wait_for_problems("instance_fault")
        assert "WRONGPASS" in replica.head()


@pytest.mark.parametrize("is_joined", [False, True])
def test_two_primaries_are_shown_and_logged(is_joined):
    with started(Redis, is_joined=is_joined) as (site, primary, replica):
        site.stop_promotions()
        replica.database.ask("REPLICAOF NO ONE")
        replica.daemon.wait_for("vrrp_primaries", primaries=2)
        replica.wait_for_problems("two_primaries")
        primary.wait_for_problems(*["two_primaries"] * is_joined)
        replica.database.ask(f"REPLICAOF {primary.database.address} 6379")
        assert_clean(primary, replica)
        assert visited(site) == [primary]


def start_prometheus(site):
    """Start it with lvskeeper's rules; return a function that returns the labels of a query."""
    targets = [f"{it.database.address}:9650" for it in site.machines]
    settings = {
        "global": {"scrape_interval": "2s", "evaluation_interval": "2s"},
        "rule_files": [str(ROOT / "packaging/monitoring" / RULES)],
        "scrape_configs": [{"job_name": "lvskeeper", "static_configs": [{"targets": targets}]}],
    }
    (file := site.folder / "prometheus.yml").write_text(json.dumps(settings))
    command = ["prometheus", f"--config.file={file}", f"--storage.tsdb.path={site.folder}/data"]
    start_logged(site.hosts["client"], command, site.folder / "prometheus.log")

    def query(text):
        status, body = http_request(site.hosts["client"], 9090, f"/api/v1/query?query={text}")
        return [it["metric"] for it in json.loads(body)["data"]["result"]] if status == 200 else []

    return query


@both_databases
def test_prometheus_is_quiet_until_there_is_no_primary(kind):
    with started(kind, is_joined=kind is Redis, more=WEB) as (site, primary, replica):
        assert_clean(primary, replica)
        query = start_prometheus(site)
        wait_until(lambda: len(query("sum_over_time(up[1m])>=10")) == 2, pause=1)
        assert len(query("lvskeeper_vrrp_replica==1")) == 1
        # It has pending alerts too, such as LvskeeperAllGone until the first scrape
        assert query("last_over_time(ALERTS[10s])") == []
        site.stop_promotions()
        primary.database.crash()

        def firing():
            return {it["alertname"] for it in query('ALERTS{alertstate="firing"}')}

        wanted = {"LvskeeperOutage", "LvskeeperNoMaster", "LvskeeperInstanceFault"}
        wait_until(lambda: wanted <= firing(), lambda: str(firing()), limit=ALERT_TIMEOUT, pause=1)
        faulty = query('ALERTS{alertname="LvskeeperInstanceFault"}')
        assert [it["instance"] for it in faulty] == [f"{primary.database.address}:9650"]
