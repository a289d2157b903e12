"""Formats a table as JSON: one form with everything that the lists show."""

from collections.abc import Callable, Sequence
from json import dumps
from typing import Any, Final

from lvskeeper.core.ipvs.codec import decode_rows
from lvskeeper.core.ipvs.codec.decode_rows import Row
from lvskeeper.core.ipvsadm.connections import Connection
from lvskeeper.core.ipvsadm.description import flag_names, mask, protocol_name
from lvskeeper.core.ipvsadm.listing import CHECKSUMS
from lvskeeper.core.ipvsadm.request import INET, ONE_PACKET, PERSISTENT, TUNNEL, TUNNEL_TYPES
from lvskeeper.core.ipvsadm.table import Service

type Text = Callable[[bytes], str]
"""Returns the text of an address."""

WANTED: Final = (
    decode_rows.FORWARD,
    decode_rows.WEIGHT,
    decode_rows.TUNNEL_TYPE,
    decode_rows.TUNNEL_PORT,
    decode_rows.TUNNEL_FLAGS,
    decode_rows.UPPER,
    decode_rows.LOWER,
    decode_rows.ACTIVE,
    decode_rows.INACTIVE,
    decode_rows.TEMPLATES,
)
"""Attributes of real servers that it shows."""

_FORWARDS: Final = ("masq", "local", "tunnel", "route", "bypass", "fullnat", "", "")
_COUNTERS: Final = (
    "connections",
    "packets_in",
    "packets_out",
    "bytes_in",
    "bytes_out",
    "connections_per_second",
    "packets_in_per_second",
    "packets_out_per_second",
    "bytes_in_per_second",
    "bytes_out_per_second",
)


def service_text(service: Service, rows: Sequence[Row], address: Text) -> str:
    """Return a service with its real servers; *address* returns the text of an address."""
    found: dict[str, Any] = {"protocol": protocol_name(service.protocol).lower()}
    if service.fwmark:
        found = {"fwmark": service.fwmark, "ipv6": service.family != INET}
    else:
        found |= {"address": address(service.address), "port": service.port}
    persistent = service.flags & PERSISTENT
    found |= {
        "scheduler": service.scheduler,
        "scheduler_flags": list(
            filter(None, flag_names(service.scheduler, service.flags).split(","))
        ),
        "persistence": service.persistence if persistent else None,
        "netmask": (mask(service) or None) if persistent else None,
        "engine": service.engine or None,
        "one_packet": bool(service.flags & ONE_PACKET),
        "synproxy": service.synproxy,
        "counters": _counters(service.counters),
        "servers": [_server(row, service.family, address) for row in rows],
    }
    return dumps(found, ensure_ascii=False)


def _server(row: Row, service_family: int, address: Text) -> dict[str, Any]:
    place, port, forward, weight, kind, tunnel_port, flags, upper, lower, *rest = row
    active, inactive, templates, family, *counters = rest
    tunnel = None
    if forward & 7 == TUNNEL:
        tunnel = {
            "type": TUNNEL_TYPES[kind or 0],
            "port": int.from_bytes(tunnel_port, "big"),
            "checksum": CHECKSUMS[(flags or 0) & 3],
        }
    return {
        "address": address(place[:4] if (family or service_family) == INET else place),
        "port": int.from_bytes(port, "big"),
        "forward": _FORWARDS[forward & 7],
        "tunnel": tunnel,
        "weight": weight,
        "upper_threshold": upper,
        "lower_threshold": lower,
        "active": active,
        "inactive": inactive,
        "persistent": templates,
        "counters": _counters(counters),
    }


def _counters(values: Sequence[int]) -> dict[str, int]:
    return dict(zip(_COUNTERS, values, strict=True))


def connection_text(connection: Connection) -> str:
    """Return a connection."""
    protocol, left, state, client, virtual, server, engine = connection
    found = {
        "protocol": protocol.lower(),
        "expires": left,
        "state": state,
        "client": client,
        "virtual": virtual,
        "server": server,
        "engine": " ".join(engine.split()) or None,
    }
    return dumps(found, ensure_ascii=False)
