"""The features of the router, and the order of their steps in a reload and at a stop."""

import socket
from asyncio import TaskGroup, TimerHandle, get_running_loop
from collections.abc import Awaitable
from math import inf
from typing import Final, final

from lvskeeper.core.vrrp.machine.router import Faults
from lvskeeper.core.vrrp.tracking.priority import Status, TrackId
from lvskeeper.daemon.ipc.requests import Request
from lvskeeper.daemon.router.addresses.address_moves import AddressMoves
from lvskeeper.daemon.router.addresses.claim_listener import ClaimListener
from lvskeeper.daemon.router.addresses.extra_garps import ExtraGarps
from lvskeeper.daemon.router.addresses.interface_monitor import InterfaceMonitor
from lvskeeper.daemon.router.addresses.packet_hold import PacketHold
from lvskeeper.daemon.router.addresses.vip_firewall import VipFirewallManager
from lvskeeper.daemon.router.base.component import BeforeReload, Component, DirectorMessage, Shared
from lvskeeper.daemon.router.fitness.conntrack import FullConntrackTable
from lvskeeper.daemon.router.fitness.flapping_links import FlappingLinks
from lvskeeper.daemon.router.fitness.ipvs_process import IpvsProcessWatch
from lvskeeper.daemon.router.handover.inquiry import PeerQuestions
from lvskeeper.daemon.router.handover.orders import HandoverOrders
from lvskeeper.daemon.router.links.ports import Ports
from lvskeeper.daemon.router.links.silent_links import SilentLinks
from lvskeeper.daemon.router.reports.effect_log import EffectLog
from lvskeeper.daemon.router.reports.notifications import Notifications
from lvskeeper.daemon.router.resources import Resources
from lvskeeper.daemon.router.scheduling import Scheduling
from lvskeeper.daemon.router.tracking.bfd_sessions import BfdSessions
from lvskeeper.daemon.router.tracking.doubts import Doubts
from lvskeeper.daemon.router.tracking.primary_log import PrimaryLog
from lvskeeper.daemon.router.tracking.script_hosts import ScriptHosts
from lvskeeper.daemon.router.tracking.service_tracking import ServiceTracking
from lvskeeper.daemon.router.tracking.trackers import Trackers
from lvskeeper.daemon.router.tracking.vip_ports import VipPorts
from lvskeeper.daemon.specs.router import InstanceConfig, RouterSpec
from lvskeeper.errors import ExitStatus
from lvskeeper.kernel.system.older_kernels import time_since_boot


def make_components(shared: Shared, bfd: socket.socket | None) -> tuple[Component, ...]:
    """Return all features. Each step runs in this order, and ``close`` in the reverse one."""
    interfaces, claims, inquiry = (
        InterfaceMonitor(shared),
        ClaimListener(shared),
        PeerQuestions(shared),
    )
    trackers = Trackers(shared)
    sessions = BfdSessions(shared, bfd)
    return (
        Scheduling(shared),
        EffectLog(shared),  # an effect is logged before its consequences
        FullConntrackTable(shared),  # it measures before the inquiry answers
        IpvsProcessWatch(shared),
        FlappingLinks(shared),
        Ports(shared),
        ScriptHosts(shared, trackers),  # no script's result may come before the first transition
        trackers,
        PacketHold(shared),  # the hold begins before the addresses are there
        AddressMoves(shared, interfaces, claims),  # it sets which addresses the monitor installs
        interfaces,
        claims,  # it must not defend the addresses during a handover at a stop
        ExtraGarps(shared),
        VipFirewallManager(shared),
        sessions,
        Doubts(shared, trackers, sessions),
        PrimaryLog(shared),
        ServiceTracking(shared),
        VipPorts(shared, trackers),
        SilentLinks(shared),
        Resources(shared),  # at a stop, they end before the peer is asked to take over
        inquiry,
        HandoverOrders(shared, inquiry),
        Notifications(shared),
    )


