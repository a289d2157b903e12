"""A process without descriptors writes no traceback into its log."""

import subprocess
import sys

import pytest

PROGRAM = """
import asyncio, gc, resource, sys
from lvskeeper.kernel.system.own_loop import run_in_own_loop
resource.setrlimit(resource.RLIMIT_NOFILE, (3 + int(sys.argv[1]), 100))
try:
    print(run_in_own_loop(lambda: asyncio.to_thread(str, "done")))
except OSError as error:
    print(error.strerror)
gc.collect()
"""


@pytest.mark.parametrize(
    ("free", "result"), [(0, "Too many open files"), (1, "Too many open files"), (9, "done")]
)
def test_a_lack_of_descriptors_is_only_an_error(free, result):
    command = [sys.executable, "-c", PROGRAM, str(free)]
    done = subprocess.run(command, capture_output=True, text=True, check=True)
    assert (done.stdout.strip(), done.stderr) == (result, "")
