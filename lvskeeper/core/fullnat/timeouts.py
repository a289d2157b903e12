"""The table that gives FULLNAT's connections timeouts of their own in conntrack.

A sysctl would change every connection of the machine. The table is edited and never replaced: a
connection loses its timeouts when their object is deleted. So an object's name stands for its
values, and old objects stay until the table is removed.
"""

from collections.abc import Iterator, Mapping
from typing import Final, final
from zlib import crc32

from msgspec import Struct

from lvskeeper.core.fullnat.nft_parts import FAMILY, Container, Shape, family_digit, is_tcp
from lvskeeper.core.fullnat.ruleset import HOOK_PRIORITY
from lvskeeper.core.ipvs.types import Family, Protocol, ServiceKey
from lvskeeper.kernel_names import numbered

TABLE: Final = "lvskeeper_timeouts"

TIME_WAIT: Final = 65
"""Seconds for which a closed connection keeps its port; a Linux server keeps it for 60."""

DNS: Final = 53

type Policy = Mapping[str, int]
"""Seconds by state of a connection, with the names that nft has for them."""


@final
class OwnTimeouts(Struct, frozen=True):
    """The FULLNAT services, and the timeouts of their connections."""

    services: frozenset[ServiceKey] = frozenset()
    tcp: Policy = {}
    udp: Policy = {}

    def text(self) -> str:
        """Return the commands that create or change the table; empty if none is needed."""
        if not self.services:
            return ""
        table = f"{FAMILY} {numbered(TABLE)}"
        declared: list[str] = []
        rules: list[str] = []
        filling: list[str] = []
        for family in Family:
            keys = [key for key in self.services if key.family is family]
            ip, digit = "ip" if family is Family.INET else "ip6", family_digit(family)
            names = {}
            for protocol, policy in (("tcp", self.tcp), ("udp", self.udp)):
                values = ", ".join(f"{state} : {seconds}" for state, seconds in policy.items())
                names[protocol] = name = f"{protocol}{digit}_{crc32(values.encode()):08x}"
                kind = f"protocol {protocol}; l3proto {ip};"
                declared.append(f"ct timeout {name} {{ {kind} policy = {{ {values} }}; }}")
            for protocol, match, members, chosen in _sets(keys, family, ip):
                declared.append(members.declaration())
                scope = f"meta nfproto ipv{digit} meta l4proto {protocol}"
                rules.append(f'{scope} {match} @{members.name} ct timeout set "{names[protocol]}"')
                filling.append(f"flush set {table} {members.name}")
                if listed := ", ".join(sorted(set(map(members.element, chosen)))):
                    filling.append(f"add element {table} {members.name} {{ {listed} }}")
        # A nat chain sees only the first packet, unless an earlier one has translated its source.
        hook = f"type nat hook postrouting priority {HOOK_PRIORITY - 1}; policy accept;"
        chain = ("chain first {", hook, "ct status dnat accept", *rules, "}")
        start = (f"add table {table}", f"flush table {table}", f"table {table} {{")
        return "\n".join((*start, *declared, *chain, "}", *filling, ""))


def keeps_flows(key: ServiceKey) -> bool:
    """Return whether a server of *key* may send UDP after a silence.

    DNS servers only send replies, and a longer timeout would make their many flows hold more ports.
    """
    return bool(key.fwmark) or (key.protocol is Protocol.UDP and key.port != DNS)


def _sets(
    keys: list[ServiceKey], family: Family, ip: str
) -> Iterator[tuple[str, str, Container, list[ServiceKey]]]:
    """Yield each set with its protocol, what a rule looks up in it, and its services.

    Sets inside rules would be simpler, but nft 1.0.6 lists them so that it cannot read them again.
    """
    vip, port = f"ct original {ip} daddr", "ct original proto-dst"
    marks = [key for key in keys if key.fwmark]
    flows = [key for key in keys if keeps_flows(key) and key.port]
    every_port = [key for key in keys if keeps_flows(key) and not (key.port or key.fwmark)]
    for protocol, match, name, shape, chosen in (
        # Without the ports, most reloads leave the table as it is.
        ("tcp", vip, "tcp", Shape.ADDRESS, [*filter(is_tcp, keys)]),
        ("tcp", "meta mark", "tcp_mark", Shape.MARK, marks),
        ("udp", f"{vip} . {port}", "udp_port", Shape.PORT, flows),
        ("udp", f"{port} != {DNS} {vip}", "udp", Shape.ADDRESS, every_port),
        ("udp", f"{port} != {DNS} meta mark", "udp_mark", Shape.MARK, marks),
    ):
        if chosen:
            members = Container(f"{name}_services{family_digit(family)}", shape, family)
            yield protocol, match, members, chosen
