"""Checks the sysctls that FULLNAT and SYNPROXY need, and sets them if allowed.

``/proc/sys/net`` shows the network namespace of the process that reads it.
"""

import contextlib
import os
from collections.abc import Iterable, Iterator
from enum import Enum
from pathlib import Path
from typing import Final, final

from msgspec import Struct

from lvskeeper.core.ipvs.types import Family
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.system.proc_files import read_proc_file
from lvskeeper.sysctl_command import dotted

ROOT: Final = Path("/proc/sys")

STRICT: Final = 1
"""``rp_filter``: replies to the source must leave by the interface that received the packet."""


@final
class Requirement(Struct, frozen=True):
    """A sysctl and the value that it must have."""

    name: str
    """With slashes, as the path below ``/proc/sys``, because interface names may contain dots."""
    wanted: int | str
    """A number, or the text of a sysctl with several."""
    consequence: str
    """What happens with another value."""
    at_least: bool = False
    """Whether greater values are accepted, too."""

    @property
    def dotted(self) -> str:
        """The name as sysctl(8) writes it."""
        return dotted(self.name)

    def met_by(self, text: str) -> bool:
        """Return whether the value *text* meets the requirement."""
        if isinstance(self.wanted, str):
            return text.split() == self.wanted.split()
        if not text.isdecimal():
            return False
        return int(text) >= self.wanted if self.at_least else int(text) == self.wanted


@final
class State(Enum):
    """The result of checking a requirement."""

    OK = "ok"
    """It already had the value."""
    SET = "set"
    WRONG = "wrong"
    """It has another value, and setting was not allowed."""
    FAILED = "failed"
    """Setting it failed."""
    MISSING = "missing"
    """The sysctl does not exist: its module is not loaded, or not in this kernel."""


@final
class Finding(Struct, frozen=True):
    """A requirement with the value found and the result; ``str()`` is for the operator."""

    requirement: Requirement
    state: State
    found: str = ""
    """The value before the change."""
    reason: str = ""
    """Why setting failed."""

    @property
    def ok(self) -> bool:
        """Whether the sysctl now meets the requirement."""
        return self.state in {State.OK, State.SET}

    def __str__(self) -> str:
        name = self.requirement.dotted
        wanted = self.requirement.wanted
        problem = f"{name} does not exist"
        match self.state:
            case State.MISSING:
                pass
            case State.OK:
                return f"{name} is {self.found}"
            case State.SET:
                return f"{name} set to {wanted}, was {self.found}"
            case State.WRONG:
                problem = f"{name} is {self.found}, not {wanted}"
            case State.FAILED:
                problem = f"{name} is {self.found} and cannot be set to {wanted} ({self.reason})"
        return f"{problem}: {self.requirement.consequence}"


CONNTRACK: Final = Requirement(
    "net/ipv4/vs/conntrack",
    1,
    "nftables does not see the connections of IPVS, so LIPs and SYN cookies do not work",
)
VISIBLE: Final = Requirement(
    "net/ipv4/vs/conntrack",
    1,
    "a firewall on this machine drops the replies of the real servers, which look invalid",
)
"""Needed for plain NAT if a firewall admits only replies that connection tracking knows."""

RESETS: Final = Requirement(
    "net/ipv4/vs/conntrack", 1, "the clients of failed real servers are not reset"
)
"""Needed for ``on_server_down reset``."""

COPIES: Final = Requirement(
    "net/ipv4/vs/conntrack", 1, "`state_sync` does not copy the connections through NAT"
)

EVENTS: Final = Requirement(
    "net/netfilter/nf_conntrack_events", 1, "copies can outlive their connections"
)
"""With 2, a connection that begins while conntrackd restarts never reports an event."""

RESCHEDULES: Final = Requirement(
    "net/ipv4/vs/conn_reuse_mode", 1, "`redispatch` cannot move clients", at_least=True
)

TEMPLATES: Final = Requirement(
    "net/ipv4/vs/expire_quiescent_template",
    1,
    "persistent clients stay with a backup server after the other servers have returned",
)

