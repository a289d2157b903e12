"""Formats a table as the commands that restore it (``-S``)."""

from collections.abc import Iterable, Sequence
from functools import cache
from typing import Final

from lvskeeper.core.ipvs.codec import decode_rows
from lvskeeper.core.ipvs.codec.decode_rows import Row
from lvskeeper.core.ipvsadm.description import Label, flag_names, mask
from lvskeeper.core.ipvsadm.request import (
    FULLNAT,
    GUE,
    INET6,
    IPIP,
    MASQ,
    ONE_PACKET,
    PERSISTENT,
    SCTP,
    TCP,
    TUNNEL,
    TUNNEL_TYPES,
    UDP,
)
from lvskeeper.core.ipvsadm.table import Service

WANTED: Final = (
    decode_rows.FORWARD,
    decode_rows.WEIGHT,
    decode_rows.TUNNEL_TYPE,
    decode_rows.TUNNEL_PORT,
    decode_rows.TUNNEL_FLAGS,
    decode_rows.UPPER,
    decode_rows.LOWER,
)
"""Attributes of real servers that rules need."""

_OPTIONS: Final = {TCP: "-t", UDP: "-u", SCTP: "--sctp-service"}
_FORWARDS: Final = {MASQ: "-m", TUNNEL: "-i", FULLNAT: "-b"}
_CHECKSUMS: Final = ("--tun-nocsum", "--tun-csum", "--tun-remcsum", "--tun-remcsum")


def service_name(service: Service, label: Label) -> str:
    """Return the option that identifies *service* on a command line."""
    if service.fwmark:
        return f"-f {service.fwmark}{' -6' if service.family == INET6 else ''}"
    where = label(service.address, service.port, service.protocol)
    return f"{_OPTIONS.get(service.protocol, '--xxx-service')} {where}"


def service_rule(service: Service, name: str) -> str:
    """Return the command that adds *service*."""
    text = f"-A {name} -s {service.scheduler}"
    if service.flags & PERSISTENT:
        text += f" -p {service.persistence}"
        if granularity := mask(service):
            text += f" -M {granularity}"
    if service.engine:
        text += f" --pe {service.engine}"
    if service.flags & ONE_PACKET:
        text += " -o"
    if flags := flag_names(service.scheduler, service.flags):
        text += f" -b {flags}"
    if service.synproxy:
        text += " -j enable"
    if service.established:
        text += f" -V {service.established}"
    return f"{text}\n"


def server_rules(rows: Sequence[Row], service: Service, name: str, label: Label) -> str:
    """Return the commands that add the servers in *rows* to *service*, which has this *name*."""
    protocol, text = service.protocol, []
    for row in rows:
        address, port = row[0], row[1]
        where = label(
            address if (row[-1] or service.family) == INET6 else address[:4],
            port[0] << 8 | port[1],
            protocol,
        )
        text.append(f"-a {name} -r {where} {_settings(row[2:-1])}\n")
    return "".join(text)


@cache
def _settings(values: Row) -> str:
    """Return the options for the attributes :data:`WANTED`, which many servers have in common."""
    forward, weight, kind, port, flags, upper, lower = values
    method = forward & 7
    text = f"{_FORWARDS.get(method, '-g')} -w {weight}"
    if method == TUNNEL and kind != b"":
        text += _tunnel(kind, port, flags)
    if upper or lower:
        text += f" -x {upper} -y {lower}"
    return text


def _tunnel(kind: int, port: bytes, flags: int) -> str:
    text = f" --tun-type {TUNNEL_TYPES[kind]}"
    if kind == GUE:
        text += f" --tun-port {int.from_bytes(port, 'big')}"
    return text if kind == IPIP else f"{text} {_CHECKSUMS[flags & 3]}"


def local_rules(addresses: Iterable[str], name: str) -> str:
    """Return the commands that add local *addresses* to the service with this *name*."""
    return "".join(f"-P {name} -z {address}\n" for address in addresses)
