"""Judge what a backup has met as a client of the VIPs. Nothing here sends a packet."""

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, final

from lvskeeper.core.vrrp.served_ports import DNS, Port, may_be_admin_port
from lvskeeper.doctor.findings import Finding, note, ok, problem, warning
from lvskeeper.observe.status.text_table import in_words
from lvskeeper.probes.knock import Outcome, Reply
from lvskeeper.units import Address, format_address

TOPIC: Final = "as client"

_LISTEN: Final = "(on the master, let the program run, and listen on all addresses or on the VIP)"
_FILTER: Final = (
    "allow the VIP at the ports of all directors, in a cloud as an allowed address pair"
)
_RESPONDS: Final = frozenset({Outcome.ANSWERS, Outcome.REFUSES})
_FILTERED: Final = frozenset({Outcome.IS_SILENT, Outcome.IS_REJECTED})


@final
@dataclass(frozen=True, slots=True)
class Visit:
    """The replies of each port at the VIPs of a master, and at its own address."""

    master: Address
    vips: Sequence[Address]
    ports: Sequence[Port]
    replies: Mapping[tuple[Address, Port], Reply]
    expected: Collection[Port] = ()
    """Ports at which this backup would serve one of the VIPs."""
    checked: Collection[Port] = ()
    """Ports of the service that a ``vrrp_check`` asks at loopback."""
    must_serve: bool = True
    """False if the VIPs may need none of the ports, as on a gateway."""

    def at_vips(self, port: Port) -> set[Outcome]:
        """Return what clients of *port* meet."""
        return {self.replies[vip, port].outcome for vip in self.vips}

    def at_master(self, port: Port) -> Outcome:
        """Return what *port* does at the master's own address."""
        return self.replies[self.master, port].outcome


def names(addresses: Sequence[Address]) -> str:
    """Return the first *addresses* in words."""
    return in_words([*map(format_address, addresses)])


def of_neighbours(
    link: str, lost: Sequence[Address], master: Address, *, finds_master: bool, is_claimed: bool
) -> Finding:
    """Return that no machine answers for the *lost* VIPs.

    *finds_master*: the master's own address does. *is_claimed*: its adverts list one of the VIPs.
    """
    protocol = "ARP" if len(lost[0]) == 4 else "neighbour discovery"
    text = f"no machine answers for {names(lost)} on {link}"
    own = format_address(master)
    if not finds_master:
        return note(TOPIC, f"{text} by {protocol}; the master {own} cannot be compared there")
    report = problem if is_claimed else warning
    return report(
        TOPIC,
        f"clients stop at {protocol}: {text}, but the master answers for its own address {own}",
        f"(if the master has the VIP, the network drops it: {_FILTER})",
    )


def of_ports(visit: Visit) -> Iterator[Finding]:
    """Yield where clients get an answer, and where they stop."""
    served: defaultdict[tuple[str, ...], list[Address]] = defaultdict(list)
    for vip in visit.vips:
        ports = (
            port for port in visit.ports if visit.replies[vip, port].outcome is Outcome.ANSWERS
        )
        served[tuple(map(str, ports))].append(vip)
    unserved = served.pop((), [])
    for answering, vips in served.items():
        yield ok(TOPIC, f"{names(vips)}: the master answers at {in_words(answering)}")
    if served and unserved:
        yield note(TOPIC, f"{names(unserved)}: none of the ports of this machine answers")
    for port in visit.ports:
        if Outcome.OTHER_SOURCE in (outcomes := visit.at_vips(port)):
            yield _other_source(visit, port)
        elif Outcome.ANSWERS not in outcomes:
            yield _stop(visit, port)


def _other_source(visit: Visit, port: Port) -> Finding:
    replies = {vip: visit.replies[vip, port] for vip in visit.vips}
    vips = [vip for vip, reply in replies.items() if reply.outcome is Outcome.OTHER_SOURCE]
    source = format_address(replies[vips[0]].source)
    return problem(
        TOPIC,
        f"clients stop at the reply: {port} of {names(vips)} replies from {source}, and they "
        "discard that",
        "(let the program bind each address, or reply from the address that was asked; in "
        "Unbound, set `interface-automatic: yes`)",
    )


def _stop(visit: Visit, port: Port) -> Finding:
    """Return the finding for a *port* that answers at no VIP."""
    outcomes, own = visit.at_vips(port), visit.at_master(port)
    is_refused = outcomes == {Outcome.REFUSES}
    text = (
        f"{port} {' or '.join(sorted(outcome.value for outcome in outcomes))} at "
        f"{names(visit.vips)}, and {own.value} at the master's own address "
        f"{format_address(visit.master)}"
    )
    # Beside a service that works, it is an admin port; and where the firewall hides the service
    # from this machine, the other ports prove nothing.
    is_hidden = any(
        visit.at_master(other) not in _RESPONDS and visit.at_vips(other).isdisjoint(_RESPONDS)
        for other in visit.expected
    )
    has_service = any(
        may_be_admin_port(port, other) and Outcome.ANSWERS in visit.at_vips(other)
        for other in visit.ports
    )
    matters = visit.must_serve and (port.number == DNS or not (has_service or is_hidden))
    if matters and is_refused:
        other_cause = " or a firewall rejects" if own is Outcome.REFUSES else ""
        text = f"clients stop at the port, where no program listens{other_cause}: {text}"
        if port in visit.checked:
            return problem(TOPIC, text, _LISTEN)
        if port in visit.expected or own is Outcome.ANSWERS:
            return warning(TOPIC, text, _LISTEN)
    elif matters and outcomes <= _FILTERED and own is Outcome.ANSWERS:
        step = f"(unless a firewall admits only other clients, {_FILTER}, and in their firewalls)"
        return warning(TOPIC, f"clients stop after their request: {text}", step)
    return note(TOPIC, text)
