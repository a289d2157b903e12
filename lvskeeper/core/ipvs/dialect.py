"""The IPVS dialects of kernels and their differences, as data.

The FULLNAT fork and the mainline kernel use the same family name and version number. Mainline
accepts, stores and returns values that only the fork understands. So the commands that the kernel
registers must show the dialect before anything is written.
"""

from collections.abc import Set as AbstractSet
from enum import Enum
from typing import Final, final

from msgspec import Struct

from lvskeeper.core.ipvs.codec.family import LOCAL_ADDRESS_COMMANDS

V3_SYSCTLS: Final = ("conn_max_num", "reserve_core", "csum_offload", "fast_response_xmit_inside")
"""Files in ``/proc/sys/net/ipv4/vs`` that the fork's third version has and the second lacks."""


@final
class Dialect(Enum):
    """The three IPVS interfaces; the value is the name that operators see."""

    MAINLINE = "mainline"
    FORK_V2 = "fork-v2"
    FORK_V3 = "fork-v3"


@final
class Traits(Struct, frozen=True, cache_hash=True):
    """The features of a dialect, and its differences on the wire."""

    dialect: Dialect
    native_fullnat: bool
    """Forwarding method 5 and local addresses work."""
    native_synproxy: bool
    """Service flag 0x8000 works."""
    established_timeout: bool
    """Service attribute 11 is the established timeout (u32); every SET_SERVICE includes it."""
    engines: bool
    """Service attribute 11 is the name of a persistence engine."""
    tunnels: bool
    """Destinations have a tunnel type, port and flags."""
    mixed_families: bool
    """Destinations have their own address family, which may differ from the service's."""
    zero: bool
    """Counters can be zeroed; fork v3 always replies with EACCES."""
    destination_head: tuple[tuple[int, int], ...]
    """Attributes of a dumped destination before the connection counters: (type, value length)."""
    destination_family: int
    """Offset of the family attribute in a dumped destination, 0 if it has none."""
    established_default: int | None = None
    """Seconds. Default of services without the timeout; read from the kernel, fork v3 only."""


_FORK_HEAD: Final = ((1, 16), (2, 2), (3, 4), (4, 4), (5, 4), (6, 4))
_MAINLINE_HEAD: Final = (
    (1, 16), (2, 2), (3, 4), (4, 4), (13, 1), (14, 2), (15, 2), (5, 4), (6, 4),
)  # fmt: skip

MAINLINE: Final = Traits(
    dialect=Dialect.MAINLINE,
    native_fullnat=False,
    native_synproxy=False,
    established_timeout=False,
    engines=True,
    tunnels=True,
    mixed_families=True,
    zero=True,
    destination_head=_MAINLINE_HEAD,
    destination_family=108,
)
FORK_V2: Final = Traits(
    dialect=Dialect.FORK_V2,
    native_fullnat=True,
    native_synproxy=True,
    established_timeout=False,
    engines=False,
    tunnels=False,
    mixed_families=False,
    zero=True,
    destination_head=_FORK_HEAD,
    destination_family=0,
)
FORK_V3: Final = Traits(
    dialect=Dialect.FORK_V3,
    native_fullnat=True,
    native_synproxy=True,
    established_timeout=True,
    engines=False,
    tunnels=False,
    mixed_families=False,
    zero=False,
    destination_head=_FORK_HEAD,
    destination_family=0,
)

TRAITS: Final = {traits.dialect: traits for traits in (MAINLINE, FORK_V2, FORK_V3)}


def probe(
    operations: AbstractSet[int],
    *,
    sysctls: AbstractSet[str] = frozenset(),
    established_seen: bool = False,
) -> Dialect:
    """Return the dialect of a kernel that registers *operations*.

    *sysctls* are the names in ``/proc/sys/net/ipv4/vs``. *established_seen* means that a dumped
    service had attribute 11. Each of the two suffices to distinguish the fork's third version from
    the second.
    """
    if not operations >= LOCAL_ADDRESS_COMMANDS:
        return Dialect.MAINLINE
    if established_seen or not sysctls.isdisjoint(V3_SYSCTLS):
        return Dialect.FORK_V3
    return Dialect.FORK_V2
