"""The data of one instance outside its state machine: packets, peers and counters."""

from collections import Counter
from collections.abc import Collection, Iterator
from collections.abc import Set as AbstractSet
from math import inf
from typing import TYPE_CHECKING, Final, NamedTuple, final

from msgspec import Struct, field

from lvskeeper.core.vrrp.announce import Place
from lvskeeper.core.vrrp.machine.effects import StateChanged
from lvskeeper.core.vrrp.states import State
from lvskeeper.core.vrrp.types import Advert, InstanceKey
from lvskeeper.core.vrrp.virtual_resources import HeldAddress
from lvskeeper.core.vrrp.wire.auth import AuthKind
from lvskeeper.core.vrrp.wire.auth_hmac import ReplayGuard, next_sequence
from lvskeeper.core.vrrp.wire.packet import (
    GROUP4,
    GROUP6,
    ChecksumKind,
    encode,
    encode_signed,
    encode_with_hmac,
)
from lvskeeper.core.vrrp.wire.validate import (
    Accepted,
    NoteKind,
    Received,
    Reject,
    RejectKind,
    other_cluster,
    validate,
)
from lvskeeper.daemon.specs.router import InstanceConfig
from lvskeeper.observe.views.director import HandoverView
from lvskeeper.units import NO_ADDRESS, Address

if TYPE_CHECKING:
    from lvskeeper.core.vrrp.claims import Rival

MAX_PEERS: Final = 16
"""Routers remembered per instance; the router that was silent for longest is removed first."""


@final
class PeerSeen(Struct):
    """A router whose adverts were accepted."""

    priority: int
    adverts: int
    received_at: float
    """When the last advert came, in monotonic seconds."""
    checksum: ChecksumKind


@final
class OtherCluster(NamedTuple):
    """The master of another cluster with the same VRID; it counts as present *until* that time."""

    source: Address
    detail: str
    until: float


