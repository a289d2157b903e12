"""The ways in which a client's SYN leaves the director, and how nftables names its ends.

The kernel keeps each SYN in a set until its handshake goes on. What the key of that set can contain
depends on the forwarding method, so each :class:`Path` has its own set.
"""

from collections.abc import Iterable, Iterator
from enum import Enum
from operator import itemgetter
from struct import Struct
from typing import Final, NamedTuple, final

from lvskeeper.core.ipvs.types import DestKey, TunnelType
from lvskeeper.units import Address

IP: Final = {4: "ip", 16: "ip6"}
"""The header's name in nftables, by the length of an address."""
DIGIT: Final = {4: "4", 16: "6"}
ADDRESS_TYPE: Final = {4: "ipv4_addr", 16: "ipv6_addr"}
HEADER_SIZE: Final = {4: 20, 16: 40}
_SOURCE_OFFSET: Final = {4: 12, 16: 8}
_PROTOCOL_OFFSET: Final = {4: 9, 16: 6}
_FLAGS_OFFSET: Final = 13

_IN_IP: Final = {4: 4, 16: 41}
"""The protocol numbers of IPv4 and IPv6 inside another IP packet."""
_CHECKSUM, _REMOTE_CHECKSUM = 1, 2
"""``IP_VS_TUNNEL_ENCAP_FLAG_CSUM`` and ``_REMCSUM``."""


class Embedded(NamedTuple):
    """A TCP packet inside another packet: in a tunnel, or quoted by an ICMP error.

    nftables has no names for its fields, so the rules use offsets. Offsets from the transport
    header would make ``nft list ruleset`` 1.0.6 crash. A packet with IP options matches no set.
    """

    size: int
    """Length of its addresses."""
    start: int
    """Bytes from the start of the outer IP header to its own."""

    def _field(self, offset: int, length: int) -> str:
        return f"@nh,{(self.start + offset) * 8},{length * 8}"

    def address(self, end: int) -> str:
        """Return its source address (*end* 0) or its destination address (1)."""
        return self._field(_SOURCE_OFFSET[self.size] + end * self.size, self.size)

    def port(self, end: int) -> str:
        """Return its source port (*end* 0) or its destination port (1)."""
        return self._field(HEADER_SIZE[self.size] + 2 * end, 2)

    def endpoint(self, end: int) -> str:
        """Return the address and the port of its source (*end* 0) or its destination (1)."""
        return f"{self.address(end)} . {self.port(end)}"

    @property
    def ports(self) -> str:
        """Both ports as one field, because nft cannot list a key of more than four fields."""
        return self._field(HEADER_SIZE[self.size], 4)

    @property
    def flags(self) -> str:
        """Its TCP flags."""
        return self._field(HEADER_SIZE[self.size] + _FLAGS_OFFSET, 1)

    @property
    def is_tcp(self) -> str:
        """A match for its protocol."""
        return f"{self._field(_PROTOCOL_OFFSET[self.size], 1)} 6"


@final
class Method(Enum):
    """What a packet shows of its connection after IPVS has chosen a server."""

    NAT = "nat"
    """The client and the server. The service is lost."""
    TRACKED = "tracked"
    """NAT and FULLNAT with connection tracking, which also knows the VIP.

    With the service's port, a key for IPv6 would be too long for nft.
    """
    COOKIE = "cookie"
    """The same for a SYN that the kernel sends after a client has answered a SYN cookie."""
    DR = "dr"
    """The client and the service. The server is the next hop."""
    TUN = "tun"
    """The client and the service inside. The server is the outer destination."""

    __hash__ = object.__hash__
    """An Enum's own is slow Python code, and each waiting client is hashed."""


