"""The packets of a virtual service that pass the director, as far as their fields are known."""

from collections.abc import Iterator
from typing import Final, final

from msgspec import Struct

from lvskeeper.core.firewall.match import Packet
from lvskeeper.core.firewall.programs import Direction, Traffic
from lvskeeper.core.ipvs.types import Family, Forward, Protocol, ServiceKey
from lvskeeper.units import format_address

HOOKS: Final = {
    Direction.REQUEST: ("prerouting", "input"),
    Direction.FORWARDED: ("output", "postrouting"),
    Direction.REPLY: ("prerouting", "forward", "postrouting"),
}
"""The hooks of netfilter that each packet passes, in order."""
_TCP_ONLY: Final[Packet] = {"meta l4proto": frozenset({"tcp"})}


@final
class ServicePath(Struct, frozen=True):
    """A virtual service, and how its packets reach some of its real servers."""

    service: ServiceKey
    forward: Forward
    """``NAT`` also for FULLNAT on a stock kernel."""
    device: str = ""
    """The interface towards the real servers; empty if it is unknown."""
    tracked: bool = True
    """Whether connection tracking knows the connections of IPVS."""
    proxied: bool = False
    """Whether SYN cookies always answer its clients."""

    @property
    def is_half_tracked(self) -> bool:
        """Whether connection tracking sees its clients' packets, and never a reply."""
        marked = bool(self.service.fwmark)
        return self.tracked and marked and self.forward in {Forward.DR, Forward.TUN}

    def traffic(self, direction: Direction) -> Traffic:
        """Return which packets of the service a command must let pass."""
        key = self.service
        return Traffic(
            direction, key.family, key.protocol, key.address, key.port, self.device, self.tracked
        )


def packets_of(
    path: ServicePath, clients: frozenset[str] = frozenset()
) -> Iterator[tuple[Direction, Packet]]:
    """Yield the packets that must pass before a client gets an answer.

    *clients* are the interfaces where clients may arrive; an empty set stands for any.
    """
    key = path.service
    common = _common(key)
    request = {**common, "fib daddr type": _one("local"), "meta pkttype": _one("host")}
    if clients:
        request["meta iifname"] = clients
    if key.address:
        request[f"{'ip' if key.family is Family.INET else 'ip6'} daddr"] = _one(
            format_address(key.address)
        )
    if key.port:
        request["th dport"] = _one(key.port)
    if path.proxied:
        # Conntrack does not see the SYN, and treats the ACK as the start of the connection.
        yield Direction.REQUEST, {**request, **_state("untracked", "syn")}
        yield Direction.REQUEST, {**request, **_state("new", "ack")}
    else:
        yield Direction.REQUEST, {**request, **_state(_request_state(path), "syn")}
    if path.is_half_tracked:
        yield Direction.REQUEST, {**request, **_state("invalid", "ack"), **_TCP_ONLY}
    servers = _one(path.device) if path.device else None
    if path.forward in {Forward.NAT, Forward.DR} and servers:
        state = _state(_request_state(path) if path.tracked else "untracked", "syn")
        yield Direction.FORWARDED, {**common, **state, "meta oifname": servers}
    if path.forward is Forward.NAT:
        reply = {**common, "ct state": _one(_reply_state(path)), "ct status": _one("confirmed")}
        if servers:
            reply["meta iifname"] = servers
        if clients:
            reply["meta oifname"] = clients
        yield Direction.REPLY, reply


def _common(key: ServiceKey) -> dict[str, frozenset[str | int]]:
    four = key.family is Family.INET
    header = "ip" if four else "ip6"
    fields = {
        "meta nfproto": _one("ipv4" if four else "ipv6"),
        "meta protocol": _one(header),
    }
    if key.fwmark:  # any transport protocol
        return {**fields, "headers": frozenset({header, "tcp", "udp", "sctp"})}
    protocol = key.protocol.name.lower()
    numbered = "ip protocol" if four else "ip6 nexthdr"
    return {
        **fields,
        "headers": frozenset({header, protocol}),
        "meta l4proto": _one(protocol),
        numbered: _one(protocol),
    }


def _state(connection: str, flag: str) -> dict[str, frozenset[str | int]]:
    return {"ct state": _one(connection), "ct status": _one("none"), "tcp flags": _one(flag)}


def _request_state(path: ServicePath) -> str:
    # See lvskeeper.core.fullnat.one_way.
    one_way = path.forward in {Forward.DR, Forward.TUN} and not path.service.fwmark
    return "untracked" if path.tracked and one_way else "new"


def _reply_state(path: ServicePath) -> str:
    if path.tracked:
        return "established"
    # Without a conntrack entry, a SYN-ACK is invalid, and a datagram begins a connection.
    return "invalid" if path.service.protocol is Protocol.TCP else "new"


def _one(value: str | int) -> frozenset[str | int]:
    return frozenset({value})
