"""State of a running daemon. The roles create these values, all other processes only read them.

Addresses and names are text, as operators see them. Durations are in seconds before ``taken`` of
their view. ``taken`` is a time of the machine's monotonic clock, so a reader on the same machine
can compute the age of every value.
"""

from collections.abc import Iterator
from typing import Final, final

from msgspec import Struct

from lvskeeper.core.firewall.blocking_rule import BlockingRule
from lvskeeper.core.health.causes import Diagnosis
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.views.access import AccessView
from lvskeeper.units import format_count, format_duration

STALE_TIMEOUT: Final = 5.0
"""Seconds after which a view counts as outdated."""


@final
class OverrideView(Struct, frozen=True):
    """An operator's override of a real server or of a whole virtual server."""

    kind: str
    """``drain``, ``weight`` or ``disable``."""
    state: str
    """``draining`` while connections are open, then ``drained``; otherwise ``set``."""
    weight: int
    age: float
    expires_in: float | None
    """Seconds until it ends by itself."""
    deadline_in: float | None
    """Seconds until a drain stops waiting for connections."""
    connections: int | None
    """Open connections of a drain at the last check; None before the first check."""
    templates: int | None
    """Persistence templates that lead to the server."""
    note: str
    """What delays a drain."""
    by: str
    """User who requested it."""
    reason: str
    drained_age: float | None = None
    """Seconds since its last connection ended, if the current IPVS process saw that."""
    is_elsewhere: bool = False
    """Whether this machine lacks the virtual address, so that it counts only old entries."""
    silent_for: float | None = None
    """Seconds for which all open *connections* have been silent; ``None`` if that is not known."""

    @property
    def state_age(self) -> float | None:
        """Seconds since it has had its :attr:`state`."""
        return self.drained_age if self.state == "drained" else self.age


@final
class OrderView(Struct, frozen=True):
    """An override with its server."""

    virtual_server: str
    real_server: str
    """Empty for all of the virtual server."""
    override: OverrideView
    orphaned: bool
    """Whether the server is missing in the configuration; the override waits for its return."""


@final
class OverridesView(Struct, frozen=True):
    """The active overrides, or those that a command has just created or ended."""

    taken: float
    """Monotonic time of the view, in seconds."""
    orders: tuple[OrderView, ...]
    shared: bool | None = None
    """After an order: whether the file has ``share_orders``; ``None`` without other nodes."""
    nodes: dict[str, str] = {}
    """With ``share_orders``, by name of each other node: why it lacks the order, or nothing."""
    not_stored: str = ""
    """Why the orders could not be stored; they are in force regardless."""
    until_reboot: bool = False
    """Whether the daemon has no state directory, so that a reboot ends the orders."""
    changed: bool = True
    """After an order: false if this director already was in the ordered state."""
    subjects: tuple[tuple[str, str], ...] = ()
    """After an order: each virtual server and real server that it names."""


@final
class CheckView(Struct, frozen=True, gc=False):
    """One check of a real server."""

    name: str
    """Type and target."""
    state: str
    """``up``, ``down``, or ``unknown`` before the first decision."""
    up: bool
    """Whether its server may serve. While unknown, ``alpha`` or the adopted state decides."""
    for_seconds: float | None
    """Seconds in this state; None while it is unknown."""
    ok: bool | None
    """Whether the last probe succeeded; None before the first."""
    detail: str
    """How the last probe ended; after a failure ``PHASE: REASON``."""
    age: float | None
    """Seconds since that probe ended."""
    took: float
    """Duration of that probe in seconds."""
    due: float | None
    """Seconds until the next probe starts; None while one runs."""
    failed: int
    """Consecutive failures while the check is still up."""
    attempts: int
    """Consecutive failures after which the check is down."""
    every: float
    """Seconds between two probes while nothing fails."""
    command: str = ""
    """Command of a MISC_CHECK with its arguments; the status page hides it."""
    cause: str = ""
    """Why it fails, if that was found out (``check_vip``)."""
    remedy: str = ""
    """What corrects the cause, and on which machine."""
    said: dict[str, float] = {}
    """The agent's words that are in effect, each with the seconds since the agent first sent it."""
    phase: str = ""
    """The step at which the last probe failed; a value of :class:`Phase`."""
    reason: str = ""
    """Why the last probe failed."""
    output: str = ""
    """The last line of a MISC_CHECK's output, with which :attr:`reason` ends."""
    diagnosis: Diagnosis | None = None
    """What is known about the failure of the last probe."""
    is_agent: bool = False
    """Whether it is an ``AGENT_CHECK``."""


