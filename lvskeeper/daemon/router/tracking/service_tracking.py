"""``track_virtual_server``: exchange with the peers what each director can serve.

The IPVS process reports what this director can serve, and :mod:`lvskeeper.core.health.comparison`
decides which director is better.
"""

import asyncio
import os
import time
from collections.abc import Callable, Iterable, Mapping
from math import inf
from typing import Final, final

from msgspec import Struct, field

from lvskeeper.core.health.comparison import Comparison, Decision
from lvskeeper.core.health.evidence import Evidence
from lvskeeper.core.vrrp.states import FaultKind, State
from lvskeeper.core.vrrp.tracking.priority import FAILED, HEALTHY, Status, TrackId
from lvskeeper.core.vrrp.types import InstanceKey
from lvskeeper.core.vrrp.wire import service_report as wire
from lvskeeper.core.vrrp.wire.peer_message import SENDER_SIZE, vrid_of
from lvskeeper.core.vrrp.wire.validate import Received
from lvskeeper.daemon.ipc.channel import CheckServices
from lvskeeper.daemon.router.driver import VrrpDriver
from lvskeeper.daemon.router.instance import SocketKey
from lvskeeper.daemon.specs.router import InstanceConfig
from lvskeeper.observe.events.vrrp import VrrpServiceDecided

MIN_CHECK_INTERVAL: Final = 1.0
"""Seconds. Shortest time between two requests for early checks."""

_OWN_FAULTS: Final = frozenset({FaultKind.SERVICE, FaultKind.GROUP})
"""Faults that follow from the comparison; any other one keeps an instance from taking over."""


@final
class _Tracker(Struct):
    """The tracked virtual servers of one instance."""

    tracks: tuple[TrackId, ...] = ()
    comparison: Comparison = field(default_factory=Comparison)
    decisions: dict[str, Decision] = field(default_factory=dict)

    def status(self, track: TrackId) -> Status:
        return FAILED if self.decisions.get(track.name) is Decision.PEER_BETTER else HEALTHY


@final
class ServiceTracking:
    """Gives the tracked virtual servers their statuses; *request_checks* starts early checks."""

    def __init__(self, driver: VrrpDriver, request_checks: Callable[[CheckServices], None]) -> None:
        self._driver: Final = driver
        self._request_checks: Final = request_checks
        self._loop: Final = asyncio.get_running_loop()
        self._sender: Final = os.urandom(SENDER_SIZE)
        self._trackers: dict[InstanceKey, _Tracker] = {}
        self._own: dict[str, Evidence] = {}
        self._requested_at = -inf
        self._awaited = False
        """Whether a peer waits for the result of early checks."""

    def track(self, configs: Iterable[InstanceConfig]) -> dict[TrackId, Status]:
        """Track the virtual servers of *configs* from now on; return their statuses."""
        before, self._trackers = self._trackers, {}
        for config in configs:
            if tracks := config.spec.services:
                tracker = self._trackers[config.spec.key] = before.get(config.spec.key, _Tracker())
                tracker.tracks = tracks
        return {
            track: tracker.status(track)
            for tracker in self._trackers.values()
            for track in tracker.tracks
        }

    @property
    def decisions(self) -> dict[TrackId, str]:
        """Why each tracked virtual server does or does not count against its instance."""
        return {
            track: tracker.decisions[track.name].value
            for tracker in self._trackers.values()
            for track in tracker.tracks
            if track.name in tracker.decisions
        }

    def on_states(self, states: Mapping[str, Evidence]) -> None:
        """Handle what the IPVS process can serve; report at once what peers wait for."""
        before = self._own
        # Keep the old evidence while the new one agrees but has no check result, as after a restart
        # of the IPVS process or a reload.
        self._own = {
            name: old
            if new.checked is None and (old := before.get(name, new)).served is new.served
            else new
            for name, new in states.items()
        }
        if _outline(self._own) != _outline(before) or (self._awaited and self._own != before):
            self.report()
        else:
            self._decide()

    def on_packet(self, socket: SocketKey, packet: Received) -> None:
        """Handle a packet that may be the report of a peer."""
        runtime = self._driver.runtime_at(socket, vrid_of(packet))
        if runtime is None or (tracker := self._trackers.get(runtime.key)) is None:
            return
        report = wire.decode(packet, runtime.config.rules, time.time())
        if report is not None and report.sender != self._sender:
            now = self._loop.time()
            tracker.comparison.on_report(report.sender, _evidence(report, tracker, now), now)
            # Decide later, because the driver is still processing its packets.
            self._loop.call_soon(self._decide)

    def report(self) -> None:
        """Decide, and send the reports; call this every second."""
        self._decide()
        now = self._loop.time()
        for key, tracker in self._trackers.items():
            own = self._own_of(tracker) if self._may_take_over(key) else {}
            self._send(key, (_entry(name, evidence, now) for name, evidence in own.items()))

    def close(self) -> None:
        """Report to the peers that this director will no longer take over."""
        for key in self._trackers:
            self._send(key, ())
        self._trackers = {}

    def _send(self, key: InstanceKey, entries: Iterable[wire.Entry]) -> None:
        self._driver.send_to_peers(key, wire.message_of(wire.Report(self._sender, tuple(entries))))

    def _own_of(self, tracker: _Tracker) -> dict[str, Evidence]:
        return {
            track.name: self._own[track.name] for track in tracker.tracks if track.name in self._own
        }

    def _may_take_over(self, key: InstanceKey) -> bool:
        core = self._driver.core
        groups = (group.members for group in core.groups.values() if key in group.spec.members)
        members = next(groups, [core.instances[key]] if key in core.instances else [])
        return all(
            instance.state is not State.INIT
            and all(fault.kind in _OWN_FAULTS for fault in instance.faults)
            for instance in members
        )

    def _decide(self) -> None:
        now = self._loop.time()
        to_check: set[str] = set()
        for key, tracker in self._trackers.items():
            own, before = self._own_of(tracker), tracker.decisions
            master = self._driver.state(key) is State.MASTER
            tracker.decisions = tracker.comparison.decide(own, now, master=master)
            to_check |= tracker.comparison.to_check(own)
            for track in tracker.tracks:
                new = tracker.decisions.get(track.name)
                if new is not None and new is not before.get(track.name, Decision.SERVED):
                    counts = new is Decision.PEER_BETTER
                    self._driver.emit(
                        VrrpServiceDecided(track.instance, track.name, counts, new.value)
                    )
                if new is not before.get(track.name):
                    self._driver.on_status(track, tracker.status(track))
        self._awaited = bool(to_check)
        if to_check and now - self._requested_at >= MIN_CHECK_INTERVAL:
            self._requested_at = now
            self._request_checks(CheckServices(tuple(sorted(to_check))))


def _outline(states: Mapping[str, Evidence]) -> dict[str, tuple[bool, bool]]:
    return {name: (evidence.served, evidence.checked is None) for name, evidence in states.items()}


def _entry(name: str, evidence: Evidence, now: float) -> wire.Entry:
    checked = None if evidence.checked is None else now - evidence.checked
    return wire.Entry(wire.number_of(name), evidence.served, now - evidence.since, checked)


def _evidence(report: wire.Report, tracker: _Tracker, now: float) -> dict[str, Evidence]:
    names = {wire.number_of(track.name): track.name for track in tracker.tracks}
    return {
        names[entry.number]: Evidence(
            entry.served,
            now - entry.changed,
            None if entry.checked is None else now - entry.checked,
        )
        for entry in report.entries
        if entry.number in names
    }
