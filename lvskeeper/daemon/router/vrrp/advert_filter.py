"""Validates received packets, and logs each kind of problem with them once."""

import time
from collections.abc import Callable, Iterator
from typing import Final, NamedTuple, final

from lvskeeper.core.election.election import Election
from lvskeeper.core.vrrp.machine.contention import SILENT_AFTER
from lvskeeper.core.vrrp.types import InstanceKey
from lvskeeper.core.vrrp.wire.disagreement import listed_addresses, of_other_vrid
from lvskeeper.core.vrrp.wire.validate import Accepted, NoteKind, Received, Reject, RejectKind
from lvskeeper.daemon.router.vrrp.instance import InstanceRuntime, SocketKey
from lvskeeper.daemon.router.vrrp.instances import Instances
from lvskeeper.errors import OperatorError
from lvskeeper.observe.events import vrrp as events
from lvskeeper.observe.events.event import Event
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problem_kinds import ProblemKind
from lvskeeper.units import NO_ADDRESS, Address, address_text

MAX_SENDERS: Final = 4
"""Most senders of rejected adverts that an instance reports."""
MAX_LOGGED: Final = 4096
"""Most problems with packets of no instance that are remembered, so that each is logged once."""


class _Advert(NamedTuple):
    """An advert that has not counted."""

    packet: Received
    received: float

    def is_recent(self, now: float) -> bool:
        """Return whether its sender still counts as master."""
        return now < self.received + SILENT_AFTER * self.packet.message.interval


@final
class AdvertFilter:
    """Decides which packets reach the state machines."""

    def __init__(
        self,
        instances: Instances,
        election: Election,
        is_near: Callable[[Address], bool],
        emit: Callable[[Event], None],
    ) -> None:
        self._is_near: Final = is_near
        self._instances: Final = instances
        self._election: Final = election
        self._emit: Final = emit
        self._logs_unknown_vrids = False
        self._logged: Final[set[tuple[SocketKey, object]]] = set()
        """Problems with packets that belong to no instance, since the last reload."""
        self._logged_kinds: Final[dict[InstanceKey, set[RejectKind | NoteKind]]] = {}
        """Problems with the adverts of each instance, since its last transition."""
        self._rejected: Final[dict[InstanceKey, dict[Address, tuple[_Advert, Reject]]]] = {}
        self._other_vrids: Final[dict[tuple[SocketKey, int], _Advert]] = {}

    def configure(self, *, logs_unknown_vrids: bool) -> None:
        """Continue with the present instances."""
        self._logs_unknown_vrids = logs_unknown_vrids
        self._logged.clear()
        for key in self._rejected.keys() - self._instances.runtimes.keys():
            del self._rejected[key]
        self._other_vrids.clear()

    def on_transition(self, key: InstanceKey) -> None:
        """Allow the known problems of the instance *key* to be logged again."""
        self._logged_kinds.pop(key, None)

    def validate(self, runtime: InstanceRuntime, packet: Received, now: float) -> Accepted | Reject:
        """Validate an advert for *runtime*."""
        key, master = runtime.key, self._instances.machines[runtime.key].master
        result = runtime.validate(
            packet,
            master.address if master else NO_ADDRESS,
            time.time(),
            self._election.known_peers(key),
            self._is_near,
        )
        if isinstance(result, Accepted):
            for note in result.notes:
                if self._is_new_kind(key, note.kind):
                    kind, peer = note.kind.value, address_text(result.source)
                    self._emit(events.VrrpAdvertNoted(runtime.name, kind, note.detail, peer))
            return result
        senders = self._rejected.setdefault(key, {})
        senders[packet.source] = _Advert(packet, now), result
        if len(senders) > MAX_SENDERS:
            del senders[next(iter(senders))]
        if self._is_new_kind(key, result.kind):
            kind, peer = result.kind.value, address_text(packet.source)
            self._emit(events.VrrpAdvertRejected(runtime.name, str(key), kind, result.detail, peer))
        return result

    def on_unreadable(self, socket: SocketKey, reject: Reject) -> None:
        """Log a packet without a usable VRID."""
        if self._is_new(socket, reject.kind):
            where = socket.device or "any"
            self._emit(events.VrrpAdvertRejected("", where, reject.kind.value, reject.detail, ""))

    def on_other_vrid(self, socket: SocketKey, packet: Received, now: float) -> None:
        """Note a VRID that no instance here has, and log it if this is configured."""
        self._other_vrids[socket, packet.vrid] = _Advert(packet, now)
        if not self._logs_unknown_vrids or not socket.device:
            return
        # The interface below a VMAC receives the VMAC's adverts too.
        is_configured = any(
            key.vrid == packet.vrid and key.interface == socket.device
            for key in self._instances.runtimes
        )
        if not is_configured and self._is_new(socket, packet.vrid):
            peer = address_text(packet.source)
            self._emit(events.VrrpUnknownVrid(socket.device, packet.vrid, peer))

    def on_read_error(self, socket: SocketKey, error: OperatorError) -> None:
        """Log that *socket* cannot be read."""
        if self._is_new(socket, error.message):
            self._emit(events.VrrpSocketFailed(socket.device or "any", error.message, error.hint))

    def problems(self, now: float) -> Iterator[Problem]:
        """Yield a problem for each other master of an instance whose adverts do not count."""
        for key, runtime in self._instances.runtimes.items():
            for advert, reject in self._rejected.get(key, {}).values():
                peer = runtime.peers.get(advert.packet.source)
                if advert.is_recent(now) and not (peer and peer.received_at >= advert.received):
                    found = runtime.explain(advert.packet, reject)
                    kind, keyword = ProblemKind.FEATURE_FAILS, "virtual_router_id"
                    if found.is_peer:
                        kind, keyword = ProblemKind.ADVERTS_REJECTED, ""
                    yield Problem.headed(
                        kind, found.text, found.hint, runtime.name, heading=keyword
                    )
        elsewhere = {
            (socket, address): advert.packet
            for (socket, _), advert in self._other_vrids.items()
            if advert.is_recent(now) and advert.packet.message.priority
            for address in listed_addresses(advert.packet)
        }
        for runtime in self._instances.masters() if elsewhere else ():
            for held in runtime.addresses:
                if packet := elsewhere.get((runtime.socket_key, held.address)):
                    found = of_other_vrid(runtime.name, runtime.key.vrid, packet, held.address)
                    yield Problem.headed(
                        ProblemKind.ADVERTS_REJECTED, found.text, found.hint, runtime.name
                    )
                    break

    def _is_new_kind(self, key: InstanceKey, kind: RejectKind | NoteKind) -> bool:
        logged = self._logged_kinds.setdefault(key, set())
        is_new = kind not in logged
        logged.add(kind)
        return is_new

    def _is_new(self, socket: SocketKey, problem: object) -> bool:
        if (socket, problem) in self._logged or len(self._logged) >= MAX_LOGGED:
            return False
        self._logged.add((socket, problem))
        return True
