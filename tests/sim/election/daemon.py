"""The router of this checkout, or of the last release, on a simulated machine.

Its reconciler and its features run unchanged, except those that only work on the kernel.
"""

import asyncio
from pathlib import Path
from unittest import mock

from sim.election.code import code_of
from sim.election.kernel import DAEMON, index_of
from sim.election.network import FRONT, LINKS
from sim.election.setups import SERVICE, spec_of

from lvskeeper.daemon.ipc.checks import CheckVerdict
from lvskeeper.daemon.router.base.component import Component


class Interfaces(Component):
    """Stands in for the interface monitor and the trackers."""

    def __init__(self, shared):
        super().__init__(shared)
        self._daemon = daemon = DAEMON.get()
        self.install, self.release, self.statuses = daemon.hold, daemon.release, daemon.statuses

    def after_instances(self, _spec, before):
        for key in before.held if before else ():
            self.install(self._instances.runtimes[key])

    def on_effect(self, runtime, effect):
        if isinstance(effect, self._daemon.code.effects.StateChanged):
            self._daemon.on_state(runtime, effect)
        elif isinstance(effect, self._daemon.code.effects.ImpairmentsChanged):
            self._daemon.machine.impaired_at = self._loop.time() if effect.impairments else None


_KERNEL_ONLY = ("BfdSessions", "Notifications", "Trackers", "VipFirewallManager", "VipPorts")
_STAND_INS = dict.fromkeys(_KERNEL_ONLY, lambda shared, *_: Component(shared))


