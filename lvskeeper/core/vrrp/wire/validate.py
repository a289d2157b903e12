"""Validate received packets: the checks are in keepalived's order.

A datagram first becomes a :class:`Received`, whose VRID selects the instance. Then :func:`validate`
checks it against the rules of that instance. No content of a packet makes this module raise.
"""

from collections.abc import Callable, Collection, Container
from collections.abc import Set as AbstractSet
from typing import Final, final

from msgspec import Struct

from lvskeeper.core.vrrp.types import Advert
from lvskeeper.core.vrrp.wire import packet
from lvskeeper.core.vrrp.wire.auth import (
    AH_SHAPE,
    AH_SIZE,
    MULTICAST_FIRST_BYTE,
    NO_AUTH,
    Authentication,
    AuthHeader,
    AuthKind,
    icv_matches,
    parse_auth_header,
)
from lvskeeper.core.vrrp.wire.auth_hmac import (
    MAX_SENDERS,
    TRAILER_SIZE,
    HmacAuth,
    HmacMode,
    ReplayGuard,
    Trailer,
    check_trailer,
    clock_warning,
)
from lvskeeper.core.vrrp.wire.packet import (
    ADVERTISEMENT,
    HEADER_SIZE,
    IPV4_HEADER_SIZE,
    LOCAL_TTL,
    ChecksumKind,
    Message,
    read_message,
    summed,
)
from lvskeeper.core.vrrp.wire.packet_verdict import Note, NoteKind, Reject, RejectKind
from lvskeeper.units import Address, format_address

__all__ = [
    "ETHERNET_MINIMUM",
    "MAX_NAMED",
    "Accepted",
    "Note",
    "NoteKind",
    "Peer",
    "Received",
    "Reject",
    "RejectKind",
    "Rules",
    "is_from_peer",
    "is_stranger",
    "other_cluster",
    "received_ipv4",
    "received_ipv6",
    "routed_stranger",
    "stranger_reject",
    "validate",
]

ETHERNET_MINIMUM: Final = 46
"""Bytes to which Ethernet pads a packet; some drivers do not remove the padding."""
MAX_NAMED: Final = 4
"""Largest number of addresses in the text of a note."""


@final
class Accepted(Struct, frozen=True):
    """An accepted packet."""

    advert: Advert
    source: Address
    ttl: int
    sequence: int | None = None
    """Sequence number of the authentication header: the *sequence* of the next call."""
    key: int | None = None
    """Number of the ``auth_hmac`` key that signed it."""
    checksum: ChecksumKind = ChecksumKind.STANDARD
    """What its checksum covers."""
    notes: tuple[Note, ...] = ()


@final
class Peer(Struct, frozen=True):
    """A unicast peer (``unicast_peer``)."""

    address: Address
    min_ttl: int = 0
    max_ttl: int = 255

    @property
    def bounded(self) -> bool:
        """Whether a limit is configured; this alone makes the instance reject unknown senders."""
        return self.min_ttl > 0 or self.max_ttl < 255


@final
class Rules(Struct, frozen=True):
    """What an instance requires of packets. Times are in seconds."""

    version: int
    vrid: int
    interval: float
    """``advert_int`` of this instance."""
    addresses: tuple[Address, ...] = ()
    """The addresses in sent adverts."""
    auth: Authentication = NO_AUTH
    """Authentication of version 2; version 3 has none."""
    peers: tuple[Peer, ...] = ()
    """Unicast peers; an instance without any uses multicast."""
    check_source: bool = False
    """``check_unicast_src``: reject unicast from senders that are not in *peers*."""
    checks_routed: bool = False
    """Without that keyword: reject the senders that :func:`routed_stranger` finds."""
    checksum: ChecksumKind = ChecksumKind.STANDARD
    """The checksum of sent adverts until a peer's advert arrives; peers may use either RFC's."""
    old_checksum: bool = True
    """Accept the unicast checksum of keepalived before 1.3.7 (not ``old_unicast_checksum never``)
    """
    hmac: HmacAuth | None = None
    """``auth_hmac``, for both versions; ``ValueError`` if version 2 *auth* is set too."""

    def __post_init__(self) -> None:
        if self.hmac is not None and self.auth.kind is not AuthKind.NONE:
            raise ValueError(f"{self.auth.kind.name} and auth_hmac exclude each other")


@final
class Received(Struct, frozen=True):
    """A datagram that is long enough to contain a VRID."""

    source: Address
    destination: Address
    ttl: int
    """TTL or hop limit."""
    message: Message
    total_length: int
    """Length of the message according to the IP header, without the headers before the message."""
    ip_header: bytes = b""
    """The IPv4 header."""
    auth_header: AuthHeader | None = None

    @property
    def vrid(self) -> int:
        """The virtual router of the packet."""
        return self.message.vrid


