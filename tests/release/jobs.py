"""Turns a part into jobs: the commands that run side by side."""

import shlex
import sys
from collections.abc import Iterator, Sequence
from itertools import takewhile
from pathlib import Path
from typing import NamedTuple

from release.collection import PACKAGE_TESTS, LongTest
from release.parts import Files, Load, Part, Program

PYTEST = (
    "pytest", "-p", "no:cacheprovider", "-p", "release.early_failures", "-v", "--color", "no",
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


def of_program(part: Part, program: Program, image: Path) -> Job:
    words = shlex.split(program.command)
    variables = list(takewhile(lambda word: "=" in word, words))
    module, *arguments = words[len(variables) :]
    command = _python(*(IN_LANES if module == "pytest" else [module]), *arguments)
    command = _in_vm(image, command) if program.in_vm else command
    return Job(f"{part.name}.{program.name}", ["env", *variables, *command], program.load)


def of_files(part: Part, files: Files, tests: Sequence[LongTest], image: Path) -> Iterator[Job]:
    name = f"{part.name}.{files.name}"
    if in_vm := [test.node for test in tests if test.needs_ipvs]:
        yield Job(f"{name}-vm", _in_vm(image, _python(*IN_LANES, *in_vm)), Load.ONE_PROCESSOR)
    here = [test.node for test in tests if not test.needs_ipvs]
    # Package tests share their builds, and download; a lane has no network
    downloads = any(test.file.endswith(PACKAGE_TESTS) for test in tests)
    pytest = PYTEST if downloads else (*IN_LANES, "--repeat-after-stall")
    for index in range(min(files.processes, len(here))):
        number = f"-{index + 1}" if files.processes > 1 else ""
        yield Job(name + number, _python(*pytest, *here[index :: files.processes]), files.load)


def _python(*words: str) -> list[str]:
    return [sys.executable, "-m", *words]


def _in_vm(image: Path, command: list[str]) -> list[str]:
    machine = "--memory", str(VM_MEBIBYTES), "--root-image", str(image)
    return _python("lvskeeper.lab", "run", *machine, "--", *command)
