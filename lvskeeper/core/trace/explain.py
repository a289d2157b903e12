"""Explains what happened to a connection: how far it got, what stopped it, and what repairs it."""

from collections.abc import Iterator
from typing import Final

from lvskeeper.core.firewall.programs import command_without_flowtable, owner_of
from lvskeeper.core.trace import advice, drops
from lvskeeper.core.trace.connections import Connection
from lvskeeper.core.trace.findings import Cause, Explanation, Finding
from lvskeeper.core.trace.path import Path
from lvskeeper.core.trace.steps import SCTP, TCP, UDP, Flag, Machine

PROTOCOLS: Final = {TCP: "TCP", UDP: "UDP", SCTP: "SCTP"}
SILENCE_TIMEOUT: Final = 4.0
"""Seconds after the first packet until silence is a cause. A client repeats its SYN after 1 and 3
seconds, and Linux gives up a silent next hop after 3."""
VERDICT_DELAY: Final = 0.5
"""Seconds after the last packet until the other causes are final."""
_IDLE: Final = "the connection is open, and no side has sent data"


def explain(connection: Connection, machine: Machine) -> Explanation:
    """Return how far *connection* got, and what stopped it."""
    path = Path(connection)
    finding = _find(path, machine)
    return Explanation(
        PROTOCOLS[connection.protocol],
        connection.client,
        connection.service,
        path.server,
        finding.cause,
        "; ".join((*_progress(path), finding.text)) + ".",
        finding.command,
        finding.final,
    )


def is_settled(connection: Connection, explanation: Explanation, now: float) -> bool:
    """Return whether *explanation* will hold, so that there is no reason to wait longer."""
    if explanation.final and now - connection.last >= VERDICT_DELAY:
        return True
    return now - connection.began >= SILENCE_TIMEOUT


def _progress(path: Path) -> Iterator[str]:
    """Yield how far the connection got."""
    if path.arrived:
        first = path.arrived[0]
        kind = "UDP packet" if path.connection.protocol == UDP else drops.name(first)
        yield f"{kind} from {path.client} to {path.service} reached {first.device}"
    else:
        yield f"{PROTOCOLS[path.connection.protocol]} from {path.client} to {path.service}"
    if path.cookie:
        yield f"was answered {'with a SYN cookie' if path.forwarded else 'by this machine'}"
    if path.is_local:
        yield "went to a program on this machine"
    if path.forwarded:
        tunnel = " through a tunnel" if path.tunnelled else ""
        yield f"was sent to {_server(path)}{tunnel} on {path.forwarded[0].device}"


def _find(path: Path, machine: Machine) -> Finding:
    return (
        _wrong_source(path, machine)
        or _dropped(path, machine)
        or _refused(path, machine)
        or _silent(path, machine)
        or _answered(path)
        or _vanished(path, machine)
        or Finding(Cause.UNKNOWN, "nothing more was seen", final=False)
    )


def _wrong_source(path: Path, machine: Machine) -> Finding | None:
    """Find replies that left with the real server's address."""
    wrong = next((step for step in path.translated if step.source != path.service), None)
    if wrong is None:
        return None
    text = f"the reply left {wrong.device} with the source {wrong.source} instead of {path.service}"
    if path.is_local:
        text += f": let the program listen on {path.service}, not on all addresses"
        return Finding(Cause.NOT_TRANSLATED, text)
    if machine.flow_rules:
        rule = machine.flow_rules[0]
        program = owner_of(rule.family, rule.table, rule.chain, rule.chains)
        chain_path = rule.family, rule.table, rule.chain
        return Finding(
            Cause.FLOWTABLE,
            f"{text}: a flowtable in {rule.family} {rule.table} ({program.value}) bypasses IPVS",
            command_without_flowtable(program, chain_path, rule.handle),
        )
    return Finding(Cause.NOT_TRANSLATED, f"{text}: IPVS did not translate it")


def _dropped(path: Path, machine: Machine) -> Finding | None:
    """Find a packet that was dropped, and after which nothing got through."""
    if (path.has_data or path.is_local) and path.connection.closed:
        return None
    lost = [step for step in path.dropped if step.at > path.success and not step.flags & Flag.RST]
    rules = [verdict for verdict in path.connection.verdicts if verdict.at > path.success]
    if path.cookie and path.forwarded:
        # synproxy itself drops what the client repeats until the server has answered.
        lost = [step for step in lost if path.comes_back(step.source, step.target)]
        rules = [verdict for verdict in rules if path.comes_back(verdict.source, verdict.target)]
    if rules:
        return drops.filtered(path, rules[0], machine)
    return drops.dropped(path, lost[0], machine) if lost else None