def received_ipv4(data: bytes) -> Received | Reject:
    """Decode a packet with its header from an IPv4 raw socket of protocol 112 or 51."""
    if len(data) <= ETHERNET_MINIMUM:
        data = data[: int.from_bytes(data[2:4], "big")]
    start = (data[0] & 15) * 4 if data else 0
    if start < IPV4_HEADER_SIZE or len(data) < start + HEADER_SIZE:
        return Reject(RejectKind.LENGTH, f"{len(data)} bytes")
    ip_header = data[:start]
    auth_header = None
    match ip_header[9]:
        case packet.VRRP:
            pass
        case packet.AH:
            if len(data) < start + AH_SIZE + HEADER_SIZE:
                return Reject(RejectKind.LENGTH, f"{len(data)} bytes with authentication header")
            auth_header = parse_auth_header(data, start)
            start += AH_SIZE
        case other:
            return Reject(RejectKind.PROTOCOL, f"IP protocol {other}")
    message = read_message(data[start:])
    total_length = int.from_bytes(ip_header[2:4], "big")
    return Received(
        Address(ip_header[12:16]), Address(ip_header[16:20]), ip_header[8], message,
        total_length - start, ip_header, auth_header,
    )  # fmt: skip


def received_ipv6(
    payload: bytes, source: Address, destination: Address, hop_limit: int
) -> Received | Reject:
    """Decode a packet from an IPv6 raw socket; all but *payload* comes from the ancillary data."""
    if len(payload) < HEADER_SIZE:
        return Reject(RejectKind.LENGTH, f"{len(payload)} bytes")
    return Received(source, destination, hop_limit, read_message(payload), len(payload))


def validate(
    received: Received,
    rules: Rules,
    *,
    sequence: int = 0,
    skip_addresses: bool = False,
    wall: float = 0.0,
    guard: ReplayGuard | None = None,
) -> Accepted | Reject:
    """Return the advert in *received*, or why it is rejected.

    *sequence* is the highest number of an authentication header that the instance has accepted.
    *skip_addresses* disables the comparison of the addresses (``skip_check_adv_addr``, for packets
    of the known master). The caller implements ``owner_ignore_adverts``: it drops packets that are
    accepted here.

    With ``auth_hmac``, *wall* is the time of day, and *guard* stores the sequence numbers of the
    instance's senders: an accepted packet updates it. Raises ``ValueError`` if such an instance has
    no *guard*.
    """
    reject = _shape(received, rules)
    if reject is not None:
        return reject
    trailer = _trailer(received, rules, wall, guard)
    if isinstance(trailer, Reject):
        return trailer
    checksum = _rest(received, rules, sequence)
    if isinstance(checksum, Reject):
        return checksum
    if trailer is not None and guard is not None:
        guard.learn(received.source, trailer.sequence, max(len(rules.peers), MAX_SENDERS))
    advert = received.message.advert(len(received.source))
    notes = _notes(advert, rules, checksum, skip_addresses=skip_addresses)
    header = received.auth_header
    return Accepted(
        advert,
        received.source,
        received.ttl,
        sequence=header.sequence if header else None,
        key=trailer.key if trailer else None,
        checksum=checksum,
        notes=notes + _trailer_notes(trailer, rules, wall),
    )


def _rest(received: Received, rules: Rules, sequence: int) -> Reject | ChecksumKind:
    """Check everything after the trailer; return what the checksum covers."""
    reject = _authentication(received, rules, sequence) or _content(received, rules)
    if reject is not None:
        return reject
    checksum = _checksum(received, rules)
    if checksum is None:
        return Reject(RejectKind.CHECKSUM, f"0x{received.message.data[6:8].hex()}")
    return _cast(received, rules) or _peer(received, rules) or checksum


def _shape(received: Received, rules: Rules) -> Reject | None:
    """Check length, VRID, TTL and version."""
    message = received.message
    # Use the packet's version, so that a neighbour of the other version is reported as such
    expected = message.size(len(received.source))
    if len(message.data) != expected and not (
        # As in keepalived, only the length shows whether there is a trailer
        rules.hmac is not None and len(message.data) == expected + TRAILER_SIZE
    ):
        return Reject(RejectKind.LENGTH, f"{len(message.data)} bytes instead of {expected}")
    if message.vrid != rules.vrid:
        return Reject(RejectKind.VRID, f"VRID {message.vrid}")
    if not rules.peers and received.ttl != LOCAL_TTL:
        return Reject(RejectKind.TTL, f"TTL {received.ttl} instead of {LOCAL_TTL}")
    if message.version != rules.version:
        return Reject(RejectKind.VERSION, f"version {message.version} instead of {rules.version}")
    return None