LOOSE: Final = "net/netfilter/nf_conntrack_tcp_loose"
LIBERAL: Final = "net/netfilter/nf_conntrack_tcp_be_liberal"
EXPIRE_NODEST: Final = "net/ipv4/vs/expire_nodest_conn"
RUN_ESTIMATION: Final = "net/ipv4/vs/run_estimation"
ESTABLISHED: Final = "net/netfilter/nf_conntrack_tcp_timeout_established"
TIME_WAIT: Final = "net/netfilter/nf_conntrack_tcp_timeout_time_wait"


def required_for_fullnat(
    families: Iterable[Family], *, cookies: bool = False
) -> tuple[Requirement, ...]:
    """Return what FULLNAT requires for services of *families*; with *cookies* also SYNPROXY."""
    used = set(families)
    if not used:
        return ()
    # Conntrack does not see the client's SYN, so with `tcp_loose` 0 it marks the ACK as invalid.
    refused = "firewalls drop the clients of `syn_proxy`, whose connections look invalid"
    loose = (Requirement(LOOSE, 1, refused),) if cookies else ()
    return (CONNTRACK, *loose, *required_for_replies(used))


def required_for_replies(families: Iterable[Family]) -> tuple[Requirement, ...]:
    """Return what must be set if replies of the *families* pass this machine: NAT and FULLNAT.

    A machine that forwards IPv6 stops accepting a default route from router advertisements, unless
    ``accept_ra`` of the interface is 2.
    """
    replies = "the replies of the real servers are not forwarded to the clients"
    names = {
        Family.INET: "net/ipv4/ip_forward",
        Family.INET6: "net/ipv6/conf/all/forwarding",
    }
    return tuple(Requirement(names[family], 1, replies) for family in sorted(set(families)))


ASYMMETRIC: Final = Requirement(
    LIBERAL, 1, "connections end when the routers move them to another node of the cluster"
)
"""Needed if one node forwards the requests of a connection and another one the responses."""

SHORT_TAKEOVER: Final = Requirement(
    LIBERAL, 1, "open connections hang if the peer has been master for a moment"
)
"""The peer sends no entries in its first seconds as master. The master that stays has then missed
data, and conntrack would call each packet that acknowledges it invalid."""

REUSED_PORTS: Final = Requirement(
    LIBERAL, 0, "a client of `syn_proxy always` hangs if it reuses a port"
)
"""The entry of its earlier connection would accept the answer to the cookie."""


SYNC_PERIOD: Final = 10
"""Most seconds between two sync messages of a busy connection."""