@final
class TrafficView(Struct, frozen=True, gc=False):
    """The kernel's counters of a real server, as in ``ipvsadm -Ln --stats`` and ``--rate``."""

    active: int = 0
    """Open connections."""
    inactive: int = 0
    """Closed connections that the kernel still remembers, and UDP."""
    connections: int = 0
    """This and the next four are totals since the real server was added to the kernel."""
    packets_in: int = 0
    packets_out: int = 0
    bytes_in: int = 0
    bytes_out: int = 0
    connection_rate: int = 0
    """This and the next four are per second, averaged by the kernel over some seconds."""
    packet_rate_in: int = 0
    packet_rate_out: int = 0
    byte_rate_in: int = 0
    byte_rate_out: int = 0


@final
class RedispatchView(Struct, frozen=True, gc=False):
    """What the probes show of one real server, or why else it is a suspect."""

    moved: int = 0
    """Clients that were moved from it to another server since the IPVS process started."""
    suspect: bool = False
    """Whether it is up, but has weight 0 because of *failure*."""
    failure: str = ""
    """How it fails the probes; empty if it does not. It is no suspect if all servers fail them."""
    for_seconds: float | None = None
    """Seconds since it began to fail them."""
    unprobed: str = ""
    """Why it has never answered a probe, so that it cannot become a suspect."""


@final
class ServerView(Struct, frozen=True, gc=False):
    """One real server of a virtual server."""

    name: str
    """Address and port."""
    up: bool
    """Whether all its checks are up, and the kernel accepts it."""
    serving: bool
    """Whether it receives new connections."""
    weight: int
    """Weight in the kernel's IPVS table now; 0 if it does not serve."""
    configured: int
    effective: int
    """Weight while it serves: the configured weight, or the weight set by checks."""
    forward: str
    """``NAT``, ``DR``, ``TUN`` or ``FULLNAT``."""
    for_seconds: float
    """Seconds since it went up or down."""
    checks: tuple[CheckView, ...] = ()
    override: OverrideView | None = None
    traffic: TrafficView | None = None
    """``None`` if unknown, or if it is not in the kernel's IPVS table."""
    upper: int = 0
    """Number of connections above which it receives no new ones (``uthreshold``); 0: unlimited."""
    refused: str = ""
    """Why the kernel refuses it, so that it is in none of the services."""
    silent: str = ""
    """Why its clients get no reply although it is up."""
    starting: int = 100
    """Percentage of its share that it gets now; below 100 during a ``slow_start``."""
    backup: bool = False
    """Whether it serves only in place of the others (``backup_real_server``)."""
    reset_after: float | None = None
    """Seconds after its failure at which its clients are reset (``on_server_down``)."""
    refused_client: float | None = None
    """Seconds since it refused a client and so started a probe; ``None`` if it never did."""
    redispatch: RedispatchView | None = None
    """``None`` if that keyword is not written, and there is nothing to say."""
    filtered_on: str = ""
    """While it is silent, the interface on which strict ``rp_filter`` drops its packets."""
    waits: bool = False
    """Whether it is new, and has weight 0 until its checks have results."""

    @property
    def suspect(self) -> bool:
        """Whether it has weight 0 because it fails its probes."""
        return self.redispatch is not None and self.redispatch.suspect

    @property
    def is_taken_out(self) -> bool:
        """Whether an order keeps new clients away from it."""
        return self.override is not None and not self.override.weight

    @property
    def failing(self) -> Iterator[CheckView]:
        """The checks that keep it out of service."""
        return (check for check in self.checks if not check.up)


@final
class CookiesView(Struct, frozen=True):
    """The SYN cookies of one virtual server."""

    on: bool
    """Whether its clients get cookies now."""
    for_seconds: float
    """Seconds since they were switched on or off."""
    answered: int
    """SYNs that got a cookie."""
    above: int = 0
    """SYNs per second above which it sends cookies; 0 for always."""
    xdp: bool = False
    """Whether XDP answers most of its SYNs."""
    total: int = 0
    """SYNs per second of all virtual servers with a computed rate, above which it does too."""
    is_busy: bool = False
    """Whether it is above a computed rate, but no flood of forged SYNs has been seen."""

    @property
    def cause(self) -> str:
        """Why a virtual server with a rate sends cookies, or sends none."""
        if not self.on:
            shared = f", and at most {self.total} at all virtual servers" if self.total else ""
            return f"at most {self.above} SYNs a second arrive{shared}"
        shared = f", or more than {self.total} at all virtual servers" if self.total else ""
        return f"more than {self.above} SYNs a second arrive{shared}"


