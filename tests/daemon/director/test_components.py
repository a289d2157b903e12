"""What holds for each component of the director."""

import ctypes
import os
import re
from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest
from support.daemon.director_site import PORTS, Site, configuration, site
from support.daemon.every_component import EVERYTHING, network
from support.ipvs.fake_ipvs import FakeIpvs
from support.kernel.toa import NEEDS_PROGRAMS
from support.networks.fullnat_net import run
from support.waiting import until

from lvskeeper.core.access.rules import TABLE
from lvskeeper.core.fullnat.nft_parts import removal
from lvskeeper.core.fullnat.timeouts import OwnTimeouts
from lvskeeper.core.ipvs.dialect import MAINLINE
from lvskeeper.daemon.director import upkeep
from lvskeeper.daemon.director.rules import connection_timeouts
from lvskeeper.daemon.ipc.channel import Failed
from lvskeeper.daemon.ipc.requests import GetSnapshot
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.bpf.libbpf import LIBRARY
from lvskeeper.kernel.bpf.objects import OBJECTS
from lvskeeper.kernel.conntrack.conntrackd import Conntrackd
from lvskeeper.kernel.ipvs.client import IpvsClient
from lvskeeper.kernel.nft.client import Nft
from lvskeeper.kernel.system.programs import find_program
from lvskeeper.observe.views.director import IpvsProcessView

pytestmark = [
    pytest.mark.integration,
    pytest.mark.root,
    pytest.mark.asyncio,
    NEEDS_PROGRAMS,
    pytest.mark.skipif(find_program("conntrackd") is None, reason="no conntrackd"),
]

PLAIN = configuration(PORTS[0])
EVERY_PART = {
    "lvskeeper_access", "lvskeeper_handshakes", "lvskeeper_resets", "lvskeeper_headers",
    "lvskeeper_ports", "lvskeeper_timeouts", "conntrackd", "sync daemon",
    *(each.hook.name for each in OBJECTS if each.hook),
}  # fmt: skip
FILTERS = "tc filter show dev back0 egress; tc filter show dev lo egress"
PER_CPU_ARRAY = "6"
BROKEN = OperatorError("it broke", status=ExitStatus.KERNEL)


