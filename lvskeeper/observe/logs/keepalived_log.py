"""Log lines in keepalived's wording, for log monitors that were written for keepalived.

The wording is that of keepalived v2.4.3. A line is written only if an lvskeeper event has the
information it needs. Quorum and hysteresis are written as their sum.
"""

import re
from collections.abc import Iterator
from typing import Final, NamedTuple, final

from lvskeeper.core.health.spec import CheckKind
from lvskeeper.core.vrrp.states import Cause, Fault, FaultKind
from lvskeeper.core.vrrp.tracking.priority import TrackId, TrackKind
from lvskeeper.observe.events import catalogue as events
from lvskeeper.observe.events import health as health_events
from lvskeeper.observe.events import vips as vip_events
from lvskeeper.observe.events import vrrp as vrrp_events
from lvskeeper.observe.events.event import Event, Level

_PARENT: Final = "Keepalived"
_VRRP: Final = "Keepalived_vrrp"
_CHECKER: Final = "Keepalived_healthcheckers"

_ENDPOINT: Final = re.compile(r"(?:(\w+) )?(?:\[([^]]+)\]|([^\s:\[\]]+)):(\d+)")
_GROUP: Final = re.compile(r"group (.+?)(?: (udp|sctp))?(?: inet6)?", re.DOTALL)
_CHECKS: Final = {
    CheckKind.TCP: "TCP connection to {} success.",
    CheckKind.UDP: "UDP connection to {} success.",
    CheckKind.PING: "ICMP connection to {} success.",
    CheckKind.HTTP: "Remote Web server {} succeed on service.",
    CheckKind.SSL: "Remote Web server {} succeed on service.",
    CheckKind.SMTP: "Remote SMTP server {} succeed on service.",
}
_FAILURES: Final = {
    CheckKind.HTTP: "HTTP_CHECK",
    CheckKind.SSL: "SSL_CHECK",
    CheckKind.PING: "ICMP CHECK",
}
_BECOMES_MASTER: Final = {
    Cause.SILENCE.value: "({}) Receive advertisement timeout",
    Cause.PREEMPTION.value: "({}) Receive advertisement timeout",
    Cause.NO_BFD.value: "({}) Receive advertisement timeout",
    Cause.PRIORITY_ZERO.value: "({}) Backup received priority 0 advertisement",
}


@final
class Line(NamedTuple):
    """A line in keepalived's wording, and the program name keepalived logs it under."""

    identity: str
    text: str
    level: Level = Level.INFO


def lines_of(event: Event) -> Iterator[Line]:
    """Yield the lines that keepalived would write for *event*."""
    for text in _of_vrrp(event):
        yield Line(_VRRP, text)
    for text in _of_checker(event):
        yield Line(_CHECKER, text)
    yield from _of_parent(event)


