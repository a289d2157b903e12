"""Encode and decode BFD control packets (RFC 5880, section 4.1).

Authentication is not offered, as in keepalived and FRR: a packet with an authentication section is
refused.
"""

from enum import IntEnum
from struct import Struct
from typing import Final, final

import msgspec

from lvskeeper.units import NO_ADDRESS, Address

SINGLE_HOP_PORT: Final = 3784
"""RFC 5881, section 4."""
MULTIHOP_PORT: Final = 4784
"""RFC 5883, section 5."""
FIRST_SOURCE_PORT: Final = 49152
LAST_SOURCE_PORT: Final = 65535
LOCAL_TTL: Final = 255
"""TTL and hop limit of sent packets; a packet that was routed has a lower value."""
SIZE: Final = 24
MICROSECONDS: Final = 1_000_000
MAX_MICROSECONDS: Final = 0xFFFFFFFF

_VERSION: Final = 1
_POLL: Final = 0x20
_FINAL: Final = 0x10
_AUTHENTICATED: Final = 0x04
_DEMAND: Final = 0x02
_MULTIPOINT: Final = 0x01
_SHAPE: Final = Struct("!BBBBIIIII")


@final
class State(IntEnum):
    """State of a session, as packets carry it."""

    ADMIN_DOWN = 0
    DOWN = 1
    INIT = 2
    UP = 3


@final
class Diagnostic(IntEnum):
    """Why a session changed its state last (RFC 5880, section 4.1)."""

    NONE = 0
    EXPIRED = 1
    ECHO_FAILED = 2
    NEIGHBOUR_DOWN = 3
    FORWARDING_RESET = 4
    PATH_DOWN = 5
    CONCATENATED_PATH_DOWN = 6
    ADMIN_DOWN = 7
    REVERSE_PATH_DOWN = 8


@final
class Packet(msgspec.Struct, frozen=True):
    """A control packet. Intervals are in microseconds."""

    state: State
    mine: int
    """Discriminator of the sender's session; never 0."""
    yours: int = 0
    """Discriminator of the receiver's session; 0 if the sender does not know it yet."""
    diagnostic: int = 0
    """A :class:`Diagnostic`; later standards may define more."""
    poll: bool = False
    final: bool = False
    demand: bool = False
    multiplier: int = 3
    min_tx: int = MICROSECONDS
    min_rx: int = MICROSECONDS
    min_echo_rx: int = 0


@final
class Received(msgspec.Struct, frozen=True, eq=False):
    """A valid packet with what the IP layer says about it.

    Packets with the same content are usually the same object, which makes them fast to compare.
    """

    packet: Packet
    source: Address
    destination: Address = NO_ADDRESS
    interface: str = ""
    ttl: int = LOCAL_TTL
    multihop: bool = False


def encode(packet: Packet) -> bytes:
    """Return the bytes of *packet*."""
    flags = packet.state << 6
    if packet.poll:
        flags |= _POLL
    if packet.final:
        flags |= _FINAL
    if packet.demand:
        flags |= _DEMAND
    return _SHAPE.pack(
        _VERSION << 5 | packet.diagnostic, flags, packet.multiplier, SIZE, packet.mine,
        packet.yours, packet.min_tx, packet.min_rx, packet.min_echo_rx,
    )  # fmt: skip


def decode(data: bytes) -> Packet | str:
    """Return the packet, or the reason why it must be dropped (RFC 5880, section 6.8.6)."""
    if len(data) < SIZE:
        return f"{len(data)} bytes instead of {SIZE}"
    first, flags, multiplier, length, mine, yours, min_tx, min_rx, echo = _SHAPE.unpack_from(data)
    state = State(flags >> 6)
    faults = {
        f"version {first >> 5}": first >> 5 != _VERSION,
        "authentication, which is not supported": flags & _AUTHENTICATED,
        f"length field {length} in a packet of {len(data)} bytes": not SIZE <= length <= len(data),
        "multiplier 0": not multiplier,
        "multipoint flag": flags & _MULTIPOINT,
        "discriminator 0": not mine,
        f"state {state.name} without the discriminator of this side": not yours
        and state in {State.INIT, State.UP},
    }
    for fault, present in faults.items():
        if present:
            return fault
    return Packet(
        state, mine, yours, first & 0x1F, bool(flags & _POLL), bool(flags & _FINAL),
        bool(flags & _DEMAND), multiplier, min_tx, min_rx, echo,
    )  # fmt: skip
