"""A director checks DR servers at the virtual address, and finds out what they lack."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from support.daemon.director_site import site
from support.ipvs.fake_ipvs import FakeIpvs
from support.kernel.toa import NEEDS_PROGRAMS
from support.networks.fullnat_net import namespace, run
from support.traffic.dr_servers import BARE, VIP, dr_servers, place, text

from lvskeeper.core.ipvs.dialect import MAINLINE
from lvskeeper.daemon.ipc.channel import Stop, Stopped
from lvskeeper.kernel.bpf import libbpf

pytestmark = [
    pytest.mark.integration,
    pytest.mark.root,
    NEEDS_PROGRAMS,
    pytest.mark.steady_clock(skip=False),
]


@pytest.fixture
def servers() -> Iterator[None]:
    with dr_servers():
        yield


@pytest.mark.usefixtures("servers")
@pytest.mark.parametrize("family", [4, 6])
@pytest.mark.parametrize("master", [False, True])
@pytest.mark.asyncio
async def test_a_server_that_clients_cannot_use_is_down_with_the_reason(
    family: int, master: bool, tmp_path: Path
) -> None:
    if master:
        run(f"ip addr add {VIP[family]} dev br0 {'nodad preferred_lft 0' if family == 6 else ''}")
    kernel = FakeIpvs(MAINLINE)
    async with site(kernel, tmp_path) as here:
        await here.applied(text(family))
        await here.until(lambda: len(here.named("vip_unanswered")) == 3)
        causes = {
            event.real_server: f"{event.cause}: {event.command}"
            for event in here.named("vip_unanswered")
        }
        reasons = [causes[key] for key in sorted(causes)]
        assert "does not have the virtual address" in reasons[0]
        assert f"ip address add {VIP[family]}/{32 if family == 4 else 128} dev lo" in reasons[0]
        assert "firewall drops packets" in reasons[1]
        assert "does not listen" in reasons[2]

        await here.until(lambda: len(here.destinations()) == 1)

        with namespace(place(BARE)):
            run(f"ip addr add {VIP[family]} dev lo {'nodad' if family == 6 else ''}")
        await here.until(lambda: len(here.destinations()) == 2)
        assert await here.query(Stop(remove=True)) == Stopped()
    assert "lvskeeper" not in run("tc filter show dev br0 ingress; tc filter show dev br0 egress")


@pytest.mark.usefixtures("servers")
@pytest.mark.asyncio
async def test_without_the_programs_checks_go_to_the_own_address(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(libbpf, "PROGRAMS", tmp_path / "nowhere")
    kernel = FakeIpvs(MAINLINE)
    async with site(kernel, tmp_path) as here:
        await here.applied(text(4))
        (reported,) = here.named("vip_checks_unavailable")
        assert "not compiled" in str(reported)
        checks = [
            check
            for one in here.director._reconciler.virtual_servers
            for _, check in one.pool.checkers
        ]
        await here.until(lambda: all(check.last for check in checks))
        assert all(check.last.ok for check in checks)
