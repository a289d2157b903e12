"""The events of the router role: VRRP and tracking.

``instance`` is the configured name; ``where`` identifies it by interface, VRID and family.
"""

from typing import Annotated, ClassVar, final, override

from lvskeeper.core.vrrp.states import Fault
from lvskeeper.core.vrrp.tracking.priority import TrackId
from lvskeeper.observe.events.event import Event, Level
from lvskeeper.observe.problem_kinds import ProblemKind as Kind


@final
class VrrpStateChanged(Event, frozen=True):
    """A VRRP instance changed its state."""

    NAME: ClassVar = "vrrp_state_changed"
    LEVEL: ClassVar = Level.NOTICE
    instance: Annotated[str, "name of the instance"]
    where: Annotated[str, "interface, VRID and family"]
    old: Annotated[str, "INIT, BACKUP, MASTER or FAULT"]
    new: Annotated[str, "INIT, BACKUP, MASTER or FAULT"]
    cause: Annotated[str, "why"]
    priority: Annotated[int, "this router's effective priority"]
    peer: Annotated[
        str, "address of the router whose advert caused the change, or that was preempted"
    ]
    peer_priority: Annotated[int | None, "priority of that router"]


@final
class VrrpGroupChanged(Event, frozen=True):
    """All members of a sync group changed their state together."""

    NAME: ClassVar = "vrrp_group_changed"
    LEVEL: ClassVar = Level.NOTICE
    group: Annotated[str, "name of the sync group"]
    old: Annotated[str, "state before"]
    new: Annotated[str, "state now"]


@final
class VrrpFaultsChanged(Event, frozen=True):
    """An instance has other reasons for FAULT than before."""

    NAME: ClassVar = "vrrp_faults_changed"
    LEVEL: ClassVar = Level.WARNING
    PROBLEMS: ClassVar = (Kind.INSTANCE_FAULT, Kind.NO_MASTER, Kind.CHECK_CANNOT_RUN)
    instance: Annotated[str, "name of the instance"]
    faults: Annotated[str, "all current reasons; `none`, as a notice, if there are none left"]
    replica: Annotated[bool | None, "true, as a notice, for a healthy replica"] = None
    INTERNAL: ClassVar = frozenset({"found"})
    found: tuple[Fault, ...] = ()

    @property
    @override
    def level(self) -> Level:
        return Level.NOTICE if self.faults == "none" or self.replica else self.LEVEL


@final
class VrrpPrimaries(Event, frozen=True):
    """With `primary_only`, a replica finds no master, or a primary finds that another is master."""

    NAME: ClassVar = "vrrp_primaries"
    LEVEL: ClassVar = Level.ERROR
    PROBLEMS: ClassVar = (Kind.NO_PRIMARY, Kind.TWO_PRIMARIES, Kind.MASTER_UNKNOWN)
    instance: Annotated[str, "name of the instance"]
    primaries: Annotated[int, "0 or 2, as far as the adverts show; 1, as a notice, at the end"]

    @property
    @override
    def level(self) -> Level:
        return Level.NOTICE if self.primaries == 1 else self.LEVEL


@final
class VrrpImpaired(Event, frozen=True):
    """An instance has other impairments than before: faults that its peers may have too.

    It leaves its addresses to a healthy director, but serves while there is none.
    """

    NAME: ClassVar = "vrrp_impaired"
    LEVEL: ClassVar = Level.ERROR
    PROBLEMS: ClassVar = (Kind.INSTANCE_IMPAIRED, Kind.UNHEALTHY_MASTER, Kind.CHECK_CANNOT_RUN)
    instance: Annotated[str, "name of the instance"]
    impairments: Annotated[
        str, "all current impairments; `none`, as a notice, if there are none left"
    ]

    @property
    @override
    def level(self) -> Level:
        return Level.NOTICE if self.impairments == "none" else self.LEVEL


@final
class VrrpPriorityChanged(Event, frozen=True):
    """Tracking changed the effective priority of an instance."""

    NAME: ClassVar = "vrrp_priority_changed"
    LEVEL: ClassVar = Level.NOTICE
    instance: Annotated[str, "name of the instance"]
    old: Annotated[int, "effective priority before"]
    new: Annotated[int, "effective priority now"]
    sum: Annotated[str, "the base priority and what each tracked item adds"]


