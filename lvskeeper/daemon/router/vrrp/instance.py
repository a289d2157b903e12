"""The data of one instance outside its state machine: addresses, received adverts and counters."""

from collections import Counter
from collections.abc import Callable, Collection
from collections.abc import Set as AbstractSet
from math import inf
from typing import Final, NamedTuple, final

from msgspec import Struct, field

from lvskeeper.core.vrrp.announce import Place
from lvskeeper.core.vrrp.machine import effects as fx
from lvskeeper.core.vrrp.states import State
from lvskeeper.core.vrrp.types import Advert, InstanceKey
from lvskeeper.core.vrrp.virtual_resources import HeldAddress
from lvskeeper.core.vrrp.wire.auth_hmac import ReplayGuard
from lvskeeper.core.vrrp.wire.disagreement import Disagreement, changed_keywords, of_reject
from lvskeeper.core.vrrp.wire.validate import (
    Accepted,
    Received,
    Reject,
    RejectKind,
    other_cluster,
    routed_stranger,
    validate,
)
from lvskeeper.daemon.router.vrrp.advert_encoder import AdvertEncoder
from lvskeeper.daemon.specs.router import InstanceConfig
from lvskeeper.units import NO_ADDRESS, Address

MAX_PEERS: Final = 16
"""Routers remembered per instance; the router that was silent for longest is removed first."""


@final
class PeerSeen(Struct):
    """A router whose adverts were accepted."""

    priority: int
    adverts: int
    received_at: float
    """When the last advert came, in monotonic seconds."""


@final
class Counters(Struct):
    """Totals since the instance was created; a reload keeps them."""

    sent: int = 0
    received: int = 0
    zero_sent: int = 0
    zero_received: int = 0
    became_master: int = 0
    released_master: int = 0
    late: int = 0
    lost: int = 0
    """Addresses, routes and rules that other programs removed."""
    rejected: Counter[RejectKind] = field(default_factory=Counter)


@final
class SocketKey(NamedTuple):
    """An interface (empty for unicast on any interface) and an address family."""

    device: str
    family: int


