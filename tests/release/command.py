"""`make release`: runs what CI does not, except the tasks that have passed with these inputs."""

import argparse
import fcntl
import os
import signal
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

from release import record
from release.collection import collect
from release.jobs import VM_PACKAGES, jobs_of
from release.parts import Part, Stretch
from release.runner import Queue
from release.table import report
from release.tasks import Planner, SearchOptions, Task
from support.paths import ROOT, TESTS

USAGE, INTERRUPTED = 2, 130


def main(words: Sequence[str], parts: tuple[Part, ...]) -> int:
    """Run what the command line *words* choose of the *parts*; return the exit status."""
    options = _parse(words, parts)
    _prepare_process()
    Path(".cache").mkdir(exist_ok=True)
    with Path(".cache/release.lock").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            sys.exit("release: it runs already in this checkout; wait for it, or use another clone")
        try:
            with tempfile.TemporaryDirectory(prefix="lvskeeper-release-", dir="/var/tmp") as folder:
                return _run(options, parts, Path(folder, "root.img"))
        except KeyboardInterrupt:
            return INTERRUPTED
        except BrokenPipeError:  # Ctrl-C has also ended the reader, such as tee
            os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
            return INTERRUPTED
        finally:
            subprocess.run([ROOT / "tests/tools/restore-owner.sh"], check=False)


def _parse(words: Sequence[str], parts: tuple[Part, ...]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="release", description=__doc__)
    parser.add_argument("parts", nargs="*", metavar="PART", help="default: all")
    parser.add_argument("--stretch", default="", help="daemon, packages or searches; default: all")
    parser.add_argument("--size", choices=("budget", "full"), help="of the searches")
    parser.add_argument("--seed", type=int, help="of the searches; default: by the product's code")
    options = parser.parse_args(words)
    if options.seed is not None and options.seed < 0:
        parser.error("a seed is 0 or more")
    options.parts = _chosen("part", " ".join(options.parts), [part.name for part in parts])
    options.stretches = _chosen("stretch", options.stretch, [*map(str, Stretch)])
    return options


def _chosen(kind: str, text: str, known: list[str]) -> list[str]:
    names = text.replace(",", " ").lower().split()
    if unknown := set(names).difference(known):
        print(
            f"release: there is no {kind} {min(unknown)}; use {', '.join(known)}", file=sys.stderr
        )
        sys.exit(USAGE)
    return names or known


def _prepare_process() -> None:
    # Also SIGINT: a job in the background ignores it, and so would the programs that tests start
    signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    if signal.getsignal(signal.SIGHUP) != signal.SIG_IGN:  # as under nohup
        signal.signal(signal.SIGHUP, signal.default_int_handler)
    sys.stdout.reconfigure(line_buffering=True)
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)  # the VMs would take long to compile
    os.environ.pop("PYTEST_ADDOPTS", None)  # it could leave out tests
    os.environ["PATH"] += ":/usr/local/sbin:/usr/sbin:/sbin"
    os.environ.update(PYTHONPATH=str(TESTS), PYTHONUNBUFFERED="1")


def _run(options: argparse.Namespace, parts: tuple[Part, ...], image: Path) -> int:
    def chosen(tasks: Sequence[Task]) -> list[Task]:
        return [
            task
            for task in tasks
            if task.part in options.parts and str(task.stretch) in options.stretches
        ]

    print("== collecting the tests")
    planner = Planner(parts, collect(), SearchOptions(options.size == "full", options.seed))
    if not (tasks := chosen(planner.tasks())):
        print("release: these parts have nothing in that stretch", file=sys.stderr)
        return USAGE
    left = record.left_of(tasks)
    jobs = jobs_of(left, image)
    print(f"== {len(left)} of {len(tasks)} tests and programs must run, in {len(jobs)} jobs")
    print(f"== logs and results are in {record.FOLDER}; remove it to run everything again")
    try:
        if any(str(image) in job.command for job in jobs):
            subprocess.run(
                [sys.executable, "-m", "tools.root_image", image, *VM_PACKAGES], check=True
            )
        if changed := Queue(jobs, planner.tasks).run():
            print(f"== an edit has changed the inputs of {changed} of them; run the command again")
    except KeyboardInterrupt:
        print("\n== interrupted; the same command goes on with what has not passed")
        raise
    finally:
        tasks = planner.tasks()
        print(report([part.name for part in parts], tasks))
    return 0 if all(map(record.is_done, chosen(tasks))) else 1
