"""Groups tasks into jobs: the commands that run side by side."""

import sys
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path, PurePath
from typing import NamedTuple

from release.parts import Files, Load, Program, Stretch
from release.tasks import Task, split

PYTEST = (
    "pytest", "-p", "no:cacheprovider", "-p", "release.outcomes", "-q", "--color", "no",
    "--durations", "10",
)  # fmt: skip
IN_LANES = ("lvskeeper.lab.warm_server", *PYTEST, "--lanes", "1")
VM_PACKAGES = ("python", "all", "test", "integration", "routers", "servers")
"""Their purposes in packaging/apt.txt."""
VM_MEBIBYTES = 3000


class Job(NamedTuple):
    name: str
    command: list[str]
    load: Load
    tasks: Sequence[Task]


def jobs_of(tasks: Iterable[Task], image: Path) -> list[Job]:
    """Return the jobs in the order of their start; those in a VM boot from *image*.

    Jobs with many tests take longest, so they come first. The programs are shorter and alike.
    """
    groups: dict[tuple[str, Files], list[Task]] = defaultdict(list)
    programs: dict[str, Job] = {}
    for task in tasks:
        if isinstance(task.entry, Program):  # a failed seed may also be the present one
            programs.setdefault(task.key, _of_program(task, task.entry, image))
        elif task.stretch is Stretch.PACKAGES:
            groups[f"{task.part}.{PurePath(task.test.file).stem}", task.entry].append(task)
        else:
            groups[f"{task.part}.{task.entry.name}", task.entry].append(task)
    of_files = [job for key, group in groups.items() for job in _of_files(*key, group, image)]
    of_files.sort(key=lambda job: len(job.tasks), reverse=True)
    return sorted([*of_files, *programs.values()], key=lambda job: job.load is Load.MACHINE)


def _of_program(task: Task, program: Program, image: Path) -> Job:
    variables, module, arguments = split(program)
    command = _python(*(IN_LANES if module == "pytest" else [module]), *arguments)
    command = _in_vm(image, command) if program.in_vm else command
    return Job(task.name, ["env", *variables, *command], program.load, [task])


def _of_files(name: str, files: Files, tasks: Sequence[Task], image: Path) -> Iterator[Job]:
    if in_vm := [task for task in tasks if task.test.needs_ipvs]:
        command = _in_vm(image, _pytest(IN_LANES, in_vm))
        yield Job(f"{name}-vm", command, Load.ONE_PROCESSOR, in_vm)
    here = [task for task in tasks if not task.test.needs_ipvs]
    # Package tests download, and a lane has no network
    downloads = tasks[0].stretch is Stretch.PACKAGES
    pytest = PYTEST if downloads else (*IN_LANES, "--repeat-after-stall")
    for index in range(min(files.processes, len(here))):
        number = f"-{index + 1}" if files.processes > 1 else ""
        share = here[index :: files.processes]
        yield Job(name + number, _pytest(pytest, share), files.load, share)


def _pytest(words: Sequence[str], tasks: Sequence[Task]) -> list[str]:
    return _python(*words, *(task.name for task in tasks))


def _python(*words: str) -> list[str]:
    return [sys.executable, "-m", *words]


def _in_vm(image: Path, command: list[str]) -> list[str]:
    machine = "--memory", str(VM_MEBIBYTES), "--root-image", str(image)
    return _python("lvskeeper.lab", "run", *machine, "--", *command)
