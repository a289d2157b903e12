"""Whether the service can have its eBPF programs."""

from pathlib import Path

import pytest
from support.kernel.toa import NEEDS_PROGRAMS

from lvskeeper.core.ipvs.dialect import FORK_V3, MAINLINE
from lvskeeper.core.ipvs.types import Forward
from lvskeeper.daemon.specs.director import DirectorSpec, RealServerSpec, VirtualServerSpec
from lvskeeper.doctor.findings import Grade, Needs
from lvskeeper.doctor.programs import programs
from lvskeeper.kernel.bpf import libbpf

pytestmark = pytest.mark.integration


def needs(*, native: bool = False, **keywords: int) -> Needs:
    server = RealServerSpec(bytes(4), 80, Forward.FULLNAT, **keywords)
    spec = DirectorSpec(virtual_servers=(VirtualServerSpec("web", (), "rr", (server,)),))
    return Needs(director=spec, traits=FORK_V3 if native else MAINLINE)


@pytest.mark.root
@NEEDS_PROGRAMS
def test_the_kernel_is_asked_only_if_a_server_needs_it() -> None:
    assert not list(programs(needs()))
    assert not list(programs(needs(toa=254, native=True)))
    (found,) = programs(needs(toa=254))
    assert (found.topic, found.verdict) == ("toa", Grade.OK)


@pytest.mark.root
def test_what_is_missing_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(libbpf, "PROGRAMS", Path("/nowhere"))
    toa, header = programs(needs(toa=254, proxy_protocol=True))
    assert (toa.verdict, header.verdict) == (Grade.WARNING, Grade.PROBLEM)
    assert "not compiled" in toa.text
    assert "clang" in toa.command
