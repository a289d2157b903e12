"""The alert rules for Prometheus.

Critical means that clients are not served, by any director. A warning describes one director: the
next fault would cause that, or it is a cause of a critical alert.
"""

from typing import Final, final

from msgspec import Struct

from lvskeeper.observe.problem_kinds import Cost, ProblemKind


def _unnamed(*, is_harmless: bool) -> str:
    """Return the problems whose kinds have no alert of their own."""
    kinds = (
        kind.value
        for kind in ProblemKind
        if not kind.alert and (kind.cost is Cost.NONE) is is_harmless
    )
    return f'lvskeeper_problems{{kind=~"{"|".join(kinds)}"}}'


@final
class Alert(Struct, frozen=True):
    """An alert rule, with its message and what to do."""

    name: str
    expr: str
    lasts: str
    severity: str
    summary: str
    do: str


_PAIR: Final = "job, cluster"
_WITH_VRID: Final = (
    "* on (instance, job, vrrp_instance) group_left (vrid, family) lvskeeper_vrrp_info"
)
_MASTER: Final = 'lvskeeper_vrrp_state{state="MASTER"}'
# The interfaces and instances of two directors may have different names. If a director has the same
# VRID in two networks, each needs a master.
_INSTANCES: Final = (
    f"max by ({_PAIR}, vrid, family) (count by (instance, {_PAIR}, vrid, family) "
    "(lvskeeper_vrrp_info))"
)
_UNLESS_ORDERED: Final = (
    "unless on (job, instance, virtual_server, real_server) "
    'lvskeeper_real_server_order_age_seconds{weight="0"}'
)
_REBOOTING: Final = (
    "(max_over_time(lvskeeper_vrrp_handover_age_seconds[10m]) "
    "unless on (job, instance) lvskeeper_info)"
)
"""A director that is gone, and was handed over within the last 10 minutes."""

