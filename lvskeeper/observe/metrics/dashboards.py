"""Generate the alert rules and the dashboard in packaging/monitoring.

``python -m lvskeeper.observe.metrics.dashboards DIRECTORY`` writes both as JSON. Prometheus expects
YAML, and every JSON file is valid YAML.
"""

import json
import sys
from pathlib import Path
from typing import Final

from lvskeeper.observe.metrics.alerts import ALERTS

RULES: Final = "lvskeeper.rules.yml"
DASHBOARD: Final = "lvskeeper-dashboard.json"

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
