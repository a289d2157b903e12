"""The router's side of BFD: tracked sessions, and sessions that watch the masters."""

import socket
from collections.abc import Callable, Iterable, Mapping
from typing import Final, final, override
lazy import asyncio

from msgspec.structs import replace

from lvskeeper.core.vrrp.machine import effects as fx
from lvskeeper.core.vrrp.machine import events as ev
from lvskeeper.core.vrrp.machine.instance import Instance
from lvskeeper.core.vrrp.tracking.priority import FAILED, HEALTHY, Status, TrackId, TrackKind
from lvskeeper.core.vrrp.types import InstanceKey
from lvskeeper.daemon.ipc.bfd import (
    MasterAddress,
    MasterChanged,
    MasterWatch,
    SessionChanged,
    SessionStatus,
    VrrpSessions,
)
from lvskeeper.daemon.ipc.bfd_client import BfdClient
from lvskeeper.daemon.router.base.component import BeforeReload, Component, Shared
from lvskeeper.daemon.router.vrrp.instance import InstanceRuntime
from lvskeeper.daemon.specs.router import RouterSpec
from lvskeeper.observe.events import vrrp as events
from lvskeeper.observe.views.router import InstanceView
from lvskeeper.units import NO_ADDRESS, Address, format_address

SESSION_TIMEOUT: Final = 5.0
"""Seconds without a session to the master after which a backup reports the missing session."""
REPORT_TIMEOUT: Final = 0.1
"""Seconds in which the bfd role reports that a session has gone down."""


