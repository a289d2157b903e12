"""Tests of the settings of the heap, each in a new process."""

import subprocess
import sys

import pytest

pytestmark = pytest.mark.integration

PROGRAM = """
import re
from pathlib import Path
from lvskeeper.kernel.system.heap import return_large_blocks

def heap():
    maps = Path("/proc/self/maps").read_text()
    found = re.search(r"^(\\w+)-(\\w+) .*\\[heap\\]$", maps, re.MULTILINE)
    return int(found[2], 16) - int(found[1], 16)

{setting}
bytes(16_000_000)
before = heap()
kept = bytes(8_000_000)
print(heap() - before)
"""
THREADS = """
import os, threading
from pathlib import Path
from lvskeeper.kernel.system.heap import share_one_heap

def used():
    return int(Path("/proc/self/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")

def job(done):
    kept.append([b"x" * size for size in [2000] * 2000][::-200])
    done.set()
    threading.Event().wait()

{setting}
kept, before = [], used()
for _ in range(5):
    done = threading.Event()
    threading.Thread(target=job, args=(done,), daemon=True).start()
    done.wait()
print(used() - before)
"""
"""Five threads in turn need 4 MB, and keep little of it."""


def growth(setting: str, program: str = PROGRAM) -> int:
    done = subprocess.run(
        [sys.executable, "-c", program.format(setting=setting)],
        capture_output=True, text=True, check=True,
    )  # fmt: skip
    return int(done.stdout)


@pytest.mark.integration  # it also judges glibc
def test_a_large_block_after_a_freed_one_is_not_part_of_the_heap() -> None:
    assert growth("return_large_blocks()") < 1_000_000
    # The end of the heap may have had some room left
    assert growth("") > 7_000_000, "glibc gives large blocks back without the setting"


@pytest.mark.integration  # it also judges glibc
def test_a_thread_uses_the_memory_that_another_has_freed() -> None:
    assert growth("share_one_heap()", THREADS) < 8_000_000
    assert growth("", THREADS) > 16_000_000, "threads share their memory without the setting"
