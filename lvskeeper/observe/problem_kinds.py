"""The kinds of problems: what each means, what it costs clients, and what to do first."""

from enum import Enum, StrEnum, auto
from typing import Final, NamedTuple, Self, final, override


@final
class Cost(Enum):
    """What a problem means for clients; the worst comes first."""

    OUTAGE = "outage"
    """Clients come to this director, and are not served."""
    RISK = "risk"
    """They are served as far as this director knows, but the next fault may end that."""
    NONE = "none"
    """It affects only monitoring."""


@final
class _Facts(NamedTuple):
    cost: Cost
    meaning: str
    effect: str
    step: str
    heading: str
    alert: str
    is_defect: bool
    stops_ready: bool


def _kind(
    cost: Cost,
    meaning: str,
    effect: str,
    step: str,
    *,
    heading: str = "",
    alert: str = "",
    is_defect: bool = False,
    stops_ready: bool = True,
) -> tuple[auto, _Facts]:
    return auto(), _Facts(cost, meaning, effect, step, heading, alert, is_defect, stops_ready)


ELSEWHERE: Final = "Clients do not come to this director now, and it could not serve them."
"""The effect of an outage on a director that does not have the address."""

_SERVER: Final = (
    "Repair that server, or correct its check; `lvskeeper explain rs {}` has the details."
)
TO_DOCTOR: Final = " `lvskeeper doctor` on each director may show more."
"""The end of some steps, which ``doctor`` leaves out."""
_LOST_ADVERTS: Final = (
    "Compare unicast_peer and interface in the files, and look for a firewall that drops IP "
    f"protocol 112. If the network passes no multicast, use unicast_peer.{TO_DOCTOR}"
)
_NO_REPLIES: Final = (
    "Look at the firewalls, and at the real servers' routes: with NAT, their replies must pass "
    f"this director.{TO_DOCTOR}"
)
_TRY_AGAIN: Final = (
    "Read `lvskeeper events -e resource_failed`, and repair the cause. This problem expires; "
    "`lvskeeper restart` here ends it now. Either may bring the clients back to this director."
)
_NO_REACTION: Final = "The kernel keeps forwarding, but this process reacts to no failure."
_OTHERS: Final = "New clients go to the other real servers, if any are up."
DROPPED: Final = Cost.OUTAGE, "The kernel drops new connections."
"""Cost and effect of a lack of ports or of conntrack entries, once drops were observed."""
BYPASSED: Final = Cost.RISK, "New clients go to the other real servers."
"""Cost and effect of a real server's fault while the server is a suspect."""
_MAY_FAIL: Final = "Clients that need this may fail."
_TWO_PLACES: Final = "Clients reach either machine, and lose their connections when that changes."


