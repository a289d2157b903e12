"""Finds the source addresses of this director's checks, which conntrackd must not sync.

The peer would send the synced check connections back after a take-over. A later check from the same
port would match such a copy, which looks open, and get no answer if any service has SYN cookies.
"""

import contextlib
import socket
from typing import Final

from lvskeeper.core.health.spec import Source
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.probes.errors import ProbeError
from lvskeeper.probes.sockets import endpoint, open_socket
from lvskeeper.units import Address

MAX_ADDRESSES: Final = 16
"""Most addresses per family. The filter of libnetfilter_conntrack takes only 20 for IPv6."""


def check_sources(spec: DirectorSpec) -> tuple[Address, ...]:
    """Return the source addresses of checks that no client connection uses. It blocks."""
    if spec.state_sync is None or spec.state_sync.external:
        return ()
    needed, targets = set(spec.moving), set[tuple[Address, Source]]()
    for virtual in spec.virtual_servers:
        needed.update(virtual.addresses)
        for server in virtual.servers:
            needed.add(server.address)
            targets.update((check.address, check.source) for check in server.checks)
    found = sorted({_source_toward(*target) for target in targets} - needed)
    return tuple(
        address
        for size in (4, 16)
        for address in [address for address in found if len(address) == size][:MAX_ADDRESSES]
    )


def _source_toward(server: Address, source: Source) -> Address:
    """Return the address that the kernel chooses; empty without a route. It sends nothing."""
    if source.address is not None:
        return source.address
    way = Source(interface=source.interface, mark=source.mark)
    with (
        contextlib.suppress(OSError, ProbeError),
        contextlib.closing(open_socket(server, way, socket.SOCK_DGRAM)) as sock,
    ):
        sock.connect(endpoint(server, 1))
        return Address(socket.inet_pton(sock.family, sock.getsockname()[0].partition("%")[0]))
    return Address(b"")
