"""Formats sync daemons and local addresses as ipvsadm lists them."""

from collections.abc import Callable, Iterable, Mapping
from sys import byteorder
from typing import Final

from lvskeeper.core.ipvsadm.description import Label
from lvskeeper.core.ipvsadm.table import Service

_MASTER: Final = 1
_LOCAL_LINE: Final = "{:<20} {:<8} {:<20} {:<10} {:<10}\n"
LOCAL_TITLE: Final = _LOCAL_LINE.format("VIP:VPORT", "TOTAL", "SNAT_IP", "CONFLICTS", "CONNS")


def daemon_line(values: Mapping[int, bytes], address: Callable[[bytes], str]) -> str:
    """Return the line of the sync daemon with these attributes (``IPVS_DAEMON_ATTR_*``)."""

    def number(kind: int) -> int:
        return int.from_bytes(values.get(kind, b""), byteorder)

    role = "master" if number(1) & _MASTER else "backup"
    interface = values.get(2, b"").partition(b"\0")[0].decode("utf-8", "surrogateescape")
    text = f"{role} sync daemon (mcast={interface}, syncid={number(3)}"
    if number(4):
        text += f", maxlen={number(4)}"
    if group := values.get(5) or values.get(6):
        text += f", group={address(group)}"
    if number(7):
        text += f", port={number(7)}"
    if number(8):
        text += f", ttl={number(8)}"
    return f"{text})\n"


def local_lines(
    service: Service,
    found: Iterable[tuple[bytes, int, int]],
    label: Label,
    address: Callable[[bytes], str],
) -> str:
    """Return the lines of a service and its local addresses, with their use."""
    lines = [
        _LOCAL_LINE.format("", "", address(local), conflicts, connections)
        for local, conflicts, connections in found
    ]
    if service.fwmark:
        name = f"FWM {service.fwmark}"
    else:
        name = label(service.address, service.port, service.protocol)
    return f"{name:<20} {len(lines):<8} \n{''.join(lines)}"
