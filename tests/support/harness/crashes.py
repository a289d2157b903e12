"""A pytest plugin: a test fails if a process of a daemon has crashed.

The supervisor starts the process again at once, so the test's own assertions rarely notice that.
"""

import pytest

from lvskeeper.lab.daemon import Daemon

CRASHED = "a process of the daemon has crashed"


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call():
    try:
        return (yield)
    finally:
        crashed, Daemon.crashed[:] = Daemon.crashed[:], []
        if crashed:
            pytest.fail(f"{CRASHED}:\n{crashed[0].noise}")
