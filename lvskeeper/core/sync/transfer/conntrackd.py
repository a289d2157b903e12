"""The configuration of conntrackd, which copies connection tracking to the peer, and its counters.

Why this configuration (tests/bench/state_sync.py measures the modes):

- Mode FTFW repeats lost messages; NOTRACK lost one connection in sixty at 1 % packet loss. But FTFW
  knows one peer only. With four nodes in a group, each missed 40 % of the connections.
- ``DisableExternalCache`` writes entries straight into the peer's kernel. So a take-over needs no
  commit, which takes 20 us per entry while clients wait, and a restarted conntrackd loses nothing.
- Handshakes are not sent, so a SYN flood costs nothing. All later states must be: the filter also
  drops the end of an entry in another state, and conntrackd would then keep it for ever.
- A backup's conntrackd accepts no event of its kernel. Otherwise it would mistake a copied entry
  for its own at its start, after an overrun, and with any update; when the copy ended, it would
  delete the master's entry. conntrackd cannot change its filter, so it is restarted when the role
  changes.
- Only a master compares its cache with the kernel's table after an overrun, because this resync
  also treats entries copied from other nodes as its own.
- ``CommitTimeout`` must not be set: entries would travel without a timeout.

The formats are from conntrack-tools 1.4.7: conntrackd.conf(5), and the output of ``conntrackd -s``.
"""

import re
from collections.abc import Iterable, Sequence
from enum import Enum, IntEnum
from typing import Final, final

from msgspec import Struct
from msgspec.structs import astuple

from lvskeeper.core.sync.transfer.hiding import OVERRUN_LISTING_DELAY
from lvskeeper.units import Address, format_address

DEFAULT_PORT: Final = 3780
PROTOCOLS: Final = ("TCP", "UDP", "SCTP")
TCP_STATES: Final = "ESTABLISHED FIN_WAIT CLOSE_WAIT LAST_ACK TIME_WAIT CLOSED"
RESEND_QUEUE: Final = 131_072
"""The smallest queue for messages that the peer has not confirmed: conntrackd's default."""
SOCKET_BUFFER: Final = 32 << 20
"""Bytes. A refresh comes faster than the peer's kernel takes it; this holds 300,000 entries."""
NETLINK_BUFFER, NETLINK_BUFFER_LIMIT = 32 << 20, 128 << 20
"""Bytes; an event takes half a kilobyte. Like the other buffer, it takes memory only when used."""
MIN_ENTRIES: Final = 65_536
BUCKETS: Final = (16_384, 2_097_152)
"""Fewest and most hash buckets; each takes 8 bytes."""

_LOOPBACK: Final = {4: "127.0.0.1", 16: "::1"}


class Request(IntEnum):
    """The requests of conntrackd's control socket."""

    KILL = 20
    STATS = 21
    SEND_BULK = 22
    """Send all own connections to the peer again, which restarts their timeouts there."""
    PULL_FROM_PEER = 23
    """Ask the peer to send all its connections."""
    STATS_RUNTIME = 30
    FLUSH_OWN = 33
    """Forget the own connections; the kernel's table stays as it is."""
    STATS_QUEUE = 36
    RESYNC = 44
    """Register all entries of the kernel's table as own connections."""


@final
class Mode(Enum):
    """What conntrackd is started for."""

    BACKUP = "backup"
    """It serves no address of VRRP, and only receives."""
    MASTER = "master"
    """All connections in its kernel are its own."""
    NODE = "node"
    """A cluster node, or a master of other instances: only what passes through it is its own."""


@final
class Link(Struct, frozen=True):
    """The connection to the peer: unicast with *peer*, multicast with *group*."""

    interface: str
    address: Address
    """This host's address."""
    peer: Address | None = None
    group: Address | None = None
    port: int = DEFAULT_PORT
    several: bool = False
    """Whether the group may have more than one peer."""

    def __post_init__(self) -> None:
        if (self.peer is None) is (self.group is None):
            raise ValueError("a link has either a peer or a group")


@final
class Paths(Struct, frozen=True):
    """Paths of conntrackd's files."""

    lock: str
    socket: str

    @property
    def for_file(self) -> Paths:
        """The paths for conntrackd.conf, which has no quoting; conntrackd runs in their folder."""
        if takes_path(self.lock) and takes_path(self.socket):
            return self
        return Paths(*(f"/proc/self/cwd/{path.rpartition('/')[2]}" for path in astuple(self)))


def takes_path(path: str) -> bool:
    """Whether conntrackd.conf can name *path*."""
    return re.search(r'[\s"]', path) is None


def _filters(
    link: Link, role: Mode, own: Iterable[Address], protocols: Sequence[str]
) -> tuple[str, ...]:
    """Return the filters for protocols and addresses."""
    if role is Mode.BACKUP:
        # No connection has these addresses (RFC 7600, RFC 6666). A filter for an unused protocol
        # would not do: without /etc/protocols, conntrackd skips it.
        return ("Address Accept {\nIPv4_address 192.0.0.8\nIPv6_address 100::1\n}",)
    peer = () if link.peer is None else (link.peer,)
    ignored = [_LOOPBACK[4], _LOOPBACK[16], *map(format_address, (link.address, *peer, *own))]
    return (
        *(("Protocol Accept {", *protocols, "}") if protocols else ()),
        "Address Ignore {",
        *(f"{_version(text)}_address {text}" for text in dict.fromkeys(ignored)),
        "}",
    )