@final
class Order(Struct, frozen=True):
    """An operator's ``lvskeeper handover``."""

    since: float
    """Monotonic time."""
    by: str
    reason: str
    unchecked: bool
    """Whether no peer has answered the question whether it is ready."""
    lowered: int = 0
    """The priority that the peer had lost, if the order was forced. Older versions ignore it."""
    known_loss: int | None = None
    """The same for any order, so that a later failure is recognised after a restart."""

    def view(self, now: float) -> HandoverView:
        """Return it for operators."""
        return HandoverView(max(0.0, now - self.since), self.by, self.reason)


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
    """One instance, as the driver uses it."""

    def __init__(self, config: InstanceConfig) -> None:
        self.config = config
        self.source: Address = config.spec.source
        """The source address of sent adverts."""
        self.counters: Final = Counters()
        self.peers: Final[dict[Address, PeerSeen]] = {}
        self.reported: Final[set[RejectKind | NoteKind]] = set()
        """Problems reported since the last transition."""
        self.insisted: Final[set[Address]] = set()
        """Lower-priority routers reported since the last transition, at most
        :data:`~lvskeeper.core.vrrp.machine.instance_state.MAX_COMPLAINTS`.
        """
        self.aside = -inf
        """When addresses were last announced on interfaces without adverts."""
        self.mute = False
        """Whether the last advert could not be sent to some destination."""
        self.cut_off = False
        """Whether the last advert could not be sent to any destination."""
        self.sent = -inf
        """When the last advert was sent."""
        self.rival: Rival | None = None
        """A second master whose adverts do not arrive here."""
        self.other_cluster: OtherCluster | None = None
        self.own_addresses: AbstractSet[Address] = frozenset()
        """Addresses besides the current ones that identify an advert as coming from a peer."""
        self.known_peers: Collection[Address] = ()
        """Routers that have shown otherwise that they are peers."""
        self.last_advert: Advert | None = None
        """The last accepted advert."""
        self.last_advert_at, self.last_sender = -inf, NO_ADDRESS
        self.awaited: frozenset[Address] = frozenset()
        """Configured addresses that another director still has, in another instance."""
        self.kept: tuple[HeldAddress, ...] = ()
        """Addresses that have moved to another instance, whose master does not have them yet."""
        self.change: StateChanged | None = None
        """The last transition."""
        self.handover: Order | None = None
        self.impairments = "none"
        """As last reported."""
        self.sequence = 0
        """The highest sequence number of an authentication header, received or sent; the next
        advert uses the number after it.
        """
        self.received_sequence = 0
        """The highest accepted sequence number. It excludes sent adverts, because a peer may send
        the same number at the same time, which is no replay.
        """
        self.hmac_sequence: int | None = None
        """The sequence number of the last advert that was signed for ``auth_hmac``."""
        self._replay_guard: Final = ReplayGuard()
        self.checksum = config.rules.checksum
        """The kind of checksum in the last accepted advert; before that, the configured one."""
        self._messages: dict[tuple[Address, int, Address, ChecksumKind], bytes] = {}
        self._memo: tuple[Received, Accepted] | None = None
        self._repeating: PeerSeen | None = None
        """The sender of the remembered packet, while a repetition would change only counters."""
        self.configure(config)

    def configure(self, config: InstanceConfig) -> None:
        """Apply another configuration of the same instance."""
        if config.rules.checksum is not self.config.rules.checksum:
            self.checksum = config.rules.checksum
        self.config = config
        self._messages.clear()
        self._memo = None
        self.usual: tuple[int, Address, Address, bytes] | None = None
        """Priority, source, destination and bytes of the last advert, if it can be repeated."""
        group = config.group or (GROUP6 if config.spec.key.family == 6 else GROUP4)
        peers = tuple(peer.address for peer in config.rules.peers)
        self.destinations: tuple[Address, ...] = peers or (group,)
        self.ttl = config.ttl if peers else 255
        self.key: InstanceKey = config.spec.key
        vmac = config.vmac
        self.device = vmac.name if vmac and not vmac.xmit_base else self.key.interface
        """The interface that sends and receives adverts; empty for unicast without an interface."""
        self.wire = SocketKey(self.device, self.key.family)
        self.signed = config.rules.auth.kind is AuthKind.AH
        """Whether adverts have an authentication header."""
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

    @property
    def groups(self) -> tuple[Address, ...]:
        """The multicast groups to join."""
        return () if self.config.rules.peers else self.destinations

    def messages(self, priority: int, wall: float) -> Iterator[tuple[Address, bytes]]:
        """Yield the advert for each destination: an IP payload, or with AH a whole packet."""
        rules = self.config.rules
        if rules.hmac is not None:
            last = self.hmac_sequence = next_sequence(rules.hmac, self.hmac_sequence, wall)
            for destination in self.destinations:
                yield destination, encode_with_hmac(
                    self._advert(priority), self.source, destination,
                    hmac=rules.hmac, sequence=last, checksum=self._checksum(destination),
                )  # fmt: skip
            return
        for destination in self.destinations:
            yield destination, self._message(priority, destination)

    def _message(self, priority: int, destination: Address) -> bytes:
        rules = self.config.rules
        if self.signed:
            self.sequence += 1
            return encode_signed(
                self._advert(priority), self.source, destination,
                secret=rules.auth.secret, sequence=self.sequence, ttl=self.ttl,
            )  # fmt: skip
        checksum = self._checksum(destination)
        name = (self.source, priority, destination, checksum)
        known = self._messages.get(name)
        if known is None:
            # There are few priorities and sources at a time, but a source may change often.
            if len(self._messages) > MAX_PEERS * len(self.destinations):
                self._messages.clear()
            known = self._messages[name] = encode(
                self._advert(priority), self.source, destination,
                auth=rules.auth, checksum=checksum,
            )  # fmt: skip
        return known

    def _checksum(self, destination: Address) -> ChecksumKind:
        """Return the kind of checksum that *destination* uses.

        Some routers accept only their own kind. They would ignore the adverts and become master
        too, whatever is configured here.
        """
        peer = self.peers.get(destination)
        return peer.checksum if peer else self.checksum

    def _advert(self, priority: int) -> Advert:
        spec = self.config.spec
        return Advert(spec.version, spec.key.vrid, priority, spec.interval, spec.addresses)

    def count_repetition(self, received: Received, now: float) -> Accepted | None:
        """Count *received* and return its result, if it only repeats the last accepted packet.

        A master repeats its packet, and the receiver then returns the same object.
        """
        peer, memo = self._repeating, self._memo
        if peer is None or memo is None or received is not memo[0] or self.cut_off:
            return None
        self.counters.received += 1
        peer.adverts += 1
        self.last_advert_at = peer.received_at = now
        return memo[1]

    def validate(self, received: Received, master: Address, wall: float) -> Accepted | Reject:
        """Validate a packet; *master* is the master of a backup, *wall* the time of day.

        A result without notes is remembered for :meth:`count_repetition`.
        """
        verdict = validate(
            received,
            self.config.rules,
            sequence=self.received_sequence,
            skip_addresses=self.config.skip_addresses and received.source == master != NO_ADDRESS,
            wall=wall,
            guard=self._replay_guard,
        )
        if isinstance(verdict, Accepted):
            if verdict.notes and verdict.source not in {*self.peers, *self.known_peers}:
                own = {*self.own_addresses, *(held.address for held in self.config.addresses)}
                if (stranger := other_cluster(verdict, self.config.rules, own)) is not None:
                    return stranger
            if verdict.sequence is not None:
                self.received_sequence = verdict.sequence
                self.sequence = max(self.sequence, verdict.sequence)
            elif not verdict.notes and self.config.rules.hmac is None:
                self._memo, self._repeating = (received, verdict), None
        return verdict

    def note_advert(self, advert: Advert, source: Address, now: float) -> None:
        """Remember an advert, or its copy in a heartbeat."""
        self.last_advert, self.last_advert_at = advert, now
        self.last_sender = source
        self._repeating = None

    def note_peer(self, accepted: Accepted, now: float) -> None:
        """Count an accepted advert."""
        self.counters.received += 1
        self.note_advert(accepted.advert, accepted.source, now)
        priority = accepted.advert.priority
        if not priority:
            self.counters.zero_received += 1
        seen = self.peers.get(accepted.source)
        if seen is None:
            if len(self.peers) >= MAX_PEERS:
                del self.peers[min(self.peers, key=lambda peer: self.peers[peer].received_at)]
            seen = self.peers[accepted.source] = PeerSeen(priority, 0, now, accepted.checksum)
        seen.priority, seen.received_at = priority, now
        seen.checksum = self.checksum = accepted.checksum
        self.usual = None
        seen.adverts += 1
        usual = priority and accepted.advert.addresses == self.config.spec.addresses
        if usual and self._memo is not None and accepted is self._memo[1]:
            self._repeating = seen

    def transition(self, change: StateChanged) -> None:
        """Count a change of state, and allow known problems to be reported again."""
        self.change, self._repeating = change, None
        self.counters.became_master += change.new is State.MASTER
        self.counters.released_master += change.old is State.MASTER
        self.reported.clear()
        self.insisted.clear()

    def living_master(self, now: float) -> tuple[Address, int] | None:
        """Return the address and priority of the router whose adverts still arrive."""
        advert = self.last_advert
        if advert is None or not advert.priority or now - self.last_advert_at > 2 * advert.interval:
            return None
        return self.last_sender, advert.priority

    def first(self, kind: RejectKind | NoteKind) -> bool:
        """Return whether *kind* is new since the last transition, and mark it as reported."""
        if kind in self.reported:
            return False
        self.reported.add(kind)
        return True
