"""Receives reports on real servers that refuse connections of clients.

A SYN to a closed port is answered with RST and ACK, and sequence number 0. If that packet passes
this machine (NAT, FULLNAT), nftables reports it, at most once per second for each server.
"""

import socket
from collections.abc import Callable, Collection
from typing import Final, final

from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.nft.nfnetlink import FIRST, NETLINK_NETFILTER, attributes, request
from lvskeeper.kernel_names import daemon_number, numbered
from lvskeeper.netlink import attribute, messages
from lvskeeper.units import Address, format_address

TABLE: Final = "lvskeeper_refusals"
GROUP: Final = 0x4C53
"""Group of the first daemon's reports (``NFLOG``)."""
MAX_REPORTS: Final = 64
"""Most reports of one read."""
MAX_SINGLE_ADDRESSES: Final = 1000
"""nft loads addresses slowly. Above this number, addresses are matched without their last byte, so
adjacent addresses are reported, too."""

_PACKET, _CONFIG = 4 << 8, 4 << 8 | 1
"""``NFNL_SUBSYS_ULOG`` with ``NFULNL_MSG_PACKET`` and ``NFULNL_MSG_CONFIG``."""
_COMMAND, _MODE, _PAYLOAD = 1, 2, 9
"""``NFULA_CFG_CMD``, ``NFULA_CFG_MODE``, ``NFULA_PAYLOAD``."""
_BIND: Final = b"\1"
_COPY_PACKET: Final = (64).to_bytes(4) + b"\2\0"
"""The first 64 bytes."""
_IPV6_HEADER: Final = 40


def _group() -> int:
    return GROUP + daemon_number() - 1


def table_text(servers: Collection[Address]) -> str:
    """Return the table that reports refusals by *servers*."""
    parts, jumps = [], []
    for family, length in (("ip", 4), ("ip6", 16)):
        kind = "ipv4_addr" if length == 4 else "ipv6_addr"
        chosen, mask = [address for address in servers if len(address) == length], ""
        if len(chosen) > MAX_SINGLE_ADDRESSES:
            chosen = [Address(network + b"\0") for network in {address[:-1] for address in chosen}]
            mask = " & " + format_address(Address(b"\xff" * (length - 1) + b"\0"))
        found = ", ".join(map(format_address, sorted(chosen)))
        elements = f" elements = {{ {found} }};" if found else ""
        name = f"{length}"
        jumps.append(f"\t\t{family} saddr{mask} @servers{name} jump from{name}\n")
        parts.append(
            f"\tset servers{name} {{ type {kind};{elements} }}\n"
            f"\tset reported{name} {{ type {kind} . inet_service; size 65536; "
            "flags dynamic,timeout; timeout 1s; }\n"
            f"\tchain from{name} {{\n"
            f"\t\t{family} saddr . tcp sport != @reported{name} "
            f"add @reported{name} {{ {family} saddr . tcp sport }} "
            f"log group {_group()} queue-threshold 1 snaplen 64\n\t}}\n"
        )
    return (
        f"table inet {numbered(TABLE)} {{\n{''.join(parts)}"
        "\tchain refused {\n\t\ttype filter hook forward priority 0; policy accept;\n"
        "\t\ttcp flags & (rst | ack) != rst | ack accept\n\t\ttcp sequence != 0 accept\n"
        f"{''.join(jumps)}\t}}\n}}\n"
    )


def read_refusals(data: bytes) -> list[tuple[Address, int]]:
    """Return the servers and ports in the messages of *data*."""
    found = []
    for kind, _, start, end in messages(data):
        packet = attributes(data, start + FIRST, end).get(_PAYLOAD, b"") if kind == _PACKET else b""
        if not packet:
            continue
        ipv4 = packet[0] >> 4 == 4
        start_of_ports = (packet[0] & 15) * 4 if ipv4 else _IPV6_HEADER
        port = int.from_bytes(packet[start_of_ports : start_of_ports + 2])
        found.append((Address(packet[12:16] if ipv4 else packet[8:24]), port))
    return found


@final
class RefusalWatch:
    """The socket for the table's reports. Raises :class:`OperatorError`.

    Register :meth:`fileno` with an event loop, and call :meth:`drain` when it is readable.
    """

    def __init__(self, on_refusal: Callable[[Address, int], None]) -> None:
        """*on_refusal* gets the address and port of a server."""
        self._on_refusal = on_refusal
        kind = socket.SOCK_RAW | socket.SOCK_NONBLOCK | socket.SOCK_CLOEXEC
        self._socket: Final = socket.socket(socket.AF_NETLINK, kind, NETLINK_NETFILTER)
        try:
            self._socket.bind((0, 0))
            for attribute_kind, value in ((_COMMAND, _BIND), (_MODE, _COPY_PACKET)):
                body = attribute(attribute_kind, value)
                self._socket.send(request(_CONFIG, 0, 1, 0, body, resource=_group()))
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
            for address, port in read_refusals(data):
                self._on_refusal(address, port)

    def close(self) -> None:
        """Close the socket."""
        self._socket.close()
