"""Tests of how a process is scheduled, each in a new process."""

import subprocess
import sys

PROGRAM = """
import gc
from lvskeeper.kernel.system.scheduling import set_scheduling

set_scheduling()
gc.collect()
gc.disable()
set_scheduling()
print(gc.collect())
"""


def test_it_leaves_no_garbage_that_a_reload_would_freeze() -> None:
    assert subprocess.check_output([sys.executable, "-c", PROGRAM], text=True) == "0\n"
