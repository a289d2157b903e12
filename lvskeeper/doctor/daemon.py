"""What the running daemon lacks, and whether the service or one of its processes keeps dying."""

from collections.abc import Iterator
from typing import Final

from lvskeeper.daemon.compile.service import Service
from lvskeeper.doctor.findings import Finding, carried, problem, warning
from lvskeeper.doctor.weights import weights
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problem_kinds import TO_DOCTOR, Cost, ProblemKind
from lvskeeper.observe.problems.daemon import OFTEN
from lvskeeper.observe.status.problem_text import headline
from lvskeeper.observe.views.snapshot import DEATH_TIMEOUT, Snapshot
from lvskeeper.units import format_count

_TOPICS: Final = {
    ProblemKind.SNMP_FAILS: "SNMP",
    ProblemKind.ADDRESS_MISSING: "VIPs",
    ProblemKind.ADDRESS_ON_BACKUP: "VIPs",
    ProblemKind.FIREWALL: "firewall",
    ProblemKind.PEER_FIREWALL: "firewall",
    ProblemKind.FILE_MISTAKE: "files",
    ProblemKind.SYNC_CUTS: "fail-over",
}
_BETWEEN: Final = frozenset({"activating", "deactivating"})
"""The unit is ``deactivating`` while ``ExecStopPost`` runs after a failure."""


def running(snapshot: Snapshot) -> Iterator[Finding]:
    """Yield what a running daemon reports about itself."""
    yield from map(finding_of, snapshot.problems)
    if snapshot.router is not None:
        yield from weights(snapshot.router.instances)
    sync = snapshot.director.state_sync if snapshot.director else None
    if sync is not None and sync.keeps is not False:
        yield carried(sync)


def finding_of(found: Problem) -> Finding:
    """Return a problem of the daemon with the remedy of ``status``."""
    is_outage = found.cost is Cost.OUTAGE and not found.is_ordered
    report = problem if found.kind.is_defect or is_outage else warning
    step = found.command or f"({found.remedy.removesuffix(TO_DOCTOR)})"
    finding = report(_TOPICS.get(found.kind, "daemon"), headline(found), step)
    return finding.about(found.kind, found.subject).verbatim()


def restarts(service: Service, age: float | None) -> Iterator[Finding]:
    """Yield whether systemd cannot keep the service up; *age* is the daemon's uptime, if known."""
    state, unit, log = service.state, service.unit, _log_of(service.unit)
    if state.active == "failed":
        text = f"{unit} has failed with status {state.status}, and systemd does not start it again"
        yield problem("service", text, log)
    elif state.sub == "auto-restart" or (state.active in _BETWEEN and state.restarts):
        text = f"{unit} is not up after {format_count(state.restarts, 'restart')} by systemd"
        yield problem("service", text, log)
    elif state.active == "active" and state.restarts >= OFTEN and (age or 0.0) < DEATH_TIMEOUT:
        text = f"systemd has restarted {unit} {state.restarts} times, last a moment ago"
        yield problem("service", text, log)


def _log_of(unit: str) -> str:
    return f"journalctl -u {unit} -n 50"
