"""Generate the alert rules and the dashboard in packaging/monitoring.

``python -m lvskeeper.observe.metrics.dashboards DIRECTORY`` writes both as JSON. Prometheus expects
YAML, and every JSON file is valid YAML.
"""

import json
import sys
from pathlib import Path
from typing import Final, final

from msgspec import Struct

RULES: Final = "lvskeeper.rules.yml"
DASHBOARD: Final = "lvskeeper-dashboard.json"


@final
class Alert(Struct, frozen=True):
    """An alert rule, with its message and what to do."""

    name: str
    expr: str
    lasts: str
    severity: str
    summary: str
    do: str


ALERTS: Final = (
    Alert(
        "LvskeeperGone",
        # Any target that exported lvskeeper_info in the last day counts, whatever its job's name.
        'absent(lvskeeper_info) or up{job=~".*lvskeeper.*"} == 0 or '
        "(up == 0 and on (job, instance) max_over_time(lvskeeper_info[1d])) or "
        # With the textfile collector, the target stays up.
        "(up and on (job, instance) max_over_time(lvskeeper_info[1d]) "
        "unless on (job, instance) lvskeeper_info)", "1m",
        "critical", "lvskeeper does not respond to Prometheus.",
        "Check `systemctl status lvskeeper` and `journalctl -u lvskeeper`.",
    ),
    Alert(
        "LvskeeperRoleSilent", "lvskeeper_role_answers == 0", "30s", "critical",
        "The {{ $labels.role }} process does not respond, so the state of its services is unknown.",
        "Read `journalctl -u lvskeeper`; the supervisor restarts a process that is stuck.",
    ),
    Alert(
        "LvskeeperReloadFailed", "lvskeeper_last_reload_successful == 0", "1m", "warning",
        "The last reload was not fully applied (result: {{ $labels.result }}).",
        "Run `lvskeeper status` to see why, correct the configuration file and reload.",
    ),
    Alert(
        "LvskeeperNoMaster",
        # The interfaces and instances of two directors may have different names. If a director has
        # the same VRID in two networks, each needs a master.
        "sum by (job, cluster, vrid, family) "
        '(lvskeeper_vrrp_state{state="MASTER"} * on (instance, job, vrrp_instance) '
        "group_left (vrid, family) lvskeeper_vrrp_info) < max by (job, cluster, vrid, family) "
        "(count by (instance, job, cluster, vrid, family) (lvskeeper_vrrp_info))", "15s",
        "critical", "No director is MASTER of VRID {{ $labels.vrid }} ({{ $labels.family }}).",
        "Run `lvskeeper explain instance NAME` on each director to see why it is not MASTER.",
    ),
    Alert(
        "LvskeeperTwoMasters", "lvskeeper_vrrp_contention_seconds > 5", "0s", "critical",
        "VRRP instance {{ $labels.vrrp_instance }} has two masters: both have its addresses.",
        "Find both with `lvskeeper explain instance NAME`; adverts are lost in one direction, or "
        "in both.",
    ),
    Alert(
        "LvskeeperSplitBrain",
        # The directors need not know of each other. Link-local addresses repeat in other VRIDs.
        "count by (job, cluster, vrid, address) (max by (job, cluster, vrid, address, instance) "
        "(lvskeeper_vrrp_address * on (instance, job, vrrp_instance) group_left (vrid) "
        "lvskeeper_vrrp_info == 1 and on (instance, job, vrrp_instance) "
        'lvskeeper_vrrp_state{state="MASTER"} == 1)) > 1', "1m", "critical",
        "Several directors are MASTER of {{ $labels.address }}.",
        "Look for a silent link, or a firewall that drops IP protocol 112; `watch_links` helps.",
    ),
    Alert(
        "LvskeeperAdvertsMissing", "lvskeeper_vrrp_adverts_missing == 1", "30s", "warning",
        "VRRP instance {{ $labels.vrrp_instance }} does not receive the adverts of its master.",
        "Look for a silent link, or a firewall that drops IP protocol 112.",
    ),
    Alert(
        "LvskeeperSilentLink", "lvskeeper_vrrp_link_silent == 1", "30s", "warning",
        "No heartbeats pass between the directors on {{ $labels.interface }}.",
        "Run `lvskeeper status` to see which director gets no answer, and check its switch port.",
    ),
    Alert(
        "LvskeeperInstanceFault", 'lvskeeper_vrrp_state{state="FAULT"} == 1', "30s", "warning",
        "VRRP instance {{ $labels.vrrp_instance }} is in FAULT and cannot take over.",
        "Run `lvskeeper explain instance NAME` to see each fault and how to correct it.",
    ),
    Alert(
        "LvskeeperInstanceImpaired", "lvskeeper_vrrp_impairments > 0", "30s", "warning",
        "VRRP instance {{ $labels.vrrp_instance }} is impaired: it serves only while no healthy "
        "director does.",
        "Run `lvskeeper explain instance NAME` to see each impairment and how to correct it.",
    ),
    Alert(
        "LvskeeperFlapping", "increase(lvskeeper_vrrp_became_master_total[15m]) > 3", "0s",
        "warning",
        "VRRP instance {{ $labels.vrrp_instance }} became MASTER more than 3 times in 15 minutes.",
        "Run `lvskeeper events -e vrrp_state_changed` to see the cause of each transition.",
    ),
    Alert(
        "LvskeeperLate", "increase(lvskeeper_vrrp_late_total[10m]) > 2", "0s", "warning",
        "Timers of VRRP instance {{ $labels.vrrp_instance }} fired late.",
        "Check for overload, swapping and snapshots of the VM; `vrrp_rt_priority` helps.",
    ),
    Alert(
        "LvskeeperNoPeer",
        "lvskeeper_vrrp_peer_age_seconds > 60 and on (instance, job, vrrp_instance) "
        'lvskeeper_vrrp_state{state="BACKUP"} == 1', "1m", "warning",
        "VRRP instance {{ $labels.vrrp_instance }} received no advert from {{ $labels.peer }} for "
        "a minute.",
        "Check that the peer runs and that its adverts arrive.",
    ),
    Alert(
        "LvskeeperAddressesRemoved", "increase(lvskeeper_vrrp_holdings_lost_total[10m]) > 0", "0s",
        "warning",
        "Another program removed addresses of {{ $labels.vrrp_instance }}; lvskeeper restored "
        "them.",
        "Run `lvskeeper doctor`: it finds settings of networkd and NetworkManager that do this.",
    ),
    Alert(
        "LvskeeperBfdDown", "lvskeeper_bfd_session_up == 0", "2m", "warning",
        "BFD session {{ $labels.session }} to {{ $labels.neighbour }} is down.",
        "Run `lvskeeper explain bfd NAME` to see why.",
    ),
    Alert(
        "LvskeeperBfdFlapping", "increase(lvskeeper_bfd_flaps_total[15m]) > 3", "0s", "warning",
        "BFD session {{ $labels.session }} went down more than 3 times in 15 minutes.",
        "Run `lvskeeper events -e bfd_session_down` to see the reasons. On a busy machine "
        "`bfd_rt_priority` or longer intervals help.",
    ),
    Alert(
        "LvskeeperVirtualServerDown", 'lvskeeper_virtual_server_state{state="down"} == 1', "15s",
        "critical", "Virtual server {{ $labels.virtual_server }} is down.",
        "Run `lvskeeper explain vs NAME` to see why each real server is out of service.",
    ),
    Alert(
        "LvskeeperVirtualServerSilent", "lvskeeper_virtual_server_silent == 1", "1m", "critical",
        "No client of virtual server {{ $labels.virtual_server }} gets a reply.",
        "Run `lvskeeper doctor`: often a firewall on the director drops the replies.",
    ),
    Alert(
        "LvskeeperRealServerSilent", "lvskeeper_real_server_silent == 1", "2m", "warning",
        "Clients of real server {{ $labels.real_server }} of {{ $labels.virtual_server }} get no "
        "reply.",
        "Run `lvskeeper explain rs NAME`, and look at the firewall and the routes of the server.",
    ),
    Alert(
        "LvskeeperRealServerSuspect", "lvskeeper_real_server_suspect == 1", "2m", "warning",
        "Real server {{ $labels.real_server }} of {{ $labels.virtual_server }} accepts no "
        "connections, although its checks pass.",
        "Run `lvskeeper explain rs NAME`, and add a check of the port that clients use.",
    ),
    Alert(
        "LvskeeperQuorumLost", "lvskeeper_virtual_server_quorum == 0", "30s", "critical",
        "Virtual server {{ $labels.virtual_server }} has lost its quorum.",
        "Run `lvskeeper explain vs NAME` to see which real servers are down.",
    ),
    Alert(
        "LvskeeperRealServerDown", "lvskeeper_real_server_up == 0", "2m", "warning",
        "Real server {{ $labels.real_server }} of {{ $labels.virtual_server }} is down.",
        "Run `lvskeeper explain rs NAME` to see which check fails, and why.",
    ),
    Alert(
        "LvskeeperProbesBroken", 'increase(lvskeeper_probes_total{result="broken"}[5m]) > 0',
        "0s", "warning",
        "{{ $labels.kind }} probes fail because of a problem on the director itself.",
        "Run `lvskeeper events -e probe_broken` to see the reason.",
    ),
    Alert(
        "LvskeeperKernelRefuses", "lvskeeper_virtual_server_refused > 0", "1m", "warning",
        "The kernel refuses a part of virtual server {{ $labels.virtual_server }}.",
        "Run `lvskeeper explain vs NAME` to see which part, and why.",
    ),
    Alert(
        "LvskeeperSettingRefused", "lvskeeper_kernel_refusals > 0", "1m", "warning",
        "The kernel refuses an address, a rule, a sysctl or another setting.",
        "Run `lvskeeper status` to see what is missing, and why.",
    ),
    Alert(
        "LvskeeperKernelMismatch", "lvskeeper_kernel_mismatches > 0", "10s", "critical",
        "A virtual address is missing in the kernel, or is on a backup.",
        "Run `lvskeeper status` to see which address.",
    ),
    Alert(
        "LvskeeperTableContested", "increase(lvskeeper_repairs_total[10m]) > 5", "0s", "warning",
        "Another program changes lvskeeper's services in the kernel's IPVS table.",
        "Run `lvskeeper events -e drift_repaired` to see what it changed.",
    ),
    Alert(
        "LvskeeperPortsRunOut", "lvskeeper_local_addresses_used_ratio > 0.8", "1m", "warning",
        "The local addresses of group {{ $labels.group }} are running out of ports.",
        "Add local addresses to the group; `lvskeeper status lips` shows the affected real server.",
    ),
    Alert(
        "LvskeeperConntrackFull", "lvskeeper_conntrack_entries / lvskeeper_conntrack_limit > 0.8",
        "1m", "warning", "The connection-tracking table is more than 80 % full.",
        "Raise net.netfilter.nf_conntrack_max.",
    ),
    Alert(
        "LvskeeperNodesDiffer", "lvskeeper_cluster_differences > 0", "0s", "warning",
        "The nodes of the cluster differ in their {{ $labels.kind }}.",
        "Run `lvskeeper status --cluster` to see which nodes differ, and in what.",
    ),
    Alert(
        "LvskeeperStateNotCarried", "lvskeeper_state_sync_keeps == 0", "2m", "warning",
        "A fail-over now would cut connections.", "Run `lvskeeper status sync` to see why.",
    ),
)  # fmt: skip

