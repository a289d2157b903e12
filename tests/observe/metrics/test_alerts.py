"""Alert rules in Prometheus itself, by its own test tool."""

import json
import re
import shutil
import subprocess
from pathlib import Path

import pytest
from support.observe import problem_cases as made
from support.observe.problem_cases import after, cases
from support.paths import ROOT

from lvskeeper.observe.metrics.alerts import ALERTS, Alert
from lvskeeper.observe.metrics.dashboards import RULES
from lvskeeper.observe.metrics.exposition import expose
from lvskeeper.observe.metrics.metric import Facts
from lvskeeper.observe.problem_kinds import Cost, ProblemKind

pytestmark = [
    pytest.mark.integration,
    pytest.mark.skipif(
        shutil.which("promtool") is None, reason="no promtool here: apt-get install prometheus"
    ),
]


def instance(
    job: str, director: str, name: str, *, master: bool, interface: str = "eth0"
) -> list[dict[str, str]]:
    """Return the series of VRRP instance *name*, which has the same VRID anywhere."""
    where = f'job="{job}", instance="{director}", vrrp_instance="{name}"'
    info = f'lvskeeper_vrrp_info{{{where}, interface="{interface}", vrid="51", family="{name}"}}'
    state = f'lvskeeper_vrrp_state{{{where}, state="MASTER"}}'
    return [{"series": info, "values": "1x10"}, {"series": state, "values": f"{master:d}x10"}]


def test_a_master_of_another_cluster_or_family_does_not_hide_that_there_is_none(
    tmp_path: Path,
) -> None:
    series = [
        *instance("berlin", "a", "ipv4", master=True),
        *instance("berlin", "b", "ipv4", master=False),
        *instance("berlin", "a", "ipv6", master=False),
        *instance("berlin", "b", "ipv6", master=False),
        *instance("paris", "c", "ipv4", master=False),
    ]
    expected = [
        {
            "exp_labels": {"severity": "critical", "job": job, "vrid": "51", "family": family},
            "exp_annotations": {
                "summary": f"No director is MASTER of VRID 51 ({family}).",
                "description": next(
                    alert.do for alert in ALERTS if alert.name == "LvskeeperNoMaster"
                ),
            },
        }
        for job, family in (("berlin", "ipv6"), ("paris", "ipv4"))
    ]  # fmt: skip
    checked = {"eval_time": "2m", "alertname": "LvskeeperNoMaster", "exp_alerts": expected}
    check_rules(tmp_path, series, checked)


def test_directors_may_name_their_interfaces_differently(tmp_path: Path) -> None:
    series = [
        *instance("lan", "a", "ipv4", master=True, interface="eth0"),
        *instance("lan", "b", "ipv4", master=False, interface="enp1s0"),
    ]
    checked = {"eval_time": "2m", "alertname": "LvskeeperNoMaster", "exp_alerts": []}
    check_rules(tmp_path, series, checked)


def test_each_network_with_the_same_vrid_needs_a_master(tmp_path: Path) -> None:
    series = []
    for director, inside in (("a", True), ("b", False)):
        for name, master in (("front", False), ("back", inside)):
            where = f'job="x", instance="{director}", vrrp_instance="{name}"'
            labels = f'{where}, interface="{name}", vrid="51", family="ipv4"'
            series += [
                {"series": f"lvskeeper_vrrp_info{{{labels}}}", "values": "1x10"},
                {"series": f'lvskeeper_vrrp_state{{{where}, state="MASTER"}}',
                 "values": f"{master:d}x10"},
            ]  # fmt: skip
    (alert,) = (one for one in ALERTS if one.name == "LvskeeperNoMaster")
    expected = {
        "exp_labels": {"severity": "critical", "job": "x", "vrid": "51", "family": "ipv4"},
        "exp_annotations": {
            "summary": "No director is MASTER of VRID 51 (ipv4).", "description": alert.do
        },
    }  # fmt: skip
    check_rules(
        tmp_path, series, {"eval_time": "2m", "alertname": alert.name, "exp_alerts": [expected]}
    )


def test_a_dead_director_is_found_whatever_its_job_is_called(tmp_path: Path) -> None:
    series = [
        {"series": 'lvskeeper_info{job="lb", instance="a"}', "values": "1x5 _x10"},
        {"series": 'lvskeeper_info{job="lb", instance="b"}', "values": "1x15"},
        {"series": 'up{job="lb", instance="a"}', "values": "1x5 0x10"},
        {"series": 'up{job="lb", instance="b"}', "values": "1x15"},
        {"series": 'up{job="web", instance="c"}', "values": "0x15"},
    ]
    (alert,) = (one for one in ALERTS if one.name == "LvskeeperGone")
    expected = {
        "exp_labels": {"severity": "warning", "job": "lb", "instance": "a"},
        "exp_annotations": {"summary": alert.summary, "description": alert.do},
    }
    checked = [
        {"eval_time": when, "alertname": alert.name, "exp_alerts": alerts}
        for when, alerts in (("1m", []), ("4m", [expected]))
    ]
    check_rules(tmp_path, series, *checked)