@final
class VirtualView(Struct, frozen=True):
    """One virtual server."""

    name: str
    services: tuple[str, ...]
    """Its services in the kernel's IPVS table."""
    addresses: tuple[str, ...]
    """Addresses of these services."""
    scheduler: str
    quorum: bool
    """Whether the quorum is reached."""
    for_seconds: float
    """Seconds since the quorum was reached or lost."""
    live: int
    """Total weight of the real servers that are up."""
    gain_at: int
    """Live weight at which the quorum is reached."""
    lose_below: int
    """Live weight below which the quorum is lost."""
    sorry: str
    """The sorry server; empty if there is none."""
    sorry_serves: bool
    pool: str
    """Name of its local-address group."""
    syn_proxy: bool
    servers: tuple[ServerView, ...] = ()
    refused: tuple[str, ...] = ()
    """The changes of its services that the kernel refused, each with the reason."""
    override: OverrideView | None = None
    """Present if it is disabled."""
    suspends: bool = False
    """Whether its checks pause while its addresses are on another host (``ha_suspend``)."""
    devices: dict[str, str] | None = None
    """Interfaces by address, or ``local route``. ``None``: unknown.

    Addresses that are not on this machine are absent.
    """
    sticks: bool = False
    """Whether it is UDP and its clients stay with a server that was removed from the kernel."""
    announce: bool = False
    """Whether its addresses are on this machine only while it has its quorum."""
    silent: bool = False
    """Whether no client gets a reply."""
    backups_serve: bool = False
    """Whether its backup servers replace the others."""
    cookies: CookiesView | None = None
    """``None`` without ``syn_proxy``, and on kernels that are patched for FULLNAT."""
    blocked: str = ""
    """Why this director keeps clients from real servers that are up; it then counts as down."""
    is_udp: bool = False
    """Whether all its services are for UDP ports."""

    @property
    def flooded(self) -> bool:
        """Whether it sends SYN cookies because more SYNs arrive than its limit."""
        cookies = self.cookies
        return cookies is not None and cookies.on and bool(cookies.above) and not cookies.is_busy

    @property
    def state(self) -> str:
        """The state; see :func:`virtual_state`."""
        serving = any(server.serving for server in self.servers) and not self.blocked
        return virtual_state(sorry=self.sorry_serves, serving=serving, quorum=self.quorum)


def virtual_state(*, sorry: bool, serving: bool, quorum: bool) -> str:
    """Return ``up``, ``sorry`` (only the sorry server serves), ``weak`` (no quorum) or ``down``.

    ``weak``: the quorum is lost, and the backup servers or the remaining real servers serve.
    """
    if sorry:
        return "sorry"
    if not serving:
        return "down"
    return "up" if quorum else "weak"


@final
class PoolView(Struct, frozen=True):
    """Use of a local-address group toward the real server with the fewest free ports."""

    name: str
    connections: int
    place: str
    """The real server with the fewest free ports."""
    used: int
    """Connections to this server."""
    capacity: int
    share: float
    """Share of used ports of the fullest LIP; 0 to 1, or above."""
    state: str


@final
class ProbesView(Struct, frozen=True):
    """Probes of one type since the role started."""

    kind: str
    good: int
    bad: int
    broken: int
    """Probes that failed because of a problem on the director."""
    seconds: float
    """Total duration."""
    lengths: tuple[int, ...]
    """Number of probes by duration, in the buckets of :data:`.tally.BOUNDS`."""
    silent: int = 0
    """Probes with neither a response nor an error, where none is required."""


@final
class StateSyncView(Struct, frozen=True):
    """State of the connection sync, and whether a fail-over now would keep connections."""

    link: str
    """Link to the peer, or the control socket of an external conntrackd."""
    age: float | None
    """Seconds since conntrackd returned its counters; None before the first time."""
    running: bool
    """Whether conntrackd responds."""
    peer: bool | None
    """Whether the peer's conntrackd responds; None if unknown."""
    active: bool | None
    """Whether this director serves; None if it follows no VRRP instance, or does not know yet."""
    keeps: bool | None
    """Whether a fail-over now would keep connections; None if unknown."""
    doubts: tuple[str, ...]
    """Why connections would be cut."""
    own: int
    """Connections that this director sends to the peer."""
    from_peer: int
    """Copies of the peer's connections in this kernel."""
    behind: int
    """Sent messages that the peer has not acknowledged."""
    sent: int
    """Packets sent to the peer. This and the next counters restart at 0 with conntrackd."""
    received: int
    lost: int
    """Messages of the peer that had to be sent again."""
    refused: int
    """Connections of the peer that this kernel refused."""
    errors: int
    """Send and receive errors."""
    overruns: int
    """Times that the kernel's events came too fast for conntrackd."""
    ipvs: str
    """Mode of the IPVS sync daemon: master, backup, both or none."""
    copy_after: float = 0.0
    """Seconds that a TCP connection must last before it is copied."""
    too_young: int = 0
    """Open connections that are not copied yet; a crash would cut them."""
    needs_conntrackd: bool = True
    """Whether any service needs conntrackd; DR and TUN do not."""


