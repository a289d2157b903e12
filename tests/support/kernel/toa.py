"""Whether the eBPF programs of TOA can run here, and a place for them."""

import contextlib
import os
from collections.abc import Iterator
from functools import cache
from pathlib import Path

import pytest
from support.ipvs.fake_ipvs import FakeIpvs
from support.ipvs.table_server import TableServer
from support.paths import TESTS

from lvskeeper.core.ipvs.dialect import MAINLINE
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.bpf.libbpf import Programs, require_installed
from lvskeeper.lab.daemon import Daemon
from lvskeeper.lab.toa import Place, toa_place
from lvskeeper.lab.vm.kernels import inside_vm


@cache
def why_not() -> str:
    """Return what this machine lacks for the programs, or nothing; a refused program is a fault."""
    if os.geteuid():
        return ""  # such tests are marked
    try:
        require_installed("toa_server")
        if not inside_vm():  # there a load takes seconds, and root has every privilege
            Programs("toa_server").close()
    except OperatorError as error:
        if error.status is not ExitStatus.KERNEL:
            return error.message
    return "" if Path("/sys/kernel/btf/vmlinux").exists() else "the kernel has no BTF"


NEEDS_PROGRAMS = pytest.mark.skipif(bool(why_not()), reason=why_not() or "they are here")


@contextlib.contextmanager
def place(folder: Path) -> Iterator[Place]:
    """Make the place in *folder*; skip the test where that is not allowed."""
    with contextlib.ExitStack() as stack:
        try:
            made = stack.enter_context(toa_place(folder))
        except OperatorError as error:
            pytest.skip(error.message)
        yield made


@contextlib.contextmanager
def without_ipvs(daemon: Daemon, table: Path) -> Iterator[None]:
    """Give *daemon* an IPVS table in memory."""
    with TableServer(FakeIpvs(MAINLINE), table), pytest.MonkeyPatch.context() as environment:
        environment.setenv("PYTHONPATH", f"{TESTS}:{TESTS.parent}")
        daemon.wrapper += ["-m", "support.ipvs.on_table", str(table)]
        yield
