"""The kinds of problems: what each costs clients, and what to do first."""

from enum import Enum
from typing import Final, NamedTuple, final


@final
class Cost(Enum):
    """What a problem means for clients; the worst comes first."""

    OUTAGE = "outage"
    """Clients come to this director, and are not served."""
    RISK = "risk"
    """They are served as far as this director knows, but the next fault may end that."""
    NONE = "none"
    """It affects only monitoring."""


class _Facts(NamedTuple):
    cost: Cost
    effect: str
    step: str
    """``{}`` stands for the subject."""
    alert: str = ""
    """The alert that has its details; without one, a general alert names it."""
    is_defect: bool = False
    """Whether something that the configuration needs does not work on this machine."""


ELSEWHERE: Final = "Clients do not come to this director now, and it could not serve them."
"""The effect of an outage on a director that does not have the address."""

_LOG: Final = "Read the cause in `lvskeeper events --last 50`, or in the journal."
_INSTANCE: Final = "Run `lvskeeper explain instance {}`."
_SERVICE: Final = "Run `lvskeeper explain vs {}`."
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
_RETRIES: Final = "Remove the cause; lvskeeper tries again by itself."
_TRY_AGAIN: Final = (
    "Read `lvskeeper events -e resource_failed`, and repair the cause. This problem expires; "
    "`lvskeeper restart` here ends it now. Either may bring the clients back to this director."
)
_NO_REACTION: Final = "The kernel keeps forwarding, but this process reacts to no failure."
_OTHERS: Final = "New clients go to the other real servers, if any are up."
_MAY_FAIL: Final = "Clients that need this may fail."
_TWO_PLACES: Final = "Clients reach either machine, and lose their connections when that changes."


