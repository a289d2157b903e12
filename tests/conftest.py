"""What all tests share: where they can run, and the laboratory."""

import gc
import os
import subprocess
from collections.abc import Generator, Iterator

import pytest
from hypothesis import HealthCheck, find, settings, strategies

from lvskeeper.daemon.runtime.open_files import allow_open_files
from lvskeeper.lab import warm
from lvskeeper.lab.topology import Laboratory
from lvskeeper.lab.vm.kernels import ipvs_is_here, lab_kernel

# Let their assertions show the compared values, as assertions in tests do
pytest.register_assert_rewrite("support")
pytest_plugins = [
    "support.harness.lanes",
    "support.harness.tiers",
    "support.harness.crashes",
    "support.harness.steady_clock",
]

from support.harness.open_checkout import open_checkout  # noqa: E402 - after that registration
from support.harness.privileges import why_no_namespaces  # noqa: E402 - the same

open_checkout()
# A login may usually open 1,024 files, and some tests need more
allow_open_files(1 << 14)
# Many logins have the umask 002, and lvskeeper refuses files that a group may write
os.umask(0o022)

# The time of one example says more about the load of the machine, or its emulation, than about us
settings.register_profile("night", deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.register_profile("lvskeeper", settings.get_profile("night"), derandomize=True)
settings.register_profile("quick", settings.get_profile("lvskeeper"), max_examples=10)
settings.load_profile("lvskeeper")


def why_not(*, root: bool, ipvs: bool) -> str:
    """Return why a test with these needs cannot run here, or nothing."""
    if (root or ipvs) and why_no_namespaces():
        return why_no_namespaces()
    if ipvs and not ipvs_is_here():
        return f"needs ip_vs, which {lab_kernel()} has not: python -m lvskeeper.lab run -- pytest"
    return ""


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    # Imports make no garbage, and the search for it takes a fifth of the time
    gc.disable()
    try:
        return (yield)
    finally:
        gc.enable()


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    # Only for the selected tests, because the check for ip_vs loads that module
    reasons: dict[tuple[bool, bool], str] = {}
    for item in items:
        root, ipvs = (item.get_closest_marker(name) is not None for name in ("root", "ipvs"))
        if (root, ipvs) not in reasons:
            reasons[root, ipvs] = why_not(root=root, ipvs=ipvs)
        if reason := reasons[root, ipvs]:
            item.add_marker(pytest.mark.skip(reason=reason))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, object, object]:
    if item.get_closest_marker("cold") is None:
        return (yield)
    with warm.using(None):
        return (yield)


def pytest_collection_finish(session: pytest.Session) -> None:
    # Hypothesis's first test searches all objects and modules. It fails for frozen objects, and
    # each lane would repeat it.
    if any(item.get_closest_marker("hypothesis") for item in session.items):
        find(strategies.text(), bool)


def pytest_report_header() -> str:
    return f"laboratory: {lab_kernel()}"


@pytest.fixture
def any_owner(monkeypatch: pytest.MonkeyPatch) -> None:
    """Accept files of any user as configuration: under sudo, the checkout is not root's."""
    monkeypatch.setattr(
        "lvskeeper.kernel.system.config_files.find_weakness", lambda *_, **__: ("", "")
    )


@pytest.fixture(scope="module")
def laboratory() -> Iterator[Laboratory]:
    """A client, a director, a router and three real servers; needs root."""
    with Laboratory() as made:
        yield made


@pytest.fixture(scope="session")
def _ipvs_modules() -> None:
    """Load the modules of IPVS that register with each network namespace.

    IPVS would load them while it holds its lock. If the kernel is deleting the namespace of an
    earlier test at that moment, each waits for the other for good.
    """
    subprocess.run(["modprobe", "-qa", "ip_vs_lblc", "ip_vs_lblcr", "ip_vs_pe_sip"], check=False)
