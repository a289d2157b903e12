"""What the running daemon lacks, and whether the service or one of its processes keeps dying."""

from collections.abc import Iterator
from typing import Final

from lvskeeper.daemon.compile.service import UNIT, Service
from lvskeeper.doctor.findings import Finding, carried, problem
from lvskeeper.doctor.weights import weights
from lvskeeper.observe.status.kernel_state import misplaced_vips
from lvskeeper.observe.views.role_title import role_title
from lvskeeper.observe.views.snapshot import DEATH_TIMEOUT, Snapshot
from lvskeeper.units import format_count, format_duration

OFTEN: Final = 3
"""This many restarts indicate a persistent problem."""
_BETWEEN: Final = frozenset({"activating", "deactivating"})
"""The unit is ``deactivating`` while ``ExecStopPost`` runs after a failure."""


def running(snapshot: Snapshot, unit: str = UNIT) -> Iterator[Finding]:
    """Yield what a running daemon reports about itself."""
    daemon, log = snapshot.daemon, _log_of(unit)
    for role in daemon.roles:
        if role.deaths >= OFTEN:
            text = f"the {role_title(role.name)} has died {role.deaths} times in the last"
            yield problem("daemon", f"{text} {format_duration(DEATH_TIMEOUT)}", log)
    yield from (problem("daemon", reported.message, log) for reported in snapshot.problems)
    for refusal in snapshot.refusals:
        yield problem(
            "daemon", f"it runs, but {refusal.text}", f"({refusal.hint})" if refusal.hint else ""
        )
    if daemon.snmp_problem:
        yield problem("SNMP", f"the daemon reports: {daemon.snmp_problem}", log)
    for text in misplaced_vips(snapshot):
        yield problem("VIPs", text, "(lvskeeper explain instance NAME)")
    if snapshot.router is not None:
        yield from weights(snapshot.router.instances)
    if snapshot.director is not None and snapshot.director.state_sync is not None:
        yield carried(snapshot.director.state_sync)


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
