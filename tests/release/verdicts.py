"""Judges the tasks of a job by its output and its exit status."""

import re
from collections.abc import Sequence

import pytest
from release.outcomes import Outcome, State, outcomes_in
from release.tasks import Task
from support.paths import ROOT

EXCUSED = re.compile("|".join((ROOT / "tests/tools/excused_skips.txt").read_text().splitlines()))


def judge(tasks: Sequence[Task], output: str, status: int | None) -> dict[Task, Outcome]:
    """Return the outcomes of *tasks*. Without a *status*, the job has not run to its end."""
    tests = {node: _with_excuse(outcome) for node, outcome in outcomes_in(output).items()}
    if tasks[0].test is None:
        return {} if status is None else {tasks[0]: _of_program(tests, output, status)}
    found = {task: tests[task.name] for task in tasks if task.name in tests}
    if status is None:
        return found
    ended = Outcome(State.FAILED, _ending(output, status))
    is_explained = len(found) < len(tasks) or any(map(_has_failed, found.values()))
    if status not in {0, pytest.ExitCode.NO_TESTS_COLLECTED} and not is_explained:
        return dict.fromkeys(tasks, ended)  # any of them may be the cause
    return {task: found.get(task, ended) for task in tasks}


def notes_on(task: Task, output: str) -> list[str]:
    """Return the lines of *output* that the table shows although *task* has passed."""
    stalls = re.findall(r"(?m)^REPEATED .*", output)
    if task.test is None:
        return [*stalls, *re.findall(r"(?m)^NOTE (.*)", output)]
    return [line for line in stalls if line.endswith(f" {task.name}")]


def _of_program(tests: dict[str, Outcome], output: str, status: int) -> Outcome:
    for node, outcome in tests.items():
        if _has_failed(outcome):
            return Outcome(State.FAILED, f"{node}: {outcome.reason}")
    if status:
        violations = re.findall(r"(?m)^VIOLATED .*", output)
        return Outcome(State.FAILED, "; ".join(violations) or _ending(output, status))
    states = {outcome.state for outcome in tests.values()}
    return next(iter(tests.values())) if states == {State.SKIPPED} else Outcome(State.PASSED)


def _with_excuse(outcome: Outcome) -> Outcome:
    if outcome.state is State.SKIPPED and not EXCUSED.search(outcome.reason):
        return Outcome(State.FAILED, f"skipped, so install what it needs: {outcome.reason}")
    return outcome


def _has_failed(outcome: Outcome) -> bool:
    return outcome.state is State.FAILED


def _ending(output: str, status: int) -> str:
    return f"exit status {status}: {''.join(output.strip().splitlines()[-1:])}"
