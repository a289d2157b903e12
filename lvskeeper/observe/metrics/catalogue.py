"""The catalogue of all metrics: the source of ``/metrics``, the docs, alerts and dashboard."""

from collections.abc import Iterable
from typing import Final

from lvskeeper.observe.metrics.access import ACCESS_METRICS
from lvskeeper.observe.metrics.bfd import BFD_METRICS
from lvskeeper.observe.metrics.cluster import CLUSTER_METRICS
from lvskeeper.observe.metrics.compat import COMPAT_METRICS
from lvskeeper.observe.metrics.metric import Facts, Kind, Metric, Sample, single
from lvskeeper.observe.metrics.problems import PROBLEM_METRICS
from lvskeeper.observe.metrics.services import SERVICE_METRICS
from lvskeeper.observe.metrics.vrrp import VRRP_METRICS
from lvskeeper.observe.problem_kinds import ProblemKind
from lvskeeper.observe.views.snapshot import RoleView

ROLES: Final = ("director", "router", "bfd")


def _info(facts: Facts) -> Iterable[Sample]:
    daemon = facts.snapshot.daemon
    yield (daemon.version, daemon.file), 1.0


def _last_reload(facts: Facts) -> Iterable[Sample]:
    if result := facts.snapshot.daemon.reload_result:
        yield (result,), float(result == "applied")


def _answers(facts: Facts) -> Iterable[Sample]:
    """Yield 1 for each required role that responded, 0 for each that did not."""
    snapshot = facts.snapshot
    for name, view in zip(ROLES, (snapshot.director, snapshot.router, snapshot.bfd), strict=True):
        if view is not None or snapshot.problem_of(name) is not None:
            yield (name,), float(view is not None)


def _view_ages(facts: Facts) -> Iterable[Sample]:
    snapshot = facts.snapshot
    for name, view in zip(ROLES, (snapshot.director, snapshot.router, snapshot.bfd), strict=True):
        if view is not None:
            yield (name,), max(0.0, facts.now - view.taken)


def _role_ages(facts: Facts) -> Iterable[Sample]:
    return ((labels, age) for labels, role in _roles(facts) if (age := role.age) is not None)


def _beat_ages(facts: Facts) -> Iterable[Sample]:
    return ((labels, age) for labels, role in _roles(facts) if (age := role.beat_age) is not None)


def _roles(facts: Facts) -> Iterable[tuple[tuple[str, ...], RoleView]]:
    return (((role.name,), role) for role in facts.snapshot.daemon.roles)


DAEMON_METRICS: Final = (
    Metric(
        "lvskeeper_info",
        "1, with the version of the daemon and its configuration file.",
        ("version", "file"),
        _info,
    ),
    Metric(
        "lvskeeper_host_info",
        "1, with the name of the machine.",
        ("host",),
        lambda facts: [((facts.snapshot.daemon.host,), 1.0)],
    ),
    Metric(
        "lvskeeper_kernel_mismatches",
        "Contradictions between the kernel and the state that the roles report, for example a "
        "missing virtual address. `lvskeeper status` lists them.",
        (),
        lambda facts: single(len(facts.snapshot.mismatches)),
    ),
    Metric(
        "lvskeeper_kernel_refusals",
        "Addresses, rules, sysctls and other settings that the kernel refuses, besides changes of "
        "the IPVS table. `lvskeeper status` lists them.",
        (),
        lambda facts: single(
            sum(found.kind is ProblemKind.KERNEL_REFUSES for found in facts.snapshot.problems)
        ),
    ),
    Metric(
        "lvskeeper_web_refused_total",
        "Connections that `web_listen` has refused: from outside `web_allow`, or above the limit "
        "of a client.",
        (),
        lambda facts: single(facts.snapshot.web_refused),
        Kind.COUNTER,
    ),
    Metric(
        "lvskeeper_uptime_seconds",
        "Seconds since the daemon started.",
        (),
        lambda facts: single(facts.snapshot.daemon.age),
    ),
    Metric(
        "lvskeeper_configuration_generation",
        "Number of the active configuration; it increases whenever one is applied to a role.",
        (),
        lambda facts: single(facts.snapshot.daemon.generation),
    ),
    Metric(
        "lvskeeper_configuration_age_seconds",
        "Seconds since a configuration was last applied.",
        (),
        lambda facts: single(facts.snapshot.daemon.applied_age),
    ),
    Metric(
        "lvskeeper_last_reload_successful",
        "1 if the last reload was applied and nothing that was served before is missing, "
        "otherwise 0; absent before the first reload. `result` is applied, partial (the kernel "
        "refused a part), lost (something is no longer served), refused (the file has errors) or "
        "failed.",
        ("result",),
        _last_reload,
    ),
    Metric(
        "lvskeeper_last_reload_age_seconds",
        "Seconds since the last reload ended.",
        (),
        lambda facts: single(facts.snapshot.daemon.reload_age),
    ),
    Metric(
        "lvskeeper_role_answers",
        "1 if a role responded to this scrape, 0 if it did not. In that case, all metrics that "
        "come from this role are absent.",
        ("role",),
        _answers,
    ),
    Metric(
        "lvskeeper_role_uptime_seconds", "Seconds since the role started.", ("role",), _role_ages
    ),
    Metric(
        "lvskeeper_role_beat_age_seconds",
        "Seconds since the last heartbeat of the role; it sends one per second.",
        ("role",),
        _beat_ages,
    ),
    Metric(
        "lvskeeper_view_age_seconds",
        "Age in seconds of the data that the role sent for this scrape.",
        ("role",),
        _view_ages,
    ),
)

METRICS: Final = (
    *DAEMON_METRICS,
    *PROBLEM_METRICS,
    *VRRP_METRICS,
    *ACCESS_METRICS,
    *BFD_METRICS,
    *CLUSTER_METRICS,
    *SERVICE_METRICS,
    *COMPAT_METRICS,
)
