"""Reads the qdiscs and filters of tc in rtnetlink messages (``rtnetlink.h``, ``pkt_cls.h``).

pyroute2 is too slow for a check each second, and cannot read some kinds of filters.
"""

from struct import Struct
from typing import Final, NamedTuple

from lvskeeper.kernel.netlink.rtnetlink_codec import attributes
from lvskeeper.netlink import HEADER_SIZE

RTM_NEWQDISC, RTM_GETQDISC, RTM_NEWTFILTER, RTM_GETTFILTER = 36, 38, 44, 46
TCMSG: Final = Struct("=4xiIII")
"""Device, handle, parent, and priority with protocol."""
INGRESS, EGRESS = 0xFFFFFFF2, 0xFFFFFFF3
SIDES: Final = {INGRESS: "ingress", EGRESS: "egress"}
"""The parents of filters in the qdisc clsact."""

_KIND, _OPTIONS, _CHAIN, _BPF_NAME = 1, 2, 11, 7


class Filter(NamedTuple):
    """A filter in clsact."""

    device: int
    side: int
    priority: int
    kind: str
    name: str
    """Name of the eBPF program; empty for other kinds of filters."""


def decode_qdisc(data: bytes, start: int, end: int) -> tuple[int, str]:
    """Return the device and the kind of a qdisc."""
    device: int = TCMSG.unpack_from(data, start + HEADER_SIZE)[0]
    found = attributes(data, start + HEADER_SIZE + TCMSG.size, end)
    return device, _text(found[_KIND])


def decode_filter(data: bytes, start: int, end: int) -> Filter | None:
    """Return a filter; ``None`` for the heading of a priority, and for later chains."""
    device, handle, side, info = TCMSG.unpack_from(data, start + HEADER_SIZE)
    found = attributes(data, start + HEADER_SIZE + TCMSG.size, end)
    if not handle or any(found.get(_CHAIN, b"")):
        return None
    kind = _text(found[_KIND])
    options = found.get(_OPTIONS, b"") if kind == "bpf" else b""
    name = _text(attributes(options, 0, len(options)).get(_BPF_NAME, b""))
    return Filter(device, side, info >> 16, kind, name)


def _text(value: bytes) -> str:
    return value.rstrip(b"\0").decode(errors="replace")
