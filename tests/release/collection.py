"""Finds the tests that CI does not run. It is also the pytest plugin that lists them."""

import json
import subprocess
import sys
from typing import NamedTuple

PREFIX = "release\t"


class LongTest(NamedTuple):
    node: str
    needs_ipvs: bool = False
    in_order: bool = False
    """Whether it builds on the earlier tests of its file."""
    is_package: bool = False

    @property
    def file(self) -> str:
        return self.node.partition("::")[0]


def pytest_collectreport(report):
    if report.skipped:  # the whole file; its job reports the reason
        print(PREFIX + json.dumps(LongTest(report.nodeid)))


def pytest_collection_finish(session):
    for item in session.items:
        markers = {marker.name for marker in item.iter_markers()}
        if markers & {"long", "package"}:
            test = LongTest(
                item.nodeid, "ipvs" in markers, "in_order" in markers, "package" in markers
            )
            print(PREFIX + json.dumps(test))


def collect() -> list[LongTest]:
    """Return them. This also fills the caches of pytest and Hypothesis for the VMs."""
    command = [
        sys.executable, "-m", "pytest", "--collect-only", "-qqq", "-p", "no:cacheprovider",
        "-p", __name__,
    ]  # fmt: skip
    done = subprocess.run(command, check=False, stdout=subprocess.PIPE, text=True)
    lines = done.stdout.splitlines()
    if done.returncode:
        errors = [line for line in lines if not line.startswith((PREFIX, "tests/"))]
        sys.exit("\n".join([*errors, "release: pytest cannot collect the tests"]))
    rows = (line.removeprefix(PREFIX) for line in lines if line.startswith(PREFIX))
    return [LongTest(*json.loads(row)) for row in rows]
