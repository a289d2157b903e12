"""The ways for kernels that lack something, on a kernel that is made to lack it."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from support.kernel import old_kernel
from support.waiting import LIMIT

from lvskeeper.kernel.system import older_kernels

pytestmark = [
    pytest.mark.integration,
    pytest.mark.root,
    pytest.mark.skipif(
        not old_kernel.SUPPORTED, reason="the filter knows the system calls of x86_64 only"
    ),
]

PROGRAM = """
import os, select, subprocess, time
from pathlib import Path
from lvskeeper.kernel.system import older_kernels as older

for lacking in (lambda: os.pidfd_open(os.getpid()), lambda: os.memfd_create("x"),
                lambda: time.clock_gettime(time.CLOCK_BOOTTIME), Path("/proc/self/ns/net").stat):
    try:
        lacking()
    except (AttributeError, OSError):  # some Pythons lack it themselves
        pass
    else:
        raise AssertionError("this kernel lacks nothing")

def ends(process, patience):
    descriptor = older.open_exit_descriptor(process.pid)
    ready, _, _ = select.select([descriptor], [], [], patience)
    os.close(descriptor)
    return bool(ready)

child = subprocess.Popen(["cat"], stdin=subprocess.PIPE)
assert not ends(child, 0.05)
watched = older.open_exit_descriptor(child.pid)
child.stdin.close()
assert select.select([watched], [], [], 10)[0]
assert child.poll() == 0  # it was left to be waited for
assert ends(child, 10)

file = older.open_memory_file("input")
assert os.write(file, b"text") == 4
assert os.pread(file, 9, 0) == b"text"
assert "(deleted)" in os.readlink(f"/proc/self/fd/{file}")
assert os.fstat(file).st_mode & 0o666 == 0o666  # for scripts of other users

before, uptime, after = (
    older.time_since_boot(), float(Path("/proc/uptime").read_text().split()[0]),
    older.time_since_boot(),
)
assert before - 1 < uptime < after + 1
assert older.network_namespace() == 0
try:
    older.network_namespace(Path("/proc/0"))
except FileNotFoundError:
    pass
else:
    raise AssertionError("there is no process 0")
"""


def test_each_has_another_way() -> None:
    done = subprocess.run(
        [sys.executable, old_kernel.__file__, "-c", PROGRAM],
        capture_output=True, text=True, check=False, timeout=LIMIT,
    )  # fmt: skip
    assert (done.returncode, done.stderr) == (0, "")


def test_this_kernel_names_its_network_namespace() -> None:
    assert older_kernels.network_namespace() > 0


def test_a_python_without_pidfd_open_needs_no_thread(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr(os, "pidfd_open", raising=False)
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as child:
        descriptor = older_kernels.open_exit_descriptor(child.pid)
        assert "pidfd" in str(Path(f"/proc/self/fd/{descriptor}").readlink())
    os.close(descriptor)
    with pytest.raises(ProcessLookupError):
        older_kernels.open_exit_descriptor(child.pid)