@final
class ProblemKind(StrEnum):
    """A kind of problem; programs know it by its name in lower case."""

    cost: Cost
    meaning: str
    """What was observed."""
    effect: str
    """What clients notice."""
    step: str
    """What to do first; ``{}`` stands for the subject."""
    heading: str
    """How its text begins, where a component words the rest."""
    alert: str
    """The alert that has its details; without one, a general alert names it."""
    is_defect: bool
    """Whether something that the configuration needs does not work on this machine."""
    stops_ready: bool
    """Whether ``status --is-ready`` fails: not if this director serves as well as its peer."""

    def __new__(cls, label: str, facts: _Facts | None = None) -> Self:
        """Make the kind named *label*."""
        assert facts is not None  # only a lookup by label has none
        kind = str.__new__(cls, label)
        kind._value_ = label
        vars(kind).update(facts._asdict())
        return kind

    @classmethod
    @override
    def _missing_(cls, value: object) -> ProblemKind:
        """Let a command show the problems of a daemon of a later version."""
        return cls.FEATURE_FAILS

    PROCESS_SILENT = _kind(
        Cost.RISK,
        "A process of the daemon does not answer.",
        _NO_REACTION,
        "Wait a moment: the daemon replaces a process that has died or is stuck. If this lasts, "
        "relieve the machine of load or swapping, and read the journal.",
        alert="RoleSilent",
        is_defect=True,
    )
    PROCESS_DIES = _kind(
        Cost.RISK,
        "A process of the daemon has died several times in a few minutes.",
        "Each restart delays the reaction to a failure.",
        "Read the journal before each role_died or role_stuck. Give the machine more memory or "
        "CPU time if it lacks them; report a traceback as a bug.",
        is_defect=True,
    )

    ADDRESS_MISSING = _kind(
        Cost.OUTAGE,
        "A master's virtual address is not in the kernel.",
        "Its clients get no answer.",
        "If no instance has the address, add it to virtual_ipaddress, and reload. Otherwise stop "
        "the program that removes it; `lvskeeper events --last 50` shows that, or a refusal of "
        "the kernel." + TO_DOCTOR,
        alert="KernelMismatch",
        is_defect=True,
    )
    ADDRESS_ON_BACKUP = _kind(
        Cost.RISK,
        "A director that is not master has a virtual address.",
        _TWO_PLACES,
        "Remove it with `ip address del`, and from the network settings or the script that added "
        "it; `lvskeeper explain instance {}` has details.",
        alert="KernelMismatch",
        is_defect=True,
    )
    ADDRESS_CLAIMED = _kind(
        Cost.OUTAGE,
        "Another machine answers for a virtual address, and sends no adverts.",
        _TWO_PLACES,
        f"If no VRRP daemon runs there, remove the address there. If one does: {_LOST_ADVERTS}",
        is_defect=True,
    )
    TWO_MASTERS = _kind(
        Cost.OUTAGE,
        "Two directors advertise as master of one instance.",
        _TWO_PLACES,
        _LOST_ADVERTS,
        alert="TwoMasters",
        is_defect=True,
    )
    ADVERTS_REJECTED = _kind(
        Cost.RISK,
        "A peer's adverts arrive, but do not match this director's settings.",
        "The directors cannot agree on one master.",
        "Give all directors the same virtual_router_id, version, advert_int and authentication, "
        "and reload.",
        heading="rejected adverts",
        is_defect=True,
    )
    ADVERTS_BLOCKED = _kind(
        Cost.RISK,
        "This director cannot send or receive adverts on an interface.",
        "A second director may become master.",
        "Let the firewall pass IP protocol 112. For a port of a bridge or a bond, name the bridge"
        " or the bond as `interface`.",
        heading="blocked adverts",
        is_defect=True,
    )
    PEER_FIREWALL = _kind(
        Cost.RISK,
        "A firewall on this machine drops what the directors send each other.",
        "A fail-over may fail, cut connections, or give two masters.",
        "Open the firewall for the other directors; `lvskeeper doctor` prints the command.",
        is_defect=True,
    )
    ADDRESSES_DIFFER = _kind(
        Cost.RISK,
        "The master has virtual addresses that this backup's file lacks.",
        "After a fail-over, no director has these addresses.",
        "Give all directors the same virtual_ipaddress, and reload.",
    )
    VIP_NOT_SERVED = _kind(
        Cost.OUTAGE,
        "A program of the master listens, or passes its check, and serves no client at the VIP.",
        "Clients get no answer, and the addresses stay here.",
        "Let the program listen on all addresses, and reply from the address that was asked.",
    )
    VIP_PORT_GONE = _kind(
        Cost.OUTAGE,
        "A port that served at the VIP has closed, and all trackers pass.",
        "Its clients are refused, and the addresses stay here.",
        "Let that program run and listen on all addresses; a `vrrp_check` moves the VIP when it "
        "stops. If the port is meant to be closed, run `lvskeeper reload`.",
    )
    OWN_ADVERTS_ARRIVE = _kind(
        Cost.RISK,
        "Adverts arrive from this director's own address.",
        "If another director has that address, both stay master.",
        "Find the machine with the same address, or the network loop that returns adverts.",
        stops_ready=False,
    )
    NO_MASTER = _kind(
        Cost.OUTAGE,
        "No master of an instance advertises, and each joined director is unfit or silent.",
        "No director has its addresses, so its clients get no answer.",
        "Repair the fault on one of the directors; `lvskeeper explain instance {}` there names it.",
    )
    NO_PRIMARY = _kind(
        Cost.OUTAGE,
        "With `primary_only`, the check does not pass here, and no master advertises.",
        "No director has its addresses, unless adverts are lost on the way here.",
        "Promote a database, or start lvskeeper on the primary. If this is the primary, correct "
        "the check. If another director is master, let the firewalls pass IP protocol 112.",
    )
    TWO_PRIMARIES = _kind(
        Cost.OUTAGE,
        "With `primary_only`, the check passes on two directors.",
        "The addresses stay with the master, and writes to the wrong primary will be lost.",
        "Find the stale primary with the database's own tool, and demote or stop it. If there is "
        "none, the master's file lacks `primary_only`, or the check does not test the role.",
    )
    MASTER_UNKNOWN = _kind(
        Cost.RISK,
        "A backup or a replica has had no master for 30 s, and does not take over.",
        "If another director serves them, one more fault can give two masters, or none.",
        "Give all directors the same virtual_router_id and addresses; "
        "`lvskeeper explain instance {}` says what this one waits for.",
        stops_ready=False,
    )
    CHECK_CANNOT_RUN = _kind(
        Cost.RISK,
        "A `vrrp_check` cannot run, because of a fault on this director.",
        "Whether the service works is unknown, and its failure would not be noticed.",
        "Repair the file that the problem names, or raise the limit that the daemon has reached.",
        heading="vrrp_check",
        is_defect=True,
    )
    FAST_FAILOVER_OFF = _kind(
        Cost.RISK,
        "A backup with `fast_failover` has no BFD session to its master that it can trust.",
        "A fail-over relies on adverts, and so takes longer.",
        "Give the master `fast_failover` too, and let the firewalls pass UDP port 3784. After the "
        "event vrrp_bfd_false_alarm, this ends by itself.",
        stops_ready=False,
    )
    FIFO_FAILS = _kind(
        Cost.RISK,
        "A notify FIFO cannot be used or is full, or its reader has failed.",
        "If its reader moves an address or starts a service, clients are not served.",
        "Repair the FIFO or its reader, and reload; or remove the keyword.",
        heading="notify FIFO",
        stops_ready=False,
    )
    UNHEALTHY_MASTER = _kind(
        Cost.OUTAGE,
        "A tracked check, script or process fails on the master.",
        "No healthy director has taken over, so clients still come to this one.",
        "Repair what it tests, on either director; `lvskeeper explain instance {}` has details.",
        alert="InstanceImpaired",
    )
    INSTANCE_FAULT = _kind(
        Cost.RISK,
        "An instance is in FAULT: something that it needs or tracks has failed.",
        "Clients are served only if another director is master; this one cannot be.",
        "Bring up the interface, or repair what the instance tracks; it then leaves FAULT by "
        "itself. `lvskeeper explain instance {}` names each fault.",
        alert="InstanceFault",
    )
    INSTANCE_IMPAIRED = _kind(
        Cost.RISK,
        "An instance has a fault that its peers may have too, and so has priority 1.",
        "This director is only the last resort: it is master if no healthy one can be.",
        "Repair the tracked program, the link or the route that fails; the priority then returns. "
        "`lvskeeper explain instance {}` names it.",
        alert="InstanceImpaired",
    )
    TRACKER_FAILS = _kind(
        Cost.RISK,
        "A tracker with a weight fails, which only lowers the priority.",
        "Whenever this director is master, clients come to it despite the failure.",
        "Repair what it tests; `lvskeeper explain instance {}` has its result. To let such a "
        "failure always move the addresses, write `weight impaired`.",
    )
    TAKEOVER_HELD = _kind(
        Cost.RISK,
        "A backup waits although its priority would make it master.",
        "Clients stay with the present master meanwhile.",
        "Most waits end by themselves. If this one returns or lasts, repair the link, the full "
        "table or the resource that `lvskeeper explain instance {}` names.",
    )
    NOTIFY_FAILED = _kind(
        Cost.RISK,
        "The notify script for an instance's present state has failed.",
        "If the script moves an address or starts a service, clients are not served.",
        "`lvskeeper events -e script_failed` names the script, with its output. Run that script.",
        heading="notify",
    )
    RESOURCE_FAILS = _kind(
        Cost.OUTAGE,
        "A resource does not start on the master, or fails soon after.",
        "Clients that need it are not served; lvskeeper keeps trying.",
        "Repair it, or give a slow one more `warmup`; `lvskeeper explain instance {}` has details.",
        alert="ResourceFails",
    )
    RESOURCE_CRASHES = _kind(
        Cost.RISK,
        "The program of a resource stops working again and again.",
        "Its clients fail each time, until lvskeeper has restarted it.",
        "Read the program's log, and `lvskeeper events -e resource_failed`. This problem expires.",
        stops_ready=False,
    )
    RESOURCE_STAYS = _kind(
        Cost.RISK,
        "A resource does not stop.",
        "It may run on two directors; lvskeeper keeps trying.",
        "Stop it by hand; `lvskeeper explain instance {}` has the output of the command.",
        alert="ResourceFails",
    )
    RESOURCE_GAVE_WAY = _kind(
        Cost.RISK,
        "A resource did not start here, so this director gave way.",
        "If this director must take over, it may fail again.",
        _TRY_AGAIN,
    )
    SILENT_LINK = _kind(
        Cost.RISK,
        "A link has its carrier, but passes no heartbeats between the directors.",
        "Clients are served only by a director whose link works.",
        "Check its cable and its switch port.",
        heading="silent link",
        alert="SilentLink",
        is_defect=True,
    )
    ADVERTS_MISSING = _kind(
        Cost.RISK,
        "A backup gets no adverts, although its master sends them.",
        "One more fault can give two masters.",
        _LOST_ADVERTS,
        heading="adverts",
        alert="AdvertsMissing",
        is_defect=True,
    )
    BFD_DOWN = _kind(
        Cost.RISK,
        "A configured BFD session is down.",
        "What tracks this session counts it as failed.",
        "Start BFD on the neighbour, repair the link, or let the firewalls pass UDP port 3784 "
        "(4784 with multihop); `lvskeeper explain bfd {}` has the reason.",
        alert="BfdDown",
    )

    FIREWALL = _kind(
        Cost.OUTAGE,
        "A firewall on this machine stops the clients of a service.",
        "Clients get no answer.",
        "Open the firewall for the service and its replies; `lvskeeper doctor` prints the command.",
        alert="KernelMismatch",
        is_defect=True,
    )
    SERVICE_DOWN = _kind(
        Cost.OUTAGE,
        "A virtual server has no real server in service.",
        "No real server gets its clients.",
        "Repair a real server, correct its check, or give it a weight; `lvskeeper explain vs {}` "
        "says why each is out.",
        alert="VirtualServerDown",
    )
    SERVICE_SILENT = _kind(
        Cost.OUTAGE,
        "Clients reach a virtual server, and no reply comes back.",
        "Clients get no answer.",
        _NO_REPLIES,
        alert="VirtualServerSilent",
    )
    LIPS_REFUSED = _kind(
        Cost.OUTAGE,
        "A real server answers the director's own address, but not its LIPs.",
        "Clients that get such a LIP and server fail, although the checks pass.",
        "Admit the LIPs in the firewall of the real server. If it admits them, check its route to "
        "them, and that no other machine has them.",
        heading="LIPs",
    )
    QUORUM_LOST = _kind(
        Cost.RISK,
        "A virtual server has less weight in service than its quorum.",
        "Too few real servers carry the whole load.",
        "Bring real servers back, or lower `quorum` if fewer can carry the load; `lvskeeper "
        "explain vs {}` says why each is out.",
        alert="QuorumLost",
    )
    SERVICE_IN_DOUBT = _kind(
        Cost.RISK,
        "The checks pass, but something else shows that clients fail.",
        "Some or all of its clients may get no answer.",
        "If clients wait, correct the real server's route back and its firewall. If all servers "
        "are full, raise `uthreshold`. `lvskeeper explain vs {}` names these and other causes."
        + TO_DOCTOR,
        stops_ready=False,
    )
    PROXY_MISMATCH = _kind(
        Cost.RISK,
        "A real server does not expect the PROXY header that it gets, or misses one.",
        "The clients of that server fail, or its check keeps it down.",
        "Switch the PROXY protocol on both in the real server and in the file, or in neither.",
        heading="PROXY header",
        is_defect=True,
        stops_ready=False,
    )
    CERTIFICATE_EXPIRES = _kind(
        Cost.RISK,
        "A certificate of a real server or a joined director is invalid, or expires soon.",
        "Those who verify it fail once it is invalid.",
        "Renew the certificate on that server.",
        heading="TLS",
        stops_ready=False,
    )
    SYN_FLOOD = _kind(
        Cost.RISK,
        "SYNs arrive faster than the rate of `syn_proxy`.",
        "Real clients are served, at a higher cost for the director.",
        "If these are real clients, write a higher rate: `syn_proxy above N/s`.",
        stops_ready=False,
    )
    SERVER_DOWN = _kind(
        Cost.RISK,
        "A real server fails its check.",
        _OTHERS,
        _SERVER,
        alert="RealServerDown",
        stops_ready=False,
    )
    NO_SPARE = _kind(
        Cost.RISK,
        "Maintenance leaves a virtual server no real server to spare.",
        "Clients are served, but the failure of one more real server ends that.",
        "Finish the maintenance, and run `lvskeeper undrain` for that server.",
        alert="NoSpare",
        stops_ready=False,
    )
    SERVER_SUSPECT = _kind(
        Cost.RISK,
        "A real server passes its checks, but fails probes, or has an invalid certificate.",
        _OTHERS,
        _SERVER,
        alert="RealServerSuspect",
        stops_ready=False,
    )
    CHECKS_LATE = _kind(
        Cost.RISK,
        "The director cannot make all checks in time.",
        "A failed server keeps getting clients for longer.",
        "Raise `delay_loop`, or use cheaper checks: `SSL_GET` costs the most.",
    )
    PORTS_RUN_OUT = _kind(
        Cost.RISK,
        "The LIPs of a group have few or no free ports toward a real server.",
        "New connections to that server fail when no port is left.",
        "Add addresses to the local_address_group.",
        alert="PortsRunOut",
    )
    CONNTRACK_FULL = _kind(
        Cost.RISK,
        "The connection-tracking table is more than 80 % full.",
        "New connections fail when it is full.",
        "Raise net.netfilter.nf_conntrack_max.",
        alert="ConntrackFull",
    )
    CONNTRACK_SMALL = _kind(
        Cost.RISK,
        "The connection-tracking table is far too small for the services, and lvskeeper may not "
        "raise it.",
        "New connections fail when it is full.",
        "Raise net.netfilter.nf_conntrack_max.",
        heading="conntrack",
        stops_ready=False,
    )
    TABLE_FULL = _kind(
        Cost.RISK,
        "The kernel's table of neighbours or of tracked connections is full, or nearly so.",
        "New clients may be dropped.",
        "Raise gc_thresh3 in net.ipv4.neigh.default and net.ipv6.neigh.default for neighbours, "
        "or net.netfilter.nf_conntrack_max for conntrack.",
        heading="full table",
        stops_ready=False,
    )
    SYNC_CUTS = _kind(
        Cost.RISK,
        "With `state_sync`, the peer lacks copies of the open connections.",
        "Clients are served, but must connect again after a fail-over.",
        "Start the peer's daemon, install conntrackd, or let UDP ports 3780 and 8848 pass between "
        "the directors; `lvskeeper status sync -o wide` on each says what is missing." + TO_DOCTOR,
        alert="StateNotCarried",
    )

    KERNEL_REFUSES = _kind(
        Cost.RISK,
        "The kernel refuses an address, a rule, a sysctl or another setting.",
        _MAY_FAIL,
        "Run `lvskeeper doctor`: it names a missing module, right or sysctl. Otherwise correct "
        "what the problem names in the file, and reload.",
        heading="the kernel refuses",
        alert="SettingRefused",
        is_defect=True,
    )
    DRIFT_RETURNS = _kind(
        Cost.RISK,
        "Another program changes what lvskeeper has set in the kernel, again and again.",
        "Clients fail each time, until lvskeeper has restored it.",
        "Stop that program: a second keepalived or lvskeeper, a script with `ipvsadm`, `tc` or "
        "`nft flush ruleset`, or a network manager. This problem expires.",
        is_defect=True,
        stops_ready=False,
    )
    FEATURE_FAILS = _kind(
        Cost.RISK,
        "The keyword that the problem names does not work on this machine.",
        "Clients that need this feature may fail.",
        "Run `lvskeeper doctor` to see what the keyword needs here, or remove the keyword and "
        "reload.",
        is_defect=True,
    )
    FILE_UNUSABLE = _kind(
        Cost.RISK,
        "The daemon cannot read or write a file that it needs.",
        "Clients are served, but a restart may change how.",
        "Restore the file, let the daemon's user read or write it, or free space on its disk.",
        heading="files",
        is_defect=True,
    )
    PEER_SILENT = _kind(
        Cost.RISK,
        "A joined director does not answer.",
        "Orders do not reach it, and it may be unable to take over.",
        "See `lvskeeper status --cluster`, and check the daemon and the link of that director.",
        stops_ready=False,
    )
    PEER_UNFIT = _kind(
        Cost.RISK,
        "A joined director is in FAULT or impaired, or lacks an instance.",
        "Clients that depend on that director, as after a fail-over, may not be served.",
        "Repair the cause on that director; `lvskeeper status` there has the details.",
        stops_ready=False,
    )
    FILE_MISTAKE = _kind(
        Cost.RISK,
        "The configuration has a mistake that harms clients.",
        "Clients may get no answer while the addresses stay here.",
        "Run `lvskeeper check`, follow its hint, and reload.",
        stops_ready=False,
    )
    NODES_DIFFER = _kind(
        Cost.RISK,
        "Joined directors differ in their files, orders or results of checks.",
        "A fail-over changes how clients are served.",
        "Make the named lines and the orders equal, and reload. If a check differs, "
        "repair the way from that director to the real server. `lvskeeper status --cluster` "
        "compares them.",
        alert="NodesDiffer",
        stops_ready=False,
    )
    RELOAD_FAILED = _kind(
        Cost.RISK,
        "The last reload was refused, has failed, or was applied only in part.",
        "The daemon keeps serving, but not as the file says. A restart may fail.",
        "Run `lvskeeper check`, correct the file, and reload.",
        alert="ReloadFailed",
    )
    WEB_FAILS = _kind(
        Cost.NONE,
        "The daemon cannot serve `web_listen`.",
        "Clients are served; the page and the metrics are not.",
        "End the program that has the port (`ss -ltnp`), or correct `web_listen` and reload.",
        is_defect=True,
        stops_ready=False,
    )
    SNMP_FAILS = _kind(
        Cost.NONE,
        "The daemon cannot work with the SNMP master agent.",
        "Clients are served; SNMP is not.",
        "Start snmpd with `master agentx`, and let lvskeeper's user use its socket.",
        is_defect=True,
        stops_ready=False,
    )

    @property
    def is_explained(self) -> bool:
        """Whether its usual next step is to have the subject explained."""
        return "{}" in self.step
