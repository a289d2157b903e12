"""Texts about real and virtual servers for FIFO lines and mails, in keepalived's wording.

keepalived 2.4.3 writes a NUL after the newline of each line; lvskeeper does not.
"""

from typing import Literal

from lvskeeper.core.ipvs.types import ServiceKey
from lvskeeper.daemon.specs.director import RealServerSpec, VirtualServerSpec
from lvskeeper.units import Address, format_address

type UpDown = Literal["UP", "DOWN"]


def service_label(key: ServiceKey) -> str:
    """Return the name of a service: ``[192.0.2.1]:tcp:80``, or ``FWM 7``."""
    if key.fwmark:
        return f"FWM {key.fwmark}"
    return _trio(key.address, key.protocol.name.lower(), key.port)


def server_label(virtual: VirtualServerSpec, server: RealServerSpec) -> str:
    """Return the name of a real server; if it has no port, use the port of the first service."""
    key = virtual.keys[0]
    protocol = "none" if key.fwmark else key.protocol.name.lower()
    return _trio(server.address, protocol, server.key_in(key).port)


def server_line(virtual: VirtualServerSpec, server: RealServerSpec, state: UpDown) -> bytes:
    """Return the FIFO line for a real server."""
    return f"RS {server_label(virtual, server)} {virtual.label} {state}\n".encode()


def virtual_line(virtual: VirtualServerSpec, state: UpDown) -> bytes:
    """Return the FIFO line for a virtual server."""
    return f"VS {virtual.label} {state}\n".encode()


def server_subject(
    router_id: str, virtual: VirtualServerSpec, server: RealServerSpec, state: UpDown
) -> str:
    """Return the subject of a mail about a real server."""
    label = server_label(virtual, server)
    return f"{_router(router_id)}Realserver {label} of virtual server {virtual.label} - {state}"


def virtual_subject(router_id: str, virtual: VirtualServerSpec, state: UpDown) -> str:
    """Return the subject of a mail about a virtual server."""
    return f"{_router(router_id)}Virtualserver {virtual.label} - {state}"


def _router(router_id: str) -> str:
    return f"[{router_id}] " if router_id else ""


def _trio(address: Address, protocol: str, port: int) -> str:
    return f"[{format_address(address)}]:{protocol}:{port}"