def _of_vrrp(event: Event) -> Iterator[str]:  # noqa: C901, PLR0912 - one case an event
    match event:
        case vrrp_events.VrrpStateChanged():
            yield from _state_changed(event)
        case vrrp_events.VrrpFaultsChanged():
            for fault in event.found:
                yield f"({event.instance}): entering FAULT state{_fault(fault)}"
        case vrrp_events.VrrpPriorityChanged():
            yield f"({event.instance}) Changing effective priority from {event.old} to {event.new}"
        case vrrp_events.VrrpGroupChanged():
            yield f"VRRP_Group({event.group}) Syncing instances to {event.new} state"
        case vrrp_events.VrrpMasterLearned(before=""):
            yield f"({event.instance}) master set to {event.master}"
        case vrrp_events.VrrpMasterLearned():
            yield f"({event.instance}) master changed from {event.before} to {event.master}"
        case vrrp_events.VrrpPreemptDelay():
            word = "start" if event.change == "began" else "stop"
            yield f"({event.instance}) {word} preempt delay"
        case vrrp_events.VrrpLowerReceived(state="MASTER"):
            yield (
                f"({event.instance}) Received advert from {event.peer} with lower priority "
                f"{event.peer_priority}, forcing new election"
            )
        case vrrp_events.VrrpLowerReceived():
            yield (
                f"({event.instance}) received lower priority ({event.peer_priority}) advert from "
                f"{event.peer} - discarding"
            )
        case vrrp_events.VrrpOwnAddressReceived():
            yield (
                f"({event.instance}) WARNING - equal priority advert received from remote host "
                "with our IP address."
            )
        case vrrp_events.VrrpOwnerConflict():
            yield (
                f"({event.instance}) {event.rival} is still advertising as address owner, please "
                "resolve - reducing our priority"
            )
        case vip_events.VipsHeld():
            yield f"({event.instance}) setting VIPs."
        case vip_events.VipsReleased():
            yield f"({event.instance}) removing VIPs."
        case vrrp_events.LinkChanged(change="up" | "down"):
            yield f"Netlink reports {event.interface} {event.change}"
        case vrrp_events.LinkChanged(change="missing"):
            yield f"Interface {event.interface} deleted"
        case vrrp_events.TrackChanged():
            yield from _track_changed(event)
        case vrrp_events.VrrpUnknownVrid():
            yield (
                f"Unknown VRID({event.vrid}) received on interface({event.interface}). ignoring..."
            )
        case vrrp_events.VrrpLate():
            yield f"A thread timer expired {event.late} ago"
        case _:
            pass


def _state_changed(event: vrrp_events.VrrpStateChanged) -> Iterator[str]:
    name, init = event.instance, ""
    if event.new == "MASTER" and event.cause in _BECOMES_MASTER:
        yield _BECOMES_MASTER[event.cause].format(name)
    elif event.old == "MASTER" and event.cause == Cause.HIGHER_PRIORITY.value:
        yield (
            f"({name}) Master received advert from {event.peer} with higher priority "
            f"{event.peer_priority}, ours {event.priority}"
        )
    elif event.old == "MASTER" and event.cause == Cause.HIGHER_ADDRESS.value:
        yield (
            f"({name}) Master received advert from {event.peer} with same priority "
            f"{event.peer_priority} but higher IP address than ours"
        )
    elif event.new == "INIT":
        yield f"({name}) sent 0 priority"
        return
    if event.old == "INIT" and event.new != "MASTER":
        init = " (init)"
    yield f"({name}) Entering {event.new} STATE{init}"


def _fault(fault: Fault) -> str:
    name = fault.name
    match fault.kind:
        case FaultKind.INTERFACE_DOWN | FaultKind.TRACKED_INTERFACE:
            return f" (interface {name} down)" if name else " (interface down)"
        case FaultKind.NO_SOURCE:
            return " (no IPv4 address for interface)"
        case FaultKind.SCRIPT:
            return f" due to script {name}"
        case FaultKind.FILE:
            return f" (tracked file {name} has a fault status)"
        case FaultKind.PROCESS:
            return f" (tracked process {name} quorum not achieved)"
        case _:
            return f" ({fault})"


def _track_changed(event: vrrp_events.TrackChanged) -> Iterator[str]:
    match event.item, event.status:
        case TrackId(TrackKind.SCRIPT, name), "well":
            yield f"VRRP_Script({name}) succeeded"
        case TrackId(TrackKind.SCRIPT, name), "failed" if event.timed_out:
            yield f"VRRP_Script({name}) timed_out"
        case TrackId(TrackKind.SCRIPT, name), "failed":
            status = event.exit_status
            how = event.detail if status is None else f"exited with status {status}"
            yield f"VRRP_Script({name}) failed ({how})"
        case TrackId(TrackKind.PROCESS, name), "well":
            yield f"Quorum gained for tracked process {name}"
        case TrackId(TrackKind.PROCESS, name), "failed":
            yield f"Quorum lost for tracked process {name}"
        case _:
            pass