def firing(name: str, label: str, *values: str) -> dict:
    """Return the test that the alert *name* fires after three minutes for *values* of *label*."""
    return {
        "expr": f'count by ({label}) (ALERTS{{alertname="{name}", alertstate="firing"}})',
        "eval_time": "3m",
        "exp_samples": [{"labels": f'{{{label}="{value}"}}', "value": 1} for value in values],
    }


def test_a_dead_director_is_found_behind_the_textfile_collector(tmp_path: Path) -> None:
    series = [
        {"series": f'{name}{{job="node", instance="{host}"}}', "values": values}
        for name, host, values in (
            ("up", "a", "1x15"), ("lvskeeper_info", "a", "1x15"),
            ("up", "b", "1x15"), ("lvskeeper_info", "b", "1x4 stale"),
            ("up", "web", "1x15"),
        )
    ]  # fmt: skip
    check_rules(tmp_path, series, firing("LvskeeperGone", "instance", "b"), kind="promql_expr_test")


def test_two_masters_are_found_although_neither_knows_of_the_other(tmp_path: Path) -> None:
    series = []
    for job, second_is_master in (("split", True), ("healthy", False)):
        for director, master in (("a", True), ("b", second_is_master)):
            where = f'job="{job}", instance="{director}", vrrp_instance="ipv4"'
            address = f'lvskeeper_vrrp_address{{{where}, address="192.0.2.10", device="eth0"}}'
            series += instance(job, director, "ipv4", master=master)
            series.append({"series": address, "values": f"{master:d}x15"})
    checked = firing("LvskeeperSplitBrain", "job", "split")
    check_rules(tmp_path, series, checked, kind="promql_expr_test")


def test_silence_is_an_alert_if_it_lasts(tmp_path: Path) -> None:
    name = "tcp 198.51.100.1:80"
    labels = {"virtual_server": name}
    # A lasting silence, and that of a single scanner, which ends after 30 seconds.
    series = [
        {"series": f'lvskeeper_virtual_server_silent{{virtual_server="{one}"}}', "values": values}
        for one, values in ((name, "0 1x20"), ("udp 198.51.100.1:53", "0 1 1 0x20"))
    ]
    (alert,) = (one for one in ALERTS if one.name == "LvskeeperVirtualServerSilent")
    expected = {
        "exp_labels": {"severity": "warning", **labels},
        "exp_annotations": {
            "summary": f"No client of virtual server {name} gets a reply.",
            "description": alert.do,
        },
    }
    checked = [
        {"eval_time": when, "alertname": alert.name, "exp_alerts": alerts}
        for when, alerts in (("45s", []), ("2m", [expected]))
    ]
    check_rules(tmp_path, series, *checked)


