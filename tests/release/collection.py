"""Finds the tests that CI does not run. It is also the pytest plugin that lists them."""

import subprocess
import sys
from typing import NamedTuple

PACKAGE_TESTS = "_test.py"
"""The end of their files' names; pytest does not collect these by itself."""
PREFIX = "release\t"


class LongTest(NamedTuple):
    node: str
    needs_ipvs: bool

    @property
    def file(self) -> str:
        return self.node.partition("::")[0]


def pytest_collectreport(report):
    if report.skipped:  # the whole file; its job reports the reason
        print(f"{PREFIX}0\t{report.nodeid}")


def pytest_collection_finish(session):
    for item in session.items:
        if item.get_closest_marker("long") or item.path.name.endswith(PACKAGE_TESTS):
            print(f"{PREFIX}{item.get_closest_marker('ipvs') is not None:d}\t{item.nodeid}")


def collect() -> list[LongTest]:
    """Return them. This also fills the caches of pytest and Hypothesis for the VMs."""
    command = [
        sys.executable, "-m", "pytest", "--collect-only", "-qqq", "-p", "no:cacheprovider",
        "-p", __name__, "-o", f"python_files=test_*.py *{PACKAGE_TESTS}",
    ]  # fmt: skip
    done = subprocess.run(command, check=False, stdout=subprocess.PIPE, text=True)
    lines = done.stdout.splitlines()
    if done.returncode:
        errors = [line for line in lines if not line.startswith((PREFIX, "tests/"))]
        sys.exit("\n".join([*errors, "release: pytest cannot collect the tests"]))
    rows = (line.split("\t") for line in lines if line.startswith(PREFIX))
    return [LongTest(node, ipvs == "1") for _, ipvs, node in rows]
