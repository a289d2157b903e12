"""The page docs/reference/metrics.md."""

from lvskeeper.observe.metrics.catalogue import METRICS
from lvskeeper.observe.metrics.metric import Metric, Suite

_HEAD = """\
# Metrics

[lvskeeper's own](#lvskeepers-own) ·
[keepalived-exporter](#names-of-keepalived-exporter-nameskeepalived) ·
[node_exporter](#names-of-node_exporters-ipvs-collector-namesnode)

Prometheus scrapes these metrics at `/metrics` on the address of
[`web_listen`](../guides/prometheus.md). Names and labels are stable. The control
socket has them too:

    curl --unix-socket /run/lvskeeper/control.sock http://lvskeeper/metrics

`lvskeeper metrics` prints the metrics. `lvskeeper metrics --textfile FILE` writes them for the
`textfile` collector of node_exporter. To add the metric names of keepalived-exporter and
node_exporter, use `lvskeeper metrics --names keepalived,node`, or request
`/metrics?names=keepalived,node` (`params` in the Prometheus configuration).

Each scrape requests the current state from each role. If a role does not respond, its metrics are
absent and `lvskeeper_role_answers` is 0. An alert on a state therefore also needs an alert on this
metric. `packaging/monitoring` has alert rules and a dashboard for Grafana.

This page is generated from `lvskeeper/observe/metrics/`.
"""

_TITLES = {
    Suite.OWN: "## lvskeeper's own",
    Suite.KEEPALIVED: "## Names of keepalived-exporter (`names=keepalived`)",
    Suite.NODE: "## Names of node_exporter's ipvs collector (`names=node`)",
}


def render() -> str:
    """Return the page."""
    parts = [_HEAD]
    for suite, title in _TITLES.items():
        rows = [_row(metric) for metric in METRICS if metric.suite is suite]
        table = ["| metric | kind | labels | meaning |", "| --- | --- | --- | --- |", *rows]
        parts.append("\n".join([title, "", *table, ""]))
    return "\n".join(parts)


def _row(metric: Metric) -> str:
    labels = ", ".join(f"`{label}`" for label in metric.labels)
    return f"| `{metric.name}` | {metric.kind.value} | {labels} | {metric.help} |"
