"""Changes the entries of opening, failed and ended TCP connections around a move.

Each public function walks the whole table and yields after each entry, so that the caller can give
up. It raises :class:`~lvskeeper.errors.OperatorError`.
"""

from collections.abc import Callable, Iterator
from functools import partial
from typing import Final

from lvskeeper.core.ipvs.types import Family, Protocol
from lvskeeper.core.sync.copy_delay import is_uncopied
from lvskeeper.core.sync.ownership.split import Split
from lvskeeper.kernel.conntrack import client as ct
from lvskeeper.kernel.conntrack.client import ConntrackClient
from lvskeeper.kernel.conntrack.labels import LabelledEntry
from lvskeeper.kernel.netlink.channel import NetlinkError, NetlinkLostError
from lvskeeper.kernel.nft.nfnetlink import NESTED
from lvskeeper.kernel.system.sysctls import read_number
from lvskeeper.netlink import CodecError, attribute

type _Attributes = dict[int, bytes]

_STUCK: Final = frozenset({b"\1", b"\10"})
"""``SYN_SENT`` and ``CLOSE``: the states after an ACK to a SYN, and after the client's RST."""
_SYN_RECV, _ESTABLISHED = b"\2", b"\3"
_MAX_AGE: Final = 5
"""Seconds since the server's answer. The client of an older handshake has probably gone."""
_RESERVED: Final = b"\0"
"""``TCP_CONNTRACK_NONE``, which no packet leaves behind, and conntrackd does not send."""
_CLOSE_INIT: Final = 4
"""``IP_CT_TCP_FLAG_CLOSE_INIT``."""
_ANSWERED: Final = ct.SEEN_REPLY | ct.SOURCE_NAT
"""Status of a handshake through IPVS and FULLNAT to which the server has replied."""
_ANSWERED_MASK: Final = _ANSWERED | ct.ASSURED | ct.DESTINATION_NAT


def mark_ended(conntrack: ConntrackClient, split: Split | None = None) -> Iterator[None]:
    """Let a new SYN replace each ended TCP connection with destination NAT.

    The kernel allows that only if it has seen which side closed the connection. The peer's part of
    a *split* stays as it is, because conntrackd owns each entry that changes.
    """
    flags = attribute(ct.TCP_FLAGS_ORIGINAL, bytes((_CLOSE_INIT, _CLOSE_INIT)))  # flags and mask

    def is_wanted(found: _Attributes, family: Family) -> bool:
        return _has_ended_unseen(found) and (
            split is None or split.serves(*ct.destinations_of(found, family)) is not False
        )

    return _walk(conntrack, ct.WITH_DESTINATION_NAT, is_wanted, partial(_set, conntrack, flags))


def finish_handshakes(conntrack: ConntrackClient) -> Iterator[None]:
    """Mark handshakes that only lack the client's ACK as established, so conntrackd sends them."""
    min_timeout = (read_number("net/netfilter/nf_conntrack_tcp_timeout_syn_recv") or 0) - _MAX_AGE

    def is_wanted(found: _Attributes, family: Family) -> bool:
        is_recent = int.from_bytes(found.get(ct.ENTRY_TIMEOUT, b"")) >= min_timeout
        return is_recent and _state_if_balanced(found, family) == _SYN_RECV

    only = ct.status_filter(ct.SEEN_REPLY, ct.SEEN_REPLY | ct.ASSURED)
    finish = partial(_set, conntrack, attribute(ct.TCP_STATE, _ESTABLISHED))
    return _walk(conntrack, only, is_wanted, finish)


def replace_stuck(conntrack: ConntrackClient, seconds: int) -> Iterator[None]:
    """Reserve the local ports of FULLNAT's answered but failed handshakes for *seconds*.

    The next SYN then gets another port.
    """

    def replace(identity: bytes, family: Family) -> None:
        found = conntrack.get(identity, family)  # it may have succeeded during the walk
        if _is_stuck(found, family) and conntrack.change(ct.CT_DELETE, identity, family):
            conntrack.try_to_create(_reservation(found, family, seconds), family)

    return _walk(conntrack, ct.status_filter(_ANSWERED, _ANSWERED_MASK), _is_stuck, replace)


def forget_leftovers(conntrack: ConntrackClient) -> Iterator[None]:
    """Free the local ports that the peer does not know: reserved ones, and short connections'."""

    def forget(identity: bytes, family: Family) -> None:
        conntrack.change(ct.CT_DELETE, identity, family)

    return _walk(conntrack, b"", _is_leftover, forget)


def _walk(
    conntrack: ConntrackClient,
    only: bytes,
    is_wanted: Callable[[_Attributes, Family], bool],
    act: Callable[[bytes, Family], None],
) -> Iterator[None]:
    try:
        for family in Family:
            identities = []
            for found in conntrack.dump(only, family):
                if is_wanted(found, family):
                    identities.append(ct.identity_of(found))
                yield
            for identity in identities:
                act(identity, family)
                yield
    except (NetlinkError, NetlinkLostError, CodecError) as error:
        ct.refuse("connections", error)


def _set(conntrack: ConntrackClient, tcp: bytes, identity: bytes, family: Family) -> None:
    info = attribute(ct.PROTOCOL_INFO | NESTED, attribute(ct.INFO_TCP | NESTED, tcp))
    conntrack.change(ct.CT_NEW, identity + info, family)


def _has_ended_unseen(found: _Attributes) -> bool:
    info = ct.tcp_info(found)
    has_ended = info.get(ct.TCP_STATE) in ct.TCP_ENDED
    return has_ended and not info[ct.TCP_FLAGS_ORIGINAL][0] & _CLOSE_INIT


def _is_leftover(found: _Attributes, family: Family) -> bool:
    state = ct.tcp_info(found).get(ct.TCP_STATE)
    return state == _RESERVED or (
        state in ct.TCP_ENDED
        and bool(int.from_bytes(found[ct.ENTRY_STATUS]) & ct.SOURCE_NAT)
        and ct.ENTRY_ZONE not in found
        and is_uncopied(LabelledEntry(family, found).labels)
    )


def _is_stuck(found: _Attributes, family: Family) -> bool:
    status = int.from_bytes(found.get(ct.ENTRY_STATUS, b""))
    return status & _ANSWERED_MASK == _ANSWERED and _state_if_balanced(found, family) in _STUCK


def _state_if_balanced(found: _Attributes, family: Family) -> bytes | None:
    _, service, _ = ct.ends_of(found[ct.TUPLE_ORIGINAL], family)
    server, _, _ = ct.ends_of(found[ct.TUPLE_REPLY], family)
    is_balanced = server != service and ct.ENTRY_ZONE not in found
    return ct.tcp_info(found).get(ct.TCP_STATE) if is_balanced else None


def _reservation(found: _Attributes, family: Family, seconds: int) -> bytes:
    """Return an entry that only occupies the local port of *found*."""
    server, local, _ = ct.ends_of(found[ct.TUPLE_REPLY], family)
    return (
        attribute(ct.TUPLE_ORIGINAL | NESTED, ct.pack_tuple(Protocol.TCP, local, server, family))
        + attribute(ct.TUPLE_REPLY | NESTED, found[ct.TUPLE_REPLY])
        + attribute(ct.ENTRY_TIMEOUT, seconds.to_bytes(4))
    )
