"""This kernel and the oldest kernel of the tests accept each eBPF program."""

import pytest
from support.kernel.toa import NEEDS_PROGRAMS
from support.paths import ROOT

from lvskeeper.kernel.bpf.libbpf import Programs

# Older kernels refuse programs that newer ones accept; the tests with ipvs run on the oldest.
pytestmark = [pytest.mark.integration, pytest.mark.root, NEEDS_PROGRAMS]
NAMES = sorted(path.name.removesuffix(".bpf.c") for path in ROOT.glob("lvskeeper/bpf/*.bpf.c"))


@pytest.mark.parametrize("where", ["host", pytest.param("oldest", marks=pytest.mark.ipvs)])
@pytest.mark.parametrize("name", NAMES)
def test_the_kernel_accepts(name: str, where: str) -> None:
    assert where
    Programs(name).close()
