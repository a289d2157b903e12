"""A simulated director: the daemon's own driver, heartbeats and orders, joined as its role does."""

import asyncio
import contextvars
from pathlib import Path

from sim.election.code import CURRENT, code_of
from sim.election.kernel import DAEMON, index_of
from sim.election.network import FRONT, LINKS, Port, address
from sim.election.setups import KEEPALIVED, NAMES, SERVICE, spec_of

from lvskeeper.kernel.network.neighbour_claims import Claim


class Machine:
    def __init__(self, network, setup, number):
        self.network, self.number, self.name = network, number, NAMES[number - 1]
        self.ports = {link: Port(link, address(link, number)) for link in LINKS}
        self.plain = setup.versions[number - 1] == KEEPALIVED
        self.setup = setup.plain if self.plain else setup
        self.on = self.healthy = self.knows_neighbours = self.has_source = True
        self.shortage = ""
        self.daemon = self.saved = None
        self.holds = set()
        self.takeovers, self.events = [], []

    def __repr__(self):
        return self.name

    @property
    def works(self):
        return self.on and self.healthy and self.daemon is not None

    def start(self):
        if self.daemon is None:
            self.on, context = True, contextvars.Context()
            context.run(Daemon, self, context)

    def power_off(self):
        daemon, self.daemon = self.daemon, None
        if daemon:
            daemon.call(daemon.close)
        self.on, self.saved, self.knows_neighbours = False, None, False
        self.holds.clear()

    async def stop(self):
        if daemon := self.daemon:
            await daemon.spawn(daemon.stop())
            self.daemon = None

    async def hand_over(self, **options):
        """Return whether the daemon has accepted the order."""
        if (daemon := self.daemon) is None or self.plain:
            return False
        requests = daemon.code.requests
        try:
            await daemon.spawn(daemon.orders.execute(requests.OrderHandover(**options), "root"))
        except requests.RequestError:
            return False
        return True

    def update(self, **changes):
        """Change the machine, and let its daemon notice that."""
        vars(self).update(changes)
        if self.daemon:
            self.daemon.call(self.daemon.follow)

    def on_claim(self, link, virtual, sender):
        if self.daemon and (sock := self.daemon.sockets.get(("claims", link))):
            sock.put(Claim(virtual, sender.mac))

    def on_traffic(self, link, *, answered):
        if self.daemon and (sock := self.daemon.sockets.get(("traffic", link))):
            sock.put(answered)

    @property
    def mac(self):
        return bytes((2, 0, 0, 0, 0, self.number))


