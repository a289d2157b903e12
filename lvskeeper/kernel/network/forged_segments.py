"""Sends TCP segments in the name of a server, through raw sockets."""

import contextlib
import socket
import time
from collections.abc import Callable, Iterable, Iterator
from typing import Final

from lvskeeper.core.fullnat.client_resets import MARK, nudges
from lvskeeper.core.ipvs.segments import FIN, bare_segment
from lvskeeper.core.ipvs.types import DestKey
from lvskeeper.core.redispatch.rules import FIN_MARK
from lvskeeper.units import Address, format_address

GROUP: Final = 100
"""Clients that are nudged at a time."""
GROUP_INTERVAL: Final = 0.01
"""Seconds between two groups."""

_LOOPBACK: Final = DestKey(Address(bytes((127, 0, 0, 1))), 0)
_HEADER_INCLUDED: Final = {
    4: (socket.AF_INET, socket.IPPROTO_IP, socket.IP_HDRINCL),
    16: (socket.AF_INET6, socket.IPPROTO_IPV6, 36),  # IPV6_HDRINCL
}


def nudge(connections: Iterable[tuple[DestKey, DestKey]]) -> None:
    """Make idle clients send a packet; each entry is a client and its virtual server.

    It takes a second for 10,000 clients, so call it in a thread.
    """
    with _sender(MARK) as send:
        for number, (client, virtual) in enumerate(connections, 1):
            for packet in nudges(virtual, client):
                send(packet, client.address)
            if number % GROUP == 0:
                time.sleep(GROUP_INTERVAL)


def close_in_ipvs(connections: Iterable[tuple[DestKey, DestKey]]) -> None:
    """Make IPVS schedule the next SYN of half-open connections again.

    Each entry is a client and the source of its replies. IPVS takes a FIN from that source for the
    end of the connection, and a rule then drops the FIN.
    """
    with _sender(FIN_MARK) as send:
        for client, source in connections:
            send(bare_segment(source, client, FIN), client.address)


def signal_table(mark: int) -> None:
    """Send a FIN with *mark* to this machine, for a rule that notes it and drops it."""
    with _sender(mark) as send:
        send(bare_segment(_LOOPBACK, _LOOPBACK, FIN), _LOOPBACK.address)


@contextlib.contextmanager
def _sender(mark: int) -> Iterator[Callable[[bytes, Address], None]]:
    """Yield a function that sends a packet with *mark* to an address, if the kernel lets it."""
    sockets: dict[int, socket.socket] = {}
    with contextlib.ExitStack() as stack:

        def send(packet: bytes, target: Address) -> None:
            # A rule may drop the packet, and a client may have no route.
            with contextlib.suppress(OSError):
                if (sock := sockets.get(len(target))) is None:
                    family, level, option = _HEADER_INCLUDED[len(target)]
                    sock = socket.socket(family, socket.SOCK_RAW, socket.IPPROTO_RAW)
                    stack.enter_context(sock)
                    sock.setsockopt(level, option, 1)
                    sock.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, mark)
                    sockets[len(target)] = sock
                sock.sendto(packet, (format_address(target), 0))

        yield send
