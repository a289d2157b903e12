"""The end of a run: the failures, the second runs, and a row for each part and each stretch."""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence

from release.inputs import FAILED_SEEDS
from release.outcomes import State
from release.parts import Program, Stretch
from release.record import Run, runs_of
from release.tasks import Task

MAX_REMARK = 300
COLUMNS = "{:12}{:12}{:>7}{:>8}{:>9}{:>10}{:>9}"
HEADINGS = "result", "passed", "failed", "skipped", "repeated", "minutes"


def report(parts: Iterable[str], tasks: Sequence[Task]) -> str:
    runs = {task: runs_of(task) for task in tasks}
    lines = [*_remarks(runs), "", COLUMNS.format("part", *HEADINGS)]
    lines += (_row(part, [runs[task] for task in tasks if task.part == part]) for part in parts)
    lines += ["", COLUMNS.format("stretch", *HEADINGS)]
    for stretch in Stretch:
        row = _row(str(stretch), [runs[task] for task in tasks if task.stretch is stretch])
        lines.append(row if row.endswith("not run") else f"{row}  (aim: {stretch.value})")
    lines.append(_row("all", [*runs.values()]))
    return "\n".join(lines)


def minutes_of(runs: Iterable[Run]) -> float:
    """Return the time in which any of the jobs ran."""
    seconds = end = 0.0
    for began, ended in sorted({(run.began, run.ended) for run in runs}):
        seconds += max(ended - max(began, end), 0)
        end = max(end, ended)
    return seconds / 60


def _remarks(runs: Mapping[Task, Sequence[Run]]) -> Iterator[str]:
    skips: Counter[str] = Counter()
    for task, found in runs.items():
        if not found:
            continue
        last, failures = found[-1], [run for run in found if run.state is State.FAILED]
        if last.state is State.FAILED:
            yield f"FAILED {task.name}: {last.reason[:MAX_REMARK]}\n  log: {last.log}"
            if isinstance(task.entry, Program):
                yield f"  it ran: {task.entry.command}"
            if task.seeded:
                yield f"  its seed stays as a test, in {FAILED_SEEDS}"
        elif failures:
            yield f"REPEATED {task.name}: it passed in run {len(found)} with the same inputs"
            yield f"  first failure: {failures[0].reason[:MAX_REMARK]}\n  log: {failures[0].log}"
        if last.state is State.SKIPPED:
            skips[last.reason] += 1
        for note in last.notes:
            yield f"{note}\n  log: {last.log}"
    for reason, count in skips.items():
        yield f"skipped {count}: {reason}"


def _is_repeated(runs: Sequence[Run]) -> bool:
    """Return whether a task needed a second run, also within its job after a stall."""
    *earlier, last = runs
    after_stall = any(note.startswith("REPEATED") for note in last.notes)
    after_failure = any(run.state is State.FAILED for run in earlier)
    return last.state is not State.FAILED and (after_stall or after_failure)


def _row(name: str, tasks: Sequence[Sequence[Run]]) -> str:
    known = [runs for runs in tasks if runs]
    if not known:
        return f"{name:12}not run"
    counts = Counter(runs[-1].state for runs in known)
    verdict = "FAILED" if counts[State.FAILED] else "passed" if all(tasks) else "incomplete"
    repeated = len([runs for runs in known if _is_repeated(runs)])
    minutes = minutes_of(run for runs in known for run in runs)
    numbers = counts[State.PASSED], counts[State.FAILED], counts[State.SKIPPED], repeated
    return COLUMNS.format(name, verdict, *numbers, f"{minutes:.1f}")
