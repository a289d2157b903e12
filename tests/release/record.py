"""Keeps each run of a task under the task's key, so that it counts while the inputs are equal."""

import json
from collections.abc import Sequence
from itertools import count
from pathlib import Path
from typing import NamedTuple

from release.outcomes import State
from release.tasks import Task

FOLDER = Path(".cache/release")


class Run(NamedTuple):
    state: State
    reason: str
    notes: list[str]
    log: str
    began: float
    ended: float
    """These three belong to its job."""


def new_log(job: str) -> Path:
    """Return the file for a job's output. A second run keeps the log of the first."""
    (FOLDER / "logs").mkdir(parents=True, exist_ok=True)
    files = (FOLDER / "logs" / f"{job}.{number}.log" for number in count(1))
    return next(file for file in files if not file.exists())


def runs_of(task: Task) -> list[Run]:
    """Return the runs of *task* with its present inputs, the oldest first."""
    try:
        rows = json.loads(_file(task).read_text())
        return [Run(State(state), *rest) for state, *rest in rows]
    except OSError, ValueError, TypeError:
        return []


def add(task: Task, run: Run) -> None:
    file = _file(task)
    file.parent.mkdir(parents=True, exist_ok=True)
    draft = file.with_suffix(".new")
    draft.write_text(json.dumps([*runs_of(task), run]))
    draft.replace(file)


def is_done(task: Task) -> bool:
    runs = runs_of(task)
    return bool(runs) and runs[-1].state is not State.FAILED


def left_of(tasks: Sequence[Task]) -> list[Task]:
    """Return the *tasks* that must run. Tests that build on each other run together."""
    left = {task for task in tasks if not is_done(task)}
    whole = {task.test.file for task in left if task.test and task.test.in_order}
    return [task for task in tasks if task in left or (task.test and task.test.file in whole)]


def _file(task: Task) -> Path:
    return FOLDER / "results" / f"{task.key}.json"