def _trailer(
    received: Received, rules: Rules, wall: float, guard: ReplayGuard | None
) -> Trailer | Reject | None:
    """Return the trailer, ``None`` if it is missing and not required, or why to reject it."""
    if rules.hmac is None:
        return None
    if guard is None:
        raise ValueError("an instance with auth_hmac has a ReplayGuard")
    data, source = received.message.data, received.source
    size = received.message.size(len(source))
    if len(data) == size:
        if rules.hmac.mode is HmacMode.ENFORCE:
            return Reject(RejectKind.AUTH_EXT_MISSING, "no authentication trailer")
        return None
    # Even without ``check_unicast_src``: keepalived stores sequence numbers of its peers only
    if rules.peers and all(peer.address != source for peer in rules.peers):
        return Reject(RejectKind.SOURCE, f"{format_address(source)} is no peer")
    return check_trailer(data, size, source, rules.hmac, guard=guard, wall=wall)


def _trailer_notes(trailer: Trailer | None, rules: Rules, wall: float) -> tuple[Note, ...]:
    if rules.hmac is None:
        return ()
    if trailer is None:
        return (Note(NoteKind.NO_TRAILER, f"accepted in the mode {rules.hmac.mode.value}"),)
    warning = clock_warning(trailer, rules.hmac, wall)
    return (Note(NoteKind.CLOCK_SKEW, warning),) if warning else ()


def _authentication(received: Received, rules: Rules, sequence: int) -> Reject | None:
    message, auth, header = received.message, rules.auth, received.auth_header
    number = message.auth_type if message.version == 2 else AuthKind.NONE
    if number > max(AuthKind):
        return Reject(RejectKind.AUTH_TYPE, f"authentication type {number}")
    theirs = AuthKind(number)
    if theirs is not auth.kind:
        return Reject(RejectKind.AUTH_MISMATCH, f"{theirs.name} instead of {auth.kind.name}")
    if (header is not None) is not (theirs is AuthKind.AH):
        there = "no" if header is None else "an"
        return Reject(RejectKind.AUTH_MISMATCH, f"{theirs.name} with {there} authentication header")
    if header is not None:
        return _signature(received, header, auth, sequence)
    if theirs is AuthKind.PASS and not auth.knows(message.auth_data(len(received.source))):
        return Reject(RejectKind.AUTH_FAILURE, "wrong password")
    return None


def _signature(
    received: Received, header: AuthHeader, auth: Authentication, sequence: int
) -> Reject | None:
    if header.shape != AH_SHAPE:
        return Reject(RejectKind.AUTH_FAILURE, "authentication header of another shape")
    if header.spi != received.source:
        return Reject(RejectKind.AUTH_FAILURE, f"SPI {header.spi.hex()} is not the source")
    if not icv_matches(auth.secret, received.ip_header, header, received.message.data):
        return Reject(RejectKind.AUTH_FAILURE, "wrong signature")
    if header.sequence <= sequence:
        return Reject(RejectKind.REPLAY, f"sequence number {header.sequence} after {sequence}")
    return None


def _content(received: Received, rules: Rules) -> Reject | None:
    """Check the interval of version 2, the type, and the length in the IP header."""
    message = received.message
    if rules.version == 2 and message.interval != rules.interval:
        expected = f"{rules.interval:g} s"
        return Reject(RejectKind.INTERVAL, f"{message.interval:g} s instead of {expected}")
    if message.kind != ADVERTISEMENT:
        return Reject(RejectKind.TYPE, f"type {message.kind}")
    if received.total_length != len(message.data):
        detail = f"{received.total_length} bytes in the IP header, {len(message.data)} here"
        return Reject(RejectKind.IP_LENGTH, detail)
    return None


def _checksum(received: Received, rules: Rules) -> ChecksumKind | None:
    """Return what the checksum covers, or ``None`` if it is wrong.

    RFC 5798 defines a pseudo header for IPv4, RFC 9568 does not, and routers of both kinds are in
    use.
    """
    kinds = [rules.checksum]
    if rules.version == 3 and len(received.source) == 4:
        kinds += [ChecksumKind.STANDARD, ChecksumKind.AS_V2]
        if rules.peers and rules.old_checksum:
            kinds.append(ChecksumKind.OLD_UNICAST)
    return next(
        (
            kind
            for kind in dict.fromkeys(kinds)
            if summed(received.message, received.source, received.destination, kind)
        ),
        None,
    )


