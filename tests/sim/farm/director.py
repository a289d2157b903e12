"""Plays a story with the daemon's own health loop, pools, suspects and moves.

Only what they ask of the kernel is modelled: sockets, the IPVS table and the nftables table.
"""

import asyncio
import time
from collections import Counter
from functools import cache, partial
from types import SimpleNamespace
from typing import NamedTuple

import pytest
from sim.clock import VirtualLoop
from sim.farm.ipvs import Service
from sim.farm.network import CLIENT_TIMEOUT, Network
from sim.farm.servers import Probes, Server
from sim.farm.stories import ABUSER, VIP, address_of
from support.config.memory_files import MemoryFiles

from lvskeeper.config.load import load
from lvskeeper.daemon.compile.director import compile_director
from lvskeeper.daemon.director.checks import health_loop
from lvskeeper.daemon.director.redispatch import handshakes, prober, waiting_clients
from lvskeeper.daemon.director.services.notifications import DirectorNotifier
from lvskeeper.daemon.director.services.virtual_servers import VirtualServers
from lvskeeper.daemon.runtime.time_slice import in_step

PLAIN, SUSPECTS, REDISPATCH = "keepalived's schedule", "suspects", "redispatch"
DEFAULT = "redispatch by default"
"""The first is the daemon without any report about clients, so that only the checks decide."""
FLUSH_DELAY = 0.005


class Outcome(NamedTuple):
    clients: int
    failed: int
    strayed: int
    """Clients of a server without any fault that another server has served."""
    busiest: int
    """The most SYNs of the director that one server has got in 30 s."""
    events: list

    def count(self, name):
        return Counter(event.NAME for _, event in self.events)[name]


@cache
def _compiled(text):
    loaded = load("/farm.conf", MemoryFiles({"/farm.conf": text}))
    assert loaded.config is not None, loaded.diagnostics
    return compile_director(loaded.config)


def play(story, mode):
    """Return what the clients of *story* notice."""
    loop, service, faults = VirtualLoop(), Service(), []
    loop.set_exception_handler(lambda _, context: faults.append(context))
    servers = {
        address_of(number): Server(
            [fault for fault in story.faults if fault.server == number],
            story.capacity, story.backlog, story.limit,
        )
        for number in range(len(story.weights))
    }  # fmt: skip
    keywords = {REDISPATCH: "redispatch", DEFAULT: ""}
    direct = story.method == "DR"
    network = Network(loop, service, servers, VIP, direct=direct, hides=mode in keywords)
    spec = _compiled(story.text(keywords.get(mode, "redispatch no")))
    with pytest.MonkeyPatch.context() as patch, asyncio.Runner(loop_factory=lambda: loop) as runner:
        _replace_kernel(patch, loop, servers, network, reports=mode != PLAIN)
        events, homes = runner.run(_serve(story, spec, service, network))
    assert not faults, faults
    clients = [client for client in network.clients if client.source != ABUSER]
    troubled = {address_of(fault.server) for fault in story.faults}
    strayed = sum(
        client.served_by not in {None, home} and home.address not in troubled
        for client in clients
        if (home := homes.get(client.source))
    )
    failed = sum(client.served_by is None for client in clients)
    busiest = max(server.busiest_window() for server in servers.values())
    return Outcome(len(clients), failed, strayed, busiest, events)


def _replace_kernel(patch, loop, servers, network, *, reports):
    def watch(on_refusal, on_syn):
        if reports:
            network.on_refusal, network.on_syn = on_refusal, on_syn
        return SimpleNamespace(drain=None)

    patch.setattr(time, "monotonic", loop.time)
    patch.setattr(health_loop, "monotonic", loop.time)
    shortages = SimpleNamespace(classify=lambda _, result, __: result, run_script=print)
    patch.setattr(health_loop, "Shortages", lambda _: shortages)
    for module in (health_loop, prober):
        patch.setattr(module, "ProbeRunner", partial(Probes, loop, servers))
    patch.setattr(handshakes, "RefusalWatch", watch)
    patch.setattr(handshakes, "SmallTable", lambda *_: SimpleNamespace(write=lambda *_: None))
    patch.setattr(waiting_clients, "TableReader", lambda _: network)
    patch.setattr(waiting_clients, "_move", network.move)


async def _serve(story, spec, service, network):
    """Return the events with their times, and the server of each source if it is hashed."""
    loop, events, changed = asyncio.get_running_loop(), [], asyncio.Event()

    def emit(event):
        events.append((loop.time(), event))

    async def flush():
        changed.clear()
        await loop.advance(FLUSH_DELAY)
        await virtuals.want(virtuals.take_changed()[0], service)

    def on_health(name, effects):
        if virtuals.on_effects(name, effects):
            changed.set()
        watcher.on_health(name, virtuals.pool(name), effects)

    async def repeat(work, wait, every):
        while True:
            await wait()
            await work()
            await loop.advance(in_step(every, loop.time()))

    service.desired = {}
    service.traits = SimpleNamespace(native_fullnat=False)
    virtuals = VirtualServers(emit, DirectorNotifier(emit, print))
    health = health_loop.HealthLoop(on_health, print, emit)
    director = SimpleNamespace(emit=emit, client=service)
    watcher = handshakes.Handshakes(director, virtuals, health, flush)
    await virtuals.adopt(spec, service, {})
    await health.replace(virtuals.pools)
    await virtuals.want(virtuals, service)
    await watcher.after_table(spec)
    arrivals = story.arrivals()
    hashes = story.scheduler in {"sh", "mh", "dh"}
    homes = {source: service.choose(source).key for _, source in arrivals if hashes}
    for at, source in arrivals:
        loop.call_at(at, network.connect, source)
    jobs = [(flush, changed.wait, 0), *((job.work, job.wait, job.every) for job in watcher.jobs())]
    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(repeat(*job)) for job in jobs]
        await loop.advance(story.end + CLIENT_TIMEOUT)
        for task in tasks:
            task.cancel()
    return events, homes