INSTANCE = 'vrrp_instance="web"'
VIRTUAL = 'virtual_server="tcp 192.0.2.10:80"'
REAL = f'{VIRTUAL}, real_server="10.0.0.1:80"'
SESSION = 'session="gw", neighbour="192.0.2.1"'
OFF, ON, STILL, RISING = "0x80", "1x80", "7x80", "0+1x80"
CAUSES = {
    "Outage": ('subject="web"', {'problems{kind="firewall", cost="outage"': ("_x80", ON)}),
    "AllGone": ("", {"lvskeeper_info": (ON, "1x4"), "up": (ON, "1x4 0x76")}),
    "Problem": ("", {'problems{kind="notify_failed"': ("_x80", ON)}),
    "MonitoringFails": ("", {'problems{kind="snmp_fails"': ("_x80", ON)}),
    "Gone": ("", {"lvskeeper_info": (ON, "1x4"), "up": (ON, "1x4 0x76")}),
    "RoleSilent": ('role="router"', {"role_answers": (ON, OFF)}),
    "ReloadFailed": ('result="refused"', {"last_reload_successful": (ON, OFF)}),
    "NoMaster": (INSTANCE, {
        'vrrp_info{vrid="51", family="ipv4"': (ON, ON), 'vrrp_state{state="MASTER"': (ON, OFF),
    }),
    "TwoMasters": (INSTANCE, {"vrrp_contention_seconds": ("1x80", "0+15x80")}),
    "AdvertsMissing": (INSTANCE, {"vrrp_adverts_missing": (OFF, ON)}),
    "SilentLink": ('interface="eth0"', {"vrrp_link_silent": (OFF, ON)}),
    "InstanceFault": (INSTANCE, {'vrrp_state{state="FAULT"': (OFF, ON)}),
    "InstanceImpaired": (INSTANCE, {"vrrp_impairments": (OFF, ON)}),
    "ResourceFails": ('resource="cloud"', {"vrrp_resource_failures": (OFF, ON)}),
    "Flapping": (INSTANCE, {"vrrp_became_master_total": ("0x60 1x20", RISING)}),
    "Late": (INSTANCE, {"vrrp_late_total": ("0x60 1x20", RISING)}),
    "NoPeer": (INSTANCE, {
        'vrrp_peer_age_seconds{peer="192.0.2.2"': (ON, "0+15x80"),
        'vrrp_state{state="BACKUP"': (ON, ON),
    }),
    "AddressesRemoved": (INSTANCE, {"vrrp_holdings_lost_total": (STILL, RISING)}),
    "BfdDown": (SESSION, {"bfd_session_up": (ON, OFF)}),
    "BfdFlapping": (SESSION, {"bfd_flaps_total": (STILL, RISING)}),
    "VirtualServerDown": (VIRTUAL, {'virtual_server_state{state="down"': (OFF, ON)}),
    "VirtualServerSilent": (VIRTUAL, {"virtual_server_silent": (OFF, ON)}),
    "RealServerSilent": (REAL, {"real_server_silent": (OFF, ON)}),
    "RealServerSuspect": (REAL, {"real_server_suspect": (OFF, ON)}),
    "QuorumLost": (VIRTUAL, {"virtual_server_quorum": (ON, OFF)}),
    "RealServerDown": (REAL, {"real_server_up": ("1x77 0x3", OFF)}),
    "NoSpare": ('subject="web"', {'problems{kind="no_spare"': ("_x30 1x50", ON)}),
    "ProbesBroken": ('kind="TCP_CHECK"', {'probes_total{result="broken"': (STILL, RISING)}),
    "KernelRefuses": (VIRTUAL, {"virtual_server_refused": (OFF, ON)}),
    "SettingRefused": ("", {"kernel_refusals": (OFF, ON)}),
    "KernelMismatch": ("", {"kernel_mismatches": (OFF, ON)}),
    "TableContested": ("", {"repairs_total": ("0x60 1x20", RISING)}),
    "PortsRunOut": ('group="lips"', {"local_addresses_used_ratio": ("0.7x80", "0.9x80")}),
    "ConntrackFull": ("", {
        "conntrack_entries": (STILL, "9x80"), "conntrack_limit": ("10x80", "10x80"),
    }),
    "NodesDiffer": ('kind="servers"', {"cluster_differences": (OFF, ON)}),
    "StateNotCarried": ("", {"state_sync_keeps": (ON, OFF)}),
}  # fmt: skip
"""For each alert: labels, and the values of its series on a healthy and on a sick director."""


ON_ONE_DIRECTOR = [alert for alert in ALERTS if alert.name != "LvskeeperSplitBrain"]


@pytest.mark.parametrize("alert", ON_ONE_DIRECTOR, ids=lambda alert: alert.name)
def test_each_alert_fires_for_the_sick_director_only(alert: Alert, tmp_path: Path) -> None:
    labels, causes = CAUSES[alert.name.removeprefix("Lvskeeper")]
    series = []
    for start, values in causes.items():
        name, _, own = start.partition("{")
        name = name if name in {"up", "lvskeeper_info"} else f"lvskeeper_{name}"
        for cluster, course in zip(("healthy", "sick"), values, strict=True):
            where = f'job="lb", cluster="{cluster}", instance="{cluster}:9650"'
            selector = ", ".join(filter(None, (where, labels, own)))
            series.append({"series": f"{name}{{{selector}}}", "values": course})
    # The labels that its text names must be there.
    named = "".join(f', {one}!=""' for one in re.findall(r"\$labels\.(\w+)", alert.summary))
    firing = f'ALERTS{{alertname="{alert.name}", alertstate="firing"{named}}}'
    query = {
        "expr": f"count by (cluster) ({firing})",
        "eval_time": "20m",
        "exp_samples": [{"labels": '{cluster="sick"}', "value": 1}],
    }
    check_rules(tmp_path, series, query, kind="promql_expr_test")


def scraped(**directors) -> list[dict[str, str]]:
    """Return the series of the *directors* of a pair, each of which keeps its snapshot."""
    series = []
    for name, snapshot in directors.items():
        text = expose(Facts(snapshot, snapshot.daemon.taken, {})).decode()
        for line in ("up 1", *text.splitlines()):
            if found := re.fullmatch(r"(\w+)(?:\{(.*)\})? (\S+)", line):
                labels = ", ".join(filter(None, (f'job="lb", instance="{name}"', found[2])))
                series.append({"series": f"{found[1]}{{{labels}}}", "values": f"{found[3]}x64"})
    return series


