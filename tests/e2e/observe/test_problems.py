"""Problems as real daemons find them, and the alerts of a real Prometheus."""

import json
import re
import shutil
import subprocess

import pytest
from support.harness.stories import side_by_side
from support.pair.two_networks import BACK, CLIENT, FRONT, VIRTUAL, Shape, address, two_networks
from support.paths import ROOT
from support.waiting import wait_until

from lvskeeper.errors import ExitStatus
from lvskeeper.observe.metrics.dashboards import RULES
from lvskeeper.observe.problem_kinds import ProblemKind

pytestmark = [pytest.mark.integration, pytest.mark.root]

VIP, PROMETHEUS = address(FRONT, VIRTUAL), address(FRONT, CLIENT)
ALERT_TIMEOUT = 240
"""Seconds; the slowest alert here waits for two minutes."""


def kinds(director):
    return {problem.kind for problem in director.snapshot().problems}


def add(director, text):
    director.daemon.file.write_text(text + director.daemon.file.read_text())


def script(command, weight):
    return f'vrrp_script chk {{\nscript "{command}"\ninterval 1\nweight {weight}\n}}\n'


def a_failed_notify_script(folder):
    shape = Shape(interval=0.2, joined=False, lines='notify_master "/bin/false"')
    with two_networks(folder, shape, interval=1) as (site, first, second):
        site.start()
        wait_until(lambda: kinds(first) == {ProblemKind.NOTIFY_FAILED})
        for words in (("status",), ("explain", "front")):
            assert "notify_master of instance front has failed" in first.command(*words).stdout
        assert not kinds(second)
        assert first.command("handover").returncode == 0
        wait_until(lambda: not kinds(first))


def a_script_that_must_not_succeed(folder):
    shape = Shape(interval=0.2, joined=False, lines="track_script {\nchk\n}")
    with two_networks(folder, shape, interval=1) as (_, first, _):
        add(first, script("/bin/true", "0 reverse"))
        first.daemon.start()
        first.wait_for("vrrp_faults_changed")
        explained = first.command("explain", "instance", "front").stdout
        assert "success counts as a failure" in explained
        assert "script failed" not in explained
        assert "ends when the script succeeds" not in explained


def a_master_whose_adverts_a_firewall_drops(folder):
    with two_networks(folder, Shape(interval=0.2, joined=False), interval=1) as (site, *both):
        first, second = both
        site.lose("meta l4proto 112")
        first.daemon.start()
        site.traffic.wait_for(first)
        doctor = second.command("doctor", "-f", str(second.daemon.file), "--listen", "1")
        assert doctor.returncode == ExitStatus.UNSUPPORTED, doctor.stdout
        assert f"answers for {VIP}, but no adverts of front arrive" in doctor.stdout

        second.daemon.start()
        split = {ProblemKind.ADDRESS_CLAIMED, ProblemKind.TWO_MASTERS}
        wait_until(lambda: all(kinds(director) & split for director in both), pause=0.5)
        site.repair()
        wait_until(lambda: not (kinds(first) or kinds(second)), pause=0.5)


def scripts_that_complain_and_end_with_0(folder):
    lines = 'notify_master "/bin/echo no settings"\ntrack_script {\nchk\n}'
    shape = Shape(interval=0.2, joined=False, lines=lines)
    with two_networks(folder, shape, interval=1) as (_, first, _):
        add(first, script("/bin/echo no answer", "0"))
        first.daemon.start()
        wait_until(lambda: "no settings" in first.command("explain", "front").stdout, pause=0.5)
        explained = first.command("explain", "front").stdout
        assert re.search(r"script chk: exit status 0\n.*no answer", explained)
        assert re.search(r"notify_master, .* ago: exit status 0\n.*no settings", explained)
        assert "output" not in first.wait_for("script_done").fields
        assert not kinds(first)


def joined_directors_that_are_all_in_fault(folder):
    shape = Shape(interval=0.2, lines="track_script {\nchk\n}")
    with two_networks(folder, shape, interval=1) as (_, *both):
        for director in both:
            add(director, script(f"/bin/test -e {folder}/well", "0"))
            director.daemon.start()
        wait_until(lambda: all(ProblemKind.NO_MASTER in kinds(one) for one in both), pause=0.5)
        assert "Not all clients are served" in both[0].command("status").stdout
        (folder / "well").touch()
        wait_until(lambda: not any(ProblemKind.NO_MASTER in kinds(one) for one in both), pause=0.5)


