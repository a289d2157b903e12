"""Receives claims of addresses by other machines: ARP and IPv6 neighbour advertisements."""

import contextlib
import os
import socket
from collections.abc import Collection, Iterator
from struct import Struct
from typing import Final, NamedTuple, final

from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.network.interfaces import Interface
from lvskeeper.kernel.system import sockets as bpf
from lvskeeper.kernel.system.sockets import Instruction, attach_filter
from lvskeeper.units import Address

MAX_CLAIMS: Final = 64
"""Most claims of one read; the event loop's next turn reads the rest."""
MAX_NETWORKS: Final = 2000
"""Most comparisons in the kernel's filter; for more addresses it compares their networks."""

_ETH_P_ARP: Final = 0x0806
_ARP: Final = Struct("!8x6s4s")
"""MAC and IPv4 address of the sender of an ARP packet."""
_ARP_SENDER: Final = 14
_ADVERTISEMENT: Final = Struct("!8x16s2x6s")
"""Target of a neighbour advertisement, and the MAC address in its first option."""
_ADVERTISEMENT_TARGET_END: Final = 20
_ADVERTISEMENT_TYPE: Final = 136
_ICMP6_FILTER: Final = 1
_BLOCKED: Final = Struct("=8I")
"""One bit for each ICMPv6 type (``struct icmp6_filter``)."""
_INT: Final = Struct("@i")
_ANCILLARY_SPACE: Final = socket.CMSG_SPACE(_INT.size)
_LOCAL: Final = 255
"""Hop limit of packets that no router has forwarded."""


@final
class Claim(NamedTuple):
    """A machine's claim that it has *address*."""

    address: Address
    mac: bytes


@final
class ClaimReceiver:
    """Receives claims of addresses of one family on an interface, without blocking.

    It receives nothing before :meth:`watch`. Raises :class:`OperatorError`.
    """

    def __init__(self, interface: Interface, family: int) -> None:
        self._family: Final = family
        kind = socket.SOCK_NONBLOCK | socket.SOCK_CLOEXEC
        try:
            if family == 6:
                made = socket.socket(socket.AF_INET6, socket.SOCK_RAW | kind, socket.IPPROTO_ICMPV6)
            else:
                made = socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM | kind, 0)
            self._socket: Final = made
            try:
                attach_filter(made, [(bpf.RETURN, 0, 0, 0)])
                self._prepare(interface.name)
            except OSError:
                made.close()
                raise
        except OSError as error:
            raise OperatorError(
                f"cannot receive address claims of other hosts on {interface.name}: "
                f"{os.strerror(error.errno or 0)}",
                status=ExitStatus.KERNEL,
            ) from error

    def _prepare(self, name: str) -> None:
        if self._family != 6:
            self._socket.bind((name, _ETH_P_ARP))
            return
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, name.encode())
        self._socket.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_RECVHOPLIMIT, 1)
        pass_only_advertisements(self._socket)

    def fileno(self) -> int:
        """Return the file descriptor."""
        return self._socket.fileno()

    def watch(self, addresses: Collection[Address]) -> None:
        """Receive claims of *addresses*, and perhaps of other addresses in their networks."""
        offset = _ADVERTISEMENT_TARGET_END if self._family == 6 else _ARP_SENDER
        attach_filter(self._socket, _program(offset, addresses))

    def drain(self) -> list[Claim]:
        """Return the claims that have arrived."""
        found: list[Claim] = []
        with contextlib.suppress(OSError):  # nothing is left, or the interface is down
            for _ in range(MAX_CLAIMS):
                found += self._read()
        return found

    def _read(self) -> Iterator[Claim]:
        data, ancillary, _, _ = self._socket.recvmsg(128, _ANCILLARY_SPACE)
        if self._family != 6:
            if len(data) >= _ARP.size:
                mac, address = _ARP.unpack_from(data)
                yield Claim(Address(address), mac)
            return
        local = any(_INT.unpack(value) == (_LOCAL,) for _, _, value in ancillary)
        if local and len(data) >= _ADVERTISEMENT.size:
            address, mac = _ADVERTISEMENT.unpack_from(data)
            yield Claim(Address(address), mac)

    def close(self) -> None:
        """Close the socket; a second call does nothing."""
        self._socket.close()


def pass_only_advertisements(icmp: socket.socket) -> None:
    """Let an ICMPv6 socket receive nothing but neighbour advertisements."""
    pass_only_icmp6(icmp, _ADVERTISEMENT_TYPE)


def pass_only_icmp6(icmp: socket.socket, kind: int) -> None:
    """Let an ICMPv6 socket receive nothing but messages of the type *kind*."""
    blocked = [0xFFFFFFFF] * 8
    blocked[kind // 32] -= 1 << kind % 32
    icmp.setsockopt(socket.IPPROTO_ICMPV6, _ICMP6_FILTER, _BLOCKED.pack(*blocked))


def _program(offset: int, addresses: Collection[Address]) -> Iterator[Instruction]:
    """Yield a filter that passes packets with the last bytes of one of *addresses* at *offset*."""
    ends = {int.from_bytes(address[-4:], "big") for address in addresses}
    mask = 0xFFFFFFFF
    while len(ends) > MAX_NETWORKS:
        mask = mask << 8 & 0xFFFFFFFF
        ends = {end & mask for end in ends}
    yield bpf.LOAD, 0, 0, offset
    yield bpf.AND, 0, 0, mask
    for network in sorted(ends):
        yield bpf.EQUAL, 0, 1, network
        yield bpf.RETURN, 0, 0, 0xFFFF
    yield bpf.RETURN, 0, 0, 0
