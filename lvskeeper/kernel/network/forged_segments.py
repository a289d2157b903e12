"""Sends packets that provoke a reply from idle clients of failed servers, so they can be reset."""

import contextlib
import socket
import time
from collections.abc import Iterable
from typing import Final

from lvskeeper.core.fullnat.client_resets import MARK, nudges
from lvskeeper.core.ipvs.types import DestKey

GROUP: Final = 100
"""Number of clients that are nudged in one burst."""
GROUP_INTERVAL: Final = 0.01
"""Seconds between two bursts."""

_IPV6_HDRINCL: Final = 36


def nudge(connections: Iterable[tuple[DestKey, DestKey]]) -> None:
    """Make idle clients send a packet; each entry is a client and its virtual server.

    It takes a second for 10,000 clients, so call it in a thread.
    """
    with contextlib.ExitStack() as stack:
        sockets = {}
        for family, level, option in (
            (socket.AF_INET, socket.IPPROTO_IP, socket.IP_HDRINCL),
            (socket.AF_INET6, socket.IPPROTO_IPV6, _IPV6_HDRINCL),
        ):
            with contextlib.suppress(OSError):  # a kernel without IPv6
                made = socket.socket(family, socket.SOCK_RAW, socket.IPPROTO_RAW)
                sockets[family] = stack.enter_context(made)
                made.setsockopt(level, option, 1)
                made.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, MARK)
        for number, (client, virtual) in enumerate(connections, 1):
            family = socket.AF_INET if len(client.address) == 4 else socket.AF_INET6
            if family in sockets:
                for packet in nudges(virtual, client):
                    with contextlib.suppress(
                        OSError
                    ):  # this client is reset when it sends something
                        target = socket.inet_ntop(family, client.address)
                        sockets[family].sendto(packet, (target, 0))
            if number % GROUP == 0:
                time.sleep(GROUP_INTERVAL)