PANELS: Final = (
    ("VRRP: who is MASTER", 'lvskeeper_vrrp_state{state="MASTER"}', "{{vrrp_instance}}"),
    ("VRRP: effective priority", "lvskeeper_vrrp_priority", "{{vrrp_instance}}"),
    (
        "VRRP: seconds since the last advert of each peer",
        "lvskeeper_vrrp_peer_age_seconds",
        "{{vrrp_instance}} {{peer}}",
    ),
    ("VRRP: transitions", "increase(lvskeeper_vrrp_became_master_total[5m])", "{{vrrp_instance}}"),
    (
        "VRRP: rejected adverts per second",
        "rate(lvskeeper_vrrp_adverts_rejected_total[5m])",
        "{{vrrp_instance}} {{reason}}",
    ),
    (
        "Virtual servers: not up",
        'lvskeeper_virtual_server_state{state!="up"} == 1',
        "{{virtual_server}} {{state}}",
    ),
    (
        "Virtual servers: weight left until the quorum is lost",
        "lvskeeper_virtual_server_live_weight - lvskeeper_virtual_server_quorum_lost_below",
        "{{virtual_server}}",
    ),
    (
        "Real servers that are down",
        "lvskeeper_virtual_server_real_servers - lvskeeper_virtual_server_real_servers_up",
        "{{virtual_server}}",
    ),
    (
        "Connections",
        'sum by (virtual_server) (lvskeeper_real_server_connections{state="active"})',
        "{{virtual_server}}",
    ),
    (
        "New connections per second",
        "sum by (virtual_server) (rate(lvskeeper_real_server_new_connections_total[1m]))",
        "{{virtual_server}}",
    ),
    (
        "Traffic (bytes per second)",
        "sum by (virtual_server, direction) (rate(lvskeeper_real_server_bytes_total[1m]))",
        "{{virtual_server}} {{direction}}",
    ),
    (
        "Probes: 99th percentile (s)",
        "histogram_quantile(0.99, rate(lvskeeper_probe_duration_seconds_bucket[5m]))",
        "{{kind}}",
    ),
    ("Probes per second", "rate(lvskeeper_probes_total[5m])", "{{kind}} {{result}}"),
    ("Local addresses: share of used ports", "lvskeeper_local_addresses_used_ratio", "{{group}}"),
    ("Repairs of the IPVS table", "increase(lvskeeper_repairs_total[5m])", "repairs"),
    ("Roles: seconds since the last heartbeat", "lvskeeper_role_beat_age_seconds", "{{role}}"),
    ("BFD sessions that are up", "lvskeeper_bfd_session_up", "{{session}}"),
)