@final
class HandoverView(Struct, frozen=True):
    """An operator's order to announce no address, or to leave the role of master to a peer."""

    age: float
    """Seconds since the order."""
    by: str
    reason: str


@final
class HandedInstance(Struct, frozen=True):
    """A VRRP instance during a handover."""

    name: str
    state: str
    master: str
    """The address of the other router whose adverts arrive."""
    handover: HandoverView | None
    master_down: float
    is_starting: bool = False
    """Whether that master has resources, and has not started all of them yet."""
    is_stopping: bool = False
    """Whether a resource may still run here, although another director is master."""
    stop_has_failed: bool = False
    primary_only: bool = False


@final
class HandoverProgressView(Struct, frozen=True):
    """What a director still forwards while it hands over."""

    taken: float
    """Monotonic time of the view, in seconds."""
    handover: HandoverView | None
    addresses: tuple[str, ...]
    """Announced addresses, which are on a device now."""
    connections: int
    """Connections in the kernel's table; they end there some time after their last packet."""
    packets: int
    """Packets that the virtual servers have forwarded in both directions; compare two views."""
    instances: tuple[HandedInstance, ...] = ()
    """All VRRP instances."""
    ignored: tuple[str, ...] = ()
    """What ``force`` has overruled."""


@final
class LeavingView(Struct, frozen=True):
    """A healthy server that has left its virtual server, and keeps its connections."""

    virtual_server: str
    real_server: str
    connections: int
    """With those that have just been closed."""
    seconds_left: float

    def __str__(self) -> str:
        return (
            f"it keeps its {format_count(self.connections, 'connection')} with weight 0, "
            f"for at most {format_duration(self.seconds_left)}"
        )


@final
class IpvsProcessView(Struct, frozen=True):
    """State of the IPVS process."""

    taken: float
    """Monotonic time of the view, in seconds."""
    dialect: str = ""
    """Netlink dialect of IPVS; empty if the kernel's table was not needed yet."""
    virtual_servers: tuple[VirtualView, ...] = ()
    pools: tuple[PoolView, ...] = ()
    conntrack_entries: int | None = None
    conntrack_limit: int | None = None
    conntrack_drops: bool = False
    """Whether the kernel has just dropped connections because that table was full."""
    syn_cookies: dict[str, int] | None = None
    """Counters of SYN cookies; None if no virtual server uses them."""
    toa: dict[str, int] | None = None
    """Counters of TOA; None if no virtual server uses it, or it does not work."""
    proxy_headers: dict[str, int] | None = None
    """Counters of ``proxy_protocol``; None as for :attr:`toa`."""
    fast_path: dict[str, int] | None = None
    """Counters of ``fast_path``; None as for :attr:`toa`."""
    repairs: int = 0
    """Repairs of the IPVS table since the role started."""
    reset_clients: int = 0
    """Connections that ``on_server_down`` has ended since the role started."""
    refusal_checks: int = 0
    """How often a refused client has triggered a server's checks since the role started."""
    probes: tuple[ProbesView, ...] = ()
    state_sync: StateSyncView | None = None
    """``None`` if it is not configured."""
    handover: HandoverView | None = None
    """Present while ``lvskeeper handover`` has withdrawn all announced addresses."""
    blocking: tuple[BlockingRule, ...] = ()
    """Rules of firewalls on this machine that stop all clients of a service."""
    refusals: tuple[Problem, ...] = ()
    """What the IPVS process has failed to set up, besides :attr:`VirtualView.refused`."""
    access: AccessView | None = None
    """``None`` without access rules and orders of ``lvskeeper deny``."""
    programs: dict[str, tuple[str, ...]] | None = None
    """By keyword: the virtual and real servers for which its eBPF programs are attached."""
    checks_late: float = 0.0
    """Seconds by which checks start too late, because there are too many; otherwise 0."""
    sync_daemons: str = ""
    """IPVS's sync daemons that run: ``master``, ``backup``, ``both`` or ``none``."""
    tcp_timeout: int = 0
    """Seconds for which IPVS keeps a silent connection."""
    leaving: tuple[LeavingView, ...] = ()