ends, test_story = side_by_side([
    scripts_that_complain_and_end_with_0, joined_directors_that_are_all_in_fault,
    a_failed_notify_script, a_script_that_must_not_succeed, a_master_whose_adverts_a_firewall_drops,
])  # fmt: skip


def start_with_prometheus(site, folder):
    """Start all; return a function that returns the severity of each firing alert."""
    for director in site.directors:
        add(director, f"global_defs {{\nweb_listen 0.0.0.0:9650\nweb_allow {PROMETHEUS}\n}}\n")
        director.daemon.start()
    wait_until(lambda: site.holders() == site.directors[:1])
    # Prometheus has links of its own, which never fail.
    for director in site.directors:
        near, far = f"10.9.{director.number}.1", f"10.9.{director.number}.2"
        link = f"watch{director.number}"
        site.client.ip(
            f"link add {link} up type veth peer name watch netns {director.host.name}",
            f"address add {near}/24 dev {link}",
            f"route add {far} dev {link} src {PROMETHEUS}",
        )
        director.host.ip(
            "link set watch up", f"address add {far}/24 dev watch",
            f"rule add from {far} table 9", f"route add default via {near} table 9",
        )  # fmt: skip
    targets = [f"10.9.{director.number}.2:9650" for director in site.directors]
    settings = {
        "global": {"scrape_interval": "5s", "evaluation_interval": "5s"},
        "rule_files": [str(ROOT / "packaging/monitoring" / RULES)],
        "scrape_configs": [{"job_name": "lvskeeper", "static_configs": [{"targets": targets}]}],
    }
    (file := folder / "prometheus.yml").write_text(json.dumps(settings))
    options = f"--config.file={file}", f"--storage.tsdb.path={folder / 'data'}"
    site.client.popen(["prometheus", *options], stderr=subprocess.DEVNULL)

    def alerts():
        words = ["curl", "-s", "--noproxy", "*", "http://127.0.0.1:9090/api/v1/alerts"]
        answer = site.client.run(words, check=False).stdout
        found = json.loads(answer)["data"]["alerts"] if answer.startswith("{") else ()
        labels = (alert["labels"] for alert in found if alert["state"] == "firing")
        return {label["alertname"].removeprefix("Lvskeeper"): label["severity"] for label in labels}

    return alerts


def wait_for_alert(alerts, name):
    wait_until(lambda: name in alerts(), lambda: str(alerts()), limit=ALERT_TIMEOUT, pause=2)
    return alerts()


@pytest.mark.long
@pytest.mark.timeout(4 * ALERT_TIMEOUT)
@pytest.mark.skipif(shutil.which("prometheus") is None, reason="apt-get install prometheus")
class TestPrometheus:
    def test_a_dead_program_is_critical_when_it_is_dead_on_both(self, tmp_path):
        shape = Shape(joined=False, lines="track_script {\nchk\n}")
        with two_networks(tmp_path, shape, interval=1) as (site, first, second):
            for director in site.directors:
                add(director, script("/usr/bin/test ! -e /sys/class/net/dead", "impaired"))
            alerts = start_with_prometheus(site, tmp_path)
            first.host.ip("link add dead type bridge")
            assert wait_for_alert(alerts, "InstanceImpaired") == {"InstanceImpaired": "warning"}
            second.host.ip("link add dead type bridge")
            assert wait_for_alert(alerts, "Outage")["Outage"] == "critical"

    def test_a_silent_link_that_the_peer_covers_is_a_warning(self, tmp_path):
        with two_networks(tmp_path, Shape(group=True), interval=1) as (site, first, second):
            alerts = start_with_prometheus(site, tmp_path)
            site.silence(first, FRONT)
            site.traffic.wait_for(second)
            wait_for_alert(alerts, "SilentLink")
            found = wait_for_alert(alerts, "InstanceImpaired")
            assert set(found.values()) == {"warning"}
            assert "SettingRefused" not in found

    def test_a_dead_link_between_the_directors_is_a_warning(self, tmp_path):
        with two_networks(tmp_path, Shape(), interval=1) as (site, first, _):
            for director in site.directors:
                file = director.daemon.file
                file.write_text(file.read_text().replace(f"dev {BACK}", f"dev {FRONT}"))
            alerts = start_with_prometheus(site, tmp_path)
            site.silence(first, BACK)
            assert set(wait_for_alert(alerts, "Problem").values()) == {"warning"}
            assert site.holders() == [first]