@final
class VrrpContentionBegan(Event, frozen=True):
    """Two routers advertise as master of the same virtual router, so both have its addresses."""

    NAME: ClassVar = "vrrp_contention_began"
    LEVEL: ClassVar = Level.WARNING
    PROBLEMS: ClassVar = (Kind.TWO_MASTERS,)
    CURE: ClassVar = (
        "Wait for an advert interval: this usually ends by itself. If it lasts, adverts pass in "
        "one direction only: look for filtered multicast, a firewall that drops IP protocol 112, "
        "or a faulty switch."
    )
    instance: Annotated[str, "name of the instance"]
    stronger: Annotated[str, "the router that must stay master, with priority and interval"]
    weaker: Annotated[str, "the router that must become backup"]
    why: Annotated[str, "the rule that decides between them, or how the other master was noticed"]


@final
class VrrpContentionEnded(Event, frozen=True):
    """Only one router still advertises as master: the other became backup or stopped sending."""

    NAME: ClassVar = "vrrp_contention_ended"
    LEVEL: ClassVar = Level.NOTICE
    instance: Annotated[str, "name of the instance"]
    stronger: Annotated[str, "the router that had to stay master"]
    weaker: Annotated[str, "the router that had to become backup"]
    lasted: Annotated[str, "how long both advertised"]


@final
class VrrpMasterLearned(Event, frozen=True):
    """A backup received the first advert of a new master."""

    NAME: ClassVar = "vrrp_master_learned"
    instance: Annotated[str, "name of the instance"]
    master: Annotated[str, "its address"]
    priority: Annotated[int, "its priority"]
    before: Annotated[str, "the previous master, if any"]


@final
class VrrpBfdMissing(Event, frozen=True):
    """A backup with `fast_failover` has no BFD session to its master, and relies on adverts."""

    NAME: ClassVar = "vrrp_bfd_missing"
    LEVEL: ClassVar = Level.WARNING
    PROBLEMS: ClassVar = (Kind.FAST_FAILOVER_OFF,)
    instance: Annotated[str, "name of the instance"]
    master: Annotated[str, "address of the master"]


@final
class VrrpBfdFalseAlarm(Event, frozen=True):
    """The master was alive, although no BFD packet came from it: fast fail-over pauses."""

    NAME: ClassVar = "vrrp_bfd_false_alarm"
    LEVEL: ClassVar = Level.WARNING
    PROBLEMS: ClassVar = (Kind.FAST_FAILOVER_OFF,)
    CURE: ClassVar = (
        "Set `bfd_rt_priority` on both routers, or a longer interval in `fast_failover`. Check "
        "whether the link or a firewall drops UDP packets to port 3784."
    )
    instance: Annotated[str, "name of the instance"]
    master: Annotated[str, "address of the master"]
    pause: Annotated[str, "how long the instance ignores BFD; each further false alarm doubles it"]


@final
class VrrpPeerResigned(Event, frozen=True):
    """A master resigned: it sent an advert of priority 0."""

    NAME: ClassVar = "vrrp_peer_resigned"
    instance: Annotated[str, "name of the instance"]
    peer: Annotated[str, "its address"]
    obeyed: Annotated[bool, "false if this router does not react, because another master is active"]


@final
class VrrpLate(Event, frozen=True):
    """A timer of this router fired late; the peer is not the cause."""

    NAME: ClassVar = "vrrp_late"
    LEVEL: ClassVar = Level.WARNING
    MOMENTARY: ClassVar = "It reports one delay."
    CURE: ClassVar = (
        "Reduce the load of the machine, or set `vrrp_rt_priority`, `vrrp_no_swap` or a longer "
        "`advert_int`."
    )
    instance: Annotated[str, "name of the instance"]
    state: Annotated[str, "its state"]
    late: Annotated[str, "delay of the timer"]
    count: Annotated[int, "number of late timers so far"]


@final
class VrrpExtended(Event, frozen=True):
    """A backup waits longer before it takes over, because its own timer fired late.

    An advert of the master may still be in the receive queue.
    """

    NAME: ClassVar = "vrrp_extended"
    LEVEL: ClassVar = Level.NOTICE
    instance: Annotated[str, "name of the instance"]
    wait: Annotated[str, "how long it waits"]


