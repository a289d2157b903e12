"""Stories of a database whose primary changes; `healthy` is whether a machine is the primary.

The reference for two masters is plain VRRP, in which a replica's director is an ordinary backup.
"""

from dataclasses import replace
from itertools import product
from typing import NamedTuple

from sim.election.code import CURRENT
from sim.election.setups import KEEPALIVED, ROLE, Setup
from sim.election.story import simulate
from support.versions import LAST_RELEASE

INTERVAL, RISE = 1.01, 2
"""No whole number, because the simulated directors share one clock."""
PROMISE = RISE * INTERVAL + 1
STEP, WATCHED = 0.01, 14.0
USUAL = Setup((100, 100), weight=ROLE, check=f"interval {INTERVAL}, fall 2, rise {RISE}")
SETUPS = [
    USUAL,
    *(replace(USUAL, priorities=it) for it in ((150, 100), (100, 150), (1, 255), (100, 150, 120))),
    replace(USUAL, priorities=(100, 150), lines="state MASTER"),
    replace(USUAL, interval=0.2),
    replace(USUAL, layout="group"),
    replace(USUAL, layout="two", cloud=True),
    replace(USUAL, watch=True),
    *(
        replace(USUAL, priorities=priorities, versions=versions)
        for other in (KEEPALIVED, LAST_RELEASE)
        for versions in ((other, CURRENT), (CURRENT, other))
        for priorities in ((100, 150), (150, 100))
    ),
]
DEMOTED, NOTHING = "program_dies", ""
ENDS = (DEMOTED, "power_off", "stop", "no_carrier")
"""After these, the old primary serves no client."""
STALE = (NOTHING, "restart", "silent_front", "mute_front", "sends_no_adverts", "flap")
"""With these, the old primary keeps its role beside the new one."""


class Story(NamedTuple):
    setup: Setup
    fault: str
    """It happens to the primary, which is a."""
    delay: float
    """Seconds from then until b is promoted."""


class Result(NamedTuple):
    moved_after: float | None
    """Seconds from the promotion until b has the address."""
    two_masters: float
    """Seconds in which two directors had it."""
    holders: list
    has_replica_served: bool


def stories_of(setup, delays):
    return [Story(setup, *varied) for varied in product((*ENDS, *STALE), delays)]


async def start(site, primaries="a"):
    for machine in site.machines:
        machine.healthy = machine.name in primaries
    await site.start()


def play(story, *, plain=False):
    """Play *story*; with *plain*, b passes from its start, and follows a as an ordinary backup."""

    async def work(site):
        a, b, *others = site.machines
        await start(site, "ab" if plain else "a")
        assert site.holders == [a]
        promoted = site.loop.time() + story.delay
        site.loop.call_at(promoted, lambda: b.update(healthy=True))
        fault = site.loop.create_task(site.run(0, *[f"{story.fault}@a"] * bool(story.fault)))
        moved, both, is_wrong = None, 0.0, False
        while (since := site.loop.time() - promoted) < WATCHED:
            await site.run(STEP)
            holders = site.holders
            both += STEP * (len(holders) > 1)
            is_wrong |= any(it in others or (it is b and not b.healthy) for it in holders)
            moved = since if moved is None and b in holders else moved
        await fault
        return Result(moved, both, [it.name for it in site.holders], is_wrong)

    versions = (KEEPALIVED,) * 3 if plain else story.setup.versions
    # The owner of the addresses would preempt.
    priorities = tuple(min(it, 254) if plain else it for it in story.setup.priorities)
    lines = "" if plain else story.setup.lines
    return simulate(
        replace(story.setup, versions=versions, priorities=priorities, lines=lines), work
    )


def violations(story):
    result, setup = play(story), story.setup
    if result.has_replica_served:
        yield "a replica has the address"
    if result.two_masters and not play(story, plain=True).two_masters:
        yield f"two masters for {result.two_masters:.2f} s"
    if story.fault == NOTHING and result.moved_after is not None:
        yield "a second primary draws the address"
    if story.fault in ENDS and result.holders != ["b"]:
        yield f"the address ends at {result.holders}"
    elif story.fault in ENDS and setup.versions[1] != KEEPALIVED:
        # Nothing is faster than the master-down time, if the master does not resign.
        silent = 0 if story.fault in {DEMOTED, "stop"} else 4 * setup.interval - story.delay
        if result.moved_after > max(PROMISE, silent + STEP):
            yield f"the address moves after {result.moved_after:.2f} s"
