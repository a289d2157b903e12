"""Why a packet is rejected, or accepted with a note; :mod:`.wire.validate` decides."""

from enum import StrEnum
from typing import final

from msgspec import Struct


@final
class RejectKind(StrEnum):
    """Why a packet is rejected; each reason has its own counter."""

    LENGTH = "length"
    """Shorter or longer than its header says."""
    PROTOCOL = "protocol"
    """Neither VRRP nor an authentication header."""
    VRID = "vrid"
    """The packet belongs to another virtual router."""
    TTL = "ttl"
    """A multicast packet that was routed, or a TTL outside the limits of a peer."""
    VERSION = "version"
    AUTH_TYPE = "auth-type"
    """An authentication type that does not exist."""
    AUTH_MISMATCH = "auth-mismatch"
    """Another authentication type than the configured one."""
    AUTH_FAILURE = "auth-failure"
    """A wrong password or signature."""
    REPLAY = "replay"
    """A sequence number that was used before."""
    INTERVAL = "interval"
    """Version 2 only: another advertisement interval than the configured one."""
    TYPE = "type"
    """Not an advertisement."""
    IP_LENGTH = "ip-length"
    """The total length in the IP header is not the length of the packet."""
    CHECKSUM = "checksum"
    CAST = "cast"
    """Multicast for a unicast instance, or unicast for a multicast instance."""
    SOURCE = "source"
    """Unicast from a router that is not a configured peer."""
    OTHER_CLUSTER = "other-cluster"
    """From an unknown router, and with none of the instance's addresses."""
    AUTH_EXT_MISSING = "auth-ext-missing"
    """No trailer of ``auth_hmac``. These six names are keepalived's counters."""
    AUTH_EXT_MALFORMED = "auth-ext-malformed"
    """A trailer of another type, or with data in the reserved bytes."""
    AUTH_EXT_STALE = "auth-ext-stale"
    """A trailer whose time is outside the window, before or after the local time."""
    AUTH_EXT_UNKNOWN_KEY = "auth-ext-unknown-key"
    AUTH_EXT_INVALID_HMAC = "auth-ext-invalid-hmac"
    AUTH_EXT_REPLAY = "auth-ext-replay"
    """A sequence number that does not follow the last one of its sender."""


@final
class NoteKind(StrEnum):
    """Why an accepted packet is worth a log line."""

    INTERVAL = "interval"
    """Version 3: another interval than the configured one; a backup adopts it."""
    ADDRESSES = "addresses"
    """Other addresses than the configured ones."""
    OLD_CHECKSUM = "old-checksum"
    """A unicast checksum of keepalived before 1.3.7."""
    NO_TRAILER = "no-trailer"
    """No trailer of ``auth_hmac``, in a mode that does not require one."""
    CLOCK_SKEW = "clock-skew"
    """The sender's clock is off by more than half the window."""


@final
class Reject(Struct, frozen=True):
    """A rejected packet."""

    kind: RejectKind
    detail: str


@final
class Note(Struct, frozen=True):
    """An irregularity of an accepted packet."""

    kind: NoteKind
    detail: str
