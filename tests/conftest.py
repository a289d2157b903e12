"""What all tests share: where they can run, and the laboratory."""

import gc
import os
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import final

import pytest
from hypothesis import HealthCheck, settings
from open_checkout import open_checkout
from xdist.scheduler import LoadScopeScheduling
from xdist.workermanage import WorkerController

from lvskeeper.lab.kernels import ipvs_is_here, lab_kernel
from lvskeeper.lab.topology import Laboratory

# Let their assertions show the compared values, as assertions in tests do
pytest.register_assert_rewrite("support")
pytest_plugins = ["support.steady_clock"]

open_checkout()

# The time of one example says more about the load of the machine, or its emulation, than about us
settings.register_profile("lvskeeper", deadline=None, suppress_health_check=[HealthCheck.too_slow])
# `make quick`: few examples, and the same ones each time
settings.register_profile(
    "quick", settings.get_profile("lvskeeper"), max_examples=10, derandomize=True
)
settings.load_profile("lvskeeper")


MODEST = 10
"""Niceness of those that do not, so that they delay nothing that is timed."""


def why_not(*, root: bool, ipvs: bool) -> str:
    """Return why a test with these needs cannot run here, or nothing."""
    if (root or ipvs) and os.geteuid() != 0:
        return "needs root"
    if ipvs and not ipvs_is_here():
        return f"needs ip_vs, which {lab_kernel()} has not: python -m lvskeeper.lab run -- pytest"
    return ""


@cache
def measures_time(file: Path) -> bool:
    """Whether tests in *file* may wait for timers and judge what came when."""
    return "daemon" in file.parts or "mark.root" in file.read_text()


@final
class FilesApart(LoadScopeScheduling):
    """Gives whole files to workers, and those that measure time to few workers at a time."""

    def _split_scope(self, nodeid: str) -> str:
        return nodeid.partition("::")[0]

    def _assign_work_unit(self, node: WorkerController) -> None:
        # Half of the workers take any file, each when it is free, so that they end together.
        takes_any = node in self.nodes[: max(1, self.numnodes // 2)]
        for name in self.workqueue:
            if takes_any or not measures_time(self.config.rootpath / name):
                self.workqueue.move_to_end(name, last=False)
                super()._assign_work_unit(node)
                return
        node.shutdown()


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_make_scheduler(config: pytest.Config, log: object) -> FilesApart:
    return FilesApart(config, log)


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    # Side by side (pytest -n): what waits for timers is begun first, and the other files keep the
    # processors busy.
    items.sort(key=lambda item: not measures_time(item.path))
    reasons: dict[tuple[bool, bool], str] = {}
    for item in items:
        root, ipvs = (item.get_closest_marker(name) is not None for name in ("root", "ipvs"))
        if (root, ipvs) not in reasons:
            reasons[root, ipvs] = why_not(root=root, ipvs=ipvs)
        if reason := reasons[root, ipvs]:
            item.add_marker(pytest.mark.skip(reason=reason))


def pytest_runtest_setup(item: pytest.Item) -> None:
    # Hypothesis looks for references by the garbage collector, which passes over frozen objects.
    gc.unfreeze()
    if "PYTEST_XDIST_WORKER" in os.environ and os.geteuid() == 0:
        os.setpriority(os.PRIO_PROCESS, 0, 0 if measures_time(item.path) else MODEST)


def pytest_report_header() -> str:
    return f"laboratory: {lab_kernel()}"


@pytest.fixture(scope="module")
def laboratory() -> Iterator[Laboratory]:
    """A client, a director, a router and three real servers; needs root."""
    with Laboratory() as made:
        yield made
