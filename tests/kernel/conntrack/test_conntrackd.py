"""How long conntrackd may take for an answer; the test answers in its place."""

import asyncio
from pathlib import Path

import pytest

from lvskeeper.core.sync.transfer.conntrackd import Request
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.conntrack import conntrackd
from lvskeeper.kernel.conntrack.conntrackd import Conntrackd

pytestmark = pytest.mark.integration


@pytest.mark.asyncio
async def test_a_walk_through_a_table_may_take_longer_than_any_other_answer(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(conntrackd, "ANSWER_TIMEOUT", 0.02)
    ready = asyncio.Event()

    async def answer(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await ready.wait()
        writer.write(b"done")
        writer.close()

    path = tmp_path / "control"
    async with await asyncio.start_unix_server(answer, path):
        control = Conntrackd(path)
        walks = (Request.SEND_BULK, Request.FLUSH_OWN, Request.RESYNC)
        walking = [asyncio.create_task(control.query(request)) for request in walks]
        for request in (Request.STATS, Request.PULL_FROM_PEER):
            with pytest.raises(OperatorError, match="it does not answer"):
                await control.query(request)
        # They have waited for longer than the others.
        assert not any(walk.done() for walk in walking)
        ready.set()
        assert await asyncio.gather(*walking) == ["done"] * len(walks)
