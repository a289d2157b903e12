import asyncio
import socket

import msgspec
import pytest
import pytest_asyncio

from lvskeeper.daemon.ipc.channel import Channel
from lvskeeper.daemon.ipc.pending_requests import MAX_OPEN, PendingRequests
from lvskeeper.daemon.ipc.requests import GetSnapshot, Request, RequestError, Response

pytestmark = [pytest.mark.asyncio, pytest.mark.steady_clock]

LONG = 60.0


class Pair:
    """Requests on one end of a channel; the test is the other end."""

    @classmethod
    async def make(cls):
        pair = cls()
        near, far = socket.socketpair()
        pair.near, pair.far = await Channel.connect(near), await Channel.connect(far)
        pair.requests = PendingRequests(pair.near, "the router role")
        return pair

    async def received(self) -> Request:
        message = await self.far.receive(msgspec.json.Decoder(Request))
        assert message is not None
        return message

    def close(self):
        self.near.close()
        self.far.close()


@pytest_asyncio.fixture
async def pair():
    made = await Pair.make()
    yield made
    made.close()


async def test_each_caller_gets_the_response_to_its_own_request(pair):
    first = asyncio.create_task(pair.requests.send(GetSnapshot(), LONG, "ann"))
    second = asyncio.create_task(pair.requests.send(GetSnapshot(), LONG, "bob"))
    numbers = {(request := await pair.received()).by: request.number for _ in range(2)}
    pair.requests.resolve(Response(numbers["bob"], msgspec.Raw(b'"to bob"')))
    pair.requests.resolve(Response(numbers["ann"], msgspec.Raw(b'"to ann"')))
    assert bytes((await first).body) == b'"to ann"'
    assert bytes((await second).body) == b'"to bob"'


async def test_a_late_response_is_dropped_and_answers_no_later_request(pair):
    with pytest.raises(TimeoutError):
        await pair.requests.send(GetSnapshot(), 0.01)
    missed = (await pair.received()).number
    later = asyncio.create_task(pair.requests.send(GetSnapshot(), LONG))
    number = (await pair.received()).number
    pair.requests.resolve(Response(missed, msgspec.Raw(b'"late"')))
    assert not later.done()
    pair.requests.resolve(Response(number, msgspec.Raw(b'"new"')))
    assert bytes((await later).body) == b'"new"'


async def test_no_more_wait_than_the_limit_and_room_comes_back(pair):
    waiting = [
        asyncio.create_task(pair.requests.send(GetSnapshot(), LONG)) for _ in range(MAX_OPEN)
    ]
    numbers = [(await pair.received()).number for _ in waiting]
    with pytest.raises(RequestError, match="the router role has too many open requests"):
        await pair.requests.send(GetSnapshot(), LONG)
    pair.requests.resolve(Response(numbers[0]))
    await waiting[0]
    again = asyncio.create_task(pair.requests.send(GetSnapshot(), LONG))
    assert (await pair.received()).number not in numbers
    pair.requests.fail(ConnectionResetError("the router role ended"))
    for task in (*waiting[1:], again):
        with pytest.raises(ConnectionResetError, match="ended"):
            await task