def required_for_sync(shortest_timeout: int = 0) -> tuple[Requirement, ...]:
    """Return what IPVS requires to send its connections at once, and again before they expire."""
    late = "IPVS sends its connections to the peer late, and a fail-over cuts the new ones"
    untimely = "IPVS sends its connections to the peer with each packet, or after they expire there"
    period = min(max(shortest_timeout // 3, 1), SYNC_PERIOD) if shortest_timeout else SYNC_PERIOD
    return (
        Requirement("net/ipv4/vs/sync_threshold", "0 1", late),
        Requirement("net/ipv4/vs/sync_refresh_period", period, untimely),
    )


def required_for_missed_packets(idle: int) -> tuple[Requirement, ...]:
    """Return what conntrack requires if it sees only some packets of a connection.

    The last packet that conntrack sees may carry data, or close the window. Conntrack then applies
    a timeout of only 300 s by default, which must not be less than the *idle* seconds that IPVS
    allows.
    """
    off = "`fast_path` stays off, because"
    broken = f"{off} conntrack would take packets for invalid"
    lost = f"{off} conntrack would forget idle connections"
    tcp = "net/netfilter/nf_conntrack_tcp"
    return (
        Requirement(LIBERAL, 1, broken),
        Requirement(f"{tcp}_ignore_invalid_rst", 1, broken),
        Requirement(f"{tcp}_timeout_unacknowledged", idle, lost, at_least=True),
        Requirement(f"{tcp}_timeout_max_retrans", idle, lost, at_least=True),
    )


def required_for_copies(idle: int) -> tuple[Requirement, ...]:
    """Return what lets a copy last for the *idle* seconds that IPVS allows.

    A copy lacks the window scale, so conntrack misses acknowledgements. It also gets only the time
    that its original had left at a listing, and loses more between two refreshes.
    """
    lost = "after a fail-over, silent connections end before IPVS's timeout"
    seconds = {"unacknowledged": 3 * idle, "max_retrans": 3 * idle, "close_wait": 180}
    return tuple(
        Requirement(f"net/netfilter/nf_conntrack_tcp_timeout_{name}", wanted, lost, at_least=True)
        for name, wanted in seconds.items()
    )


def required_for_datagrams(idle: int) -> tuple[Requirement, ...]:
    """Return what conntrack requires to keep UDP flows for the *idle* seconds that IPVS allows."""
    lost = "what a UDP server sends after a silence can be lost"
    udp = "net/netfilter/nf_conntrack_udp_timeout"
    return tuple(Requirement(name, idle, lost, at_least=True) for name in (udp, f"{udp}_stream"))


CHECKSUMS: Final = Requirement(
    "net/ipv4/vs/csum_offload",
    0,
    "clients of IPv6 services time out, because the kernel damages their packets",
)
"""Needed by FULLNAT kernels with patch v3 for IPv6 with NAT and FULLNAT."""

PICKS_UP: Final = Requirement(
    LOOSE, 1, "connections do not survive the loss of their conntrack entry"
)
"""Recommended for FULLNAT."""

POLICIES: Final = (
    Requirement(
        EXPIRE_NODEST,
        1,
        "packets of connections to a removed real server are dropped until these time out",
    ),
    Requirement(
        "net/ipv4/vs/conn_reuse_mode",
        1,
        "a client that reuses a port gets its old real server, even a draining one",
        at_least=True,
    ),
)
"""Settings that are optional: other values work, but with the disadvantage given here."""


def strict_filter(device: str, root: Path = ROOT) -> bool:
    """Return whether *device* drops IPv4 packets whose replies would leave by another interface.

    The kernel uses the greater ``rp_filter`` of the device and of ``all``; 1 is the strict mode
    (Documentation/networking/ip-sysctl.rst). Strict mode is right if routes are symmetric.
    """
    values = [read_number(f"net/ipv4/conf/{name}/rp_filter", root) for name in ("all", device)]
    return max(value or 0 for value in values) == STRICT


def read_number(name: str, root: Path = ROOT) -> int | None:
    """Return the value of the sysctl *name*, None if it is missing or not a number."""
    try:
        return int(read_proc_file(f"{root}/{name}"))
    except OSError, ValueError:
        return None


def is_writable(name: str) -> bool:
    """Return whether this process may set the sysctl *name*; in a container it may not."""
    try:
        os.close(os.open(ROOT / name, os.O_WRONLY))
    except OSError:
        return False
    return True


@contextlib.contextmanager
def switched_on(name: str, root: Path = ROOT) -> Iterator[None]:
    """Set the sysctl *name* to 1 during the block. Raises :class:`OperatorError`."""
    finding = _ensure_one(Requirement(name, 1, ""), True, root)
    if not finding.ok:
        raise OperatorError(
            f"cannot set {finding.requirement.dotted} to 1: {finding.reason or 'it is missing'}",
            status=ExitStatus.KERNEL,
        )
    try:
        yield
    finally:
        _ensure_one(Requirement(name, finding.found, ""), True, root)


def ensure(
    requirements: Iterable[Requirement], *, set_allowed: bool, root: Path = ROOT
) -> list[Finding]:
    """Check each of the *requirements*, and set the sysctls if *set_allowed*; return the findings.

    Raises nothing: a sysctl that cannot be read or written is a finding. Costs some 20 microseconds
    per requirement.
    """
    return [_ensure_one(requirement, set_allowed, root) for requirement in requirements]


def _ensure_one(requirement: Requirement, set_allowed: bool, root: Path) -> Finding:
    path = root / requirement.name
    try:
        found = path.read_text(encoding="ascii").strip()
    except OSError:
        return Finding(requirement, State.MISSING)
    if requirement.met_by(found):
        return Finding(requirement, State.OK, found)
    if not set_allowed:
        return Finding(requirement, State.WRONG, found)
    try:
        path.write_text(f"{requirement.wanted}\n", encoding="ascii")
        now = path.read_text(encoding="ascii").strip()
    except OSError as error:
        return Finding(requirement, State.FAILED, found, error.strerror or str(error))
    if requirement.met_by(now):
        return Finding(requirement, State.SET, found)
    return Finding(requirement, State.FAILED, found, f"it stays {now}")
