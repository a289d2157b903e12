"""Plays the steps of a story on a pair, and records what a client sees."""

import asyncio
import contextlib
import gc
import os
import pickle
import traceback
from dataclasses import replace
from typing import NamedTuple

from sim.clock import VirtualLoop
from sim.election.code import CURRENT, code_of
from sim.election.faults import FAULTS
from sim.election.machine import Machine
from sim.election.network import FRONT, VIRTUAL, Network, address
from sim.election.setups import KEEPALIVED

SAMPLE = 0.1
"""Seconds between two clients."""
START, SETTLE, WATCHED = 5.3, 6.1, 14.0
"""Seconds after a start, half of those between two steps, and those after the last step."""
VIP = address(FRONT, VIRTUAL)


class Outcome(NamedTuple):
    """What followed the last step. Times count from its beginning."""

    before: list
    """The names of the directors that had the address before it."""
    result: object
    served: list
    """When clients came, and the name of the director that served each, or None."""
    takeovers: list
    site: Site

    @property
    def recovery(self):
        """When the last client failed; infinite if the outage has no end."""
        failed = [at + SAMPLE for at, name in self.served if name is None]
        return float("inf") if self.served[-1][1] is None else max(failed, default=0.0)

    @property
    def outage(self):
        return SAMPLE * sum(name is None for _, name in self.served)


class Site:
    def __init__(self, setup):
        self.loop, self.setup = asyncio.get_running_loop(), setup
        self.network = Network(
            self.loop, cloud=setup.cloud, gateway=setup.gateway, pings=setup.pings
        )
        self.machines = [Machine(self.network, setup, n + 1) for n in range(len(setup.priorities))]
        self.network.machines = self.machines
        self.served, self._errors = [], []
        self.loop.set_exception_handler(lambda _, found: self._errors.append(found))

    @property
    def holders(self):
        return [machine for machine in self.machines if VIP in machine.holds]

    async def clients(self):
        while True:
            machine = self.network.serve(traffic=self.setup.traffic)
            self.served.append((self.loop.time(), machine and machine.name))
            await self.loop.advance(SAMPLE)

    async def take(self, step):
        """Take a step such as `stop@a`; without a name, it happens on all directors."""
        name, _, where = step.partition("@")
        machines = (machine for machine in self.machines if machine.name in (where or machine.name))
        return [await FAULTS[name](machine) for machine in machines][-1]

    async def drop_additions(self):
        """Go on with plain VRRP, and with priorities that keep the present master."""
        priorities, holders = self.setup.priorities, self.holders
        if len(holders) == 1 and (own := priorities[holders[0].number - 1]) < max(priorities):
            lower = max(1, own - 1)
            priorities = tuple(it if it <= own else lower for it in priorities)
        for machine in self.machines:
            machine.update(setup=replace(machine.setup, priorities=priorities))
        await self.loop.advance(1.5 * self.setup.interval)
        for machine in self.machines:
            await machine.hand_over(cancel=True)
            machine.saved, machine.plain = None, machine.setup.weight != "service"
            machine.update(setup=machine.setup.plain, shortage="")

    async def start(self):
        """Start the clients, and the directors in turn, so that the first is master."""
        self._clients = self.loop.create_task(self.clients())
        for machine in self.machines:
            machine.start()
            await self.run(START)

    async def run(self, seconds, *steps):
        """Take *steps*, and let *seconds* pass."""
        for step in steps:
            await self.take(step)
        await self.loop.advance(seconds)

    def takeovers(self, since=2 * START):
        """Return when which director has become master."""
        return sorted((at, it.name) for it in self.machines for at in it.takeovers if at >= since)

    async def prepare(self, steps, *, plain):
        """Take the *steps* before the last; with *plain*, the directors then lose our additions."""
        await self.start()
        for number, step in enumerate(steps, 1):
            await self.run(SETTLE * (1 if number == len(steps) else 2), step)
        settled = self.loop.advance(SETTLE)
        if plain:
            await self.drop_additions()
        await settled

    async def finish(self, step):
        began, before = self.loop.time(), [machine.name for machine in self.holders]
        result = await self.take(step)
        await self.loop.advance(WATCHED)
        self.raise_errors()
        served = [(at - began, name) for at, name in self.served if at >= began]
        return Outcome(
            before, result, served, [at - began for at, _ in self.takeovers(began)], self
        )

    def raise_errors(self):
        if self._errors:
            raise self._errors[0].get("exception") or AssertionError(self._errors[0])


def play(setup, story, *, plain=False):
    async def work(site):
        *steps, last = story.split()
        await site.prepare(steps, plain=plain)
        return await site.finish(last)

    return simulate(setup, work)


def play_endings(setup, steps, endings, examine, *, plain):
    """Return what *examine* says of each of the *endings*; they share the *steps* before them."""

    async def work(site):
        await site.prepare(steps, plain=plain)
        return [await in_a_copy(site, last) for last in endings]

    async def in_a_copy(site, last):
        (reading, writing), task = os.pipe(), asyncio.current_task()
        if child := os.fork():
            os.close(writing)
            with os.fdopen(reading, "rb") as pipe:
                data = pipe.read()
            # The wait may block, because the time is simulated.
            assert os.waitpid(child, 0)[1] == 0, f"{setup} {steps} {last}"  # noqa: ASYNC222
            return pickle.loads(data)
        try:
            gc.disable()  # a collection would copy all pages
            asyncio._set_running_loop(site.loop)  # a fork forgets its loop and its task
            asyncio._enter_task(site.loop, task)
            os.write(writing, pickle.dumps(examine(last, await site.finish(last))))
            os._exit(0)
        except BaseException:  # noqa: BLE001 - the copy must never return
            traceback.print_exc()
            os._exit(1)

    return simulate(setup, work)


def simulate(setup, work):
    """Return the result of the coroutine that *work* makes for a new site."""

    async def main():
        result = await work(site := Site(setup))
        site.raise_errors()
        return result

    versions = setup.versions[: len(setup.priorities)]
    with contextlib.ExitStack() as stack:
        for version in {CURRENT if it == KEEPALIVED else it for it in versions}:
            stack.enter_context(code_of(version).simulated())
        return stack.enter_context(asyncio.Runner(loop_factory=VirtualLoop)).run(main())