@pytest.fixture(autouse=True)
def namespace(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setattr(upkeep, "SLOW_TURN_INTERVAL", 0.05)
    with network():
        yield


def parts(here: Site) -> set[str]:
    """Return what the kernel has of lvskeeper, besides the ruleset and its guard."""
    tables = set(re.findall(r"lvskeeper_\w+", run("nft list tables"))) - {"lvskeeper_guard"}
    hooks = set(re.findall(r"lvskeeper_\w+", run(FILTERS)))
    others = {
        "conntrackd": Conntrackd(here.folder / "conntrackd.ctl").process(),
        "sync daemon": here.kernel.daemons,
    }
    return tables | hooks | {name for name, there in others.items() if there}


async def until_it_has(here: Site, wanted: set[str]) -> None:
    await until(lambda: parts(here) == wanted)


async def problems(here: Site, words: str) -> list[str]:
    view = msgspec.json.decode((await here.question(GetSnapshot())).body, type=IpvsProcessView)
    texts = (problem.text.removeprefix("the kernel refuses: ") for problem in view.refusals)
    return [text for text in texts if words in text]


async def until_no_problem(here: Site, words: str) -> None:
    await until(lambda: not here.director._reconciler.steps.failed)
    assert await problems(here, words) == []


async def test_after_remove_the_kernel_has_nothing_of_any_component(tmp_path: Path) -> None:
    async with site(FakeIpvs(MAINLINE), tmp_path) as here:
        await here.applied(EVERYTHING)
        await until_it_has(here, EVERY_PART)
        # Not through a stop, which also removes whatever has a name of lvskeeper.
        for component in here.director._reconciler.components:
            await component.remove()
        assert parts(here) == set()


@pytest.mark.parametrize("step", ["before_table", "after_table"])
async def test_a_failed_step_is_a_problem_until_its_repetition_succeeds(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, step: str
) -> None:
    failing = set()

    def let_fail(component: object) -> None:
        work, name = getattr(component, step), type(component).__name__

        async def maybe(spec: object) -> None:
            if name in failing:
                raise OperatorError(f"{name} broke", status=ExitStatus.KERNEL)
            await work(spec)

        monkeypatch.setattr(component, step, maybe)

    async with site(FakeIpvs(MAINLINE), tmp_path) as here:
        components = here.director._reconciler.components
        optional = [each for each in components if step == "after_table" or not each.REQUIRED]
        names = [*dict.fromkeys(type(component).__name__ for component in optional)]
        for component in optional:
            let_fail(component)
        for text, wanted in ((EVERYTHING, EVERY_PART), (PLAIN, {"lvskeeper_handshakes"})):
            failing.update(names)
            await here.applied(text)
            assert await problems(here, "broke") == [f"{name} broke" for name in names]
            failing.clear()
            await until_no_problem(here, "broke")
            await until_it_has(here, wanted)


async def test_a_required_step_that_fails_refuses_the_configuration(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with site(FakeIpvs(MAINLINE), tmp_path) as here:
        await here.applied(PLAIN)
        before = parts(here), here.kernel.table.keys()
        apply = Nft.apply

        async def refuse_access(self: Nft, text: str) -> int:
            if "lvskeeper_access" in text:
                raise BROKEN
            return await apply(self, text)

        monkeypatch.setattr(Nft, "apply", refuse_access)
        answer = await here.apply(EVERYTHING, reload=True)
        assert isinstance(answer, Failed)
        assert answer.intact
        assert (parts(here), here.kernel.table.keys()) == before


async def test_rules_of_a_removed_service_go_after_a_failure_of_nft(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    other = configuration(PORTS[0], vip="198.51.100.9", extra="deny 203.0.113.7")
    async with site(FakeIpvs(MAINLINE), tmp_path) as here:
        await here.applied(PLAIN + other)
        apply = Nft.apply

        async def keep_access(self: Nft, text: str) -> int:
            if text == removal(TABLE):
                raise BROKEN
            return await apply(self, text)

        with monkeypatch.context() as patched:
            patched.setattr(Nft, "apply", keep_access)
            await here.applied(PLAIN)
            assert await problems(here, "broke") == ["it broke"]
        await until_no_problem(here, "broke")
        assert "lvskeeper_access" not in parts(here)


async def test_timeouts_that_were_refused_are_set_later(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(*_: object) -> None:
        raise BROKEN

    async with site(FakeIpvs(MAINLINE), tmp_path) as here:
        with monkeypatch.context() as patched:
            patched.setattr(IpvsClient, "set_timeouts", refuse)
            await here.applied(f"global_defs {{\nlvs_timeouts tcp 77\n}}{PLAIN}")
        await until_no_problem(here, "broke")
        assert here.kernel.timeouts.tcp == 77


async def test_timeouts_of_connections_are_set_after_a_failure_of_nft(tmp_path, monkeypatch):
    def refuse(_):
        raise BROKEN

    monkeypatch.setattr(connection_timeouts, "INTERVAL", 0.05)
    monkeypatch.setattr(connection_timeouts, "RETRY_INTERVAL", 0.05)
    async with site(FakeIpvs(MAINLINE), tmp_path) as here:
        with monkeypatch.context() as patched:
            patched.setattr(OwnTimeouts, "text", refuse)
            await here.applied(EVERYTHING)
            assert "lvskeeper_timeouts" not in parts(here)
        await until_it_has(here, EVERY_PART)


async def test_the_next_reload_ends_the_repetition(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(*_: object) -> None:
        raise BROKEN

    monkeypatch.setattr(IpvsClient, "set_timeouts", refuse)
    async with site(FakeIpvs(MAINLINE), tmp_path) as here:
        await here.applied(f"global_defs {{\nlvs_timeouts tcp 77\n}}{PLAIN}")
        assert await problems(here, "broke") == ["it broke"]
        await here.applied(f"global_defs {{\nlvs_manage_sysctls no\n}}{PLAIN}")  # no own timeout
        assert await problems(here, "broke") == []


async def test_the_maps_go_with_their_keywords_and_are_small_for_each_cpu(tmp_path: Path) -> None:
    def exists(number: int) -> bool:
        fd = ctypes.CDLL(LIBRARY).bpf_map_get_fd_by_id(number)
        return fd >= 0 and not os.close(fd)

    def maps() -> dict[int, dict[str, str]]:
        texts = run(f"tail -n 20 /proc/{os.getpid()}/fdinfo/*", check=False).split("==>")
        found = (dict(re.findall(r"(\w+):\t(\w+)", text)) for text in texts if "map_id" in text)
        return {int(info["map_id"]): info for info in found}

    others = maps()
    async with site(FakeIpvs(MAINLINE), tmp_path) as here:
        await here.applied(EVERYTHING)
        loaded = {number: info for number, info in maps().items() if number not in others}
        arrays = [info for info in loaded.values() if info["map_type"] == PER_CPU_ARRAY]
        assert 0 < sum(int(it["value_size"]) * int(it["max_entries"]) for it in arrays) < 64 << 10
        await here.applied(PLAIN)
        await until(lambda: not any(map(exists, loaded)))
