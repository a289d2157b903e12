"""Messages for the peer's IPVS sync daemon: connections, and heartbeats that test the path.

The format is version 1 of the kernel's ``ip_vs_sync.c``. A heartbeat (*beat*) is a message without
connections. The kernel ignores what follows its header, so a beat needs no port of its own, and
gets through only if the real messages do.
"""

from collections.abc import Iterator, Mapping, Sequence
from struct import Struct
from typing import Final, NamedTuple

from lvskeeper.core.ipvs.types import DestKey, Forward, Protocol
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
_CONNECTION: Final = Struct("!BBHIHHHHII")
"""``struct ip_vs_sync_v4`` and ``v6`` up to their addresses."""
_PER_MESSAGE: Final = 16
"""Connections per message; with IPv6 they take 1,152 bytes, which fits every link's MTU."""
_NO_OUTPUT: Final = 0x80
"""``IP_VS_CONN_F_NOOUTPUT``: replies do not pass the director."""
_OPEN: Final = {Protocol.TCP: 1, Protocol.UDP: 0, Protocol.SCTP: 8}
"""The kernel's number for the state of an open connection."""


class Beat(NamedTuple):
    """The heartbeat that a director sends every second."""

    node: int
    """The sender's random id; a new id means that the sender may have missed connections."""
    ready: bool
    """Whether its sync daemons run."""
    peers: Mapping[int, bool]
    """The nodes whose beats reach the sender, and whether it has sent each all its connections."""


class OpenConnection(NamedTuple):
    """A connection through DR or TUN."""

    protocol: Protocol
    client: DestKey
    virtual: DestKey
    server: DestKey
    forward: Forward
    fwmark: int = 0


def encode_beat(sync_id: int, beat: Beat) -> bytes:
    """Return the message of *beat*."""
    nodes = [(beat.node, beat.ready), *beat.peers.items()]
    return _message(sync_id, 0, MARK + b"".join(_NODE.pack(*node) for node in nodes))


def decode_beat(sync_id: int, data: bytes) -> Beat | None:
    """Return the beat in *data*; ``None`` for other messages, and for other pairs."""
    body = data[HEADER.size :]
    nodes = body.removeprefix(MARK)
    if nodes in {body, b""} or len(nodes) % _NODE.size or data != _message(sync_id, 0, body):
        return None
    (node, ready), *peers = _NODE.iter_unpack(nodes)
    return Beat(node, ready, dict(peers))


def encode_connections(sync_id: int, connections: Sequence[OpenConnection]) -> Iterator[bytes]:
    """Yield the messages that make the peer's IPVS know *connections*."""
    for start in range(0, len(connections), _PER_MESSAGE):
        part = connections[start : start + _PER_MESSAGE]
        yield _message(sync_id, len(part), b"".join(map(_encode, part)))


def _encode(connection: OpenConnection) -> bytes:
    ends = connection.client, connection.virtual, connection.server
    addresses = b"".join(end.address for end in ends)
    is_ipv6, size = len(connection.client.address) == 16, _CONNECTION.size + len(addresses)
    flags, state = connection.forward | _NO_OUTPUT, _OPEN[connection.protocol]
    # Timeout 0 stands for the peer's own timeout of this state.
    numbers = (*(end.port for end in ends), connection.fwmark, 0)
    return _CONNECTION.pack(is_ipv6, connection.protocol, size, flags, state, *numbers) + addresses


def _message(sync_id: int, connections: int, body: bytes) -> bytes:
    return HEADER.pack(sync_id, HEADER.size + len(body), connections, _VERSION) + body
