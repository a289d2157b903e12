"""Runs jobs from one queue, as far as their load allows, and shows how far they are."""

import contextlib
import os
import signal
import subprocess
import time
from collections.abc import Callable, Sequence

from release import failed_seeds, record
from release.jobs import Job
from release.outcomes import State, outcomes_in
from release.parts import Load
from release.tasks import Task
from release.verdicts import judge, notes_on

SLOTS = {Load.WAITS: 6, Load.ONE_PROCESSOR: len(os.sched_getaffinity(0))}
POLL_INTERVAL = 0.1
PROGRESS_INTERVAL = 60
JOB_TIMEOUT = 3 * 3600
"""Seconds after which a job hangs, also on a machine that has other work."""
STOP_TIMEOUT = 60


class Process:
    """A job that has started."""

    def __init__(self, job: Job) -> None:
        self.job, self.log, self.began = job, record.new_log(job.name), time.time()
        # Under nohup, each program that a test starts would ignore SIGHUP
        command = ["env", "--default-signal=HUP", *job.command]
        with self.log.open("w") as log:
            self.child = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, process_group=0
            )

    def output(self) -> str:
        return self.log.read_text(errors="replace")

    def progress(self) -> str:
        """Return the number of tests that have ended, or the last line of a program."""
        output = self.output()
        if self.job.tasks[0].test is None and not outcomes_in(output):
            return "".join(output.strip().splitlines()[-1:])[:80] or "running"
        states = [outcome.state for outcome in outcomes_in(output).values()]
        total = f" of {len(self.job.tasks)}" if self.job.tasks[0].test else ""
        failed = f", {states.count(State.FAILED)} FAILED" if State.FAILED in states else ""
        return f"{len(states)}{total} tests{failed}"

    def show(self, state: str) -> None:
        print(f"{self.job.name:32}{(time.time() - self.began) / 60:3.0f} min  {state}")

    def signal(self, number: int) -> None:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.child.pid, number)


def may_start(load: Load, running: Sequence[Load]) -> bool:
    if Load.MACHINE in {load, *running}:
        return not running
    return running.count(load) < SLOTS[load]


class Queue:
    """Runs *jobs* and records their results.

    *plan* returns the tasks for the present files. A result counts only if its task is among
    them: after an edit, it would belong to no state of the inputs.
    """

    def __init__(self, jobs: Sequence[Job], plan: Callable[[], Sequence[Task]]) -> None:
        self._waiting, self._plan = list(jobs), plan
        self._running: list[Process] = []
        self._changed: set[str] = set()
        """The keys whose inputs have changed during this run."""
        self._keys = {task.key for job in jobs for task in job.tasks}

    def run(self) -> int:
        """Return the number of tasks whose inputs have changed. An exception stops the jobs."""
        shown = time.time()
        try:
            while self._waiting or self._running:
                self._start_jobs()
                time.sleep(POLL_INTERVAL)
                self._finish_jobs()
                if time.time() - shown >= PROGRESS_INTERVAL:
                    shown = time.time()
                    self._follow_edits()
                    for process in self._running:
                        process.show(process.progress())
                    print(f"== {len(self._waiting)} jobs wait")
        finally:
            self._interrupt(self._running)
        return len(self._changed)

    def _start_jobs(self) -> None:
        for job in list(self._waiting):
            if may_start(job.load, [process.job.load for process in self._running]):
                self._waiting.remove(job)
                self._running.append(Process(job))

    def _finish_jobs(self) -> None:
        _stop([process for process in self._running if time.time() - process.began > JOB_TIMEOUT])
        for process in [process for process in self._running if process.child.poll() is not None]:
            self._running.remove(process)
            process.signal(signal.SIGKILL)  # children that it has left would slow down later jobs
            self._follow_edits()
            states = self._record(process, process.output(), process.child.returncode)
            process.show(f"FAILED: see {process.log}" if State.FAILED in states else "passed")

    def _follow_edits(self) -> None:
        """Give up the jobs that can no longer have a result."""
        self._changed |= self._keys - {task.key for task in self._plan()}
        self._waiting = [job for job in self._waiting if not self._is_outdated(job)]
        outdated = [process for process in self._running if self._is_outdated(process.job)]
        _stop(outdated)
        for process in outdated:
            self._running.remove(process)
            process.show("stopped, because its inputs have changed")

    def _is_outdated(self, job: Job) -> bool:
        return all(task.key in self._changed for task in job.tasks)

    def _interrupt(self, processes: Sequence[Process]) -> None:
        """Stop *processes*, and keep the results of the tests that had ended before."""
        outputs = [process.output() for process in processes]
        _stop(processes)
        if processes:
            self._changed |= self._keys - {task.key for task in self._plan()}
        for process, output in zip(processes, outputs, strict=True):
            self._record(process, output, None)

    def _record(self, process: Process, output: str, status: int | None) -> set[State]:
        outcomes, ended = judge(process.job.tasks, output, status), time.time()
        for task, outcome in outcomes.items():
            if task.key in self._changed:
                continue
            notes = notes_on(task, output)
            record.add(task, record.Run(*outcome, notes, str(process.log), process.began, ended))
            if task.seeded and outcome.state is State.FAILED:
                failed_seeds.add(task.seeded)
        return {outcome.state for outcome in outcomes.values()}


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
