"""A reload gets its eBPF programs first, and no failure of them ends the director."""

import asyncio
import errno
import os
from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest
from support.daemon.director_site import PORTS, Site, configuration, listening, site
from support.ipvs.fake_ipvs import FakeIpvs
from support.kernel.toa import NEEDS_PROGRAMS
from support.networks.fullnat_net import empty_namespace, run
from support.waiting import LIMIT, PAUSE

from lvskeeper.core.ipvs.dialect import MAINLINE
from lvskeeper.daemon.ipc.channel import Applied, Failed
from lvskeeper.daemon.ipc.requests import GetSnapshot
from lvskeeper.kernel.bpf import libbpf
from lvskeeper.kernel.bpf.fast_path import FastPathPrograms
from lvskeeper.kernel.bpf.toa import DirectorPrograms
from lvskeeper.observe.views.director import IpvsProcessView

pytestmark = [
    pytest.mark.integration,
    pytest.mark.root,
    pytest.mark.asyncio,
    NEEDS_PROGRAMS,
    pytest.mark.steady_clock(skip=False),
]

LIPS = "local_address_group lips {\n  10.9.0.1-2 back0\n}\n"
WEB = "tcp 198.51.100.1:80"
KEYWORDS = ("toa", "proxy_protocol v2", "fast_path")


def text(*lines: str, ports: tuple[int, ...] = PORTS[:1]) -> str:
    extra = "\n".join(("laddr_group_name lips", *lines))
    return configuration(*ports, kind="FNAT", head=LIPS, extra=extra)


@pytest.fixture(autouse=True)
def namespace() -> Iterator[None]:
    with empty_namespace():
        run("ip link add back0 type veth peer name back1; ip link set back0 up")
        yield


async def view(here: Site) -> IpvsProcessView:
    return msgspec.json.decode((await here.question(GetSnapshot())).body, type=IpvsProcessView)


async def problems(here: Site) -> str:
    return "\n".join(map(str, (await view(here)).refusals))


def descriptors() -> int:
    with os.scandir("/proc/self/fd") as entries:
        return sum("bpf" in str(Path(one.path).readlink()) for one in entries)


@pytest.mark.parametrize("keyword", KEYWORDS)
async def test_a_reload_without_its_programs_changes_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, keyword: str
) -> None:
    async with listening(*PORTS), site(FakeIpvs(MAINLINE), tmp_path) as here:
        await here.applied(text())
        before = run("nft -s list ruleset")
        with monkeypatch.context() as without:
            without.setattr(libbpf, "PROGRAMS", tmp_path / "nowhere")
            answer = await here.apply(text(keyword, ports=PORTS), reload=True)
        assert isinstance(answer, Failed)
        assert answer.intact
        assert (
            f"nothing was changed, because `{keyword.split(maxsplit=1)[0]}` cannot work"
            in answer.message
        )
        assert (here.destinations(), run("nft -s list ruleset")) == ([PORTS[0]], before)
        assert "does not work" not in await problems(here)

        assert isinstance(await here.apply(text(keyword), reload=True), Applied)
        assert (await view(here)).programs == {keyword.split(maxsplit=1)[0]: (WEB,)}
        assert isinstance(await here.apply(text(), reload=True), Applied)
        assert (await view(here)).programs == {}


async def test_a_device_without_room_refuses_it_too_and_no_program_stays(tmp_path: Path) -> None:
    async with listening(*PORTS), site(FakeIpvs(MAINLINE), tmp_path) as here:
        await here.applied(text())
        run("tc qdisc add dev lo ingress")
        before = descriptors()
        answer = await here.apply(text("toa"), reload=True)
        assert isinstance(answer, Failed)
        assert "lo has the qdisc `ingress`" in answer.message
        assert descriptors() == before


async def test_programs_that_were_missing_before_block_only_new_users(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(libbpf, "PROGRAMS", tmp_path / "nowhere")
    async with listening(*PORTS), site(FakeIpvs(MAINLINE), tmp_path) as here:
        await here.applied(text("toa"))
        assert (await view(here)).programs == {}
        assert isinstance(await here.apply(text("toa", ports=PORTS), reload=True), Applied)
        assert "`toa` does not work" in await problems(here)
        other = configuration(PORTS[0], kind="FNAT", vip="198.51.100.2",
                              extra="laddr_group_name lips\ntoa")  # fmt: skip
        assert isinstance(await here.apply(text("toa") + other, reload=True), Failed)


@pytest.mark.parametrize(
    ("owner", "step"),
    [
        (DirectorPrograms, "__init__"), (DirectorPrograms, "fill"), (DirectorPrograms, "counters"),
        (FastPathPrograms, "permit"), (FastPathPrograms, "begin_counting"),
    ],
)  # fmt: skip
async def test_an_error_of_the_system_is_a_problem_and_checks_go_on(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, owner: type, step: str
) -> None:
    def fail(*_: object) -> None:
        raise OSError(errno.EMFILE, os.strerror(errno.EMFILE))

    monkeypatch.setattr(owner, step, fail)
    async with listening(*PORTS) as servers, site(FakeIpvs(MAINLINE), tmp_path) as here:
        await here.applied(text("toa", "fast_path", ports=PORTS))
        async with asyncio.timeout(LIMIT):  # some steps belong to jobs that follow the reload
            while "Too many open files" not in await problems(here):  # noqa: ASYNC110 - no event
                await asyncio.sleep(PAUSE)
        servers[PORTS[0]].close()
        await here.until(lambda: here.destinations() == [*PORTS[1:]])


async def test_state_files_that_cannot_be_used_stop_nothing(tmp_path: Path) -> None:
    for name in ("director.json", "overrides.json"):
        (tmp_path / name).mkdir()
    (tmp_path / "toa").symlink_to("toa")
    async with listening(*PORTS) as servers, site(FakeIpvs(MAINLINE), tmp_path) as here:
        await here.applied(text("toa", ports=PORTS))
        found = await problems(here)
        assert "director.json: Is a directory; the daemon has started without" in found
        assert "overrides.json: Is a directory; the daemon has started without" in found
        assert "toa is a link of root, and root does not follow it" in found
        assert "lvskeeper_toa" in run("tc filter show dev lo egress")
        servers[PORTS[0]].close()
        await here.until(lambda: here.destinations() == [*PORTS[1:]])

        for name in ("director.json", "overrides.json"):
            (tmp_path / name).rmdir()
        await here.apply(text(), reload=True)
        assert str(tmp_path) not in await problems(here)
        assert "lvskeeper_toa" not in run("tc filter show dev lo egress")