@final
class VrrpIntervalLearned(Event, frozen=True):
    """A backup uses the advert interval that its master announced (VRRP version 3)."""

    NAME: ClassVar = "vrrp_interval_learned"
    LEVEL: ClassVar = Level.NOTICE
    instance: Annotated[str, "name of the instance"]
    old: Annotated[str, "interval before"]
    new: Annotated[str, "interval now"]


@final
class VrrpLowerReceived(Event, frozen=True):
    """Another router advertises with a lower priority than this router has.

    Logged once for each router until the next transition.
    """

    NAME: ClassVar = "vrrp_lower_heard"
    LEVEL: ClassVar = Level.NOTICE
    instance: Annotated[str, "name of the instance"]
    state: Annotated[str, "state of this router: a backup will take over, a master stays master"]
    peer: Annotated[str, "address of the other router"]
    peer_priority: Annotated[int, "its priority"]


@final
class VrrpLowerUntold(Event, frozen=True):
    """Too many routers advertise with a lower priority; further ones are not logged.

    Logging starts again after the next transition.
    """

    NAME: ClassVar = "vrrp_lower_untold"
    LEVEL: ClassVar = Level.WARNING
    MOMENTARY: ClassVar = "It only limits the log."
    CURE: ClassVar = (
        "Look for a machine that sends forged adverts, and protect the instance with auth_hmac."
    )
    instance: Annotated[str, "name of the instance"]
    state: Annotated[str, "state of this router: a backup will take over, a master stays master"]
    peers: Annotated[int, "number of such routers since the last transition"]
    peer: Annotated[str, "address of the last router that is logged"]


@final
class VrrpOwnAddressReceived(Event, frozen=True):
    """An advert arrived with this router's own address and priority."""

    NAME: ClassVar = "vrrp_own_address_heard"
    LEVEL: ClassVar = Level.WARNING
    PROBLEMS: ClassVar = (Kind.OWN_ADVERTS_ARRIVE,)
    instance: Annotated[str, "name of the instance"]


@final
class VrrpOwnerConflict(Event, frozen=True):
    """A second router also advertises priority 255 and does not yield.

    This router lowers its priority to 254 until the other one stops.
    """

    NAME: ClassVar = "vrrp_owner_conflict"
    LEVEL: ClassVar = Level.ERROR
    PROBLEMS: ClassVar = (Kind.FILE_MISTAKE, Kind.TWO_MASTERS)
    instance: Annotated[str, "name of the instance"]
    rival: Annotated[str, "address of the other owner"]


@final
class VrrpPreemptDelay(Event, frozen=True):
    """The preempt delay began or ended."""

    NAME: ClassVar = "vrrp_preempt_delay"
    instance: Annotated[str, "name of the instance"]
    change: Annotated[str, "`began` or `ended`"]
    wait: Annotated[str, "how long this router waits before it replaces a master of lower priority"]


@final
class VrrpTakeoverWaits(Event, frozen=True):
    """A backup leaves the addresses to a master that serves, although it is its turn."""

    NAME: ClassVar = "vrrp_takeover_waits"
    LEVEL: ClassVar = Level.NOTICE
    instance: Annotated[str, "name of the instance"]
    reason: Annotated[str, "what it lacks of the master, or its own trouble"]


@final
class VrrpWaitExpired(Event, frozen=True):
    """A backup preempts its master without that master's connections or orders."""

    NAME: ClassVar = "vrrp_wait_expired"
    LEVEL: ClassVar = Level.WARNING
    MOMENTARY: ClassVar = "The wait is over, and the take-over follows."
    CURE: ClassVar = "Run `lvskeeper status sync` and `lvskeeper status --cluster`: both say why."
    instance: Annotated[str, "name of the instance"]
    lacking: Annotated[str, "`connections`, `orders` or both"]
    waited: Annotated[str, "how long it has waited for them"]


@final
class VrrpAdvertRejected(Event, frozen=True):
    """An advert was rejected; logged once for each reason until the next transition."""

    NAME: ClassVar = "vrrp_advert_rejected"
    LEVEL: ClassVar = Level.WARNING
    PROBLEMS: ClassVar = (Kind.ADVERTS_REJECTED, Kind.FEATURE_FAILS)
    MOMENTARY: ClassVar = "A single damaged packet does no harm."
    CURE: ClassVar = (
        "Configure the same version, interval, authentication, peers and addresses on both "
        "routers. If the sender belongs to another cluster, use another VRID."
    )
    instance: Annotated[str, "name of the instance; empty for a VRID that is not configured here"]
    where: Annotated[str, "interface and VRID"]
    kind: Annotated[str, "reason in short form"]
    detail: Annotated[str, "received value and expected value"]
    peer: Annotated[str, "source address, if readable"]