def _of_checker(event: Event) -> Iterator[str]:
    match event:
        case health_events.RealServerUp():
            server = _service(event.real_server, event.virtual_server)
            if event.kind in _CHECKS:
                yield _CHECKS[event.kind].format(server)
            yield f"Adding service {server} to VS {_virtual(event.virtual_server)}"
        case health_events.RealServerDown():
            server = _service(event.real_server, event.virtual_server)
            check = _FAILURES.get(event.kind, event.kind.value) if event.kind else event.check
            retries = f" after {event.attempts - 1} retries" if event.attempts > 1 else ""
            yield f"{check} on service {server} failed{retries}."
            yield f"Removing service {server} from VS {_virtual(event.virtual_server)}"
        case health_events.WeightChanged():
            server = _service(event.real_server, event.virtual_server)
            yield (
                f"Changing weight from {event.before} to {event.weight} for active service "
                f"{server} of VS {_virtual(event.virtual_server)}"
            )
        case health_events.QuorumGained():
            yield from _quorum_gained(event)
        case health_events.QuorumLost():
            yield from _quorum_lost(event)
        case health_events.QuorumMissing():
            virtual = _virtual(event.virtual_server)
            yield f"Starting with quorum down {event.needed} > {event.weight} for VS {virtual}"
        case events.ServiceRemoved():
            yield f"Removing Virtual Server {_virtual(event.service)}"
        case _:
            pass


def _quorum_gained(event: health_events.QuorumGained) -> Iterator[str]:
    virtual = _virtual(event.virtual_server)
    yield f"Gained quorum {event.needed} <= {event.weight} for VS {virtual}"
    if event.sorry_server:
        server = _service(event.sorry_server, event.virtual_server)
        yield f"Removing sorry server {server} from VS {virtual}"
        yield f"Adding alive servers to the pool for VS {virtual}"


def _quorum_lost(event: health_events.QuorumLost) -> Iterator[str]:
    virtual = _virtual(event.virtual_server)
    yield f"Lost quorum {event.needed} > {event.weight} for VS {virtual}"
    if event.sorry_server:
        server = _service(event.sorry_server, event.virtual_server)
        yield f"Adding sorry server {server} to VS {virtual}"
        yield f"Removing alive servers from the pool for VS {virtual}"


def _of_parent(event: Event) -> Iterator[Line]:
    match event:
        case events.DaemonStarted():
            yield Line(_PARENT, f"Starting Keepalived (lvskeeper) v{event.version}")
        case events.DaemonReady():
            yield Line(_PARENT, "Startup complete")
        case events.ReloadApplied():
            yield Line(_PARENT, "Reloading ...")
            yield Line(_PARENT, "Reload complete")
        case events.ReloadRefused():
            yield Line(_PARENT, "Reloading ...")
            yield Line(_PARENT, f"({event.file}) {event.first}", Level.ERROR)
            yield Line(_PARENT, "New config failed validation, see the log for details")
        case events.RoleDied():
            child = "Healthcheck" if event.process == "director" else "VRRP"
            yield Line(_PARENT, f"{child} child process died: Respawning", Level.ERROR)
        case events.DaemonStopping():
            yield Line(_PARENT, "Stopping")
        case events.DaemonStopped():
            yield Line(_PARENT, "Stopped Keepalived (lvskeeper)")
        case _:
            pass


def _virtual(name: str) -> str:
    """Return the *name* of a virtual server as keepalived writes it."""
    if found := _ENDPOINT.fullmatch(name):
        protocol, bracketed, plain, port = found.groups()
        return f"[{bracketed or plain}]:{protocol or 'tcp'}:{port}"
    if group := _GROUP.fullmatch(name):
        return f"[{group[1]}]:0"
    mark = re.match(r"fwmark (\d+)", name)
    return f"FWM {mark[1]}" if mark else f"[{name}]:0"


def _service(server: str, virtual: str) -> str:
    """Return a real *server* as keepalived writes it, with the protocol of its *virtual* server."""
    found = _ENDPOINT.fullmatch(server)
    if found is None:
        return server
    group = _GROUP.fullmatch(virtual)
    protocol = group[2] if group else virtual.partition(" ")[0]
    protocol = protocol if protocol in {"udp", "sctp"} else "tcp"
    return f"[{found[2] or found[3]}]:{protocol}:{found[4]}"