def render(
    link: Link,
    paths: Paths,
    limit: int,
    role: Mode,
    own: Iterable[Address] = (),
    *,
    hides: bool = False,
    protocols: Sequence[str] = PROTOCOLS,
) -> str:
    """Return conntrackd.conf for a machine whose ``nf_conntrack_max`` is *limit*.

    It leaves out connections from or to the *own* addresses, which must be neither VIPs nor real
    servers. With *hides*, the table may have hidden connections. Without *protocols*, it
    copies all.
    """
    paths = paths.for_file
    family = "IPv4" if len(link.address) == 4 else "IPv6"
    resync = OVERRUN_LISTING_DELAY if hides else "On"
    entries = max(limit, MIN_ENTRIES)
    queue = max(entries, RESEND_QUEUE)  # a refresh has a message for each entry
    buckets = min(max(1 << (entries // 2).bit_length(), BUCKETS[0]), BUCKETS[1])
    return "\n".join(
        (
            "# Written by lvskeeper: changes are lost.",
            "Sync {",
            "Mode NOTRACK {" if link.several else f"Mode FTFW {{\nResendQueueSize {queue}",
            "DisableExternalCache On\n}",
            *_channel(link, family),
            "}",
            "General {",
            f"HashSize {buckets}",
            # The manual recommends twice nf_conntrack_max: entries that have ended stay until the
            # peer confirms that.
            f"HashLimit {2 * entries}",
            "LogFile Off\nSyslog Off",
            f"LockFile {paths.lock}",
            f"UNIX {{\nPath {paths.socket}\n}}",
            f"NetlinkBufferSize {NETLINK_BUFFER}",
            f"NetlinkBufferSizeMaxGrowth {NETLINK_BUFFER_LIMIT}",
            f"NetlinkOverrunResync {resync if role is Mode.MASTER else 'Off'}",
            # conntrackd's default, 99, would have priority over VRRP.
            "Scheduler {\nType RR\nPriority 1\n}",
            "Filter From Kernelspace {",
            *_filters(link, role, own, protocols),
            f"State Accept {{\n{TCP_STATES} for TCP\n}}",
            "}",
            "}",
            "",
        )
    )


def _channel(link: Link, family: str) -> tuple[str, ...]:
    own = format_address(link.address)
    buffers = f"SndSocketBuffer {SOCKET_BUFFER}\nRcvSocketBuffer {SOCKET_BUFFER}\nChecksum On\n}}"
    common = f"Interface {link.interface}\n{buffers}"
    if link.group is not None:
        # For IPv6 the interface is enough: the block takes no address of this host.
        own_address = (f"IPv4_interface {own}",) if family == "IPv4" else ()
        group = f"{family}_address {format_address(link.group)}"
        return ("Multicast {", group, *own_address, f"Group {link.port}", common)
    assert link.peer is not None
    peer = f"{family}_Destination_Address {format_address(link.peer)}"
    return ("UDP {", f"{family}_address {own}", peer, f"Port {link.port}", common)


def _version(text: str) -> str:
    return "IPv6" if ":" in text else "IPv4"


@final
class Figures(Struct, frozen=True):
    """conntrackd's counters; all only grow, except the numbers of entries and messages."""

    own: int = 0
    """This node's connections, which the peer should know."""
    injected: int = 0
    """Entries of the peer that were written into this kernel."""
    updated: int = 0
    """Changes of such entries; a missing entry is created."""
    removed: int = 0
    """Injected entries that were removed again on the peer's request."""
    failed: int = 0
    """Entries of the peer that this kernel refused."""
    received: int = 0
    """Packets from the peer."""
    sent: int = 0
    errors: int = 0
    """Failures to send or to receive."""
    malformed: int = 0
    lost: int = 0
    """Messages of the peer that were lost at first; the peer sends them again."""
    unconfirmed: int = 0
    """Messages that wait to be sent or to be confirmed by the peer."""
    overruns: int = 0
    """How often the kernel's events came faster than conntrackd read them."""


def parse_figures(text: str) -> Figures:
    """Return the counters in the outputs of ``-s``, ``-s queue`` and ``-s runtime``, joined.

    Missing counters are 0.
    """
    internal = _section(text, "cache internal:")
    inject = _section(text, "external inject:")
    counted = [
        tuple(map(int, found))
        for what in ("created", "updated", "destroyed")
        for found in re.findall(rf"connections {what}:\s+(\d+)\s+failed:\s+(\d+)", inject)[:1]
    ]
    counted += [(0, 0)] * (3 - len(counted))
    queues = re.findall(r"queue (txqueue|rsqueue):\s+current elements:\s+(\d+)", text)
    return Figures(
        own=_number(internal, r"current active connections:\s+(\d+)"),
        injected=counted[0][0],
        updated=counted[1][0],
        removed=counted[2][0],
        failed=counted[0][1] + counted[1][1],
        received=_number(text, r"(\d+) Pckts recv"),
        sent=_number(text, r"(\d+) Pckts sent"),
        errors=_number(text, r"(\d+) Error send") + _number(text, r"(\d+) Error recv"),
        malformed=_number(text, r"(\d+) Malformed msgs"),
        lost=_number(text, r"(\d+) Lost msgs"),
        unconfirmed=sum(int(number) for _, number in queues),
        overruns=_number(text, r"netlink overrun:\s+(\d+)"),
    )


def _section(text: str, head: str) -> str:
    return text.partition(head)[2].partition("\n\n")[0]


def _number(text: str, pattern: str) -> int:
    found = re.search(pattern, text)
    return int(found[1]) if found else 0