@final
class BfdSessions(Component):
    """Requests sessions for instances with fast fail-over, and passes on what BFD reports."""

    def __init__(self, shared: Shared, end: socket.socket | None) -> None:
        """Use the connection *end* to the bfd role; without one there are no sessions."""
        super().__init__(shared)
        self._links: Final = shared.links
        self._client = BfdClient(self._loop, end, self._on_change) if end is not None else None
        self._statuses: Final[dict[TrackId, Status]] = {}
        self._following: asyncio.Handle | None = None
        self._up: set[tuple[str, Address]] = set()
        """Interface and address of the masters to which a session is up."""
        self._missing: dict[InstanceKey, float] = {}
        """Since when a backup has had no session to its master."""
        self._unwatched: frozenset[InstanceKey] = frozenset()
        """The backups with ``fast_failover`` that have no session, and so rely on adverts alone."""
        self._ended: Final[set[TrackId]] = set()
        """Tracked sessions that the neighbour has ended, which is no failure."""

    @override
    def before_instances(self, spec: RouterSpec) -> None:
        for track in [track for track in self._statuses if track.name not in spec.bfd_sessions]:
            del self._statuses[track]

    @override
    def statuses(self) -> Mapping[TrackId, Status]:
        return self._statuses

    @override
    def recheck(self, track: TrackId) -> None:
        if track.kind is TrackKind.BFD and self._client is not None:
            self._client.find_overdue()

    @override
    def is_doubted(self, track: TrackId, now: float) -> bool:
        if track.kind is not TrackKind.BFD or self._client is None:
            return False
        down_at = self._client.overdue.down_at.get(track.name)
        return down_at is not None and now < down_at + REPORT_TIMEOUT

    @override
    def after_instances(self, spec: RouterSpec, before: BeforeReload | None) -> None:
        self._follow_soon()

    @override
    def on_effect(self, runtime: InstanceRuntime, effect: fx.Effect) -> None:
        if isinstance(effect, fx.WatchMaster):
            self._follow_soon()

    @override
    def upkeep(self, now: float) -> None:
        self._follow_soon()  # a source address may have changed
        self._find_unwatched(now)

    @override
    def describe_instance(self, key: InstanceKey, view: InstanceView, now: float) -> InstanceView:
        machine = self._instances.machines[key]
        if machine.bfd_peer != NO_ADDRESS:
            is_trusted = machine.distrusts_bfd_until <= now
            view = replace(view, fast=is_trusted and key not in self._unwatched)
        if self._ended:
            tracks = (track.id for track, _ in self._instances.tracks(key))
            ended = tuple(track.name for track in tracks if track in self._ended)
            view = replace(view, ended_sessions=ended)
        return view

    def _find_unwatched(self, now: float) -> None:
        """Find the backups that lack their session."""
        instances = self._instances.machines
        watched = {
            key: instance.bfd_peer
            for key, instance in instances.items()
            if instance.bfd_peer != NO_ADDRESS
        }
        self._up &= {(key.interface, master) for key, master in watched.items()}
        self._missing = {
            key: self._missing.get(key, now)
            for key, master in watched.items()
            if (key.interface, master) not in self._up
        }
        before = self._unwatched
        self._unwatched = frozenset(
            key for key, since in self._missing.items() if now - since >= SESSION_TIMEOUT
        )
        for key in self._unwatched - before:
            name = instances[key].spec.name
            self._emit(events.VrrpBfdMissing(name, format_address(watched[key])))

    def _follow_soon(self) -> None:
        """Request the sessions for the present masters, once for all changes of this turn."""
        if self._following is None:
            self._following = self._loop.call_soon(self._follow)

    @override
    def close(self) -> None:
        if self._following is not None:
            self._following.cancel()
        if self._client is not None:
            self._client.close()
            self._client = None

    def _follow(self) -> None:
        self._following = None
        if self._client is not None:
            instances = self._instances.machines.values()
            needed = needed_sessions(instances, self._source_device)
            links = (self._links.link(master.interface) for master in needed.masters)
            vrfs = {link.vrf for link in links if link and link.vrf}
            self._client.request(replace(needed, vrfs=tuple(sorted(vrfs))))

    def _source_device(self, key: InstanceKey) -> str:
        """Return the device that has the source address of an instance while it is master."""
        vmac, source = (
            self._instances.runtimes[key].config.vmac,
            self._instances.machines[key].source,
        )
        if vmac is None or vmac.xmit_base or self._links.has(source, key.interface):
            return key.interface
        return vmac.name if key.family == 6 or vmac.address != NO_ADDRESS else key.interface

    def _on_change(self, change: SessionChanged | MasterChanged) -> None:
        if isinstance(change, MasterChanged):
            if change.status is SessionStatus.UP:
                self._up.add((change.interface, change.master))
                if self._unwatched:
                    self._find_unwatched(self._loop.time())
            else:
                self._up.discard((change.interface, change.master))
            if change.status is SessionStatus.DOWN and change.silent:
                self._lose(change.interface, change.master, change.since)
            return
        track = TrackId(TrackKind.BFD, change.name)
        if change.status is SessionStatus.ADMIN_DOWN:
            self._ended.add(track)
        else:
            self._ended.discard(track)
        status = FAILED if change.status is SessionStatus.DOWN else HEALTHY
        if self._statuses.get(track) != status:
            self._statuses[track] = status
            self._driver.on_status(track, status)

    def _lose(self, interface: str, master: Address, at: float) -> None:
        """Inform the instances that follow *master* that it sends no BFD packets."""
        lost = ev.MasterLost(master, at)
        with self._driver.turn() as now:
            for key, instance in self._instances.machines.items():
                if instance.bfd_peer == master and key.interface == interface:
                    self._driver.event(key, lost, now)


def needed_sessions(
    instances: Iterable[Instance], source_device: Callable[[InstanceKey], str]
) -> VrrpSessions:
    """Return the sessions for the *instances*; many of them may share one.

    *source_device* returns the device that has the source address of a master's adverts. If that is
    a virtual device, a backup lacks the address, and watches the master from another address.
    """
    watches: dict[MasterWatch, None] = {}
    masters: dict[MasterAddress, None] = {}
    for instance in instances:
        fast, source = instance.spec.fast_failover, instance.source
        if fast is None or source == NO_ADDRESS:
            continue
        device, below = source_device(instance.key), instance.key.interface
        masters[MasterAddress(device, source, fast.interval, fast.multiplier)] = None
        if instance.bfd_peer != NO_ADDRESS:
            own = source if device == below else NO_ADDRESS
            watch = MasterWatch(below, own, instance.bfd_peer, fast.interval, fast.multiplier)
            watches[watch] = None
    return VrrpSessions(tuple(watches), tuple(masters))
