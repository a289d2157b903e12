"""Where the director has its TOA programs, and what it does without them."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from support.daemon.director_site import PORTS, configuration, listening, site
from support.ipvs.fake_ipvs import FakeIpvs
from support.kernel.toa import NEEDS_PROGRAMS
from support.networks.fullnat_net import empty_namespace, run

from lvskeeper.core.fullnat.toa import ToaTables
from lvskeeper.core.ipvs.dialect import FORK_V3, MAINLINE
from lvskeeper.core.ipvs.types import Family, Protocol, ServiceKey
from lvskeeper.daemon.compile.load import load_file
from lvskeeper.daemon.director.programs.toa_programs import ToaPrograms, toa_tables
from lvskeeper.daemon.ipc.channel import Stop, Stopped
from lvskeeper.daemon.specs.director_message import read_director
from lvskeeper.kernel.bpf import libbpf
from lvskeeper.units import parse_address

LIPS = "local_address_group lips {\n  10.9.0.1-2 back0\n}\n"


def text(toa: str = "toa", kind: str = "FNAT") -> str:
    return configuration(PORTS[0], kind=kind, head=LIPS, extra=f"  laddr_group_name lips\n  {toa}")


@pytest.fixture
def namespace() -> Iterator[None]:
    with empty_namespace():
        run("ip link add back0 type veth peer name back1; ip link set back0 up")
        yield


def filters() -> str:
    return run("tc filter show dev lo ingress; tc filter show dev lo egress")


def test_the_tables_of_a_configuration(tmp_path: Path) -> None:
    file = tmp_path / "toa.conf"
    file.write_text(
        f"{LIPS}virtual_server 192.0.2.1 80 {{\nprotocol TCP\nlb_kind FNAT\n"
        "laddr_group_name lips\ntoa\n"
        "real_server 10.0.1.1 8080 {\n}\nreal_server 10.0.1.2 8080 {\ntoa no\n}\n}\n"
        "virtual_server 192.0.2.2 80 {\nprotocol TCP\nlb_kind FNAT\nladdr_group_name lips\n"
        "real_server 10.0.1.1 8080 {\n}\n}\n"
    )
    loaded = load_file(str(file))
    key = ServiceKey(Family.INET, Protocol.TCP, parse_address("192.0.2.1"), 80)
    assert toa_tables(read_director(loaded.spec)) == ToaTables(
        frozenset(map(parse_address, ("10.9.0.1", "10.9.0.2"))),
        {key: 254},
        {(key, parse_address("10.0.1.2"), 8080): 0},
    )


@pytest.mark.integration
@pytest.mark.root
@pytest.mark.usefixtures("namespace")
@NEEDS_PROGRAMS
@pytest.mark.asyncio
@pytest.mark.steady_clock(skip=False)
async def test_programs_come_and_go_with_the_keyword_and_outlive_the_director(
    tmp_path: Path,
) -> None:
    kernel = FakeIpvs(MAINLINE)
    async with listening(PORTS[0]):
        async with site(kernel, tmp_path) as here:
            await here.applied(text("toa no"))
            assert not filters()
            await here.applied(text())
            assert filters().count("lvskeeper_toa") == 2
            assert "reset tcp option 254" in run("nft list table inet lvskeeper")
            assert here.component(ToaPrograms).counters() is not None
            await here.director._reconciler.nft_ruleset.check_drift()
            assert not here.named("ruleset_repaired")
            await here.gone()
        assert filters().count("lvskeeper_toa") == 2
        before = filters()
        async with site(kernel, tmp_path) as here:
            await here.applied(text())
            assert filters().count("lvskeeper_toa") == 2
            assert filters() != before  # another program, in the same place
            await here.applied(text("toa no"))
            assert not filters()
            await here.applied(text())
            assert await here.query(Stop(remove=True)) == Stopped()
        assert not filters()
        assert "clsact" not in run("tc qdisc show dev lo")


@pytest.mark.integration
@pytest.mark.root
@pytest.mark.usefixtures("namespace")
@NEEDS_PROGRAMS
@pytest.mark.asyncio
@pytest.mark.steady_clock(skip=False)
async def test_programs_that_another_program_removes_come_back(tmp_path: Path) -> None:
    async with listening(PORTS[0]), site(FakeIpvs(MAINLINE), tmp_path) as here:
        await here.applied(text())
        run("tc qdisc del dev lo clsact")
        await here.until(filters)


@pytest.mark.integration
@pytest.mark.root
@pytest.mark.usefixtures("namespace")
@pytest.mark.asyncio
@pytest.mark.steady_clock(skip=False)
async def test_fullnat_works_without_the_programs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(libbpf, "PROGRAMS", tmp_path / "nowhere")
    kernel = FakeIpvs(MAINLINE)
    async with listening(PORTS[0]), site(kernel, tmp_path) as here:
        assert (await here.applied(text())).operations == 2
        (reported,) = here.named("toa_unavailable")
        assert "not compiled" in str(reported)
        assert here.component(ToaPrograms).counters() is None


@pytest.mark.integration
@pytest.mark.root
@pytest.mark.usefixtures("namespace")
@pytest.mark.asyncio
@pytest.mark.steady_clock(skip=False)
async def test_a_fullnat_kernel_needs_no_programs(tmp_path: Path) -> None:
    async with listening(PORTS[0]), site(FakeIpvs(FORK_V3), tmp_path) as here:
        await here.applied(text())
        assert not filters()
        assert not here.named("toa_unavailable")
