"""Messages for a sync daemon of IPVS: connections, and heartbeats that test the path.

The format is version 1 of the kernel's ``ip_vs_sync.c``. A heartbeat (*beat*) is a message without
connections. The kernel ignores what follows its header, so a beat needs no port of its own, and
gets through only if the real messages do.
"""

from collections.abc import Iterable, Iterator, Mapping
from itertools import islice
from struct import Struct
from typing import Final, NamedTuple

from lvskeeper.core.ipvs.types import TRANSLATING, DestKey, Forward, Protocol
from lvskeeper.units import parse_address

GROUP: Final = parse_address("224.0.0.81")
PORT: Final = 8848
"""The kernel's defaults."""

MARK: Final = b"lvsk"
"""How a beat begins after the header."""
HEADER: Final = Struct("!xBHBBxx")
"""``struct ip_vs_sync_mesg``: sync id, size, number of connections, version."""
MAX_PEERS: Final = 64

_VERSION: Final = 1
_NODE: Final = Struct("!Q?")
_IS_COMPLETE: Final = 0
"""A beat lists :attr:`Beat.is_complete` as a peer with this id."""
_CONNECTION: Final = Struct("!BBHIHHHHII")
"""``struct ip_vs_sync_v4`` and ``v6`` up to their addresses."""
_PER_MESSAGE: Final = 16
"""Connections per message; with IPv6 they take 1,152 bytes, which fits every link's MTU."""
_NO_OUTPUT: Final = 0x80
"""``IP_VS_CONN_F_NOOUTPUT``: replies do not pass the director."""
_OPEN: Final = {Protocol.TCP: 1, Protocol.UDP: 0, Protocol.SCTP: 8}
_CLOSED: Final = {Protocol.TCP: 6, Protocol.UDP: 0, Protocol.SCTP: 13}
"""The kernel's numbers for the states of an open and of a closed connection."""
_SYN_RECV: Final = 3
_INACTIVE: Final = 0x100
"""``IP_VS_CONN_F_INACTIVE``. The kernel ignores such a message if its entry has another server."""


class ListedConnection(NamedTuple):
    """The entry of an open connection."""

    protocol: Protocol
    client: DestKey
    virtual: DestKey
    server: DestKey
    left: int
    """Seconds until it expires, rounded down."""
    is_synced: bool
    """Whether a sync message has created it."""


class Beat(NamedTuple):
    """The heartbeat that a director sends every second."""

    node: int
    """The sender's random id; a new id means that the sender may have missed connections."""
    ready: bool
    """Whether its sync daemons run."""
    peers: Mapping[int, bool]
    """The nodes whose beats reach the sender, and whether it has sent each all its connections."""
    is_complete: bool = False
    """Whether it serves in a pair, and has dropped no open connection since it was last in step."""


class OpenConnection(NamedTuple):
    """A connection, as a sync message describes it."""

    protocol: Protocol
    client: DestKey
    virtual: DestKey
    server: DestKey
    forward: Forward
    fwmark: int = 0
    is_handshake: bool = False
    """Whether it is TCP, and lacks the client's ACK."""


def encode_beat(sync_id: int, beat: Beat) -> bytes:
    """Return the message of *beat*."""
    nodes = [(beat.node, beat.ready), *beat.peers.items()]
    if beat.is_complete:
        nodes.append((_IS_COMPLETE, True))
    return _message(sync_id, 0, MARK + b"".join(_NODE.pack(*node) for node in nodes))


def decode_beat(sync_id: int, data: bytes) -> Beat | None:
    """Return the beat in *data*; ``None`` for other messages, and for other pairs."""
    body = data[HEADER.size :]
    nodes = body.removeprefix(MARK)
    if nodes in {body, b""} or len(nodes) % _NODE.size or data != _message(sync_id, 0, body):
        return None
    (node, ready), *others = _NODE.iter_unpack(nodes)
    peers = dict(others)
    is_complete = peers.pop(_IS_COMPLETE, False)
    return Beat(node, ready, peers, is_complete)


def encode_probe(sync_id: int) -> bytes:
    """Return a message that a socket for beats receives, but that is no beat."""
    return _message(sync_id, 0, MARK)


def encode_connections(
    sync_id: int, connections: Iterable[OpenConnection], *, ended: bool = False
) -> Iterator[bytes]:
    """Yield the messages that make IPVS know *connections*; it forgets *ended* ones in a second."""
    rest = iter(connections)
    while part := list(islice(rest, _PER_MESSAGE)):
        body = b"".join(_encode(connection, ended=ended) for connection in part)
        yield _message(sync_id, len(part), body)


def _encode(connection: OpenConnection, *, ended: bool) -> bytes:
    ends = connection.client, connection.virtual, connection.server
    addresses = b"".join(end.address for end in ends)
    is_ipv6, size = len(connection.client.address) == 16, _CONNECTION.size + len(addresses)
    state = _CLOSED[connection.protocol] if ended else _OPEN[connection.protocol]
    state = _SYN_RECV if connection.is_handshake else state
    flags = Forward.NAT if connection.forward in TRANSLATING else connection.forward | _NO_OUTPUT
    # IPVS never counts a flow of UDP as active.
    if ended or connection.is_handshake or connection.protocol is Protocol.UDP:
        flags |= _INACTIVE
    timeout = 1 if ended else 0  # 0 stands for the receiver's own timeout of this state
    numbers = (*(end.port for end in ends), connection.fwmark, timeout)
    return _CONNECTION.pack(is_ipv6, connection.protocol, size, flags, state, *numbers) + addresses


def _message(sync_id: int, connections: int, body: bytes) -> bytes:
    return HEADER.pack(sync_id, HEADER.size + len(body), connections, _VERSION) + body