def _refused(path: Path, machine: Machine) -> Finding | None:
    """Find a RST or an ICMP error, from this machine or from another host."""
    if path.replies:
        if path.replies[0].flags & Flag.RST:
            command = advice.listening(path.server, path.connection.protocol)
            return Finding(Cause.REFUSED, f"{_server(path)} refused it (RST)", command)
        return None
    if path.complaints and (error := path.complaints[-1].error):
        return drops.refused(path, error)
    if path.is_reset and not path.forwarded:
        return drops.closed(path.service)
    if path.refusals and (error := path.refusals[0].error):
        return drops.rejected(path, error, machine)
    return None


def _silent(path: Path, machine: Machine) -> Finding | None:
    """Find a server that has not answered, or that answers the client itself."""
    if not path.waits or path.translated:
        return None
    device = machine.filtered_servers.get(path.server.address) if path.server else None
    if device and not path.direct:
        text = (
            f"rp_filter drops the packets of {path.server} on {device}, because the route to it"
            " leads through another interface"
        )
        return Finding(Cause.RP_FILTER, text, advice.rp_filter(device))
    return _unanswered(path)


def _unanswered(path: Path) -> Finding:
    if path.connection.protocol != TCP:
        return _silent_datagram(path)
    if path.direct and path.went_on and not path.cookie:
        return Finding(
            Cause.WORKS, "the server answers the client directly, and the client went on"
        )
    tracked = path.connection.tracked
    if tracked is not None and tracked.replied:
        text = f"{_server(path)} has answered, but the reply has not left this machine"
        return Finding(Cause.UNKNOWN, text, final=False)
    way = "no reply came through this director" if path.direct else "no reply came back"
    if path.openings > 1:
        way += f", and the client sent its SYN {path.openings} times"
    elif path.direct:
        server = _server(path)
        return Finding(
            Cause.REFUSED,
            f"{way}, and the client sent its SYN only once: {server} has probably refused it",
            advice.listening(path.server, TCP),
            final=False,
        )
    return Finding(
        Cause.SILENT_SERVER,
        f"{way}: {_server(path)} is silent, or its reply takes another way",
        advice.silent(path),
        final=path.openings > 2,
    )


def _silent_datagram(path: Path) -> Finding:
    if path.direct:
        return Finding(
            Cause.ONE_WAY,
            "the server answers the client directly, so the director does not see whether it does",
            final=False,
        )
    return Finding(
        Cause.SILENT_SERVER,
        f"no reply came from {_server(path)}, which is right only for protocols without replies",
        advice.silent(path),
        final=False,
    )


def _answered(path: Path) -> Finding | None:
    """Find a connection that works, or that is open without an answer."""
    if not path.translated:
        return None
    if path.connection.protocol != TCP:
        return Finding(Cause.WORKS, "the client got an answer: this works")
    if path.has_data:
        return Finding(Cause.WORKS, "the client got data: this connection works")
    of_server = path.answers if path.is_local else path.replies
    if any(step.flags & (Flag.FIN | Flag.RST) for step in of_server):
        return Finding(
            Cause.WORKS, f"{_server(path)} accepted the connection and closed it without data"
        )
    if not any(step.payload for step in path.arrived):
        return Finding(Cause.UNFINISHED, _IDLE, final=path.connection.closed)
    return Finding(
        Cause.SILENT_SERVER,
        f"the connection is open, but {_server(path)} has not answered the client's data",
        advice.unread(path.service) if path.is_local else advice.listening(path.server, TCP),
        final=False,
    )


def _vanished(path: Path, machine: Machine) -> Finding | None:
    """Explain packets that reached the director and went nowhere."""
    if path.replies:
        text = f"{_server(path)} answered, but the reply did not leave this machine"
        return Finding(Cause.UNKNOWN, text, final=False)
    if path.cookie:
        text = _IDLE if path.went_on else "the client has not completed the handshake"
        return Finding(Cause.UNFINISHED, text, final=False)
    return _unseen(path, machine)


def _unseen(path: Path, machine: Machine) -> Finding | None:
    """Explain from counters and conntrack what the traced packets do not show."""
    if machine.reverse_path_drops:
        device = path.arrived[0].device if path.arrived else "all"
        text = "nothing left this machine, and rp_filter has dropped packets in the meantime"
        return Finding(Cause.RP_FILTER, text, advice.rp_filter(device), final=False)
    if path.arrived and not machine.packets_seen:
        text = "no packet left this machine, and without eBPF it does not show why"
        return Finding(Cause.UNKNOWN, text, advice.ways(path), final=False)
    tracked = path.connection.tracked
    if tracked is None or path.arrived:
        return None
    if tracked.assured:
        return Finding(Cause.WORKS, f"{tracked.server} has answered, and the client went on")
    if tracked.replied:
        text = f"{tracked.server} has answered, but the client did not go on"
        return Finding(Cause.UNKNOWN, text, advice.ways(path), final=False)
    text = f"no reply of {tracked.server} has arrived"
    return Finding(Cause.SILENT_SERVER, text, advice.silent(path), final=False)


def _server(path: Path) -> str:
    return "the program" if path.is_local else str(path.server or "the real server")
