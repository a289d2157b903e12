"""Validates received packets, and logs each kind of problem with them once."""

import time
from collections.abc import Callable, Iterator
from typing import Final, NamedTuple, final

from lvskeeper.core.election.election import Election
from lvskeeper.core.vrrp.machine.contention import SILENT_AFTER
from lvskeeper.core.vrrp.types import InstanceKey
from lvskeeper.core.vrrp.wire.validate import Accepted, NoteKind, Received, Reject, RejectKind
from lvskeeper.daemon.router.vrrp.instance import InstanceRuntime, SocketKey
from lvskeeper.daemon.router.vrrp.instances import Instances
from lvskeeper.errors import OperatorError
from lvskeeper.observe.events import vrrp as events
from lvskeeper.observe.events.event import Event
from lvskeeper.observe.views.director import ProblemView
from lvskeeper.units import NO_ADDRESS, Address, address_text, format_address

MAX_LOGGED: Final = 4096
"""Most problems with packets of no instance that are remembered, so that each is logged once."""


class _OtherCluster(NamedTuple):
    """The master of another cluster with the same VRID; it counts as present *until* that time."""

    source: Address
    detail: str
    until: float


@final
class AdvertFilter:
    """Decides which packets reach the state machines."""

    def __init__(
        self, instances: Instances, election: Election, emit: Callable[[Event], None]
    ) -> None:
        self._instances: Final = instances
        self._election: Final = election
        self._emit: Final = emit
        self._logs_unknown_vrids = False
        self._logged: Final[set[tuple[SocketKey, object]]] = set()
        """Problems with packets that belong to no instance, since the last reload."""
        self._logged_kinds: Final[dict[InstanceKey, set[RejectKind | NoteKind]]] = {}
        """Problems with the adverts of each instance, since its last transition."""
        self._other_clusters: Final[dict[InstanceKey, _OtherCluster]] = {}

    def configure(self, *, logs_unknown_vrids: bool) -> None:
        """Continue with the present instances."""
        self._logs_unknown_vrids = logs_unknown_vrids
        self._logged.clear()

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
        )
        if isinstance(result, Accepted):
            for note in result.notes:
                if self._is_new_kind(key, note.kind):
                    kind, peer = note.kind.value, address_text(result.source)
                    self._emit(events.VrrpAdvertNoted(runtime.name, kind, note.detail, peer))
            return result
        if result.kind is RejectKind.OTHER_CLUSTER:
            until = now + SILENT_AFTER * packet.message.interval
            self._other_clusters[key] = _OtherCluster(packet.source, result.detail, until)
        if self._is_new_kind(key, result.kind):
            kind, peer = result.kind.value, address_text(packet.source)
            self._emit(events.VrrpAdvertRejected(runtime.name, str(key), kind, result.detail, peer))
        return result

    def on_unreadable(self, socket: SocketKey, reject: Reject) -> None:
        """Log a packet without a usable VRID."""
        if self._is_new(socket, reject.kind):
            where = socket.device or "any"
            self._emit(events.VrrpAdvertRejected("", where, reject.kind.value, reject.detail, ""))

    def on_other_vrid(self, socket: SocketKey, packet: Received) -> None:
        """Log a VRID that no instance here has, if this is configured."""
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

    def problems(self, now: float) -> Iterator[ProblemView]:
        """Yield a problem for each instance whose VRID the master of another cluster uses."""
        for key, runtime in self._instances.runtimes.items():
            if (other := self._other_clusters.get(key)) is None or now >= other.until:
                continue
            text = (
                f"{format_address(other.source)} is master of another cluster with the VRID "
                f"{key.vrid} of instance {runtime.name}: {other.detail}"
            )
            hint = "give one cluster another VRID; if it is the peer, give both the same addresses"
            yield ProblemView(text, hint, runtime.name, keyword="virtual_router_id")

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
