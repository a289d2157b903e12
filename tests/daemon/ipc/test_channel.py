"""Messages of any size, whatever else is sent meanwhile."""

import asyncio
import contextlib
import socket

import msgspec
import pytest

from lvskeeper.daemon.ipc.channel import PIECE, Channel, EventBatch, FromRole, Heartbeat
from lvskeeper.daemon.ipc.requests import Response

pytestmark = [pytest.mark.integration, pytest.mark.asyncio]

LONG = Response(1, msgspec.Raw(msgspec.json.encode("x" * 20 * PIECE)))


async def pair() -> tuple[Channel, Channel]:
    left, right = socket.socketpair()
    return await Channel.connect(left), await Channel.connect(right)


@pytest.mark.parametrize("cancelled", [False, True])
async def test_a_long_message_arrives_whole_and_before_the_next(*, cancelled: bool) -> None:
    role, supervisor = await pair()
    decoder: msgspec.json.Decoder[FromRole] = msgspec.json.Decoder(FromRole)
    sending = asyncio.create_task(role.send(LONG))
    await asyncio.sleep(0)  # it has sent a piece, and the other end reads nothing yet
    assert not role.offer(EventBatch(()))
    if cancelled:
        sending.cancel()
    next_one = asyncio.create_task(role.send(Heartbeat(7)))
    assert await supervisor.receive(decoder) == LONG
    assert await supervisor.receive(decoder) == Heartbeat(7)
    with contextlib.suppress(asyncio.CancelledError):
        await sending
    await next_one
    assert role.offer(EventBatch(()))
    assert await supervisor.receive(decoder) == EventBatch(())
    role.close()
    assert await supervisor.receive(decoder) is None
    supervisor.close()
    await asyncio.sleep(0)  # now its socket is closed, too
