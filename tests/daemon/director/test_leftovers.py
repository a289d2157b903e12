"""A stop and ``cleanup`` remove the tables and programs of any version, and no others."""

import asyncio
import contextlib
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.daemon.director_site import PORTS, configuration, listening, site
from support.ipvs.fake_ipvs import FakeIpvs
from support.kernel.toa import NEEDS_PROGRAMS
from support.networks.fullnat_net import empty_namespace, run

from lvskeeper.cli.main import main
from lvskeeper.core.ipvs.dialect import MAINLINE
from lvskeeper.daemon.ipc.channel import Stop, Stopped
from lvskeeper.doctor.needs import leftovers
from lvskeeper.kernel.bpf.objects import Hook
from lvskeeper.kernel.bpf.toa import DirectorPrograms
from lvskeeper.kernel.netlink.rtnetlink_codec import LOOPBACK

pytestmark = [pytest.mark.integration, pytest.mark.root, NEEDS_PROGRAMS]

OTHERS = ("ip lvskeeper_access", "inet lvskeepers", "inet filter")


@pytest.fixture(autouse=True)
def namespace() -> Iterator[None]:
    with empty_namespace():
        for table in (*OTHERS, "inet lvskeeper_access", "inet lvskeeper_later"):
            run(f"nft add table {table}")
        with contextlib.closing(DirectorPrograms()) as programs:
            for hook in (Hook("lvskeeper_later", 77), Hook("cilium", 1)):
                programs.attach_to([LOOPBACK], hook)
        yield


def only_others_are_left() -> None:
    assert sorted(run("nft list tables").splitlines()) == sorted(f"table {one}" for one in OTHERS)
    filters = run("tc filter show dev lo ingress; tc filter show dev lo egress")
    assert (filters.count("lvskeeper"), filters.count("cilium")) == (0, 2)


def test_doctor_names_them_and_cleanup_removes_them(tmp_path: Path, capsys) -> None:
    names = "table inet lvskeeper_access, table inet lvskeeper_later, eBPF programs lvskeeper_later"
    (found,) = leftovers(tmp_path)
    assert found.text == f"no daemon runs, but the kernel still has {names}"
    assert main(["cleanup", "--vips", "--run-dir", str(tmp_path)]) == 0
    assert capsys.readouterr().out == "nothing to remove\n"
    assert main(found.command.split()[1:]) == 0
    assert capsys.readouterr().out.splitlines() == [f"removed {one}" for one in names.split(", ")]
    only_others_are_left()
    assert [one.text for one in leftovers(tmp_path)] == ["none"]


def test_a_stop_removes_them(tmp_path: Path) -> None:
    async def serve_and_stop() -> None:
        async with listening(PORTS[0]), site(FakeIpvs(MAINLINE), tmp_path) as here:
            await here.applied(configuration(PORTS[0]))
            assert await here.query(Stop(remove=True)) == Stopped()

    asyncio.run(serve_and_stop())
    only_others_are_left()
