"""Stories of a check that fails on all directors, or on one, at each offset of their schedules.

The reference is the same check with a numeric weight, which acts as a script does in keepalived.
"""

from dataclasses import replace
from itertools import product
from typing import NamedTuple

from sim.election.setups import Setup
from sim.election.story import simulate

NUMERIC = "-60"
LASTS, WATCHED = 25.0, 20.0
"""Seconds of a failure, with two periodic offers, and seconds after its end."""

# No interval is a whole number, because the simulated directors share one clock: their checks
# would move to the same second, which real ones with their own clocks do not.
TIMINGS = (
    "interval 1.01, fall 2, rise 2",
    "interval 1.01",
    "interval 2.01, timeout 1, fall 3, rise 2",
    "interval 5.01, timeout 2, fall 2",
)
FILES = (
    Setup(),
    Setup((100, 150)),
    Setup((100, 100)),
    Setup((254, 253)),
    Setup((100, 100), lines="nopreempt"),
    Setup((100, 100), lines="nopreempt", layout="group"),
    Setup(layout="group", interval=0.2),
    Setup(watch=True),
    Setup((150, 130, 110)),
)
SETUPS = [replace(it, weight="impaired", check=check) for it in FILES for check in TIMINGS]
HANGING = ("", "master", "backups", "master backups")


class Story(NamedTuple):
    setup: Setup
    lag: float
    """Seconds by which the schedule of each director follows that of the one before."""
    offset: float
    """Seconds by which the failure and its end are later than usual."""
    hanging: str = ""
    """Where the failure is a timeout."""

    @property
    def reference(self):
        return self._replace(setup=replace(self.setup, weight=NUMERIC))


class Moves(NamedTuple):
    """When a director has become master, from the beginning of a failure and from its end."""

    at_failure: list
    at_end: list
    is_served: bool
    """Whether one healthy director has the address in the end."""


def stories_of(setup, steps):
    """Return the stories for *steps* offsets of the schedules, and as many of the failure."""
    interval = float(setup.check.split()[1].rstrip(","))
    times = [interval * step / steps for step in range(steps)]
    return [Story(setup, *varied) for varied in product(times, times, HANGING)]


def play(story, *, shared=True):
    """Let the check fail on all directors, or only on the master; then let that end."""

    async def work(site):
        for machine in site.machines:
            machine.start()
            await site.run(5.05 + story.lag)
        await site.run(6 + story.offset)
        (master,) = site.holders
        for machine in site.machines:
            machine.hangs = ("master" if machine is master else "backups") in story.hanging
        moves = []
        for healthy, seconds in ((False, LASTS + 2 * story.offset), (True, WATCHED)):
            began = site.loop.time()
            for machine in site.machines if shared else [master]:
                machine.update(healthy=healthy)
            await site.run(seconds)
            moves.append([at - began for at, _ in site.takeovers(began)])
        return Moves(*moves, len(site.holders) == 1)

    return simulate(story.setup, work)


def violations(story):
    """Yield where a shared failure costs more than with a numeric weight."""
    own = play(story)
    if own.at_failure:
        yield f"the failure moves the address after {own.at_failure[0]:.2f} s"
    # With `nopreempt`, a numeric weight moves nothing, not even away from a failed director.
    reference = story.reference._replace(setup=replace(story.reference.setup, lines=""))
    if own.at_end and not play(reference).at_end:
        yield f"its end moves the address after {own.at_end[0]:.2f} s"
    if not own.is_served:
        yield "there is not exactly one master"
