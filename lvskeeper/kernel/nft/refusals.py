"""Receives reports on real servers that refuse connections of clients.

A SYN to a closed port is answered with RST and ACK, and sequence number 0. If that packet passes
this machine (NAT, FULLNAT), nftables reports it, at most once per second for each server.
It also reports, once per second, that SYNs pass.
"""

import socket
from collections.abc import Callable
from typing import Final, final

from lvskeeper.core.redispatch.rules import SYN_PREFIX, report_group
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.nft.nfnetlink import FIRST, NETLINK_NETFILTER, attributes, request
from lvskeeper.netlink import attribute, messages
from lvskeeper.units import Address

MAX_REPORTS: Final = 64
"""Most reports of one read."""

_PACKET, _CONFIG = 4 << 8, 4 << 8 | 1
"""``NFNL_SUBSYS_ULOG`` with ``NFULNL_MSG_PACKET`` and ``NFULNL_MSG_CONFIG``."""
_COMMAND, _MODE, _PAYLOAD, _PREFIX = 1, 2, 9, 10
"""``NFULA_CFG_CMD``, ``NFULA_CFG_MODE``, ``NFULA_PAYLOAD``, ``NFULA_PREFIX``."""
_BIND: Final = b"\1"
_COPY_PACKET: Final = (64).to_bytes(4) + b"\2\0"
"""The first 64 bytes."""
_IPV6_HEADER: Final = 40


def read_reports(data: bytes) -> tuple[list[tuple[Address, int]], bool]:
    """Return the refusing servers and ports in the messages of *data*, and whether SYNs pass."""
    found, has_syn = [], False
    for kind, _, start, end in messages(data):
        report = attributes(data, start + FIRST, end) if kind == _PACKET else {}
        if report.get(_PREFIX, b"").rstrip(b"\0") == SYN_PREFIX.encode():
            has_syn = True
            continue
        if not (packet := report.get(_PAYLOAD, b"")):
            continue
        ipv4 = packet[0] >> 4 == 4
        start_of_ports = (packet[0] & 15) * 4 if ipv4 else _IPV6_HEADER
        port = int.from_bytes(packet[start_of_ports : start_of_ports + 2])
        found.append((Address(packet[12:16] if ipv4 else packet[8:24]), port))
    return found, has_syn


@final
class RefusalWatch:
    """The socket for the table's reports. Raises :class:`OperatorError`.

    Register :meth:`fileno` with an event loop, and call :meth:`drain` when it is readable.
    """

    def __init__(
        self, on_refusal: Callable[[Address, int], None], on_syn: Callable[[], None] = lambda: None
    ) -> None:
        """*on_refusal* gets the address and port of a server."""
        self._on_refusal = on_refusal
        self._on_syn = on_syn
        kind = socket.SOCK_RAW | socket.SOCK_NONBLOCK | socket.SOCK_CLOEXEC
        self._socket: Final = socket.socket(socket.AF_NETLINK, kind, NETLINK_NETFILTER)
        try:
            self._socket.bind((0, 0))
            for attribute_kind, value in ((_COMMAND, _BIND), (_MODE, _COPY_PACKET)):
                body = attribute(attribute_kind, value)
                self._socket.send(request(_CONFIG, 0, 1, 0, body, resource=report_group()))
        except OSError as error:
            self.close()
            raise OperatorError(
                f"cannot receive reports of nftables: {error.strerror}", status=ExitStatus.KERNEL
            ) from error

    def fileno(self) -> int:
        """Return the socket's descriptor."""
        return self._socket.fileno()

    def drain(self) -> None:
        """Pass on the reports that have arrived."""
        for _ in range(MAX_REPORTS):
            try:
                data = self._socket.recv(65_536)
            except OSError:  # nothing is left, or reports were lost: more will come
                return
            refusals, has_syn = read_reports(data)
            if has_syn:
                self._on_syn()
            for address, port in refusals:
                self._on_refusal(address, port)

    def close(self) -> None:
        """Close the socket."""
        self._socket.close()
