"""BFD_CHECK: what the status of a session means for its real server."""

import asyncio

import pytest

from lvskeeper.core.health.spec import CheckKind, CheckSpec, Phase
from lvskeeper.daemon.director.checks.bfd_check import BfdProber
from lvskeeper.daemon.ipc.bfd import SessionChanged, SessionStatus
from lvskeeper.units import parse_address

pytestmark = pytest.mark.integration

CHECK = CheckSpec(CheckKind.BFD, parse_address("192.0.2.9"), 80, session="gateway")


@pytest.mark.parametrize(
    ("status", "phase"),
    [
        (SessionStatus.UP, Phase.DONE),
        (SessionStatus.DOWN, Phase.CONNECT),
        (SessionStatus.ADMIN_DOWN, Phase.DONE),
    ],
)
def test_only_a_failure_takes_the_server_down(status, phase):
    async def main():
        prober = BfdProber()
        probe = asyncio.ensure_future(prober.probe(CHECK))
        await asyncio.sleep(0)
        assert not probe.done(), "a probe waits for the first status"
        assert prober.note(SessionChanged("gateway", status, "", 1.0))
        assert (await probe).phase is phase

    asyncio.run(main())