@final
class ProblemKind(_Facts, Enum):
    """A kind of problem; its name in lower case is the label ``kind`` of the metric."""

    PROCESS_SILENT = Cost.RISK, _NO_REACTION, _LOG, "RoleSilent", True
    PROCESS_DIES = Cost.RISK, "Each restart delays the reaction to a failure.", _LOG, "", True

    ADDRESS_MISSING = (
        Cost.OUTAGE,
        "Its clients get no answer.",
        _LOG + TO_DOCTOR,
        "KernelMismatch",
        True,
    )
    ADDRESS_ON_BACKUP = Cost.RISK, _TWO_PLACES, _INSTANCE, "KernelMismatch", True
    ADDRESS_CLAIMED = (
        Cost.OUTAGE, _TWO_PLACES,
        f"If no VRRP daemon runs there, remove the address there. If one does: {_LOST_ADVERTS}",
        "", True,
    )  # fmt: skip
    TWO_MASTERS = Cost.OUTAGE, _TWO_PLACES, _LOST_ADVERTS, "TwoMasters", True
    ADVERTS_REJECTED = Cost.RISK, "The directors cannot agree on one master.", _RETRIES, "", True
    ADVERTS_BLOCKED = Cost.RISK, "A second director may become master.", _RETRIES, "", True
    PEER_FIREWALL = (
        Cost.RISK, "A fail-over may fail, cut connections, or give two masters.",
        _RETRIES, "", True,
    )  # fmt: skip
    ADDRESSES_DIFFER = (
        Cost.RISK, "After a fail-over, no director has these addresses.",
        "Give all directors the same virtual_ipaddress, and reload.",
    )  # fmt: skip
    UNHEALTHY_MASTER = (
        Cost.OUTAGE, "No healthy director has taken over, so clients still come to this one.",
        "Repair what it tests, on either director; `lvskeeper explain instance {}` has details.",
        "InstanceImpaired",
    )  # fmt: skip
    INSTANCE_FAULT = (
        Cost.RISK, "Clients are served only if another director is master; this one cannot be.",
        _INSTANCE, "InstanceFault",
    )  # fmt: skip
    INSTANCE_IMPAIRED = (
        Cost.RISK, "This director is only the last resort: it is master if no healthy one can be.",
        _INSTANCE, "InstanceImpaired",
    )  # fmt: skip
    TRACKER_FAILS = (
        Cost.RISK, "Whenever this director is master, clients come to it despite the failure.",
        _INSTANCE,
    )  # fmt: skip
    TAKEOVER_HELD = Cost.RISK, "Clients stay with the present master meanwhile.", _INSTANCE
    NOTIFY_FAILED = (
        Cost.RISK, "If the script moves an address or starts a service, clients are not served.",
        "`lvskeeper events -e script_failed` names the script, with its output. Run that script.",
    )  # fmt: skip
    RESOURCE_FAILS = (
        Cost.OUTAGE, "Clients that need it are not served; lvskeeper keeps trying.",
        "Repair it, or give a slow one more `warmup`; `lvskeeper explain instance {}` has details.",
        "ResourceFails",
    )  # fmt: skip
    RESOURCE_STAYS = (
        Cost.RISK, "It may run on two directors; lvskeeper keeps trying.",
        "Stop it by hand; `lvskeeper explain instance {}` has the output of the command.",
        "ResourceFails",
    )  # fmt: skip
    RESOURCE_GAVE_WAY = (
        Cost.RISK, "If this director must take over, it may fail again.",
        _TRY_AGAIN,
    )  # fmt: skip
    SILENT_LINK = (
        Cost.RISK, "Clients are served only by a director whose link works.",
        "Check its cable and its switch port.", "SilentLink", True,
    )  # fmt: skip
    ADVERTS_MISSING = (
        Cost.RISK, "One more fault can give two masters.", _LOST_ADVERTS, "AdvertsMissing", True,
    )  # fmt: skip
    BFD_DOWN = (
        Cost.RISK, "What tracks this session counts it as failed.",
        "Run `lvskeeper explain bfd {}`.", "BfdDown",
    )  # fmt: skip

    FIREWALL = Cost.OUTAGE, "Clients get no answer.", _RETRIES, "KernelMismatch", True
    SERVICE_DOWN = Cost.OUTAGE, "No real server gets its clients.", _SERVICE, "VirtualServerDown"
    SERVICE_SILENT = Cost.OUTAGE, "Clients get no answer.", _NO_REPLIES, "VirtualServerSilent"
    LIPS_REFUSED = (
        Cost.OUTAGE, "Clients that get such a LIP and server fail, although the checks pass.",
        _RETRIES,
    )  # fmt: skip
    QUORUM_LOST = Cost.RISK, "Too few real servers carry the whole load.", _SERVICE, "QuorumLost"
    SERVICE_IN_DOUBT = (
        Cost.RISK,
        "Some or all of its clients may get no answer.",
        _SERVICE + TO_DOCTOR,
    )
    SYN_FLOOD = (
        Cost.RISK, "Real clients are served, at a higher cost for the director.",
        "If these are real clients, raise the rate of `syn_proxy above`.",
    )  # fmt: skip
    SERVER_DOWN = Cost.RISK, _OTHERS, _SERVER, "RealServerDown"
    NO_SPARE = (
        Cost.RISK, "Clients are served, but the failure of one more real server ends that.",
        "Finish the maintenance, and run `lvskeeper undrain` for that server.", "NoSpare",
    )  # fmt: skip
    SERVER_SUSPECT = Cost.RISK, _OTHERS, _SERVER, "RealServerSuspect"
    CHECKS_LATE = Cost.RISK, "A failed server keeps getting clients for longer.", _LOG
    PORTS_RUN_OUT = (
        Cost.RISK, "New connections to that server fail when no port is left.",
        "Add addresses to the local_address_group.", "PortsRunOut",
    )  # fmt: skip
    CONNTRACK_FULL = (
        Cost.RISK, "New connections fail when it is full.",
        "Raise net.netfilter.nf_conntrack_max.", "ConntrackFull",
    )  # fmt: skip
    SYNC_CUTS = (
        Cost.RISK, "Clients are served, but must connect again after a fail-over.",
        "Run `lvskeeper status sync -o wide` on each director." + TO_DOCTOR, "StateNotCarried",
    )  # fmt: skip

    KERNEL_REFUSES = Cost.RISK, _MAY_FAIL, _RETRIES, "SettingRefused", True
    FEATURE_FAILS = Cost.RISK, "Clients that need this feature may fail.", _RETRIES, "", True
    FILE_UNUSABLE = (
        Cost.RISK, "Clients are served, but a restart may change how.", _RETRIES, "", True,
    )  # fmt: skip
    PEER_SILENT = (
        Cost.RISK, "Orders do not reach it, and it may be unable to take over.",
        "See `lvskeeper status --cluster`, and check the daemon and the link of that director.",
    )  # fmt: skip
    PEER_UNFIT = (
        Cost.RISK, "Clients that depend on that director, as after a fail-over, may not be served.",
        "Repair the cause on that director; `lvskeeper status` there has the details.",
    )  # fmt: skip
    FILE_MISTAKE = (
        Cost.RISK, "Clients may get no answer while the addresses stay here.",
        "Run `lvskeeper check`, follow its hint, and reload.",
    )  # fmt: skip
    NODES_DIFFER = (
        Cost.RISK, "A fail-over changes how clients are served.",
        "See `lvskeeper status --cluster`.", "NodesDiffer",
    )  # fmt: skip
    RELOAD_FAILED = (
        Cost.RISK, "The daemon keeps serving, but not as the file says. A restart may fail.",
        "Run `lvskeeper check`, correct the file, and reload.", "ReloadFailed",
    )  # fmt: skip
    WEB_FAILS = (
        Cost.NONE,
        "Clients are served; the page and the metrics are not.",
        _RETRIES,
        "",
        True,
    )
    SNMP_FAILS = Cost.NONE, "Clients are served; SNMP is not.", _LOG, "", True

    @property
    def label(self) -> str:
        """Its name for programs."""
        return self.name.lower()

    @property
    def is_explained(self) -> bool:
        """Whether its usual next step is to have the subject explained."""
        return "{}" in self.step
