"""``track_virtual_server``: the shell around :mod:`lvskeeper.core.election.services`."""

import asyncio
import time
from collections.abc import Callable, Iterable, Mapping
from typing import Final, assert_never, final

from lvskeeper.core.election.effects import SendMessage
from lvskeeper.core.election.services import CheckEarly, Decided, Effect, ServiceReports
from lvskeeper.core.health.comparison import Decision
from lvskeeper.core.health.evidence import Evidence
from lvskeeper.core.vrrp.tracking.priority import Status, TrackId
from lvskeeper.core.vrrp.wire import service_report as wire
from lvskeeper.core.vrrp.wire.peer_message import vrid_of
from lvskeeper.core.vrrp.wire.validate import Received
from lvskeeper.daemon.ipc.channel import CheckServices
from lvskeeper.daemon.router.driver import VrrpDriver
from lvskeeper.daemon.router.instance import SocketKey
from lvskeeper.daemon.specs.router import InstanceConfig
from lvskeeper.observe.events.vrrp import VrrpServiceDecided


@final
class ServiceTracking:
    """Gives the tracked virtual servers their statuses; *request_checks* starts early checks."""

    def __init__(self, driver: VrrpDriver, request_checks: Callable[[CheckServices], None]) -> None:
        self._driver: Final = driver
        self._request_checks: Final = request_checks
        self._loop: Final = asyncio.get_running_loop()
        self._reports: Final = ServiceReports(driver.election.inquiry.sender)

    def track(self, configs: Iterable[InstanceConfig]) -> dict[TrackId, Status]:
        """Track the virtual servers of *configs* from now on; return their statuses."""
        return self._reports.track(config.spec for config in configs)

    @property
    def decisions(self) -> dict[TrackId, str]:
        """Why each tracked virtual server does or does not count against its instance."""
        return self._reports.decisions

    def on_states(self, states: Mapping[str, Evidence]) -> None:
        """Handle what the IPVS process can serve; report at once what peers wait for."""
        if self._reports.on_states(states):
            self.report()
        else:
            self._decide()

    def on_packet(self, socket: SocketKey, packet: Received) -> None:
        """Handle a packet that may be the report of a peer."""
        runtime = self._driver.runtime_at(socket, vrid_of(packet))
        report = runtime and wire.decode(packet, runtime.config.rules, time.time())
        if runtime and report and self._reports.on_report(runtime.key, report, self._loop.time()):
            # Decide later, because the driver is still processing its packets.
            self._loop.call_soon(self._decide)

    def report(self) -> None:
        """Decide, and send the reports; call this every second."""
        self._decide()
        self._apply(self._reports.reports(self._driver.core, self._loop.time()))

    def close(self) -> None:
        """Report to the peers that this director will no longer take over."""
        self._apply(self._reports.leave())

    def _decide(self) -> None:
        self._apply(self._reports.decide(self._driver.core, self._loop.time()))

    def _apply(self, effects: Iterable[Effect]) -> None:
        for effect in effects:
            match effect:
                case SendMessage(key, message):
                    self._driver.send_to_peers(key, message)
                case CheckEarly(names):
                    self._request_checks(CheckServices(names))
                case Decided(track, decision, status, is_news):
                    if is_news and decision is not None:
                        counts = decision is Decision.PEER_BETTER
                        self._driver.emit(
                            VrrpServiceDecided(track.instance, track.name, counts, decision.value)
                        )
                    self._driver.on_status(track, status)
                case _:
                    assert_never(effect)