class Daemon:
    def __init__(self, machine, context):
        DAEMON.set(self)
        machine.daemon, self.machine, self._context, self.sockets = self, machine, context, {}
        version = machine.setup.versions[machine.number - 1]
        code = self.code = code_of(CURRENT if version == KEEPALIVED else version)
        self._loop, self._changed = asyncio.get_running_loop(), None
        self._setup, self._down, self._has_result = machine.setup, set(), False
        self.driver = driver = code.driver.VrrpDriver(machine.events.append, self, lambda: 0.0)
        self._claims = code.claims.ClaimListener(driver, lambda mac: mac == machine.mac)
        self._services = code.services.ServiceTracking(driver, lambda _: None)
        self.orders = code.orders.HandoverOrders(driver, Path("/run"), self._served)
        self._links = code.links.LinkTable()
        self._heartbeats = code.heartbeats.Heartbeats(driver, self._links)
        spec = spec_of(machine.setup, machine.number, code)
        self._fill_links()
        driver.restraint.configure(spec)
        driver.begin(spec.instances, [it.spec for it in spec.groups], self._statuses(spec), {})
        self._heartbeats.configure(spec)
        self.orders.follow()
        self.follow()
        driver.start()
        self._tasks = [self.spawn(self._upkeep()), self.spawn(self._run_script())]
        if hasattr(self.orders, "return_roles"):
            self._tasks.append(self.spawn(self.orders.return_roles()))

    async def _run_script(self):
        """Let the script have its first result after the start, as a real one has."""
        await self._loop.advance(0.01)
        self._has_result = True
        self.follow()

    def call(self, function):
        self._context.copy().run(function)

    def spawn(self, work):
        return self._loop.create_task(work, context=self._context.copy())

    def _fill_links(self):
        codec, machine = self.code.codec, self.machine
        links = [
            codec.Link(index_of(name), name, True, port.carrier, machine.mac)
            for name, port in machine.ports.items()
        ]
        links.append(codec.Link(len(LINKS) + 1, "port", True, True, machine.mac))
        own = [codec.PresentAddress(index_of(k), it.address, 24) for k, it in machine.ports.items()]
        self._links.fill(links, own, self._loop.time())

    def _statuses(self, spec):
        priority, services = self.code.priority, self._services.track(spec.instances)
        script, port = (
            priority.TrackId(priority.TrackKind(kind), name)
            for kind, name in (("script", "app"), ("interface", "port"))
        )
        result = {script: priority.Status(self.machine.healthy)} if self._has_result else {}
        return {**services, **result, port: priority.HEALTHY}

    def follow(self):
        """Notice what has changed: the file, the links, the program and the IPVS process."""
        machine, driver, code = self.machine, self.driver, self.code
        spec = spec_of(machine.setup, machine.number, code)
        statuses = self._statuses(spec)
        if machine.setup != self._setup:
            self._setup = machine.setup
            driver.restraint.configure(spec)
            groups = [group.spec for group in spec.groups]
            driver.reload(spec.instances, groups, {}, driver.served(), statuses)
            self._heartbeats.configure(spec)
            self.orders.follow()
        for track, status in statuses.items():
            driver.on_status(track, status)
        self._fill_links()
        down = {name for name, port in machine.ports.items() if not port.carrier}
        for name in down ^ self._down:
            fault = code.states.Fault(code.states.FaultKind.INTERFACE_DOWN, name)
            event = (code.events.Faulted if name in down else code.events.Healed)(fault)
            with driver.turn() as now:
                if name not in down:
                    driver.planner.on_link(name, now)
                for config in spec.instances:
                    if name in {config.spec.key.interface, *config.other_links}:
                        driver.event(config.spec.key, event, now)
        self._down = down
        for config in spec.instances:
            key = config.spec.key
            source = config.spec.source if machine.has_source or key.interface != FRONT else b""
            if source != driver.core.instances[key].source:
                with driver.turn() as now:
                    driver.event(key, code.events.SourceChanged(source), now)
        self._report()

    def _report(self):
        machine, now = self.machine, self._loop.time()
        restraint, heartbeat = self.driver.restraint, self.code.channel.DirectorHeartbeat
        with self.driver.turn():
            if hasattr(restraint, "director"):
                restraint.director = heartbeat(machine.shortage)
            else:
                restraint.on_director(heartbeat(machine.shortage))
        if machine.setup.weight == SERVICE:
            if self._changed is None or self._changed[0] is not machine.healthy:
                self._changed = machine.healthy, now
            evidence = self.code.evidence.Evidence(*self._changed, now)
            tracks = (t for it in self.driver.core.instances.values() for t in it.spec.services)
            self._services.on_states({track.name: evidence for track in tracks})

    async def _served(self):
        return self.code.channel.Readiness()

    async def _upkeep(self):
        while True:
            await self._loop.advance(1)
            self.driver.retry_sending()
            self._report()
            self._services.report()
            self._heartbeats.upkeep()

    async def stop(self):
        self._end_tasks()
        await self.orders.before_stop()
        self.close()

    def _end_tasks(self):
        for task in self._tasks:
            task.cancel()
        self._claims.close()

    def close(self):
        self._end_tasks()
        self._services.close()
        self.orders.inquiry.close()
        self.driver.stop()
        self._heartbeats.leave()

    # -- callbacks of the driver

    def hold(self, runtime):
        self.machine.holds.update(held.address for held in runtime.addresses)

    def release(self, runtime):
        self.machine.holds.difference_update(held.address for held in runtime.addresses)

    def on_state(self, runtime, change):
        if change.new.value == "MASTER" and runtime.key == next(iter(self.driver.runtimes)):
            self.machine.takeovers.append(self._loop.time())
        if self.machine.daemon is self and change.cause.value != "stop":
            self._claims.follow_soon()
        if hasattr(self.orders, "on_state"):
            self.orders.on_state(runtime, change)

    def on_other_vrid(self, wire, packet):
        self._services.on_packet(wire, packet)
        self.orders.inquiry.on_packet(wire, packet)

    def _ignore(self, *_):
        pass

    on_group = on_effect = on_other_addresses = on_tick = _ignore
