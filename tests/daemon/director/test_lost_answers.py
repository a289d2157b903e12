"""An answer of the kernel is lost in the middle of an operation: the end is the same.

Each operation is done once in peace, and then again and again, with another answer lost each time.
"""

from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
from support.daemon.director_site import PORTS, Site, configuration, listening, site
from support.ipvs.fake_ipvs import FakeIpvs
from support.kernel import kernel_tables
from support.kernel.lost_answers import LostAnswers
from support.networks.fullnat_net import empty_namespace, run
from support.waiting import until

from lvskeeper.core.ipvs.dialect import MAINLINE
from lvskeeper.core.sync.role import SyncRole
from lvskeeper.daemon.ipc.requests import Override

pytestmark = [
    pytest.mark.integration,
    pytest.mark.root,
    pytest.mark.asyncio,
    pytest.mark.timeout(600),
]

LIPS = "local_address_group lips {\n  10.9.0.1-2 back0\n}\n"
COOKIES = "  laddr_group_name lips\n  syn_proxy\n  syn_proxy_mss 1400\n  syn_proxy_wscale 7"
INSTANCE = "vrrp_instance VI {\n  interface lo\n  virtual_router_id 9\n}\n"
SYNC = "global_defs {\n  lvs_sync_daemon lo VI\n}\n" + INSTANCE
SHORT = configuration(PORTS[0], kind="FNAT", head=LIPS, extra=COOKIES)
LONG = (
    configuration(*PORTS[:2], kind="FNAT", head=LIPS + SYNC, extra=COOKIES)
    + configuration(PORTS[2], kind="FNAT", extra=COOKIES, vip="198.51.100.2")
)  # fmt: skip

type Step = Callable[[], Awaitable[object]]


@pytest.fixture(autouse=True)
def namespace() -> Iterator[None]:
    with empty_namespace():
        run("ip link set lo up; ip link add back0 type veth peer name back1")
        run("ip link set back0 up")
        yield


def state(here: Site) -> tuple[Any, ...]:
    """Return all that the director keeps in the kernel."""
    rules = run("exec nft -s -nn list table inet lvskeeper", check=False)
    addresses = kernel_tables.addresses_of_device("back0")
    return dict(here.kernel.table), sorted(here.kernel.daemons), sorted(rules.split()), addresses


async def order(here: Site, action: str) -> None:
    await here.question(Override(action, server=f"127.0.0.1:{PORTS[0]}", force=True))


@asynccontextmanager
async def health(here: Site) -> AsyncIterator[tuple[Step, Step]]:
    async with AsyncExitStack() as stack:

        async def come() -> None:
            await stack.enter_async_context(listening(PORTS[0]))

        await come()
        await here.applied(SHORT)
        yield stack.aclose, come


@asynccontextmanager
async def override(here: Site) -> AsyncIterator[tuple[Step, Step]]:
    async with listening(PORTS[0]):
        await here.applied(SHORT)
        yield lambda: order(here, "drain"), lambda: order(here, "undrain")


@asynccontextmanager
async def drain_to_its_end(here: Site) -> AsyncIterator[tuple[Step, Step]]:
    here.kernel.idle = here.kernel.templates = 0
    async with listening(PORTS[0]):
        await here.applied(SHORT)
        (entry,) = here.kernel.table.values()
        here.kernel.active = dict.fromkeys(entry.destinations, 0)

        async def drain() -> None:
            await order(here, "drain")
            await until(lambda: not here.destinations())

        yield drain, lambda: order(here, "undrain")


@asynccontextmanager
async def reload(here: Site) -> AsyncIterator[tuple[Step, Step]]:
    async with listening(*PORTS):
        await here.applied(SHORT)
        yield lambda: here.applied(LONG), lambda: here.applied(SHORT)


@asynccontextmanager
async def sync_role(here: Site) -> AsyncIterator[tuple[Step, Step]]:
    async with listening(*PORTS):
        await here.applied(LONG)
        yield (
            lambda: here.channel.send(SyncRole(master=True)),
            lambda: here.channel.send(SyncRole(master=False)),
        )


@pytest.mark.parametrize(
    ("operation", "lost"),
    [
        (health, 1), (health, 2), (health, 5), (override, 1), (override, 5),
        (drain_to_its_end, 1), (reload, 1), (sync_role, 1), (sync_role, 2),
    ],
)  # fmt: skip
async def test_a_lost_answer_changes_nothing_in_the_end(
    operation: Any, lost: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("lvskeeper.daemon.director.upkeep.OVERRIDE_INTERVAL", 0.1)
    monkeypatch.setattr("lvskeeper.daemon.director.upkeep.DRIFT_INTERVAL", 0.1)
    monkeypatch.setattr("lvskeeper.daemon.director.upkeep.SLOW_TURN_INTERVAL", 0.3)
    answers = LostAnswers(monkeypatch)
    async with site(FakeIpvs(MAINLINE), tmp_path) as here, operation(here) as steps:
        expected, needed = [state(here)], []
        for step in steps * 2:
            answers.lose(0, 0)
            await step()
            expected.append(await settled(here, expected[-1]))
            needed.append(answers.seen)
        del expected[0]
        assert expected[:2] == expected[2:]
        assert expected[0] != expected[1]
        for first in range(0, max(needed[2:]), lost):
            for step, wanted in zip(steps, expected, strict=False):
                answers.lose(first, lost)
                await step()
                # The table is in memory, and the rest takes a program for each look
                await until(lambda table=wanted[0]: dict(here.kernel.table) == table)
                await until(lambda wanted=wanted: state(here) == wanted)
        assert not here.named("drift_repaired")
        assert here.director._reconciler.table.repairs == 0
        assert not here.named("ruleset_repaired")


async def settled(here: Site, before: object) -> tuple[Any, ...]:
    """Return the next state after *before* that lasts for some looks at the table."""
    now, since = state(here), 0
    while now == before or rounds(here) < since + 5:
        last = rounds(here)
        await until(lambda last=last: rounds(here) > last)
        if (found := state(here)) != now:
            now, since = found, rounds(here)
    return now


def rounds(here: Site) -> int:
    return here.director._upkeep.rounds
