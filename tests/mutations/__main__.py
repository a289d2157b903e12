"""Shows that the tests need each clause of the election: `python -m mutations [MODULE...]`.

Cosmic Ray makes the mutants. Each runs in a fork of one pytest session, because a new session for
each would take an hour. The exit status is 1 if a mutant survives that equivalent/ does not list,
or if a listed one does not.
"""

import os
import signal
import sys
import tomllib
from pathlib import Path

import pytest
from _pytest.runner import runtestprotocol
from cosmic_ray.plugins import get_operator
from hypothesis import Phase, settings
from mutations.mutants import mutants_of
from mutations.operators import DropOperand, FixCondition
from support.paths import ROOT

FOLDER = Path(__file__).parent
SETTINGS = tomllib.loads((FOLDER / "settings.toml").read_text())
CPU_LIMIT = 20
"""Seconds for the tests of one mutant, which may loop for ever."""


def pass_with(mutant, items):
    """Return whether all *items* pass; the failing one moves to the front, for the next mutant."""
    reading, writing = os.pipe()
    if not (child := os.fork()):
        try:
            signal.setitimer(signal.ITIMER_VIRTUAL, CPU_LIMIT)
            if mutant is not None:
                mutant.install()
            for item in items:
                os.write(writing, b".")
                item.repr_failure = str  # a traceback takes longer than the test
                if any(report.failed for report in runtestprotocol(item, log=False)):
                    os._exit(1)
            os._exit(0)
        finally:
            os._exit(2)
    os.close(writing)
    with os.fdopen(reading, "rb") as pipe:
        begun = len(pipe.read())
    status = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    assert status in {0, 1, -signal.SIGVTALRM}, f"cannot run {mutant}"
    if status:
        items.insert(0, items.pop(begun - 1))
    return not status


def examine(path, items):
    """Print the result for the module *path*; return the number of its faults."""
    assert pass_with(None, items), f"{items[0].nodeid} fails without a mutation"
    operators = [get_operator(f"core/{name}")() for name in SETTINGS["operators"]]
    mutants = [*mutants_of(path, [DropOperand(), FixCondition(), *operators])]
    survivors = [mutant.name for mutant in mutants if pass_with(mutant, items)]
    file = FOLDER / "equivalent" / f"{path.stem}.toml"
    listed = tomllib.loads(file.read_text()) if file.exists() else {}
    faults = [f"survives: {name}" for name in survivors if name not in listed]
    faults += (f"listed, but does not survive: {name}" for name in listed if name not in survivors)
    print(f"{path}: {len(mutants)} mutants, {len(survivors)} survive", *faults, sep="\n  ")
    return len(faults)


class Session:
    """Takes the place of pytest's loop over the tests."""

    def __init__(self, modules):
        self._modules = modules

    def pytest_runtestloop(self, session):
        if not session.testsfailed:
            for path, tests in self._modules.items():
                items = [item for item in session.items if item.path.is_relative_to(tests)]
                items.sort(key=lambda item, stem=path.stem: stem not in item.path.stem)
                session.testsfailed += examine(path, items)
        return True


def main(names):
    os.chdir(ROOT)
    modules = {
        path: ROOT / "tests/core" / tests
        for pattern, tests in SETTINGS["tests"].items()
        for path in sorted(Path("lvskeeper/core").glob(pattern))
        if path.stem in names or not names
    }
    if not modules:
        return "no such module; name one as `chain`"
    settings.register_profile(
        "mutations", derandomize=True, deadline=None, phases=[Phase.explicit, Phase.generate]
    )
    settings.load_profile("mutations")
    options = ["-qqs", "--noconftest", "-pno:cacheprovider", "-Wignore::pytest.PytestWarning"]
    return pytest.main([*options, *sorted({*map(str, modules.values())})], [Session(modules)])


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
