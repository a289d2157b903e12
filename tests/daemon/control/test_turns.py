"""Requests of a listener take turns."""

import asyncio

import pytest

from lvskeeper.daemon.control.turns import Turns

pytestmark = [pytest.mark.integration, pytest.mark.asyncio]


async def test_waiting_requests_share_an_answer_and_abandoned_ones_cost_nothing():
    turns, began, works, may_end = Turns(), [], asyncio.Event(), asyncio.Event()

    def request(key):
        async def work():
            began.append(key)
            works.set()
            await may_end.wait()
            return len(began)

        return asyncio.create_task(turns.share(key, work))

    first = request("page")
    await works.wait()
    abandoned, *waiting = (request(key) for key in ("other", "page", "page"))
    await asyncio.sleep(0)
    abandoned.cancel()
    may_end.set()
    assert await asyncio.gather(first, *waiting) == [1, 2, 2]
    assert began == ["page", "page"]
