"""State of VRRP and BFD, with the conventions of :mod:`lvskeeper.observe.views.director`."""

from typing import Final, final

from msgspec import Struct
from msgspec.structs import force_setattr

from lvskeeper.core.health.causes import Diagnosis
from lvskeeper.core.vrrp.tracking.priority import TrackKind
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.views.director import HandoverView

REPLICA: Final = "REPLICA"
"""In texts, this replaces the state FAULT of a healthy replica."""


@final
class PeerView(Struct, frozen=True):
    """Another router whose adverts this router received."""

    address: str
    priority: int
    adverts: int
    age: float
    """Seconds since its last advert."""


@final
class TermView(Struct, frozen=True):
    """Change of the priority by a tracked item."""

    name: str
    value: int


@final
class TrackView(Struct, frozen=True):
    """A tracked item."""

    name: str
    well: bool | None
    """Whether it succeeds; None before its first result."""
    weight: int
    """Change of the priority; 0: a failure puts the instance into FAULT."""
    reverse: bool = False
    value: int = 0
    """Number in the file, for tracked files."""
    decision: str = ""
    """Which directors can serve it, for tracked virtual servers."""
    failure: str = ""
    """How it has failed, such as ``exit status 1``; empty if it has not."""
    output: str = ""
    """The end of the output of a script's last run, also after a success."""
    impairs: bool = False
    """Whether its failure impairs the instance, instead of putting it into FAULT."""
    diagnosis: Diagnosis | None = None
    """What is known about the failure of a ``vrrp_check``."""
    result: str = ""
    """How the last run of a script or a check has ended; empty before the first one."""
    age: float | None = None
    """Seconds since then."""
    cannot_run: bool = False
    """Whether it is a ``vrrp_check`` whose last run says nothing about the service."""
    primary_only: bool = False
    """Whether it passes only on the primary of a database."""
    is_replica: bool = False
    """Whether it gets the answer of a replica. It is then not ``well``, but has no ``failure``."""
    kind: str = ""
    """A value of :class:`TrackKind`."""
    item: str = ""
    """The name of the script, the interface or the like, without its kind."""

    def __post_init__(self) -> None:
        if not self.kind:  # 1.0.0 sends only the name
            kind, _, item = self.name.partition(" ")
            force_setattr(self, "kind", kind)
            force_setattr(self, "item", item)

    @property
    def is_check(self) -> bool:
        """Whether it is a ``vrrp_check``."""
        return self.kind == TrackKind.CHECK


@final
class NotifyRunView(Struct, frozen=True):
    """The last run of a notify script."""

    name: str
    """Its keyword, with the sync group if it belongs to one."""
    result: str
    age: float
    """Seconds since it ended."""
    output: str
    """The end of its output."""


@final
class ResourceView(Struct, frozen=True):
    """A ``vrrp_resource`` on this director."""

    name: str
    state: str
    """started, starting, stopped or stopping; unknown until there is a master."""
    for_seconds: float
    failures: int
    """Failed attempts in a row."""
    failure: str = ""
    """The last command that has failed, and how."""
    output: str = ""
    waits_for_peer: bool = False
    gave_way: bool = False
    """Whether its start has failed so often that other directors are preferred."""
    is_overdue: bool = False
    """Whether it has been starting for longer than its interval, and its checks fail."""
    diagnosis: Diagnosis | None = None
    """What is known about the failure of its ``vrrp_check``."""
    repeated_crashes: int = 0
    """How often its program has lately stopped working; 0 while that is too rare for a problem."""


@final
class CountersView(Struct, frozen=True):
    """Counters of an instance and its addresses."""

    sent: int = 0
    received: int = 0
    zero_sent: int = 0
    zero_received: int = 0
    became_master: int = 0
    released_master: int = 0
    late: int = 0
    lost: int = 0
    rejected: dict[str, int] | None = None
    """Rejected adverts, by reason."""