ALERTS: Final = (
    Alert(
        "LvskeeperOutage",
        f'max by ({_PAIR}, kind, subject) (lvskeeper_problems{{cost="{Cost.OUTAGE.value}"}}) or '
        # In a cluster, a node without real servers sends its clients to the others.
        f"(count by ({_PAIR}, kind, subject) "
        f'(lvskeeper_problems{{kind="{ProblemKind.SERVICE_DOWN.value}"}}) == on ({_PAIR}) '
        f"group_left count by ({_PAIR}) (lvskeeper_info))", "30s", "critical",
        "Clients of {{ $labels.subject }} are not served ({{ $labels.kind }}).",
        "Run `lvskeeper status` on the master: it begins with the cause and the next step.",
    ),
    Alert(
        "LvskeeperAllGone",
        f"absent(lvskeeper_info) or (max by ({_PAIR}) (up and on (job, instance) "
        f"max_over_time(lvskeeper_info[1d])) unless on ({_PAIR}) lvskeeper_info)", "1m", "critical",
        "No director responds to Prometheus, so no client may be served.",
        "Check `systemctl status lvskeeper` on each director, and the way from Prometheus.",
    ),
    Alert(
        "LvskeeperProblem",
        f"{_unnamed(is_harmless=False)} unless "
        f'(lvskeeper_problems{{kind="{ProblemKind.PEER_SILENT.value}"}} '
        f"and on ({_PAIR}) {_REBOOTING})", "2m", "warning",
        "A director has a problem: {{ $labels.kind }}.",
        "Run `lvskeeper status` there: it begins with the cause and the next step.",
    ),
    Alert(
        "LvskeeperMonitoringFails", _unnamed(is_harmless=True), "2m", "info",
        "A way to monitor a director does not work: {{ $labels.kind }}.",
        "Run `lvskeeper status` there to see why.",
    ),
    Alert(
        "LvskeeperGone",
        # Any target that exported lvskeeper_info in the last day counts, whatever its job's name.
        'absent(lvskeeper_info) or (up{job=~".*lvskeeper.*"} == 0 or '
        "(up == 0 and on (job, instance) max_over_time(lvskeeper_info[1d])) or "
        # With the textfile collector, the target stays up.
        "(up and on (job, instance) max_over_time(lvskeeper_info[1d]) "
        f"unless on (job, instance) lvskeeper_info)) unless on (job, instance) {_REBOOTING}", "1m",
        "warning", "lvskeeper does not respond to Prometheus.",
        "Check `systemctl status lvskeeper` and `journalctl -u lvskeeper`.",
    ),
    Alert(
        "LvskeeperRoleSilent", "lvskeeper_role_answers == 0", "30s", "warning",
        "The {{ $labels.role }} process does not respond, so the state of its services is unknown.",
        "Read `journalctl -u lvskeeper`; the supervisor restarts a process that is stuck.",
    ),
    Alert(
        "LvskeeperReloadFailed", "lvskeeper_last_reload_successful == 0", "1m", "warning",
        "The last reload was not fully applied (result: {{ $labels.result }}).",
        "Run `lvskeeper status` to see why, correct the configuration file and reload.",
    ),
    Alert(
        "LvskeeperNoMaster",
        f"sum by ({_PAIR}, vrid, family) ({_MASTER} {_WITH_VRID}) < {_INSTANCES} "
        # A backup may follow a master that Prometheus does not reach, or a keepalived.
        f"unless max by ({_PAIR}, vrid, family) (count by (instance, {_PAIR}, vrid, family) "
        f"(lvskeeper_vrrp_info and on (instance, job, vrrp_instance) ({_MASTER} == 1 or "
        f"lvskeeper_vrrp_peer_age_seconds < 10))) >= {_INSTANCES}", "15s",
        "critical", "No director is MASTER of VRID {{ $labels.vrid }} ({{ $labels.family }}).",
        "Run `lvskeeper explain instance NAME` on each director to see why it is not MASTER.",
    ),
    Alert(
        "LvskeeperTwoMasters", "lvskeeper_vrrp_contention_seconds > 5", "0s", "warning",
        "VRRP instance {{ $labels.vrrp_instance }} has two masters: both have its addresses.",
        "Find both with `lvskeeper explain instance NAME`; adverts are lost in one direction, or "
        "in both.",
    ),
    Alert(
        "LvskeeperSplitBrain",
        # The directors need not know of each other. Link-local addresses repeat in other VRIDs.
        "count by (job, cluster, vrid, address) (max by (job, cluster, vrid, address, instance) "
        "(lvskeeper_vrrp_address * on (instance, job, vrrp_instance) group_left (vrid) "
        "lvskeeper_vrrp_info == 1 and on (instance, job, vrrp_instance) "
        'lvskeeper_vrrp_state{state="MASTER"} == 1)) > 1', "1m", "critical",
        "Several directors are MASTER of {{ $labels.address }}.",
        "Look for a silent link, or a firewall that drops IP protocol 112; `watch_links` helps.",
    ),
    Alert(
        "LvskeeperAdvertsMissing", "lvskeeper_vrrp_adverts_missing == 1", "30s", "warning",
        "VRRP instance {{ $labels.vrrp_instance }} does not receive the adverts of its master.",
        "Look for a silent link, or a firewall that drops IP protocol 112.",
    ),
    Alert(
        "LvskeeperSilentLink", "lvskeeper_vrrp_link_silent == 1", "30s", "warning",
        "No heartbeats pass between the directors on {{ $labels.interface }}.",
        "Run `lvskeeper status` to see which director gets no answer, and check its switch port.",
    ),
    Alert(
        "LvskeeperInstanceFault",
        'lvskeeper_vrrp_state{state="FAULT"} == 1 '
        "unless on (instance, job, vrrp_instance) lvskeeper_vrrp_replica == 1", "30s", "warning",
        "VRRP instance {{ $labels.vrrp_instance }} is in FAULT and cannot take over.",
        "Run `lvskeeper explain instance NAME` to see each fault and how to correct it.",
    ),
    Alert(
        "LvskeeperInstanceImpaired", "lvskeeper_vrrp_impairments > 0", "30s", "warning",
        "VRRP instance {{ $labels.vrrp_instance }} is impaired: it serves only while no healthy "
        "director does.",
        "Run `lvskeeper explain instance NAME` to see each impairment and how to correct it.",
    ),
    Alert(
        "LvskeeperResourceFails", "lvskeeper_vrrp_resource_failures > 0", "30s", "warning",
        "The start or the stop of resource {{ $labels.resource }} fails.",
        "Run `lvskeeper explain instance NAME` to see the output of the command.",
    ),
    Alert(
        "LvskeeperFlapping", "increase(lvskeeper_vrrp_became_master_total[15m]) > 3", "0s",
        "warning",
        "VRRP instance {{ $labels.vrrp_instance }} became MASTER more than 3 times in 15 minutes.",
        "Run `lvskeeper events -e vrrp_state_changed` to see the cause of each transition.",
    ),
    Alert(
        "LvskeeperLate", "increase(lvskeeper_vrrp_late_total[10m]) > 2", "0s", "warning",
        "Timers of VRRP instance {{ $labels.vrrp_instance }} fired late.",
        "Check for overload, swapping and snapshots of the VM; `vrrp_rt_priority` helps.",
    ),
    Alert(
        "LvskeeperNoPeer",
        "lvskeeper_vrrp_peer_age_seconds > 60 and on (instance, job, vrrp_instance) "
        'lvskeeper_vrrp_state{state="BACKUP"} == 1', "1m", "warning",
        "VRRP instance {{ $labels.vrrp_instance }} received no advert from {{ $labels.peer }} for "
        "a minute.",
        "Check that the peer runs and that its adverts arrive.",
    ),
    Alert(
        "LvskeeperAddressesRemoved", "increase(lvskeeper_vrrp_holdings_lost_total[10m]) > 0", "0s",
        "warning",
        "Another program removed addresses of {{ $labels.vrrp_instance }}; lvskeeper restored "
        "them.",
        "Run `lvskeeper doctor`: it finds settings of networkd and NetworkManager that do this.",
    ),
    Alert(
        "LvskeeperBfdDown", "lvskeeper_bfd_session_up == 0", "2m", "warning",
        "BFD session {{ $labels.session }} to {{ $labels.neighbour }} is down.",
        "Run `lvskeeper explain bfd NAME` to see why.",
    ),
    Alert(
        "LvskeeperBfdFlapping", "increase(lvskeeper_bfd_flaps_total[15m]) > 3", "0s", "warning",
        "BFD session {{ $labels.session }} went down more than 3 times in 15 minutes.",
        "Run `lvskeeper events -e bfd_session_down` to see the reasons. On a busy machine "
        "`bfd_rt_priority` or longer intervals help.",
    ),
    Alert(
        "LvskeeperVirtualServerDown", 'lvskeeper_virtual_server_state{state="down"} == 1', "15s",
        "warning", "Virtual server {{ $labels.virtual_server }} is down.",
        "Run `lvskeeper explain vs NAME` to see why each real server is out of service.",
    ),
    Alert(
        "LvskeeperVirtualServerSilent", "lvskeeper_virtual_server_silent == 1", "1m", "warning",
        "No client of virtual server {{ $labels.virtual_server }} gets a reply.",
        "Run `lvskeeper doctor`: often a firewall on the director drops the replies.",
    ),
    Alert(
        "LvskeeperRealServerSilent",
        f"lvskeeper_real_server_silent == 1 {_UNLESS_ORDERED}", "2m", "warning",
        "Clients of real server {{ $labels.real_server }} of {{ $labels.virtual_server }} get no "
        "reply.",
        "Run `lvskeeper explain rs NAME`, and look at the firewall and the routes of the server.",
    ),
    Alert(
        "LvskeeperRealServerSuspect",
        f"lvskeeper_real_server_suspect == 1 {_UNLESS_ORDERED}", "2m", "warning",
        "Real server {{ $labels.real_server }} of {{ $labels.virtual_server }} accepts no "
        "connections, although its checks pass.",
        "Run `lvskeeper explain rs NAME`, and add a check of the port that clients use.",
    ),
    Alert(
        "LvskeeperQuorumLost", "lvskeeper_virtual_server_quorum == 0", "30s", "warning",
        "Virtual server {{ $labels.virtual_server }} has lost its quorum.",
        "Run `lvskeeper explain vs NAME` to see which real servers are down.",
    ),
    Alert(
        "LvskeeperRealServerDown",
        f"lvskeeper_real_server_up == 0 {_UNLESS_ORDERED}", "2m", "warning",
        "Real server {{ $labels.real_server }} of {{ $labels.virtual_server }} is down.",
        "Run `lvskeeper explain rs NAME` to see which check fails, and why.",
    ),
    Alert(
        "LvskeeperNoSpare", f'lvskeeper_problems{{kind="{ProblemKind.NO_SPARE.value}"}}', "15m",
        "warning", "Virtual server {{ $labels.subject }} has no spare real server.",
        "Finish the maintenance; `lvskeeper status overrides` shows who has begun it.",
    ),
    Alert(
        "LvskeeperProbesBroken", 'increase(lvskeeper_probes_total{result="broken"}[5m]) > 0',
        "0s", "warning",
        "{{ $labels.kind }} probes fail because of a problem on the director itself.",
        "Run `lvskeeper events -e probe_broken` to see the reason.",
    ),
    Alert(
        "LvskeeperKernelRefuses", "lvskeeper_virtual_server_refused > 0", "1m", "warning",
        "The kernel refuses a part of virtual server {{ $labels.virtual_server }}.",
        "Run `lvskeeper explain vs NAME` to see which part, and why.",
    ),
    Alert(
        "LvskeeperSettingRefused", "lvskeeper_kernel_refusals > 0", "1m", "warning",
        "The kernel refuses an address, a rule, a sysctl or another setting.",
        "Run `lvskeeper status` to see what is missing, and why.",
    ),
    Alert(
        "LvskeeperKernelMismatch", "lvskeeper_kernel_mismatches > 0", "10s", "warning",
        "A virtual address is missing or on a backup, or a firewall stops clients.",
        "Run `lvskeeper status` to see which.",
    ),
    Alert(
        "LvskeeperTableContested", "increase(lvskeeper_repairs_total[10m]) > 5", "0s", "warning",
        "Another program changes lvskeeper's services in the kernel's IPVS table.",
        "Run `lvskeeper events -e drift_repaired` to see what it changed.",
    ),
    Alert(
        "LvskeeperPortsRunOut", "lvskeeper_local_addresses_used_ratio > 0.8", "1m", "warning",
        "The local addresses of group {{ $labels.group }} are running out of ports.",
        "Add local addresses to the group; `lvskeeper status lips` shows the affected real server.",
    ),
    Alert(
        "LvskeeperConntrackFull", "lvskeeper_conntrack_entries / lvskeeper_conntrack_limit > 0.8",
        "1m", "warning", "The connection-tracking table is more than 80 % full.",
        "Raise net.netfilter.nf_conntrack_max.",
    ),
    Alert(
        "LvskeeperNodesDiffer", "lvskeeper_cluster_differences > 0", "0s", "warning",
        "The nodes of the cluster differ in their {{ $labels.kind }}.",
        "Run `lvskeeper status --cluster` to see which nodes differ, and in what.",
    ),
    Alert(
        "LvskeeperStateNotCarried",
        f"lvskeeper_state_sync_keeps == 0 unless on ({_PAIR}) {_REBOOTING}", "2m", "warning",
        "A fail-over now would cut connections.", "Run `lvskeeper status sync` to see why.",
    ),
)  # fmt: skip
