"""CPU times of whole processes, and tables of ratios and limits."""

import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Final, final

TICKS = os.sysconf("SC_CLK_TCK")

CONSOLE: Final = "BENCH_CONSOLE"
"""Variable with the path of a file that is mounted on ``/dev/console``."""


HEADING: Final = (
    f"{'':50} {'lvskeeper':>9}  {'beside':22} {'':>8}  {'ratio':>5}  {'limit':>5}  {'goal':>5}"
)


@final
@dataclass(frozen=True, slots=True)
class Row:
    """One comparison: lvskeeper's value and another program's, by default in seconds of CPU."""

    what: str
    own: float
    anchor_name: str
    anchor: float
    limit: float | None = None
    """The benchmark fails above this ratio. A ratio of CPU times to other work depends on the
    processor, so such a row has a limit only for the same work of the last release."""
    goal: float | None = None
    """The ratio that lvskeeper should reach; it fails nothing."""

    @property
    def holds(self) -> bool:
        return not console_text() and (self.limit is None or self.own <= self.limit * self.anchor)

    def __str__(self) -> str:
        if logged := console_text():
            return f"{self.what}: no ratio, a program logs to the console: {logged}"
        ratio = self.own / self.anchor if self.anchor else float("nan")
        verdict = "" if self.holds else "ABOVE THE LIMIT"
        if self.holds and self.goal is not None:
            verdict = "goal met" if ratio <= self.goal else "goal not met"
        limit, goal = ("" if bound is None else f"{bound:g}" for bound in (self.limit, self.goal))
        return (
            f"{self.what:50} {self.own:9.3f}  {self.anchor_name:22} {self.anchor:8.3f}"
            f"  {ratio:5.2f}  {limit:>5}  {goal:>5}  {verdict}"
        ).rstrip()


@final
@dataclass(frozen=True, slots=True)
class Bound:
    """A value of lvskeeper that must not exceed its own limit; the anchor's is for comparison."""

    what: str
    own: float
    anchor: float
    limit: float
    anchor_name: str = "keepalived"

    @property
    def holds(self) -> bool:
        return self.own <= self.limit

    def __str__(self) -> str:
        return (
            f"{self.what:50} {self.own:9.4f}  {self.anchor_name:22} {self.anchor:8.4f}"
            f"  at most {self.limit:g}{'' if self.holds else '  ABOVE THE LIMIT'}"
        )


SHOWN: Final[list[Row | Bound]] = []
MISSED: Final[list[Row | Bound]] = []
"""What :func:`show` has printed above its limit."""


def show(row: Row | Bound) -> None:
    """Print *row*, and remember it for the summary."""
    print(row, flush=True)
    SHOWN.append(row)
    if not row.holds:
        MISSED.append(row)


def show_confirmed(measure: Callable[[], Sequence[Row | Bound]]) -> None:
    """Show the rows of *measure*. If one misses its limit, two of three measurements decide."""
    rows = measure()
    if not all(row.holds for row in rows):
        print(*(f"{row}; measuring twice more" for row in rows if not row.holds), sep="\n")
        rows = [
            sorted(three, key=lambda row: row.own / (row.anchor if isinstance(row, Row) else 1))[1]
            for three in zip(rows, measure(), measure(), strict=True)
        ]
    for row in rows:
        show(row)


def summary() -> str:
    """Return a table of the rows that have a goal or miss their limit, and the result."""
    rows = [row for row in SHOWN if not row.holds or (isinstance(row, Row) and row.goal)]
    limited = sum(row.limit is not None for row in SHOWN)
    result = f"{len(MISSED)} of {limited} rows with a limit are above it."
    return "\n".join([HEADING, *map(str, rows), result])


def with_console_file(argv: Sequence[str], file: Path) -> tuple[list[str], dict[str, str]]:
    """Return a command, and its environment, that runs *argv* with *file* as ``/dev/console``.

    Without ``/dev/log`` the C library writes log lines to the console. That can take longer than
    the work of the program that is measured.
    """
    file.touch()
    mount = f'mount --bind "${CONSOLE}" /dev/console; exec "$@"'
    environment = {**os.environ, CONSOLE: str(file)}
    return ["unshare", "--mount", "sh", "-ec", mount, "sh", *argv], environment


def console_text() -> str:
    """Return the first line that any program wrote to the console; empty if there is none."""
    file = os.environ.get(CONSOLE)
    if file is None:
        return ""
    with Path(file).open(errors="replace") as lines:
        return lines.readline().rstrip()


def cpu_of(argv: Sequence[str], *, stdin: bytes = b"", statuses: Sequence[int] = (0,)) -> float:
    """Return the CPU seconds of one run of *argv* with all its children."""
    with tempfile.TemporaryFile() as given, tempfile.TemporaryFile() as errors:
        given.write(stdin)
        given.seek(0)
        process = subprocess.Popen(argv, stdin=given, stdout=subprocess.DEVNULL, stderr=errors)
        _, status, used = os.wait4(process.pid, 0)
        process.returncode = os.waitstatus_to_exitcode(status)
        if process.returncode not in statuses:
            errors.seek(0)
            sys.exit(f"{argv[0]} ended with {process.returncode}: {errors.read().decode()[-2000:]}")
    return used.ru_utime + used.ru_stime


def at_once[T, R](work: Callable[[T], R], items: Sequence[T]) -> list[R]:
    """Return the result of *work* for each of *items*, all begun at the same time."""
    with ThreadPoolExecutor(len(items)) as threads:
        return list(threads.map(work, items))


def middle_pair(count: int, measure: Callable[[], Sequence[float]]) -> Sequence[float]:
    """Measure a pair of values *count* times, and return the pair with the median ratio."""
    return sorted((measure() for _ in range(count)), key=lambda pair: pair[0] / pair[1])[count // 2]


def cpu_of_tree(pid: int) -> dict[int, float]:
    """Return the CPU seconds so far of a running process and of each child, with reaped ones."""
    seconds = {}
    for stat in Path("/proc").glob("[0-9]*/stat"):
        try:
            fields = stat.read_text().rpartition(")")[2].split()
        except OSError:
            continue
        number, parent = int(stat.parent.name), int(fields[1])
        if pid in (number, parent):
            seconds[number] = sum(map(int, fields[11:15])) / TICKS
    return dict(sorted(seconds.items()))


def alternately(
    count: int, first: Callable[[], float], second: Callable[[], float]
) -> tuple[float, float]:
    """Run both *count* times, A B A B, and return the median of each."""
    pairs = [(first(), second()) for _ in range(count)]
    return statistics.median(a for a, _ in pairs), statistics.median(b for _, b in pairs)


def wait_until(condition: Callable[[], bool], limit: float, pause: float = 0.5) -> None:
    """Poll *condition*; end the benchmark when it does not come true."""
    deadline = time.monotonic() + limit
    while not condition():
        if time.monotonic() > deadline:
            sys.exit("what the benchmark waits for did not happen")
        time.sleep(pause)
