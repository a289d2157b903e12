"""Finds out where a port of this machine listens, after it has refused a probe."""

import socket
from ipaddress import ip_address
from math import inf
from time import monotonic
from typing import Final, final

from lvskeeper.core.health.causes import Cause, Refusal
from lvskeeper.kernel.network.listeners import tcp_listeners, udp_listeners
from lvskeeper.probes.sockets import endpoint, family_of
from lvskeeper.units import Address, format_address

READ_INTERVAL: Final = 3.0
"""Seconds for which a list of sockets is used again, because many checks may fail at once."""
_READERS: Final = {Cause.TCP_REFUSED: tcp_listeners, Cause.UDP_REFUSED: udp_listeners}


@final
class LocalPorts:
    """The listening sockets of this machine."""

    def __init__(self) -> None:
        self._read: Final[dict[Cause, tuple[float, dict[int, set[Address]]]]] = {}

    def refusal(self, cause: Cause, address: Address, port: int) -> Refusal | None:
        """Return where *port* listens; ``None`` unless this machine has refused a probe."""
        if cause not in _READERS or not port or not _is_local(address, port):
            return None
        read_at, ports = self._read.get(cause, (-inf, {}))
        if monotonic() - read_at > READ_INTERVAL:
            ports = {}
            for found, number in _READERS[cause]():
                ports.setdefault(number, set()).add(found)
            self._read[cause] = monotonic(), ports
        listeners = sorted(ports.get(port, ()), key=lambda found: (len(found), found))
        return Refusal(format_address(address), port, tuple(map(format_address, listeners)))


def _is_local(address: Address, port: int) -> bool:
    """Return whether *address* is its own source. This asks for a route, and sends nothing."""
    if ip_address(address).is_loopback:
        return True
    target = endpoint(address, port)
    try:
        with socket.socket(family_of(address), socket.SOCK_DGRAM) as sock:
            sock.connect(target)
            return bool(sock.getsockname()[0] == target[0])
    except OSError:
        return False