def rules() -> str:
    """Return the alert rules for Prometheus."""
    group = {
        "name": "lvskeeper",
        "rules": [
            {
                "alert": alert.name,
                "expr": alert.expr,
                "for": alert.lasts,
                "labels": {"severity": alert.severity},
                "annotations": {"summary": alert.summary, "description": alert.do},
            }
            for alert in ALERTS
        ],
    }
    return json.dumps({"groups": [group]}, indent=2) + "\n"


def dashboard() -> str:
    """Return the dashboard for Grafana."""
    source = {"type": "prometheus", "uid": "${datasource}"}
    panels = [
        {
            "id": number,
            "type": "timeseries",
            "title": title,
            "datasource": source,
            "gridPos": {"x": number % 2 * 12, "y": number // 2 * 8, "w": 12, "h": 8},
            "targets": [{"refId": "A", "datasource": source, "expr": expr, "legendFormat": legend}],
        }
        for number, (title, expr, legend) in enumerate(PANELS)
    ]
    variable = {"name": "datasource", "type": "datasource", "query": "prometheus"}
    return (
        json.dumps(
            {
                "title": "lvskeeper",
                "uid": "lvskeeper",
                "schemaVersion": 39,
                "refresh": "30s",
                "time": {"from": "now-6h", "to": "now"},
                "templating": {"list": [variable]},
                "panels": panels,
            },
            indent=2,
        )
        + "\n"
    )


if __name__ == "__main__":
    folder = Path(sys.argv[1])
    (folder / RULES).write_text(rules(), encoding="utf-8")
    (folder / DASHBOARD).write_text(dashboard(), encoding="utf-8")
