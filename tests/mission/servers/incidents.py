"""What happens to the real servers. Each incident begins just after a check that has passed."""

import asyncio
import time

from mission.servers.clients import NEWCOMERS, REGULARS, reach
from mission.servers.services import DELAY_LOOP, DOWN_DELAY

INCIDENT_DELAY = 0.1
"""Seconds from a check to the incident, in which the director gets the check's answer."""
CLIENTS_DELAY = 0.7
"""Seconds from that check to the first request. So no request is under way at the incident.

The checks then decide in the middle of a turn of three servers. So keepalived's two runs, which are
half a turn apart, show both counts that luck can give.
"""
SETTLE_SECONDS, SETTLED_SECONDS = DOWN_DELAY + 2, 3
"""Requests come while the director finds out, and then while it must know."""
HANG_TIMEOUT = 55
"""Seconds after a server is down. A session that still waits then hangs for good.

A busy client may get its reset only when it repeats its request. TCP does that about 42 s after the
server is down, some seconds sooner or later, and next after 95 s.
"""


async def _each(cells, story):
    await asyncio.gather(*map(story, cells))


async def _start(director, cells, *, with_victim=True):
    """Start the program, and return when each real server has passed a check."""
    director.start([cell.pool(with_victim=with_victim) for cell in cells])
    servers = [server for cell in cells for server in (*cell.others, *[cell.victim] * with_victim)]
    await asyncio.gather(*(server.next_check() for server in servers))


async def _open_sessions(cell, servers, addresses=REGULARS):
    """Give each of *servers* a busy and an idle session, so that all programs have as many."""
    expected = {server.number for server in servers}
    found = await cell.clients.open_sessions(addresses)
    assert found == (expected, expected), f"{cell.service.name}: {found} instead of {expected}"


async def _fill(cell, servers):
    await servers[0].next_check()
    await _open_sessions(cell, servers)


async def _after_check(server):
    """Return when an incident must begin; the result is the time of the check."""
    checked = await server.next_check()
    await reach(checked + INCIDENT_DELAY)
    return checked


async def _watch(cell, checked, shift, *, addresses=REGULARS, leaving=None):
    """Run the clients. In the end, the server *leaving* must get no new ones."""
    clients, start = cell.clients, checked + CLIENTS_DELAY + shift
    wrong = leaving and leaving.number
    await asyncio.gather(
        clients.send_requests(start, SETTLE_SECONDS, addresses),
        clients.send_requests(start + SETTLE_SECONDS, SETTLED_SECONDS, addresses, wrong),
        clients.use_sessions(start, checked + DOWN_DELAY + HANG_TIMEOUT),
    )


async def refuses(director, cells, shift):
    async def story(cell):
        await _fill(cell, [*cell.others, cell.victim])
        checked = await _after_check(cell.victim)
        cell.victim.crash()
        await _watch(cell, checked, shift)

    await _start(director, cells)
    await _each(cells, story)


async def power(director, cells, shift):
    async def story(cell):
        await _fill(cell, [*cell.others, cell.victim])
        checked = await _after_check(cell.victim)
        await cell.victim.power_off()
        await _watch(cell, checked, shift)

    await _start(director, cells)
    await _each(cells, story)


async def added(director, cells, shift):
    async def story(cell):
        # With persistence, only a newcomer can get the new server.
        await _watch(cell, checked, shift, addresses=NEWCOMERS)
        # A program that ignored the reload would have lost no client.
        await cell.victim.power_on()
        await cell.victim.next_check()

    await _each(cells, lambda cell: cell.victim.power_off())
    await _start(director, cells, with_victim=False)
    await _each(cells, lambda cell: _fill(cell, cell.others))
    checked = await _after_check(cells[0].others[0])
    director.reload([cell.pool(with_victim=True, added=True) for cell in cells])
    await _each(cells, story)


async def removed(director, cells, shift):
    await _start(director, cells)
    await _each(cells, lambda cell: _fill(cell, [*cell.others, cell.victim]))
    checked = await _after_check(cells[0].victim)
    director.reload([cell.pool(with_victim=False) for cell in cells])
    await _each(cells, lambda cell: _watch(cell, checked, shift, leaving=cell.victim))


async def sorry(director, cells, shift):
    async def story(cell):
        # Each server has its own phase, so only the last one fails before the clients.
        for server in cell.others:
            server.crash()
        await reach(time.monotonic() + DOWN_DELAY)
        checked = await _after_check(cell.victim)
        cell.victim.crash()
        start = checked + CLIENTS_DELAY + shift
        await cell.clients.send_requests(start, SETTLE_SECONDS, REGULARS)
        # With `inhibit_on_failure`, keepalived gives the sorry server only to newcomers.
        await _open_sessions(cell, [cell.sorry], NEWCOMERS)
        # A closed port cannot see the checks, so the return is timed from the last good one.
        await reach(returned := checked + 4.5 * DELAY_LOOP)
        cell.victim.recover()
        await _watch(cell, returned, shift, addresses=NEWCOMERS, leaving=cell.sorry)

    await _start(director, cells)
    await _each(cells, story)


INCIDENTS = {
    refuses: "refuses",
    power: "loses power",
    added: "is added while it is off",
    removed: "is removed while it serves",
    sorry: "gives way to the sorry server, and returns",
}
"""The titles continue "a server"."""