@final
class InstanceView(Struct, frozen=True):
    """One VRRP instance."""

    name: str
    key: str
    interface: str
    family: int
    vrid: int
    version: int
    state: str
    """``MASTER``, ``BACKUP``, ``FAULT`` or ``INIT``."""
    for_seconds: float | None
    """Seconds in this state; None before the start."""
    cause: str
    """Reason for the last change of the state."""
    before: str
    """The previous state."""
    source: str
    """This router's address in adverts."""
    priority: int
    """Effective priority."""
    base: int
    """Configured priority."""
    terms: tuple[TermView, ...]
    interval: float
    """Current advert interval."""
    master_down: float
    """Seconds without an advert after which a backup takes over."""
    preempt: bool
    preempt_left: float | None
    """Remaining seconds of the preempt delay."""
    due: float | None
    """Seconds until the timer fires; a backup then takes over."""
    faults: tuple[str, ...]
    pending: tuple[str, ...]
    """Tracked items without a first result."""
    master: str
    """The master that a backup follows."""
    master_priority: int
    master_age: float | None
    """Seconds since its last advert."""
    contention: str
    """Description of two masters that advertise at the same time; empty if there is only one."""
    contention_for: float | None
    group: str
    """Its sync group."""
    waits: bool
    """Whether it could take over, but waits for the other members of its group."""
    addresses: tuple[str, ...]
    held: bool
    """Whether this router must have the addresses now."""
    announced: float | None
    """Seconds since one of the addresses was last announced to the neighbours."""
    tracks: tuple[TrackView, ...]
    peers: tuple[PeerView, ...]
    counters: CountersView
    devices: dict[str, str] | None = None
    """As in ``VirtualView``."""
    networks: tuple[str, ...] = ()
    """``addresses`` with their prefix lengths, where these are not the whole address."""
    accepts: bool = True
    """Whether a master responds at its addresses; if not, only its virtual services respond."""
    impairments: tuple[str, ...] = ()
    """Faults with which it serves only while no healthy director does; ``faults`` has the others.
    """
    fast: bool | None = None
    """Whether ``fast_failover`` works; ``None`` unless it is a backup with that keyword."""
    ended_sessions: tuple[str, ...] = ()
    """Tracked BFD sessions that are down because the neighbour has ended them."""
    moving: str = ""
    """Addresses that it waits for or keeps, because the directors have different files."""
    interfaces: tuple[str, ...] = ()
    """The configured interface of each of ``addresses``."""
    excluded: tuple[str, ...] = ()
    """The ``networks`` that are in no advert."""
    dummy_devices: tuple[str, ...] = ()
    """The interfaces in ``devices`` that are connected to no network."""
    up_seconds: float | None = None
    """Seconds since it left INIT or FAULT; ``None`` in these states."""
    restrained: str = ""
    """Why a backup that would win the election leaves the addresses to a working master."""
    handover: HandoverView | None = None
    """The order with which it leaves the role of master to a peer."""
    lacks_adverts: bool = False
    """Whether its master is known to send adverts that do not arrive."""
    link_notes: tuple[str, ...] = ()
    """What ``watch_links`` knows of its links and peers, as sentences."""
    order_notes: tuple[str, ...] = ()
    """Where the order of the directors comes before their priorities, as sentences."""
    lowered_by: tuple[str, ...] = ()
    """The tracked objects whose failure costs it priority."""
    fault_kinds: dict[str, str] = {}
    """The name of the ``FaultKind`` for each text in ``faults`` and ``impairments``."""
    claims: tuple[str, ...] = ()
    """The addresses of a master for which another machine answers too, each with its MAC."""
    resources: tuple[ResourceView, ...] = ()
    """One member of a sync group has all resources of the group."""
    changed_rules: dict[str, int] = {}
    """How often reloads have changed each keyword that must be the same on the peers."""
    configured_source: str = ""
    """``unicast_src_ip`` or ``mcast_src_ip``."""
    lacks: tuple[str, ...] = ()
    """Addresses that its master advertises, and that this director's file does not have."""
    notify_runs: tuple[NotifyRunView, ...] = ()
    primary_only: bool = False
    """Whether it follows the primary of a database, by itself or with its sync group."""
    is_replica: bool = False
    """Whether it is in FAULT only because this machine is not the primary, which is healthy."""
    masterless_for: float | None = None
    """With ``primary_only`` in FAULT: seconds since a backup would have found no master."""
    second_primary_for: float | None = None
    """With ``primary_only`` as BACKUP: seconds for which it has been a primary beside `master`."""

    @property
    def role(self) -> str:
        """The state as people see it."""
        return REPLICA if self.is_replica else self.state

    @property
    def advertising(self) -> list[PeerView]:
        """The other routers that are master; a backup does not follow a weaker one."""
        return [peer for peer in self.peers if peer.priority and peer.age <= self.master_down]


@final
class LinkView(Struct, frozen=True):
    """A link that ``watch_links`` tests."""

    interface: str
    works: bool
    """False if it is down, or if neither a peer nor a neighbour answers."""
    silent_peers: tuple[str, ...]
    """The directors with which heartbeats pass only on other links."""
    answer_age: float | None
    """Seconds since the last answer; ``None`` if there was none since it came up."""


@final
class GroupView(Struct, frozen=True):
    """One sync group."""

    name: str
    state: str
    members: tuple[str, ...]


@final
class Holder(Struct, frozen=True):
    """The addresses of an instance, and whether this director must have them now."""

    addresses: tuple[str, ...]
    held: bool


@final
class RouterView(Struct, frozen=True):
    """State of the router role."""

    taken: float
    """Monotonic time of the view, in seconds."""
    instances: tuple[InstanceView, ...] = ()
    groups: tuple[GroupView, ...] = ()
    director_silent: bool = False
    refusals: tuple[Problem, ...] = ()
    """The router's changes that the kernel refuses, and what is silent."""
    links: tuple[LinkView, ...] = ()
    refused_tuning: tuple[str, ...] = ()
    """The settings for the process that the kernel has refused, such as its priority."""

    @property
    def holders(self) -> tuple[Holder, ...]:
        """What shows whether the clients of a virtual server come to this director."""
        return tuple(Holder(instance.addresses, instance.held) for instance in self.instances)


@final
class BfdSessionView(Struct, frozen=True):
    """One BFD session."""

    name: str
    neighbour: str
    source: str
    """This machine's address; empty if the kernel chooses it."""
    interface: str
    """The only interface for its packets; empty for any."""
    purpose: str
    """``configured``, ``watches master`` or ``watched by backup``."""
    multihop: bool
    state: str
    """``UP``, ``DOWN`` or ``INIT``: packets arrive here, but the neighbour has confirmed none."""
    for_seconds: float
    """Seconds in this state."""
    reason: str
    """Why it is not up; empty if it is."""
    flaps: int
    """How often it went down."""
    interval: float | None
    """Seconds between two sent packets; None if none is sent."""
    detection: float | None
    """Seconds without a packet after which it goes down; None before it was up."""
    multiplier: int
    """After this many missing packets the neighbour takes it down."""
    remote_state: str
    """State of the neighbour's side; empty while no packets arrive."""
    age: float | None
    """Seconds since the last packet of the neighbour."""
    received: int
    """Packets of the neighbour."""


@final
class BfdView(Struct, frozen=True):
    """State of the bfd role."""

    taken: float
    """Monotonic time of the view, in seconds."""
    sessions: tuple[BfdSessionView, ...] = ()
    dropped: dict[str, int] | None = None
    """Dropped packets, by reason."""
