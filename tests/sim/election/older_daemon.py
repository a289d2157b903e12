"""The router of a release without a reconciler: its parts, joined as its role does."""

from pathlib import Path

from sim.election.daemon import Daemon


class OlderDaemon(Daemon):
    watch = None
    """Its evidence has another form, so the judge does not read it."""

    def __init__(self, machine, context, version):
        super().__init__(machine, context, version)
        code, spec = self.code, self.spec
        self.driver = driver = code.driver.VrrpDriver(machine.events.append, self, lambda: 0.0)
        self._claims = code.claims.ClaimListener(driver, lambda mac: mac == machine.mac)
        self._services = code.services.ServiceTracking(driver, lambda _: None)
        self._orders = code.orders.HandoverOrders(driver, Path("/run"), self._served)
        self._links = code.links.LinkTable()
        self._heartbeats = code.heartbeats.Heartbeats(driver, self._links)
        self._on_link_up, self._send_states = driver.planner.on_link, self._services.on_states
        self.fill_links()
        driver.restraint.configure(spec)
        driver.begin(spec.instances, [it.spec for it in spec.groups], self._all_statuses(), {})
        self._heartbeats.configure(spec)
        self._orders.follow()
        self._run()
        driver.start()
        self._tasks.append(self.spawn(self._orders.return_roles()))

    @property
    def core(self):
        return self.driver.core

    def _all_statuses(self):
        return {**self._services.track(self.spec.instances), **self.statuses()}

    def _reload(self):
        driver, spec = self.driver, self.spec
        driver.restraint.configure(spec)
        groups = [group.spec for group in spec.groups]
        driver.reload(spec.instances, groups, {}, driver.served(), self._all_statuses())
        self._heartbeats.configure(spec)
        self._orders.follow()

    def _send_heartbeat(self, shortage):
        with self.driver.turn():
            self.driver.restraint.director = self.code.channel.DirectorHeartbeat(shortage)

    async def _served(self):
        return self.code.channel.Readiness()

    def _upkeep(self):
        self.driver.retry_sending()
        self._services.report()
        self._heartbeats.upkeep()

    async def order(self, order):
        await self._orders.execute(order, "root")

    async def stop(self):
        self._end_tasks()
        self._claims.close()
        await self._orders.before_stop()
        self.close()

    def close(self):
        self._end_tasks()
        self._claims.close()
        self._services.close()
        self._orders.inquiry.close()
        self.driver.stop()
        self._heartbeats.leave()

    # -- callbacks of the driver

    def on_state(self, runtime, change):
        super().on_state(runtime, change)
        if self.machine.daemon is self and change.cause.value != "stop":
            self._claims.follow_soon()
        self._orders.on_state(runtime, change)

    def on_other_vrid(self, wire, packet):
        self._services.on_packet(wire, packet)
        self._orders.inquiry.on_packet(wire, packet)

    def _ignore(self, *_):
        pass

    on_group = on_effect = on_other_addresses = on_tick = _ignore