@final
class Reconciler:
    """Leads the driver and the features; *bfd* is the router's connection to the bfd role."""

    def __init__(self, shared: Shared, bfd: socket.socket | None = None) -> None:
        self._loop: Final = get_running_loop()
        self._instances: Final = shared.instances
        self._driver: Final = shared.driver
        self._sockets: Final = shared.sockets
        self._scripts: Final = shared.scripts
        self.components: Final = make_components(shared, bfd)
        self._driver.set_listeners(self.components)
        self._is_configured = self._has_started = False
        self._configured_at = inf
        self._start_timer: TimerHandle | None = None

    # -- start and reload

    def recover(self) -> None:
        """Clean up after a router that has died; a peer may already hold its addresses."""
        for component in self.components:
            component.recover()

    async def prepare(self, spec: RouterSpec) -> None:
        """Do the slow steps for *spec*; :meth:`apply` must follow."""
        for component in self.components:
            await component.prepare(spec)

    def apply(self, spec: RouterSpec) -> None:
        """Apply *spec*, in one turn of the event loop."""
        self._is_configured = True
        if self._has_started:
            self._reload(spec)
        else:
            self._begin(spec)

    def _begin(self, spec: RouterSpec) -> None:
        self._driver.begin(spec, *self._gather(spec))
        for error in self._sockets.failures.values():
            if error.status is ExitStatus.PERMISSION:  # a retry cannot help
                raise error
        for component in self.components:
            component.after_instances(spec, None)
        now = self._loop.time()
        self._configured_at = min(self._configured_at, now)
        if self._start_timer is not None:
            self._start_timer.cancel()
        after_boot = now + spec.boot_delay - time_since_boot()
        if (due := max(self._configured_at + spec.startup_delay, after_boot)) > now:
            self._start_timer = self._loop.call_at(due, self._start)
        else:
            self._start()

    def _start(self) -> None:
        self._has_started = True
        self._driver.start()

    def _reload(self, spec: RouterSpec) -> None:
        runtimes, masters = dict(self._instances.runtimes), [*self._instances.masters()]
        versions = {config.spec.key: config.spec.version for config in spec.instances}
        leaving = {
            key
            for key, runtime in runtimes.items()
            if versions.get(key) != runtime.config.spec.version
        }
        served = {held.address for master in masters for held in master.config.addresses}
        staying = [master for master in masters if master.key not in leaving]
        before = BeforeReload(
            runtimes,
            {master.key: master.config for master in staying},
            {master.key: master.addresses for master in staying},
        )
        if leaving:
            self._driver.retire(leaving)
        self._driver.reload(spec, *self._gather(spec), served)
        for component in self.components:
            component.after_instances(spec, before)

    def _gather(
        self, spec: RouterSpec
    ) -> tuple[list[InstanceConfig], dict[TrackId, Status], Faults]:
        """Give the features *spec*; return the instances, and what the features know of them."""
        configs, statuses = [*spec.instances], dict[TrackId, Status]()
        for component in self.components:
            component.before_instances(spec)
            configs = [*map(component.resolve, configs)]
            statuses.update(component.statuses())
        faults = {
            config.spec.key: [
                fault for component in self.components for fault in component.initial_faults(config)
            ]
            for config in configs
        }
        return configs, statuses, faults

    # -- regular work

    async def run(self) -> None:
        """Run the background work of all features."""
        async with TaskGroup() as tasks:
            for component in self.components:
                tasks.create_task(component.run())

    def upkeep(self) -> None:
        """Do the work of each second."""
        if self._is_configured:
            for component in self.components:
                component.upkeep(self._loop.time())
            self._driver.retry_sending()

    def on_director(self, message: DirectorMessage) -> None:
        """Pass on a message of the IPVS process."""
        for component in self.components:
            component.on_director(message)

    def answer(self, request: Request) -> Awaitable[object] | None:
        """Return the answer of the feature that *request* is for."""
        return next(
            filter(None, (component.answer(request) for component in self.components)), None
        )

    # -- stop

    async def prepare_stop(self) -> None:
        """Let the peers take over before a stop that the supervisor has ordered."""
        for component in self.components:
            await component.before_planned_stop()

    def stop(self) -> None:
        """Resign, and remove the addresses."""
        if self._start_timer is not None:
            self._start_timer.cancel()
        for component in self.components:
            component.before_stop()
        self._driver.stop()
        for component in reversed(self.components):
            component.close()

    async def finish(self) -> None:
        """Wait for the scripts and other programs, after :meth:`stop`."""
        for component in self.components:
            await component.finish()
        await self._scripts.close()
        self._driver.close()  # a tracker that ended meanwhile may have set its timer again
