"""The router's side of BFD: tracked sessions, and sessions that watch the masters."""

import asyncio
import socket
from collections.abc import Callable, Collection, Iterable, Mapping
from typing import Final, final

from msgspec.structs import replace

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
from lvskeeper.daemon.router.driver import VrrpDriver
from lvskeeper.daemon.router.tracking.interface_monitor import InterfaceMonitor
from lvskeeper.observe.events import vrrp as events
from lvskeeper.units import NO_ADDRESS, Address, format_address

SESSION_TIMEOUT: Final = 5.0
"""Seconds without a session to the master after which a backup reports the missing session."""


@final
class BfdSessions:
    """Requests sessions for instances with fast fail-over, and passes on what BFD reports.

    *on_status* gets each status of a tracked session.
    """

    def __init__(
        self,
        driver: VrrpDriver,
        interfaces: InterfaceMonitor,
        end: socket.socket | None,
        on_status: Callable[[TrackId, Status], None],
    ) -> None:
        """Use the connection *end* to the bfd role; without one there are no sessions."""
        self._driver: Final = driver
        self._interfaces: Final = interfaces
        self._on_status: Final = on_status
        self._loop: Final = asyncio.get_running_loop()
        self._client = BfdClient(self._loop, end, self._on_change) if end is not None else None
        self._statuses: Final[dict[TrackId, Status]] = {}
        self._following: asyncio.Handle | None = None
        self._up: set[tuple[str, Address]] = set()
        """Interface and address of the masters to which a session is up."""
        self._missing: dict[InstanceKey, float] = {}
        """Since when a backup has had no session to its master."""
        self.unwatched: frozenset[InstanceKey] = frozenset()
        """The backups with ``fast_failover`` that have no session, and so rely on adverts alone."""
        self.ended: Final[set[str]] = set()
        """Tracked sessions that the neighbour has ended, which is no failure."""

    def poll(self, now: float) -> None:
        """Find the backups that lack their session; call this every second."""
        instances = self._driver.core.instances
        watched = {
            key: instance.watched
            for key, instance in instances.items()
            if instance.watched != NO_ADDRESS
        }
        self._up &= {(key.interface, master) for key, master in watched.items()}
        self._missing = {
            key: self._missing.get(key, now)
            for key, master in watched.items()
            if (key.interface, master) not in self._up
        }
        before = self.unwatched
        self.unwatched = frozenset(
            key for key, since in self._missing.items() if now - since >= SESSION_TIMEOUT
        )
        for key in self.unwatched - before:
            name = instances[key].spec.name
            self._driver.emit(events.VrrpBfdMissing(name, format_address(watched[key])))

    def track(self, names: Collection[str]) -> Mapping[TrackId, Status]:
        """Return what BFD has reported of the configured sessions *names*; forget other ones."""
        for track in [track for track in self._statuses if track.name not in names]:
            del self._statuses[track]
        return self._statuses

    def follow_soon(self) -> None:
        """Request the sessions for the present masters, once for all changes of this turn."""
        if self._following is None:
            self._following = self._loop.call_soon(self._follow)

    def close(self) -> None:
        """Stop receiving changes."""
        if self._following is not None:
            self._following.cancel()
        if self._client is not None:
            self._client.close()
            self._client = None

    def _follow(self) -> None:
        self._following = None
        if self._client is not None:
            instances = self._driver.core.instances.values()
            needed = needed_sessions(instances, self._interfaces.source_device)
            vrfs = {self._interfaces.vrf_of(master.interface) for master in needed.masters} - {0}
            self._client.request(replace(needed, vrfs=tuple(sorted(vrfs))))

    def _on_change(self, change: SessionChanged | MasterChanged) -> None:
        if isinstance(change, MasterChanged):
            note = self._up.add if change.status is SessionStatus.UP else self._up.discard
            note((change.interface, change.master))
            if self.unwatched and change.status is SessionStatus.UP:
                self.poll(self._loop.time())
            if change.status is SessionStatus.DOWN and change.silent:
                self._lose(change.interface, change.master, change.since)
            return
        track = TrackId(TrackKind.BFD, change.name)
        ended = change.status is SessionStatus.ADMIN_DOWN
        (self.ended.add if ended else self.ended.discard)(change.name)
        status = FAILED if change.status is SessionStatus.DOWN else HEALTHY
        if self._statuses.get(track) != status:
            self._statuses[track] = status
            self._on_status(track, status)

    def _lose(self, interface: str, master: Address, at: float) -> None:
        """Inform the instances that follow *master* that it sends no BFD packets."""
        lost = ev.MasterLost(master, at)
        with self._driver.turn() as now:
            for key, instance in self._driver.core.instances.items():
                if instance.watched == master and key.interface == interface:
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
        if instance.watched != NO_ADDRESS:
            own = source if device == below else NO_ADDRESS
            watch = MasterWatch(below, own, instance.watched, fast.interval, fast.multiplier)
            watches[watch] = None
    return VrrpSessions(tuple(watches), tuple(masters))