def is_from_peer(received: Received, rules: Rules) -> bool:
    """Return whether the source, destination and TTL of *received* are valid for an advert."""
    near = bool(rules.peers) or received.ttl == LOCAL_TTL
    return near and not (_cast(received, rules) or _peer(received, rules))


def other_cluster(accepted: Accepted, rules: Rules, own: AbstractSet[Address]) -> Reject | None:
    """Reject an advert with none of the *own* addresses, unless its sender is a proven peer.

    A password proves nothing, because most configurations copy it from a tutorial.
    """
    listed = accepted.advert.addresses
    if accepted.key is None and is_stranger(accepted.source, listed, rules, own):
        return stranger_reject(listed, rules)
    return None


def routed_stranger(
    received: Received, rules: Rules, heard: Container[Address], is_near: Callable[[Address], bool]
) -> Reject | None:
    """Reject an unlisted sender behind a router, unless it may be a peer with another source.

    It cannot be a peer that has been *heard* from its listed address, or that *is_near*: in a
    network of this machine.
    """
    if not rules.checks_routed or received.ttl == LOCAL_TTL:
        return None
    listed = [peer.address for peer in rules.peers]
    if received.source in listed or is_near(received.source):
        return None
    if all(address in heard or is_near(address) for address in listed):
        return Reject(RejectKind.SOURCE, f"{format_address(received.source)} is no peer")
    return None


def is_stranger(
    source: Address, listed: Collection[Address], rules: Rules, own: AbstractSet[Address]
) -> bool:
    """Return whether *source* is no unicast peer, and has *listed* none of the *own* addresses."""
    is_peer = any(peer.address == source for peer in rules.peers)
    return bool(listed and rules.addresses) and not is_peer and own.isdisjoint(listed)


def stranger_reject(listed: Collection[Address], rules: Rules) -> Reject:
    """Return the verdict on a router of another cluster."""
    detail = f"it has {_names(set(listed))}, not {_names(set(rules.addresses))}"
    return Reject(RejectKind.OTHER_CLUSTER, detail)


def _cast(received: Received, rules: Rules) -> Reject | None:
    first = received.destination[0]
    multicast = first == 0xFF if len(received.destination) == 16 else first in MULTICAST_FIRST_BYTE
    if multicast and rules.peers:
        return Reject(RejectKind.CAST, "multicast for a unicast instance")
    if not multicast and not rules.peers:
        return Reject(RejectKind.CAST, "unicast for a multicast instance")
    return None


def _peer(received: Received, rules: Rules) -> Reject | None:
    """Check source and TTL of unicast packets."""
    for peer in rules.peers:
        if peer.address == received.source:
            if peer.min_ttl <= received.ttl <= peer.max_ttl:
                return None
            bounds = f"{peer.min_ttl} to {peer.max_ttl}"
            return Reject(RejectKind.TTL, f"TTL {received.ttl} is not in {bounds}")
    if (rules.peers and rules.check_source) or any(peer.bounded for peer in rules.peers):
        return Reject(RejectKind.SOURCE, f"{format_address(received.source)} is no peer")
    return None


def _notes(
    advert: Advert, rules: Rules, checksum: ChecksumKind, *, skip_addresses: bool
) -> tuple[Note, ...]:
    notes = []
    if rules.version == 3 and round(advert.interval * 100) != round(rules.interval * 100):
        detail = f"{advert.interval:g} s, ours is {rules.interval:g} s"
        notes.append(Note(NoteKind.INTERVAL, detail))
    if checksum is ChecksumKind.OLD_UNICAST is not rules.checksum:
        notes.append(Note(NoteKind.OLD_CHECKSUM, "sums the multicast group"))
    if not skip_addresses and advert.addresses != rules.addresses:
        missing = _names(set(rules.addresses) - set(advert.addresses))
        extra = _names(set(advert.addresses) - set(rules.addresses))
        if missing or extra or len(advert.addresses) != len(rules.addresses):
            detail = (
                f"{len(advert.addresses)} instead of {len(rules.addresses)}"
                + (f", missing {missing}" if missing else "")
                + (f", not ours {extra}" if extra else "")
            )
            notes.append(Note(NoteKind.ADDRESSES, detail))
    return tuple(notes)


def _names(addresses: set[Address]) -> str:
    names = [format_address(address) for address in sorted(addresses)]
    more = f" and {len(names) - MAX_NAMED} more" if len(names) > MAX_NAMED else ""
    return ", ".join(names[:MAX_NAMED]) + more
