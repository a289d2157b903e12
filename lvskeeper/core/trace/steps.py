"""What the sources of a trace report: packets, verdicts of rules, connections, the machine."""

from enum import IntEnum, IntFlag
from typing import Final, NamedTuple, final

from msgspec import Struct

from lvskeeper.units import NO_ADDRESS, Address, format_endpoint

SYNTHETIC_DEVICE: Final = "lvsk-client"
"""The director's end of the link to a synthetic client."""
TCP: Final = 6
UDP: Final = 17
SCTP: Final = 132
TRANSPORTS: Final = frozenset({TCP, UDP, SCTP})


@final
class Endpoint(NamedTuple):
    """An address with its port."""

    address: Address
    port: int

    def __str__(self) -> str:
        return format_endpoint(self.address, self.port)


@final
class Place(IntEnum):
    """Where a packet was seen, in the order of ``enum kind`` in ``trace.bpf.c``."""

    RECEIVED = 0
    """A device has received it."""
    SENT = 1
    """It went to a device to be sent."""
    DROPPED = 2


@final
class Flag(IntFlag):
    """Flags of a TCP header."""

    FIN = 1
    SYN = 2
    RST = 4
    PSH = 8
    ACK = 16


NO_FLAGS: Final = Flag(0)


@final
class IcmpError(NamedTuple):
    """An ICMP error, which quotes the packet that caused it."""

    sender: Address
    kind: int
    code: int


@final
class Step(Struct, frozen=True):
    """A packet at one place."""

    at: float
    """Seconds on the monotonic clock."""
    place: Place
    device: str
    source: Endpoint
    target: Endpoint
    protocol: int = TCP
    flags: Flag = NO_FLAGS
    length: int = 0
    """Bytes, with the IP header."""
    payload: int = 0
    """Bytes behind the TCP header."""
    packet: int = 0
    """Identity of the packet while it is inside the machine; 0 if unknown."""
    client_port: int = 0
    """Port of the client that conntrack knows for a translated packet, or 0."""
    tunnel: Address = NO_ADDRESS
    """Address that the packet was sent to in a tunnel."""
    error: IcmpError | None = None
    """The ICMP error that quotes this packet, if it is not the packet itself."""
    reason: str = ""
    """Why the kernel dropped it, such as ``IP_RPFILTER``."""
    function: str = ""
    """Function of the kernel that dropped it."""


@final
class RuleDrop(Struct, frozen=True):
    """A drop by a rule of nftables, or by the policy of a chain."""

    at: float
    source: Endpoint
    target: Endpoint
    protocol: int
    family: str
    """Of the table, as nft names it."""
    table: str
    chain: str
    rule: str = ""
    """Text of the rule; empty for the policy."""
    passed: tuple[str, ...] = ()
    """Chains of the table that the packet has passed in this hook, the base chain first."""
    chains: frozenset[str] = frozenset()
    """Names of all chains of the table."""
    device_in: str = ""
    device_out: str = ""
    packet: int = 0


@final
class FlowRule(Struct, frozen=True):
    """A rule that adds connections to a flowtable."""

    family: str
    table: str
    chain: str
    handle: int
    chains: frozenset[str] = frozenset()
    """Names of all chains of the table."""


@final
class IpvsConnection(Struct, frozen=True):
    """An entry in IPVS's table of connections."""

    protocol: int
    client: Endpoint
    virtual: Endpoint
    server: Endpoint
    state: str


@final
class TrackedConnection(Struct, frozen=True):
    """An entry of conntrack."""

    protocol: int
    client: Endpoint
    asked: Endpoint
    server: Endpoint
    """Source of the replies."""
    back: Endpoint
    """Destination of the replies: the client, or a local address."""
    replied: bool
    """Whether a reply has got as far as conntrack."""
    assured: bool = False
    """Whether the client sent more packets after the reply."""


@final
class Machine(Struct, frozen=True):
    """What is known about the director itself."""

    legacy_tables: tuple[str, ...] = ()
    """Tables of iptables-legacy."""
    flow_rules: tuple[FlowRule, ...] = ()
    nat_tracked: bool = False
    """Whether conntrack knows the connections of NAT: ``net.ipv4.vs.conntrack``."""
    conntrack_full: bool = False
    reverse_path_drops: int = 0
    """Packets of any client that rp_filter has dropped since the trace began."""
    filtered_servers: dict[Address, str] = {}
    """The interface on which strict ``rp_filter`` drops the packets of a real server, also ARP."""
    idle_services: frozenset[Endpoint] = frozenset()
    """Services of IPVS without a real server that takes new connections."""
    packets_seen: bool = True
    """Whether the steps show every packet, and why it was dropped; that needs eBPF."""
    rules_seen: bool = True
    """Whether the verdicts show the rules of nftables."""
