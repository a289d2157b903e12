"""Looks up how far a connection has got."""

from typing import Final, NamedTuple

from lvskeeper.core.fullnat.shared_ports import Flow, Stage
from lvskeeper.core.ipvs.types import DestKey, Family
from lvskeeper.kernel.conntrack.client import (
    DESTINATION_NAT,
    ENTRY_STATUS,
    TCP_OPENING,
    TCP_STATE,
    TUPLE_ORIGINAL,
    TUPLE_REPLY,
    ConntrackClient,
    ends_of,
    pack_tuple,
    refuse,
    tcp_info,
)
from lvskeeper.kernel.netlink.channel import NetlinkError, NetlinkLostError
from lvskeeper.kernel.nft.nfnetlink import NESTED
from lvskeeper.netlink import CodecError, attribute

_LAST_ACK, _TIME_WAIT, _CLOSE = b"\6", b"\7", b"\10"
_STAGES: Final = dict.fromkeys(TCP_OPENING, Stage.OPENING) | {
    _LAST_ACK: Stage.CLOSED,
    _TIME_WAIT: Stage.CLOSED,
    _CLOSE: Stage.RESET,
}


class Connection(NamedTuple):
    """What conntrack knows of a connection."""

    server: DestKey
    stage: Stage
    is_copy: bool


def find_connection(conntrack: ConntrackClient, flow: Flow) -> Connection | None:
    """Return the entry of *flow*, if it has one. Raises :class:`OperatorError`."""
    family = Family.of(flow.client.address)
    key = attribute(TUPLE_ORIGINAL | NESTED, pack_tuple(*flow, family))
    try:
        found = conntrack.get(key, family)
    except (NetlinkError, NetlinkLostError, CodecError) as error:
        refuse("connections", error)
    if not found:
        return None
    return Connection(
        server=ends_of(found[TUPLE_REPLY], family)[0],
        stage=_STAGES.get(tcp_info(found).get(TCP_STATE, b""), Stage.OPEN),
        is_copy=bool(int.from_bytes(found[ENTRY_STATUS]) & DESTINATION_NAT),
    )
