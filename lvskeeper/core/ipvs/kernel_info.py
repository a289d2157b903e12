"""Other values of an IPVS kernel: timeouts, version, sync daemons, counters."""

from enum import IntEnum
from typing import final

from msgspec import Struct

from lvskeeper.core.ipvs.types import DestKey, ServiceKey
from lvskeeper.units import NO_ADDRESS, Address


@final
class Info(Struct, frozen=True):
    """Version as ``0x010201`` and the number of buckets of the connection table."""

    version: int
    table_size: int


@final
class Timeouts(Struct, frozen=True):
    """Connection timeouts in seconds; 0 in a request keeps the present value."""

    tcp: int = 0
    tcp_fin: int = 0
    udp: int = 0


@final
class SyncState(IntEnum):
    """Direction of a sync daemon (``IP_VS_STATE_*``)."""

    MASTER = 1
    BACKUP = 2


@final
class SyncDaemon(Struct, frozen=True):
    """A connection-synchronisation daemon of the kernel; zeros mean the kernel's default."""

    state: SyncState
    interface: str
    sync_id: int = 0
    payload: int = 0
    """Bytes. Longest UDP payload."""
    group: Address = NO_ADDRESS
    port: int = 0
    ttl: int = 0


@final
class Counters(Struct, frozen=True, gc=False):
    """Totals since the last zeroing, and the kernel's rates per second if it computes them."""

    connections: int = 0
    packets_in: int = 0
    packets_out: int = 0
    bytes_in: int = 0
    bytes_out: int = 0
    connection_rate: int = 0
    packet_rate_in: int = 0
    packet_rate_out: int = 0
    byte_rate_in: int = 0
    byte_rate_out: int = 0


@final
class DestinationStats(Struct, frozen=True, gc=False):
    """Current connections of one destination, and its counters."""

    key: DestKey
    active: int
    inactive: int
    persistent: int
    counters: Counters


@final
class ServiceStats(Struct, frozen=True):
    """Counters of one service and of its destinations."""

    key: ServiceKey
    counters: Counters
    destinations: tuple[DestinationStats, ...]


@final
class LocalAddressStats(Struct, frozen=True):
    """Use of one local address by one service (fork only)."""

    address: Address
    conflicts: int
    """How often a chosen port was already in use, in total."""
    connections: int
    """Connections that use a port now."""
