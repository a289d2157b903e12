"""What a job's output says, the record of it, and the table at the end."""

import hashlib
import json
import os
import re
import subprocess
from collections import Counter
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from support.paths import ROOT

EXCUSED = re.compile("|".join((ROOT / "packaging/excused_skips.txt").read_text().splitlines()))
MAX_MINUTES = 45
MAX_TOTAL_MINUTES = 8 * 60
"""Of a part, and of all. A busy machine needs more, so these fail nothing."""


class Result(NamedTuple):
    passed: int
    """Tests; a program that is not pytest counts as one."""
    skipped: int
    failures: list[str]
    notes: list[str]
    began: float
    ended: float


def read_output(output: str, status: int, began: float, ended: float) -> Result:
    """Judge a job by its *output* and its exit *status*."""
    totals = re.findall(r"(?m)^=+ (.*) in [\d.]+s.* =+$", output)
    counts = {word: int(count) for count, word in re.findall(r"(\d+) (\w+)", "".join(totals[-1:]))}
    failures = re.findall(r"(?m)^(?:(?:FAILED|ERROR) tests/|VIOLATED ).*", output) if status else []
    if status and not failures:
        failures.append(f"exit status {status}: {''.join(output.strip().splitlines()[-1:])}")
    notes = re.findall(r"(?m)^REPEATED .*", output)
    skips = Counter()
    for count, reason in re.findall(r"(?m)^SKIPPED \[(\d+)\] \S+ (.*)", output):
        skips[reason] += int(count)
    for reason, count in skips.items():
        if EXCUSED.search(reason):
            notes.append(f"skipped {count}: {reason}")
        else:
            failures.append(f"skipped {count}, so install what they need: {reason}")
    passed = counts.get("passed", 0) if totals else int(not status)
    return Result(passed, counts.get("skipped", 0), failures, notes, began, ended)


def file_states() -> set[tuple[str, bool, bytes]]:
    """Return the name, the executable bit and the hash of each file that git does not ignore."""
    listing = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    return {
        (name, bool(file.stat().st_mode & 0o100), hashlib.sha256(file.read_bytes()).digest())
        for name in os.fsdecode(subprocess.check_output(listing)).split("\0")
        if (file := Path(name)).is_file()
    }


class Record:
    """The result and the log of each job, for the present files and the tests' variables."""

    def __init__(self) -> None:
        self._files = file_states()
        variables = sorted(item for item in os.environ.items() if item[0].startswith("LVSKEEPER_"))
        digest = hashlib.sha256(repr((variables, sorted(self._files))).encode())
        self.folder = Path(".cache/release", digest.hexdigest()[:12])
        self.folder.mkdir(parents=True, exist_ok=True)

    def changed_files(self) -> set[str]:
        return {name for name, *_ in file_states() ^ self._files}

    def log(self, job: str) -> Path:
        return self.folder / f"{job}.log"

    def read(self, job: str) -> Result | None:
        try:
            return Result(**json.loads((self.folder / f"{job}.json").read_text()))
        except (OSError, ValueError, TypeError):
            return None

    def has_passed(self, job: str) -> bool:
        return (result := self.read(job)) is not None and not result.failures

    def write(self, job: str, result: Result) -> None:
        (self.folder / f"{job}.json").write_text(json.dumps(result._asdict()))


def minutes_of(results: Sequence[Result]) -> float:
    """Return the time in which any of the jobs ran."""
    seconds = end = 0.0
    for began, ended in sorted((result.began, result.ended) for result in results):
        seconds += max(ended - max(began, end), 0)
        end = max(end, ended)
    return seconds / 60


def report(record: Record, jobs: Mapping[str, Sequence[str]]) -> str:
    """Return the failures and notes, and then a row for each part with these *jobs*."""
    lines, everything = [], [name for names in jobs.values() for name in names]
    for name in everything:
        if (result := record.read(name)) and (remarks := result.failures + result.notes):
            lines += [f"{record.log(name)}:", *(f"  {remark[:200]}" for remark in remarks)]
    lines += ["", f"{'part':12}{'result':12}{'passed':>7}{'failed':>8}{'skipped':>9}{'minutes':>9}"]
    for part, names in jobs.items():
        lines.append(_row(part, [*map(record.read, names)], MAX_MINUTES))
    lines.append(_row("all", [*map(record.read, everything)], MAX_TOTAL_MINUTES))
    return "\n".join(lines)


def _row(name: str, results: Sequence[Result | None], limit: int) -> str:
    known = [result for result in results if result]
    if not known:
        return f"{name:12}not run"
    failed, minutes = sum(len(result.failures) for result in known), minutes_of(known)
    verdict = "FAILED" if failed else "passed" if all(results) else "incomplete"
    return (
        f"{name:12}{verdict:12}{sum(result.passed for result in known):7}{failed:8}"
        f"{sum(result.skipped for result in known):9}{minutes:9.1f}"
    ) + f"  (planned: at most {limit})" * (minutes > limit)
