"""A pytest plugin that prints the outcome of each test at once, and the reader of that output.

The summary may come half an hour later, or never. The output is also all that leaves a VM.
"""

import json
import re
from enum import StrEnum
from typing import NamedTuple

import pytest

PREFIX = "outcome of a test: "
MAX_REASON = 200


class State(StrEnum):
    PASSED = "passed"
    SKIPPED = "skipped"
    FAILED = "failed"


class Outcome(NamedTuple):
    state: State
    reason: str = ""


_unfinished: dict[str, Outcome] = {}


@pytest.hookimpl(trylast=True)
def pytest_runtest_logreport(report):
    if report.failed:
        print(f"\n{report.longreprtext}", flush=True)
        _unfinished[report.nodeid] = _failure(report)
    elif report.skipped and not hasattr(report, "wasxfail"):
        _unfinished[report.nodeid] = _skip(report)


@pytest.hookimpl(trylast=True)
def pytest_runtest_logfinish(nodeid):
    _print(nodeid, _unfinished.pop(nodeid, Outcome(State.PASSED)))


def pytest_collectreport(report):
    if report.skipped:
        _print(report.nodeid, _skip(report))


def _failure(report) -> Outcome:
    crash = getattr(report.longrepr, "reprcrash", None)
    text = crash.message if crash else report.longreprtext
    return Outcome(State.FAILED, text.strip().partition("\n")[0][:MAX_REASON])


def _skip(report) -> Outcome:
    return Outcome(State.SKIPPED, report.longrepr[2].removeprefix("Skipped: "))


def _print(node: str, outcome: Outcome) -> None:
    print(f"\n{PREFIX}{json.dumps([node, *outcome])}", flush=True)


def outcomes_in(output: str) -> dict[str, Outcome]:
    """Return the outcomes in the *output* of a job, by their tests."""
    rows = map(json.loads, re.findall(rf'(?m)^{PREFIX}(\[".*"\])$', output))
    return {node: Outcome(State(state), reason) for node, state, reason in rows}