def is_firing(selector: str, *, expected: bool = True) -> dict:
    return {
        "expr": f'group(ALERTS{{alertstate="firing", {selector}}})',
        "eval_time": "4m",
        "exp_samples": [{"labels": "{}", "value": 1}] * expected,
    }


@pytest.mark.parametrize("kind", ProblemKind, ids=lambda kind: kind.value)
def test_a_problem_is_critical_only_if_clients_are_not_served(kind, tmp_path):
    snapshot = cases()[kind]
    peer = after(made.follows) if snapshot.router.instances[0].held else after()
    general = "MonitoringFails" if kind.cost is Cost.NONE else "Problem"
    severity = "info" if kind.cost is Cost.NONE else "warning"
    when = {"eval_time": "16m"} if kind is ProblemKind.NO_SPARE else {}  # after a deployment's time
    check_rules(
        tmp_path,
        scraped(sick=snapshot, peer=peer),
        is_firing(f'alertname="Lvskeeper{kind.alert or general}", severity="{severity}"') | when,
        is_firing('severity="critical"', expected=kind.cost is Cost.OUTAGE),
        is_firing('instance="peer"', expected=False),
        kind="promql_expr_test",
    )


def test_what_the_peer_covers_is_no_outage_until_it_fails_there_too(tmp_path):
    backup = after(made.all_servers_fail, made.follows)
    for master, is_outage in ((after(), False), (after(made.all_servers_fail), True)):
        critical = is_firing('severity="critical"', expected=is_outage)
        check_rules(tmp_path, scraped(a=master, b=backup), critical, kind="promql_expr_test")


def test_a_healthy_replica_raises_no_alert(tmp_path):
    primary, replica = after(text=made.ROLE), after(made.is_demoted, made.follows, text=made.ROLE)
    quiet = is_firing('alertname!=""', expected=False)
    check_rules(tmp_path, scraped(a=primary, b=replica), quiet, kind="promql_expr_test")


def test_a_replica_whose_database_is_dead_raises_only_a_warning(tmp_path):
    primary, dead = after(text=made.ROLE), after(made.script_fails, made.follows, text=made.ROLE)
    check_rules(
        tmp_path,
        scraped(a=primary, b=dead),
        is_firing('alertname="LvskeeperInstanceFault", instance="b"'),
        is_firing('severity="critical"', expected=False),
        kind="promql_expr_test",
    )


def test_a_server_that_an_order_has_taken_out_raises_no_alert(tmp_path):
    names = [f'lvskeeper_real_server_up{{real_server="{name}"}}' for name in "abc"]
    names += (
        f'lvskeeper_real_server_order_age_seconds{{real_server="{name}", weight="{weight}"}}'
        for name, weight in (("a", 0), ("b", 5))
    )
    series = [{"series": name, "values": "0x15"} for name in names]
    down = firing("LvskeeperRealServerDown", "real_server", "b", "c")
    check_rules(tmp_path, series, down, kind="promql_expr_test")


@pytest.mark.parametrize(("gone", "early"), [("a", ()), ("b", ("lb",))])
def test_only_the_reboot_of_a_handed_over_director_is_excused_for_a_while(tmp_path, gone, early):
    other, ends = "ab".replace(gone, ""), "1x1 stale"
    series = [
        {"series": f'{name}{{job="lb", instance="{host}"{labels}}}', "values": values}
        for name, host, labels, values in (
            ("lvskeeper_vrrp_handover_age_seconds", "a", "", ends if gone == "a" else "1x60"),
            ("lvskeeper_info", gone, "", ends),
            ("up", gone, "", "1x1 0x60"),
            ("lvskeeper_info", other, "", "1x60"),
            ("lvskeeper_state_sync_keeps", other, "", "1x1 0x60"),
            ("lvskeeper_problems", other, ', kind="peer_silent"', "_ _ 1x60"),
        )
    ]
    for name in ("LvskeeperGone", "LvskeeperProblem", "LvskeeperStateNotCarried"):
        late = firing(name, "job", "lb") | {"eval_time": "13m"}
        check_rules(tmp_path, series, firing(name, "job", *early), late, kind="promql_expr_test")


def check_rules(
    folder: Path, series: list[dict[str, str]], *checked: dict, kind: str = "alert_rule_test"
) -> None:
    """Let promtool compare the alerts that *series* cause with those in *checked*."""
    file = folder / "test.yml"
    file.write_text(
        json.dumps({
            "rule_files": [str(ROOT / "packaging/monitoring" / RULES)],
            "evaluation_interval": "15s",
            "tests": [{"interval": "15s", "input_series": series, kind: checked}],
        })
    )  # fmt: skip
    done = subprocess.run(
        ["promtool", "test", "rules", file], check=False, capture_output=True, text=True
    )
    assert done.returncode == 0, done.stdout + done.stderr
