"""Runs jobs side by side, as far as their load allows, and shows how far they are."""

import contextlib
import os
import re
import signal
import subprocess
import time
from collections.abc import Sequence

from release.jobs import Job
from release.parts import Load
from release.results import Record, read_output

SLOTS = {Load.WAITS: 6, Load.ONE_PROCESSOR: len(os.sched_getaffinity(0))}
POLL_INTERVAL = 0.1
PROGRESS_INTERVAL = 60
JOB_TIMEOUT = 3 * 3600
"""Seconds after which a job hangs, also on a machine that has other work."""
STOP_TIMEOUT = 60


class CodeChangedError(Exception):
    """A file has changed, so a result would belong to no version of the code."""


class Process:
    """A job that has started."""

    def __init__(self, job: Job, record: Record) -> None:
        self.job, self.log, self.began = job, record.log(job.name), time.time()
        # Under nohup, each program that a test starts would ignore SIGHUP
        command = ["env", "--default-signal=HUP", *job.command]
        with self.log.open("w") as log:
            self.child = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, process_group=0
            )

    def output(self) -> str:
        return self.log.read_text(errors="replace")

    def progress(self) -> str:
        """Return pytest's percentage, or else the last line."""
        output = self.output()
        if tests := re.findall(r"(?m)^(.*)\[ *(\d+%)\]$", output):
            failed = sum(line.rstrip().endswith(("FAILED", "ERROR")) for line, _ in tests)
            return tests[-1][1] + f", {failed} FAILED" * bool(failed)
        return "".join(output.strip().splitlines()[-1:])[:80] or "running"

    def signal(self, number: int) -> None:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.child.pid, number)


def may_start(load: Load, running: Sequence[Load]) -> bool:
    if Load.MACHINE in {load, *running}:
        return not running
    return running.count(load) < SLOTS[load]


def run(jobs: Sequence[Job], record: Record) -> None:
    """Run *jobs* and record their results. An exception stops those that run."""
    waiting, running, shown = list(jobs), [], time.time()
    try:
        while waiting or running:
            for job in list(waiting):
                if may_start(job.load, [process.job.load for process in running]):
                    waiting.remove(job)
                    running.append(Process(job, record))
            time.sleep(POLL_INTERVAL)
            now = time.time()
            _stop([process for process in running if now - process.began > JOB_TIMEOUT])
            for process in [process for process in running if process.child.poll() is not None]:
                running.remove(process)
                _finish(process, record)
            if now - shown >= PROGRESS_INTERVAL:
                shown = now
                _require_same_code(record)
                for process in running:
                    _show(process, process.progress())
    finally:
        _stop(running)


def _finish(process: Process, record: Record) -> None:
    process.signal(signal.SIGKILL)  # children that it has left would slow down later jobs
    result = read_output(process.output(), process.child.returncode, process.began, time.time())
    _show(process, f"FAILED: see {process.log}" if result.failures else "passed")
    _require_same_code(record)
    record.write(process.job.name, result)


def _require_same_code(record: Record) -> None:
    if changed := record.changed_files():
        raise CodeChangedError(min(changed))


def _show(process: Process, state: str) -> None:
    print(f"{process.job.name:26}{(time.time() - process.began) / 60:3.0f} min  {state}")


def _stop(processes: Sequence[Process]) -> None:
    """Let them remove their namespaces and machines; a second interrupt does not wait for that."""
    try:
        for process in processes:
            process.signal(signal.SIGINT)
        with contextlib.suppress(subprocess.TimeoutExpired):
            for process in processes:
                process.child.wait(STOP_TIMEOUT)
    finally:
        for process in processes:
            process.signal(signal.SIGKILL)
            process.child.wait()