@final
class VrrpAdvertNoted(Event, frozen=True):
    """An advert was accepted, but its settings differ from this router's.

    Logged once for each difference until the next transition.
    """

    NAME: ClassVar = "vrrp_advert_noted"
    LEVEL: ClassVar = Level.WARNING
    PROBLEMS: ClassVar = (Kind.ADDRESSES_DIFFER,)
    MOMENTARY: ClassVar = "Other differences are advice: the election works."
    instance: Annotated[str, "name of the instance"]
    kind: Annotated[str, "the setting that differs"]
    detail: Annotated[str, "value of the peer and of this router"]
    peer: Annotated[str, "source address"]


@final
class VrrpUnknownVrid(Event, frozen=True):
    """Adverts arrive for a VRID that is not configured here; logged once for each VRID."""

    NAME: ClassVar = "vrrp_unknown_vrid"
    LEVEL: ClassVar = Level.NOTICE
    interface: Annotated[str, "interface that received them"]
    vrid: Annotated[int, "the unknown VRID"]
    peer: Annotated[str, "address of the sender"]


@final
class VrrpSendFailed(Event, frozen=True):
    """An advert could not be sent; not repeated until sending works again."""

    NAME: ClassVar = "vrrp_send_failed"
    LEVEL: ClassVar = Level.ERROR
    PROBLEMS: ClassVar = (Kind.ADVERTS_BLOCKED, Kind.INSTANCE_FAULT, Kind.INSTANCE_IMPAIRED)
    MOMENTARY: ClassVar = "A single lost advert does no harm."
    instance: Annotated[str, "name of the instance"]
    reason: Annotated[str, "error of the kernel"]
    hint: Annotated[str, "what to do"]


@final
class VrrpSocketFailed(Event, frozen=True):
    """The VRRP sockets of an interface cannot be opened or used; lvskeeper retries every second."""

    NAME: ClassVar = "vrrp_socket_failed"
    LEVEL: ClassVar = Level.ERROR
    PROBLEMS: ClassVar = (Kind.INSTANCE_FAULT,)
    interface: Annotated[str, "the interface"]
    reason: Annotated[str, "error of the kernel"]
    hint: Annotated[str, "what to do"]


@final
class VrrpServiceDecided(Event, frozen=True):
    """A virtual server in `track_virtual_server` counts, or does not, for another reason now."""

    NAME: ClassVar = "vrrp_service_decided"
    LEVEL: ClassVar = Level.NOTICE
    instance: Annotated[str, "name of the instance"]
    virtual_server: Annotated[str, "the tracked virtual server"]
    counts: Annotated[bool, "whether it changes the priority, or is a fault"]
    why: Annotated[str, "which directors can serve it"]


@final
class VrrpAnnounceFailed(Event, frozen=True):
    """Sending gratuitous ARP or neighbour adverts failed; not repeated until it works again."""

    NAME: ClassVar = "vrrp_announce_failed"
    LEVEL: ClassVar = Level.WARNING
    MOMENTARY: ClassVar = (
        "It concerns one announcement; the neighbours also ask for the address by themselves."
    )
    CURE: ClassVar = "Check the interface: until it works, clients may send to the old master."
    instance: Annotated[str, "name of the instance"]
    interface: Annotated[str, "the interface"]
    reason: Annotated[str, "error of the kernel"]


@final
class LinkChanged(Event, frozen=True):
    """An interface that VRRP uses appeared, disappeared, went up or went down.

    While a link is `held down` for its flaps, this director replaces no master that works.
    """

    NAME: ClassVar = "link_changed"
    LEVEL: ClassVar = Level.NOTICE
    interface: Annotated[str, "the interface"]
    change: Annotated[str, "`up`, `down`, `missing`, or `held down` while the link flaps"]
    flaps: Annotated[int, "number of times that the link went down soon after it had come up"]


@final
class TrackChanged(Event, frozen=True):
    """A tracked item succeeded, failed or changed its value."""

    NAME: ClassVar = "track_changed"
    LEVEL: ClassVar = Level.NOTICE
    track: Annotated[str, "kind and name of the tracked item"]
    status: Annotated[
        str, "`well` (succeeded), `failed`, `replica` with `primary_only`, or the value of a file"
    ]
    detail: Annotated[str, "exit status, count or output behind the status"]
    INTERNAL: ClassVar = frozenset({"item", "exit_status", "timed_out"})
    item: TrackId | None = None
    exit_status: int | None = None
    timed_out: bool = False


