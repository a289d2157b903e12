"""Turns the parts into tasks. A task is a test or a run of a program, and has its own result."""

import hashlib
import os
import shlex
import sys
from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import takewhile
from typing import NamedTuple

from release import failed_seeds
from release.collection import LongTest
from release.failed_seeds import Seeded
from release.inputs import Inputs
from release.parts import Files, Part, Program, Search, Stretch, files_of

SEEDS = 10**9


class Task(NamedTuple):
    name: str
    """The node of a test, or the names of a part and its program."""
    part: str
    stretch: Stretch
    entry: Files | Program
    key: str
    """It changes with everything that the result depends on."""
    test: LongTest | None = None
    seeded: Seeded | None = None


class SearchOptions(NamedTuple):
    is_full: bool = False
    seed: int | None = None
    """Instead of the seeds that follow from the product's source."""


def split(program: Program) -> tuple[list[str], str, list[str]]:
    """Return the variables, the module and the arguments of *program*."""
    words = shlex.split(program.command)
    variables = list(takewhile(lambda word: "=" in word, words))
    module, *arguments = words[len(variables) :]
    return variables, module, arguments


class Planner:
    """Makes the tasks of *parts*, whose long *tests* pytest has collected."""

    def __init__(
        self, parts: tuple[Part, ...], tests: Sequence[LongTest], options: SearchOptions
    ) -> None:
        self._parts, self._options = parts, options
        self._tests: dict[Files | None, list[LongTest]] = defaultdict(list)
        for test in tests:
            self._tests[files_of(test.file, parts)].append(test)
        if left := sorted({test.file for test in self._tests[None]}):
            sys.exit(f"release: no part has {', '.join(left)}; add that to tests/release/parts.py")
        self._failed = failed_seeds.read([
            f"{part.name}.{entry.name}"
            for part in parts
            for entry in part.work
            if isinstance(entry, Search)
        ])  # fmt: skip

    def tasks(self) -> list[Task]:
        """Return all tasks, with the keys for the present files."""
        inputs, found = Inputs(), []
        for part in self._parts:
            for entry in part.work:
                name = f"{part.name}.{entry.name}"
                match entry:
                    case Files():
                        found += self._of_files(part, entry, inputs)
                    case Program():
                        key = _key_of(entry, inputs)
                        found.append(Task(name, part.name, Stretch.DAEMON, entry, key))
                    case Search():
                        found += self._of_search(name, part, entry, inputs)
        return found

    def _of_files(self, part: Part, files: Files, inputs: Inputs) -> Iterator[Task]:
        for test in self._tests[files]:
            stretch, basis = Stretch.DAEMON, [test.node, inputs.digest((test.file,))]
            if test.is_package:
                # Some build the last commit, so a commit of these files is a change for them.
                stretch, basis = Stretch.PACKAGES, [*basis, *inputs.uncommitted]
            yield Task(test.node, part.name, stretch, files, _hash(*basis), test)

    def _of_search(self, name: str, part: Part, search: Search, inputs: Inputs) -> Iterator[Task]:
        def task(title: str, stretch: Stretch, run: Seeded) -> Task:
            program = search.program(run.seed, run.size)
            return Task(title, part.name, stretch, program, _key_of(program, inputs), seeded=run)

        seed = self._options.seed
        if seed is None:
            seed = (
                int(hashlib.sha256(f"{name} {inputs.product()}".encode()).hexdigest(), 16) % SEEDS
            )
        new = Seeded(name, seed, search.full if self._options.is_full else search.budget)
        yield task(name, Stretch.SEARCHES, new)
        for run in self._failed:
            if run.search == name:
                yield task(f"{name}-seed-{run.seed}", Stretch.DAEMON, run)


def _key_of(program: Program, inputs: Inputs) -> str:
    _, module, arguments = split(program)
    files = [word.partition("::")[0] for word in arguments if word.startswith("tests/")]
    files += filter(None, [inputs.file_of(module)])
    if program.reads:
        files += inputs.files_in(program.reads)
    return _hash(program.command, program.in_vm, inputs.digest(tuple(files)))


def _hash(*values: object) -> str:
    variables = sorted(item for item in os.environ.items() if item[0].startswith("LVSKEEPER_"))
    return hashlib.sha256(repr((variables, values)).encode()).hexdigest()[:24]
