"""The results of a rehearsal as text, as a Markdown table, and for programs."""

from collections.abc import Iterator
from math import inf
from typing import Final, NamedTuple, final

from msgspec.structs import replace

from lvskeeper.config.diagnostics.diagnostic import as_json, printable, render_text
from lvskeeper.core.vrrp.machine import effects as fx
from lvskeeper.core.vrrp.states import State
from lvskeeper.daemon.rehearsal.mistakes import names
from lvskeeper.daemon.rehearsal.play import Outcome
from lvskeeper.daemon.rehearsal.rehearsal import Finding, Rehearsal, listed
from lvskeeper.units import format_address, format_count
lazy from lvskeeper.daemon.rehearsal.layout import AddressSet

HARMLESS: Final = "any other single failure"


@final
class _Row(NamedTuple):
    failure: str
    holders: str
    outage: str
    after: str


def seconds(outage: float) -> str:
    """Return the length of an outage as text."""
    return "until repaired" if outage == inf else f"{outage:.1f} s"


def render_finding(finding: Finding) -> str:
    """Return a warning as ``check`` shows it, with what happens second by second."""
    lines = [render_text(replace(finding.diagnostic, hint=""))]
    lines += (printable(f"  {time:>8}  {text}") for time, text in _story(finding.outcome))
    return "\n".join([*lines, printable(f"  hint: {finding.diagnostic.hint}")])


def summary(rehearsal: Rehearsal) -> str:
    """Return the last line of the report."""
    back = f"service is back within {seconds(rehearsal.longest_outage)}"
    off = f", {rehearsal.switched_off} switched off" if rehearsal.switched_off else ""
    played = format_count(len(rehearsal.failures), "single failure")
    if rehearsal.findings or off:
        return f"{format_count(len(rehearsal.findings), 'warning')}{off} in {played}"
    if rehearsal.left_out:
        return f"incomplete: {played} simulated without the lines that are noted"
    if any(outcome.outage == inf and outcome.failure.single for outcome in rehearsal.outcomes):
        return f"ok: {played} simulated; except as noted, {back}"
    return f"ok: after each of {played}, {back}"


def table(rehearsal: Rehearsal) -> Iterator[str]:
    """Yield one table per normal state and address set; sets with equal results share a table."""
    rows: dict[tuple[AddressSet, str], list[_Row]] = {}
    for outcome in rehearsal.outcomes:
        after = names(outcome.after)
        if outcome.outage_after:
            after += f", {seconds(outcome.outage_after)} without service"
        outage = seconds(outcome.outage) if outcome.outage else "no"
        row = _Row(str(outcome.failure), names(outcome.holders), outage, after)
        if (
            outcome.before == outcome.holders == outcome.after
            and not outcome.outage + outcome.outage_after
        ):
            row = row._replace(failure=HARMLESS)
        rows.setdefault((outcome.addresses, names(outcome.before)), []).append(row)
    alike: dict[tuple[str, tuple[_Row, ...]], list[AddressSet]] = {}
    for (addresses, normal), found in rows.items():
        ordered = sorted(dict.fromkeys(found), key=lambda row: row.failure == HARMLESS)
        alike.setdefault((normal, tuple(ordered)), []).append(addresses)
    for (normal, same), sets in alike.items():
        yield f"{listed(sets)}, while on {normal}:\n"
        yield "| failure | then on | without service | after the repair |\n|---|---|---|---|"
        yield from (f"| {' | '.join(cell.replace('|', '/') for cell in row)} |" for row in same)
        yield ""


def document(rehearsal: Rehearsal) -> dict[str, object]:
    """Return all results for JSON; an outage that lasts until the repair is null."""
    return {
        "nodes": [node.name for node in rehearsal.nodes],
        "warnings": len(rehearsal.findings),
        "switched_off": rehearsal.switched_off,
        "longest_outage": _number(rehearsal.longest_outage),
        "notes": rehearsal.notes,
        "diagnostics": [
            as_json(finding.diagnostic)
            | {"story": [" ".join(row) for row in _story(finding.outcome)]}
            for finding in rehearsal.findings
        ],
        "outcomes": [
            {
                "failure": str(outcome.failure),
                "addresses": [format_address(address) for address in outcome.addresses.addresses],
                "instance": outcome.addresses.members[0].name,
                "before": [member.node.name for member in outcome.before],
                "during": [member.node.name for member in outcome.holders],
                "after": [member.node.name for member in outcome.after],
                "outage": _number(outcome.outage),
                "outage_after": _number(outcome.outage_after),
            }
            for outcome in rehearsal.outcomes
        ],
    }


def worse(old: Rehearsal, new: Rehearsal) -> Iterator[str]:
    """Yield the failures after which clients wait longer in *new*, and the new mistakes."""
    before, after = _outages(old), _outages(new)
    found: dict[tuple[str, str, str], list[str]] = {}
    for key, outage in after.items():
        if outage > (earlier := before.get(key, inf)):
            failure, address, _ = key
            found.setdefault((failure, seconds(outage), seconds(earlier)), []).append(address)
    for (failure, now, then), addresses in found.items():
        yield f"if {failure}, {listed(addresses)} has no service: {now} instead of {then}"
    known = {finding.diagnostic.message for finding in old.findings}
    yield from (
        str(finding.diagnostic)
        for finding in new.findings
        if finding.diagnostic.message not in known
    )


def _outages(rehearsal: Rehearsal) -> dict[tuple[str, str, bool], float]:
    """Return the longest outage of each address after each failure, from any normal state.

    Without ``primary_only``, a replica counts as serving. So the key says whether it is there.
    """
    found: dict[tuple[str, str, bool], float] = {}
    for outcome in rehearsal.outcomes:
        # A check that fails on all nodes stops the service in any case, so skip it.
        if outcome.failure.single:
            for address in outcome.addresses.addresses:
                key = str(outcome.failure), format_address(address), bool(outcome.primary)
                found[key] = max(found.get(key, 0.0), round(outcome.outage, 1))
    return found


def _number(outage: float) -> float | None:
    return None if outage == inf else round(outage, 3)


def _story(outcome: Outcome | None) -> Iterator[tuple[str, str]]:
    if outcome is None:
        return
    yield seconds(0), str(outcome.failure)
    for member, (at, what) in outcome.story:
        if isinstance(what, fx.PriorityChanged):
            yield seconds(at), f"{member.node} has priority {what.new.total} instead of {what.old}"
        elif isinstance(what, fx.StateChanged) and what.new is not State.INIT:
            yield seconds(at), f"{member.node} is {what.new.value}"
    if outcome.outage == inf:
        yield "then", "clients get no answer until the repair"