@final
class InstanceRuntime:
    """One instance. Only its methods change it; a feature keeps its own state itself.

    An advert with one of the *own_addresses* comes from a peer, whatever else it lists.
    """

    def __init__(
        self, config: InstanceConfig, own_addresses: AbstractSet[Address] = frozenset()
    ) -> None:
        self.key: Final[InstanceKey] = config.spec.key
        self.encoder: Final = AdvertEncoder(config)
        self.counters: Final = Counters()
        self.peers: Final[dict[Address, PeerSeen]] = {}
        self.last_advert: Advert | None = None
        """The last accepted advert."""
        self.last_advert_at, self.last_sender = -inf, NO_ADDRESS
        self.last_sent_at = -inf
        self.last_transition: fx.StateChanged | None = None
        self.awaited: frozenset[Address] = frozenset()
        """Configured addresses that another director still has, in another instance."""
        self.kept: tuple[HeldAddress, ...] = ()
        """Addresses that have moved to another instance, whose master does not have them yet."""
        self._own_addresses: Final = own_addresses
        self._received_sequence = 0
        """The highest accepted sequence number. It excludes sent adverts, because a peer may send
        the same number at the same time, which is no replay.
        """
        self._replay_guard: Final = ReplayGuard()
        self._validated: tuple[Received, Accepted] | None = None
        self._repeating: PeerSeen | None = None
        """The sender of the validated packet, while a repetition would change only counters."""
        self.changed_rules: Final[Counter[str]] = Counter()
        """How often reloads have changed each keyword that must be the same on the peers."""
        self.config = config
        self.configure(config)

    def configure(self, config: InstanceConfig) -> None:
        """Apply another configuration of the same instance."""
        self.changed_rules.update(changed_keywords(self.config.rules, config.rules))
        self.config = config
        self.encoder.configure(config)
        self._validated = None
        vmac = config.vmac
        self.device = vmac.name if vmac and not vmac.xmit_base else self.key.interface
        """The interface that sends and receives adverts; empty for unicast without an interface."""
        self.socket_key = SocketKey(self.device, self.key.family)
        self.set_moving(self.awaited, self.kept)

    def set_moving(self, awaited: frozenset[Address], kept: tuple[HeldAddress, ...]) -> None:
        """Set how the addresses of a master differ from the configured ones."""
        self.awaited, self.kept = awaited, kept
        present = (address for address in self.config.addresses if address.address not in awaited)
        self.addresses = (*present, *kept)
        """The addresses that the instance holds as master."""
        self.places = tuple(Place(held.device, held.address) for held in self.addresses)

    @property
    def name(self) -> str:
        """The configured name."""
        return self.config.spec.name

    # -- received adverts

    def count_repetition(self, received: Received, now: float) -> Accepted | None:
        """Count *received* and return its result, if it only repeats the last accepted packet.

        A master repeats its packet, and the receiver then returns the same object.
        """
        peer, validated = self._repeating, self._validated
        if peer is None or validated is None or received is not validated[0]:
            return None
        self.counters.received += 1
        peer.adverts += 1
        self.last_advert_at = peer.received_at = now
        return validated[1]

    def validate(
        self,
        received: Received,
        master: Address,
        wall: float,
        known_peers: Collection[Address] = (),
        is_near: Callable[[Address], bool] = lambda _: True,
    ) -> Accepted | Reject:
        """Validate a packet; *master* is the master of a backup, *wall* the time of day.

        The *known_peers* have shown otherwise than by their addresses that they belong to the pair.
        *is_near* says whether an address is in a network of this machine.
        """
        result = validate(
            received,
            self.config.rules,
            sequence=self._received_sequence,
            skip_addresses=self.config.skip_addresses and received.source == master != NO_ADDRESS,
            wall=wall,
            guard=self._replay_guard,
        )
        if isinstance(result, Accepted):
            result = routed_stranger(received, self.config.rules, self.peers, is_near) or result
        if isinstance(result, Accepted) and result.notes:
            result = self._reject_stranger(result, known_peers) or result
        if isinstance(result, Reject):
            self.counters.rejected[result.kind] += 1
        elif result.sequence is not None:
            self._received_sequence = result.sequence
            self.encoder.on_sequence(result.sequence)
        elif not result.notes and self.config.rules.hmac is None:
            self._validated, self._repeating = (received, result), None
        return result

    def _reject_stranger(
        self, accepted: Accepted, known_peers: Collection[Address]
    ) -> Reject | None:
        if accepted.source in self.peers or accepted.source in known_peers:
            return None
        return other_cluster(accepted, self.config.rules, self._own())

    def explain(self, received: Received, reject: Reject) -> Disagreement:
        """Return what a result of :meth:`validate` means for an operator."""
        return of_reject(self.name, received, reject, self.config.rules, self._own())

    def _own(self) -> set[Address]:
        return {*self._own_addresses, *(held.address for held in self.config.addresses)}

    def note_advert(self, advert: Advert, source: Address, now: float) -> None:
        """Remember an advert, or its copy in a heartbeat."""
        self.last_advert, self.last_advert_at = advert, now
        self.last_sender = source
        self._repeating = None

    def note_peer(self, accepted: Accepted, now: float) -> None:
        """Count an accepted advert."""
        self.counters.received += 1
        self.note_advert(accepted.advert, accepted.source, now)
        self.encoder.on_accepted(accepted)
        priority = accepted.advert.priority
        if not priority:
            self.counters.zero_received += 1
        peer = self.peers.get(accepted.source)
        if peer is None:
            if len(self.peers) >= MAX_PEERS:
                del self.peers[min(self.peers, key=lambda source: self.peers[source].received_at)]
            peer = self.peers[accepted.source] = PeerSeen(priority, 0, now)
        peer.priority, peer.received_at = priority, now
        peer.adverts += 1
        is_usual = priority and accepted.advert.addresses == self.config.spec.addresses
        if is_usual and self._validated is not None and accepted is self._validated[1]:
            self._repeating = peer

    def living_master(self, now: float) -> tuple[Address, int] | None:
        """Return the address and priority of the router whose adverts still arrive."""
        advert = self.last_advert
        if advert is None or not advert.priority or now - self.last_advert_at > 2 * advert.interval:
            return None
        return self.last_sender, advert.priority

    # -- other counters

    def on_sent(self, priority: int, now: float) -> None:
        """Count an advert that was sent."""
        self.last_sent_at = now
        self.counters.sent += 1
        if not priority:
            self.counters.zero_sent += 1

    def on_effect(self, effect: fx.Effect) -> None:
        """Count what the state machine has reported."""
        if isinstance(effect, fx.Late):
            self.counters.late += 1
        elif isinstance(effect, fx.StateChanged):
            self.last_transition, self._repeating = effect, None
            if effect.new is State.MASTER:
                self.counters.became_master += 1
            if effect.old is State.MASTER:
                self.counters.released_master += 1

    def count_loss(self) -> int:
        """Count something that another program has removed; return the total."""
        self.counters.lost += 1
        return self.counters.lost
