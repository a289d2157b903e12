"""Problems of virtual servers."""

from collections.abc import Iterator, Sequence
from shlex import join, quote
from typing import Final

from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problem_kinds import ProblemKind as Kind
from lvskeeper.observe.status.causes import causes, remedy
from lvskeeper.observe.status.holders import gets_clients, has_withdrawn
from lvskeeper.observe.status.kernel_state import missing_addresses
from lvskeeper.observe.status.override_text import in_words as override_in_words
from lvskeeper.observe.status.state_age import virtual_age
from lvskeeper.observe.status.text_table import count, in_words
from lvskeeper.observe.views.director import IpvsProcessView, VirtualView
from lvskeeper.observe.views.router import Holder

MAX_NAMED: Final = 8
"""Real servers in a proposed command."""

NO_SERVER: Final = "it has no real server"
NO_SERVER_REMEDY: Final = "Give it a real_server, or remove its block, and reload."

_NOT_UP: Final = {
    "down": (Kind.SERVICE_DOWN, "is down"),
    "sorry": (Kind.SERVICE_DOWN, "has only its sorry server"),
    "weak": (Kind.QUORUM_LOST, "has lost its quorum"),
}


def of_addresses(director: IpvsProcessView, holders: Sequence[Holder]) -> Iterator[Problem]:
    """Yield one problem for all services whose addresses nothing brings to this machine."""
    managed = {address for holder in holders for address in holder.addresses}
    away: dict[str, list[str]] = {}
    for virtual in director.virtual_servers:
        if virtual.announce and director.handover:
            continue
        others = [address for address in missing_addresses(virtual) if address not in managed]
        # Without a quorum, vip_bind_dev removes the address. With ha_suspend, a peer may have it.
        if others and virtual.quorum and not virtual.suspends:
            away[virtual.name] = others
    if names := tuple(away):
        addresses = dict.fromkeys(address for others in away.values() for address in others)
        text = (
            f"clients cannot reach {in_words(names)}: this machine does not have "
            f"{in_words(list(addresses))}, and no VRRP instance adds it"
        )
        yield Problem.of(Kind.ADDRESS_MISSING, names[0], text, affects=names)


def of_firewalls(director: IpvsProcessView, holders: Sequence[Holder]) -> Iterator[Problem]:
    """Yield each rule that stops the clients of a service."""
    for rule in director.blocking:
        services = set(rule.services)
        stopped = [v for v in director.virtual_servers if not services.isdisjoint(v.services)]
        problem = Problem.of(
            Kind.FIREWALL,
            rule.chain,
            "a firewall stops clients",
            str(rule),
            remedy=rule.advice,
            command=rule.command,
            affects=tuple(virtual.name for virtual in stopped),
        )
        has_clients = any(gets_clients(virtual, holders) for virtual in stopped)
        yield problem if has_clients else problem.without_clients()


def of_service(virtual: VirtualView, holders: Sequence[Holder]) -> Iterator[Problem]:
    """Yield what is wrong with *virtual* as a whole."""
    for problem in _of_service(virtual, holders):
        yield problem if gets_clients(virtual, holders) else problem.without_clients()


def _of_service(virtual: VirtualView, holders: Sequence[Holder]) -> Iterator[Problem]:
    name = virtual.name
    if virtual.state != "up":
        kind, words = _NOT_UP[virtual.state]
        if has_withdrawn(virtual, holders):
            kind, words = Kind.SERVICE_DOWN, f"{words}, and so its address"
        yield Problem.of(
            kind,
            name,
            f"{name} {words}",
            _why_not_up(virtual),
            virtual_age(virtual),
            remedy=_order_to_end(virtual) if virtual.servers else NO_SERVER_REMEDY,
            is_ordered=virtual.override is not None,
        )
    elif out := _missing_spares(virtual):
        cause = f"{in_words(out)}: under an order, and down"
        yield Problem.of(Kind.NO_SPARE, name, f"{name} has no spare server", cause)
    if virtual.silent and virtual.state != "down":
        text = f"no client of {name} gets a reply"
        yield Problem.of(Kind.SERVICE_SILENT, name, text, remedy=remedy(virtual))
    if virtual.flooded and (cookies := virtual.cookies):
        cause = f"{cookies.cause}, so all clients get cookies"
        text = f"{name} is in a SYN flood"
        yield Problem.of(Kind.SYN_FLOOD, name, text, cause, cookies.for_seconds)
    for cause in causes(virtual):
        yield Problem.of(Kind.SERVICE_IN_DOUBT, name, f"{name}: {cause}")


def _order_to_end(virtual: VirtualView) -> str:
    """Return the next step if an order keeps a healthy server from *virtual*, which is not up."""
    if virtual.override:
        return f"To end that, run `lvskeeper enable {quote(virtual.name)}`."
    names = [
        server.name
        for server in virtual.servers
        if server.up and server.override and server.override.weight < server.configured
    ]
    if not names or virtual.blocked:
        return ""
    command = join(["lvskeeper", "undrain", *names[:MAX_NAMED], "--vs", virtual.name])
    return f"An order keeps clients from a healthy server. To end it, run `{command}`."


def _missing_spares(virtual: VirtualView) -> list[str]:
    """Return the servers in maintenance, if one more failure would leave too few others."""
    weights = sorted(server.configured for server in virtual.servers if server.up)
    if sum(weights[:-1]) >= max(1, virtual.lose_below):
        return []
    return [server.name for server in virtual.servers if server.is_taken_out and not server.up]


def _why_not_up(virtual: VirtualView) -> str:
    if virtual.blocked:
        return virtual.blocked
    if virtual.override is not None:
        return override_in_words(virtual.override)
    if not virtual.servers:
        return NO_SERVER
    up = sum(server.up for server in virtual.servers)
    text = f"{up} of {count(len(virtual.servers), 'real server')} up"
    if virtual.state == "down":
        return f"{text}, and none has a weight" if up else text
    return f"{text}; serving weight {virtual.live}, quorum {virtual.gain_at}"