class Path(NamedTuple):
    """A forwarding method with its address families."""

    method: Method
    size: int
    """Length of the clients' addresses."""
    server_size: int
    """Length of the servers' addresses; only a tunnel can change the family."""

    @property
    def translates(self) -> bool:
        """Whether the server's answers pass the director."""
        return self.method in {Method.NAT, Method.TRACKED, Method.COOKIE}

    @property
    def set_name(self) -> str:
        """The set of its unanswered SYNs."""
        outer = f"in{DIGIT[self.server_size]}" if self.method is Method.TUN else ""
        return f"pending_{self.method.value}{DIGIT[self.size]}{outer}"

    @property
    def set_type(self) -> str:
        """The declaration of that set's key."""
        if self.method is Method.TUN:
            return f"typeof {self.tunnel_key(HEADER_SIZE[self.server_size])}"
        address = ADDRESS_TYPE[self.size]
        endpoint = f"{address} . inet_service"
        if self.method is Method.NAT:
            return f"type {endpoint} . {endpoint}"
        return f"type {endpoint} . {endpoint} . {address}"

    @property
    def served_name(self) -> str:
        """The set of its servers that have lately answered a client."""
        return self.set_name.replace("pending", "served")

    @property
    def served_type(self) -> str:
        """The declaration of that set's key."""
        if self.method is Method.TUN:
            return f"typeof {self.server_key(HEADER_SIZE[self.server_size])}"
        return f"type {ADDRESS_TYPE[self.size]} . inet_service"

    def server_key(self, start: int = 0) -> str:
        """Return that set's key for the packet that proves the answer; *start* is for tunnels."""
        ip = IP[self.server_size]
        if self.method is Method.TUN:
            return f"{ip} daddr . {Embedded(self.size, start).port(1)}"
        return f"{ip} saddr . tcp sport" if self.translates else f"rt {ip} nexthop . tcp dport"

    def key(self, *, reply: bool = False) -> str:
        """Return the key of a SYN for a packet of the client, or for the server's *reply*."""
        ip = IP[self.size]
        client, other = f"{ip} saddr . tcp sport", f"{ip} daddr . tcp dport"
        if reply:
            client, other = other, client
        if self.method is Method.NAT:
            return f"{client} . {other}"
        last = f"rt {ip} nexthop" if self.method is Method.DR else f"ct original {ip} daddr"
        return f"{client} . {other} . {last}"

    def tunnel_key(self, start: int) -> str:
        """Return the key of a SYN for a packet that begins at the byte *start* of a tunnel's."""
        inner = Embedded(self.size, start)
        server = f"{IP[self.server_size]} daddr"
        return f"{inner.address(0)} . {inner.ports} . {inner.address(1)} . {server}"

    def read(self, keys: Iterable[bytes]) -> Iterator[Handshake]:
        """Yield the handshakes that elements with *keys* stand for."""
        size, translates = self.size, self.translates
        # The kernel pads a port to four bytes.
        if self.method is Method.TUN:
            layout, order = f"!{size}sHH{size}s{self.server_size}s", itemgetter(0, 1, 3, 2, 4)
        else:
            last_size = 0 if self.method is Method.NAT else size
            layout, order = f"!{size}sH2x{size}sH2x{last_size}s", itemgetter(0, 1, 2, 3, 4)
        for fields in map(Struct(layout).unpack, keys):
            client, client_port, second, port, last = order(fields)
            vip, server = (last, second) if translates else (second, last)
            yield Handshake(self, DestKey(client, client_port), vip, DestKey(server, port))


class Handshake(NamedTuple):
    """A connection that a client has begun, and that IPVS has given to a server."""

    path: Path
    client: DestKey
    vip: Address
    """Empty if the path does not show it."""
    server: DestKey


class Tunnel(NamedTuple):
    """One encapsulation on a path."""

    path: Path
    match: str
    """What identifies its outer packets."""
    start: int
    """Bytes before the inner packet."""


def tunnels_of(path: Path, kind: TunnelType, port: int, flags: int) -> tuple[Tunnel, ...]:
    """Return the forms that packets have in a tunnel with these settings of IPVS."""
    if kind is TunnelType.IPIP:
        match, lengths = f"meta l4proto {_IN_IP[path.size]}", [0]
    elif kind is TunnelType.GRE:
        match, lengths = "meta l4proto 47", [8 if flags & _CHECKSUM else 4]
    else:
        # The option for a remote checksum is there only if the packet's checksum is unfinished.
        match, lengths = f"udp dport {port}", [12, 20] if flags & _REMOTE_CHECKSUM else [12]
    outer = HEADER_SIZE[path.server_size]
    return tuple(Tunnel(path, match, outer + length) for length in lengths)