@final
class TrackProblem(Event, frozen=True):
    """A tracked item cannot be monitored as configured; not repeated until that changes."""

    NAME: ClassVar = "track_troubled"
    LEVEL: ClassVar = Level.WARNING
    PROBLEMS: ClassVar = (
        Kind.INSTANCE_FAULT,
        Kind.INSTANCE_IMPAIRED,
        Kind.UNHEALTHY_MASTER,
        Kind.TRACKER_FAILS,
        Kind.CHECK_CANNOT_RUN,
    )
    MOMENTARY: ClassVar = "One slow run, or polling in place of watching, is no failure."
    track: Annotated[str, "kind and name of the tracked item"]
    detail: Annotated[str, "the problem"]


@final
class RouterResumed(Event, frozen=True):
    """The machine was suspended, so every master became backup: a peer has probably taken over."""

    NAME: ClassVar = "router_resumed"
    LEVEL: ClassVar = Level.WARNING
    MOMENTARY: ClassVar = "The election that follows settles it."
    CURE: ClassVar = "Do not suspend a director, and avoid live migration and snapshots of it."
    away: Annotated[str, "how long the machine was suspended"]


@final
class DirectorSilent(Event, frozen=True):
    """The IPVS process does not respond.

    All instances are impaired, so that a healthy peer takes over.
    """

    NAME: ClassVar = "director_silent"
    LEVEL: ClassVar = Level.ERROR
    PROBLEMS: ClassVar = (Kind.PROCESS_SILENT, Kind.INSTANCE_IMPAIRED)
    silent: Annotated[str, "time since its last message"]


@final
class DirectorBack(Event, frozen=True):
    """The IPVS process responds again, and the instances have their normal priority."""

    NAME: ClassVar = "director_back"
    LEVEL: ClassVar = Level.NOTICE
    silent: Annotated[str, "how long it did not respond"]


@final
class SchedulingFailed(Event, frozen=True):
    """The router or BFD process could not get its real-time scheduling or memory lock."""

    NAME: ClassVar = "scheduling_failed"
    LEVEL: ClassVar = Level.WARNING
    MOMENTARY: ClassVar = "It is advice, and no client fails for it; `status` has a note."
    CURE: ClassVar = (
        "Run lvskeeper as root, or with CAP_SYS_NICE and CAP_IPC_LOCK. In an unprivileged "
        "container that does not help: choose intervals that allow for delays, or use a VM."
    )
    what: Annotated[str, "the requested setting"]
    reason: Annotated[str, "error of the kernel"]


@final
class SyncDaemonChanged(Event, frozen=True):
    """The kernel's IPVS sync daemon, which copies connections, was started or stopped."""

    NAME: ClassVar = "sync_daemon_changed"
    LEVEL: ClassVar = Level.NOTICE
    direction: Annotated[str, "`master` sends, `backup` receives"]
    change: Annotated[str, "`started` or `stopped`"]
    interface: Annotated[str, "its interface"]


@final
class VrrpReport(Event, frozen=True):
    """State of a VRRP instance, logged on request (SIGUSR1)."""

    NAME: ClassVar = "vrrp_report"
    LEVEL: ClassVar = Level.NOTICE
    instance: Annotated[str, "name of the instance"]
    where: Annotated[str, "interface, VRID and family"]
    why: Annotated[str, "its state, the reasons for it, and what happens next"]
    since: Annotated[str, "time in this state; empty if the instance has not started"]
    sent: Annotated[int, "adverts sent"]
    received: Annotated[int, "adverts accepted"]
    rejected: Annotated[str, "number of rejected adverts for each reason"]
    resigned: Annotated[int, "adverts of priority 0 sent"]
    resignations: Annotated[int, "adverts of priority 0 received"]
    became_master: Annotated[int, "number of transitions to master"]
    late: Annotated[int, "number of timers that fired late"]
    lost: Annotated[int, "number of addresses, routes and rules that other programs removed"]
    peers: Annotated[str, "other routers: address, priority, adverts, and time since the last one"]
    announced: Annotated[str, "time since the last announcement of each address"]