class Daemon:
    """What surrounds the router: the links, a script and the IPVS process."""

    def __init__(self, machine, context, version):
        DAEMON.set(self)
        machine.daemon, self.machine, self._context, self.sockets = self, machine, context, {}
        self.code = code_of(version)
        self._loop, self._changed = asyncio.get_running_loop(), None
        self._setup, self._down, self._has_result = machine.setup, set(), False
        self._tasks = []
        reconciler, emit = self.code.reconciler, machine.events.append
        self._shared = shared = self.code.component.Shared(emit, self._to_supervisor, Path("/run"))
        trackers = {}
        if machine.setup.check:
            shared.checks.run, trackers["Trackers"] = self._run_check, reconciler.Trackers
        with mock.patch.dict(vars(reconciler), _STAND_INS, InterfaceMonitor=Interfaces, **trackers):
            self._reconciler = reconciler.Reconciler(shared)
        self._trackers = [it for it in self._reconciler.components if type(it) in trackers.values()]
        self.driver, self._links = shared.driver, shared.links
        self._on_link_up, self._upkeep = shared.announcer.on_link_up, self._reconciler.upkeep
        self.fill_links()
        self._reload()
        self.follow()
        self._tasks += self.spawn(self._every_second()), self.spawn(self._run_script())

    @property
    def spec(self):
        return spec_of(self.machine.setup, self.machine.number, self.code)

    def call(self, function):
        self._context.copy().run(function)

    def spawn(self, work):
        return self._loop.create_task(work, context=self._context.copy())

    async def _run_script(self):
        """Let the script have its first result after the start, as a real one has."""
        await self._loop.advance(0.01)
        self._has_result = not self._setup.check
        self.follow()

    async def _every_second(self):
        while True:
            await self._loop.advance(1)
            self._report()
            self._upkeep()

    def _end_tasks(self):
        for task in self._tasks:
            task.cancel()

    def fill_links(self):
        codec, machine = self.code.codec, self.machine
        links = [
            codec.Link(index_of(name), name, True, port.carrier, machine.mac)
            for name, port in machine.ports.items()
        ]
        links.append(codec.Link(len(LINKS) + 1, "port", True, True, machine.mac))
        own = [codec.PresentAddress(index_of(k), it.address, 24) for k, it in machine.ports.items()]
        self._links.fill(links, own, self._loop.time())
        self._links.watch(() if machine.plain else LINKS, {})  # plain VRRP counts no flaps

    def statuses(self):
        priority = self.code.priority
        script, port = (
            priority.TrackId(priority.TrackKind(kind), name)
            for kind, name in (("script", "app"), ("interface", "port"))
        )
        result = {script: priority.Status(self.machine.healthy)} if self._has_result else {}
        return {**result, port: priority.HEALTHY}

    def follow(self):
        """Notice what has changed: the file, the links, the program and the IPVS process."""
        machine, driver, code = self.machine, self.driver, self.code
        if machine.setup != self._setup:
            self._setup = machine.setup
            self._reload()
        for track, status in self.statuses().items():
            driver.on_status(track, status)
        self.fill_links()
        down = {name for name, port in machine.ports.items() if not port.carrier}
        for name in down ^ self._down:
            fault = code.states.Fault(code.states.FaultKind.INTERFACE_DOWN, name)
            event = (code.events.Faulted if name in down else code.events.Healed)(fault)
            with driver.turn() as now:
                if name not in down:
                    self._on_link_up(name, now)
                for config in self.spec.instances:
                    if name in {config.spec.key.interface, *config.other_links}:
                        driver.event(config.spec.key, event, now)
        self._down = down
        for config in self.spec.instances:
            key = config.spec.key
            source = config.spec.source if machine.has_source or key.interface != FRONT else b""
            if source != self.core.instances[key].source:
                with driver.turn() as now:
                    driver.event(key, code.events.SourceChanged(source), now)
        self._report()

    def _report(self):
        machine, now = self.machine, self._loop.time()
        self._send_heartbeat(machine.shortage)
        if machine.setup.weight == SERVICE:
            if self._changed is None or self._changed[0] is not machine.healthy:
                self._changed = machine.healthy, now
            evidence = self.code.evidence.Evidence(*self._changed, now)
            tracks = (t for it in self.core.instances.values() for t in it.spec.services)
            self._send_states({track.name: evidence for track in tracks})

    def hold(self, runtime):
        self.machine.holds.update(held.address for held in runtime.addresses)

    def release(self, runtime):
        self.machine.holds.difference_update(held.address for held in runtime.addresses)

    def on_state(self, runtime, change):
        if change.old.value == "MASTER":
            self.machine.left_at = self._loop.time()
        if change.new.value == "MASTER" and runtime.key == self.spec.instances[0].spec.key:
            self.machine.takeovers.append(self._loop.time())

    @property
    def core(self):
        return self._shared.instances.core

    @property
    def watch(self):
        return self._shared.election._peers.watch

    def _reload(self):
        self._reconciler.apply(self.spec)
        self._tasks += (self.spawn(trackers.prepare(self.spec)) for trackers in self._trackers)

    def _run_check(self, check, on_verdict):
        """Stand in for the check process; the program is asked at the beginning of the run."""
        machine = self.machine
        well = machine.healthy if machine.can_check else None
        seconds = check.spec.limit if well is False and machine.hangs else machine.answer_time

        async def run():
            await self._loop.advance(seconds)
            on_verdict(CheckVerdict(0, well, "" if well else "no answer"))

        self._tasks = [*(task for task in self._tasks if not task.done()), self.spawn(run())]
        return 0

    def _to_supervisor(self, message):
        if isinstance(message, self.code.channel.NeedReadiness):
            readiness = self.code.channel.Readiness(self.machine.virtual_servers)
            self._loop.call_soon(self._reconciler.on_director, readiness)

    def _send_heartbeat(self, shortage):
        channel = self.code.channel
        self._reconciler.on_director(channel.DirectorHeartbeat(channel.DirectorFitness(shortage)))

    def _send_states(self, states):
        self._reconciler.on_director(self.code.channel.ServiceStates(states))

    async def order(self, order):
        await self._reconciler.answer(self.code.requests.Request(0, order, "root"))

    async def stop(self):
        self._end_tasks()
        await self._reconciler.prepare_stop()
        self.close()
        await self._reconciler.finish()

    def close(self):
        self._end_tasks()
        self._reconciler.stop()
        for trackers in self._trackers:
            self.spawn(trackers.finish())
