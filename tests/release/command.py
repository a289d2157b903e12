"""`make release`: runs what CI does not, except the jobs that have passed for the present code."""

import fcntl
import os
import signal
import subprocess
import sys
import tempfile
from collections import defaultdict
from collections.abc import Sequence
from pathlib import Path

from release import jobs, runner
from release.collection import collect
from release.parts import Files, Part, files_of
from release.results import Record, report
from support.paths import ROOT, TESTS

INTERRUPTED = 130


def main(words: Sequence[str], parts: tuple[Part, ...]) -> int:
    """Run the *parts* that *words* name, or all; return the exit status."""
    names = " ".join(words).replace(",", " ").lower().split()
    known = [part.name for part in parts]
    if unknown := set(names).difference(known):
        print(f"release: there is no part {min(unknown)}; use {', '.join(known)}", file=sys.stderr)
        return 2
    _prepare_process()
    Path(".cache").mkdir(exist_ok=True)
    with Path(".cache/release.lock").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            sys.exit("release: it runs already in this checkout; wait for it, or use another clone")
        try:
            with tempfile.TemporaryDirectory(prefix="lvskeeper-release-", dir="/var/tmp") as folder:
                return _run(names or known, parts, Path(folder, "root.img"))
        except KeyboardInterrupt:
            return INTERRUPTED
        except BrokenPipeError:  # Ctrl-C has also ended the reader, such as tee
            os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
            return INTERRUPTED
        finally:
            subprocess.run([ROOT / "packaging/restore-owner.sh"], check=False)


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


def _plan(parts: tuple[Part, ...], image: Path) -> dict[str, list[jobs.Job]]:
    """Return the jobs of each part."""
    print("== collecting the tests")
    tests, planned = defaultdict(list), {part.name: [] for part in parts}
    for test in collect():
        tests[files_of(test.file, parts)].append(test)
    if left := sorted({test.file for test in tests[None]}):
        sys.exit(f"release: no part has {', '.join(left)}; add that to tests/release/parts.py")
    for part in parts:
        for entry in part.work:
            if isinstance(entry, Files):
                planned[part.name] += jobs.of_files(part, entry, tests[entry], image)
            else:
                planned[part.name].append(jobs.of_program(part, entry, image))
    return planned


def _run(names: Sequence[str], parts: tuple[Part, ...], image: Path) -> int:
    record, planned = Record(), _plan(parts, image)
    print(f"== the logs are in {record.folder}; remove that folder to run everything again")
    try:
        for number, name in enumerate(names, 1):
            left = [job for job in planned[name] if not record.has_passed(job.name)]
            state = f"{len(left)} of {len(planned[name])} jobs to run" if left else "has passed"
            print(f"== part {number} of {len(names)}, {name}: {state}")
            if not image.exists() and any(str(image) in job.command for job in left):
                write_image = [sys.executable, "-m", "root_image", image, *jobs.VM_PACKAGES]
                subprocess.run(write_image, check=True)
            runner.run(left, record)
    except KeyboardInterrupt:
        print("\n== interrupted; the same command goes on with the jobs that have not passed")
        raise
    except runner.CodeChangedError as file:
        print(f"== stopped, because a file has changed: {file}; edit in another clone meanwhile")
    finally:
        print(report(record, {name: [job.name for job in planned[name]] for name in planned}))
    return int(not all(record.has_passed(job.name) for name in names for job in planned[name]))
