"""Finds hosts whose packets arrive on an interface where strict ``rp_filter`` drops them.

The kernel's counter does not show this: it names no host, and omits ARP. A host whose request for
its gateway is dropped never sends an IP packet.
"""

import contextlib
import socket
from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple, final

from lvskeeper.errors import OperatorError
from lvskeeper.kernel.netlink.rtnetlink import RouteClient, index_of
from lvskeeper.kernel.system.sockets import EQUAL, LOAD, NETWORK, RETURN, attach_filter
from lvskeeper.kernel.system.sysctls import strict_filter
from lvskeeper.units import NO_ADDRESS, Address

MAX_HOSTS: Final = 64
"""Hosts that are watched at once; a jump of classic BPF is limited to 255 instructions."""
MAX_PACKETS: Final = 256
"""Packets of each protocol that are read at a time."""
MAX_ARRIVALS: Final = 1024
"""Arrivals that are remembered."""

_IP, _ARP = 0x0800, 0x0806
_SOURCE: Final = {_IP: 12, _ARP: 14}
"""Offset of the sender's address, by Ethernet type."""
_ARP_SIZE: Final = 28
"""Bytes of an ARP packet, which ends with the address that it asks for."""


class _Arrival(NamedTuple):
    host: Address
    device: str
    target: Address
    """What an ARP packet asks for."""


@final
class ReversePathWatch:
    """Observes where the packets of some IPv4 hosts arrive. It idles unless a filter is strict."""

    def __init__(self) -> None:
        self._hosts: frozenset[Address] = frozenset()
        self._sockets: list[socket.socket] = []
        self._arrivals: set[_Arrival] = set()

    def watch(self, hosts: Iterable[Address]) -> None:
        """Watch only *hosts* from now on; without CAP_NET_RAW, nothing is found."""
        wanted = frozenset(sorted({host for host in hosts if len(host) == 4})[:MAX_HOSTS])
        if wanted == self._hosts:
            return
        self._read()
        self.close()
        self._hosts = wanted
        self._arrivals = {arrival for arrival in self._arrivals if arrival.host in wanted}
        with contextlib.suppress(OSError):
            if wanted and any(strict_filter(name) for _, name in socket.if_nameindex()):
                for protocol in _SOURCE:
                    self._open(protocol)

    def close(self) -> None:
        """Stop receiving."""
        while self._sockets:
            self._sockets.pop().close()

    def filtered(self) -> dict[Address, str]:
        """Return the hosts whose packets are dropped, each with the interface that drops them."""
        self._read()
        strict = sorted(arrival for arrival in self._arrivals if strict_filter(arrival.device))
        if strict:
            with contextlib.suppress(OperatorError):
                return dict(_off_route(strict))
        return {}

    def _open(self, protocol: int) -> None:
        kind = socket.SOCK_DGRAM | socket.SOCK_NONBLOCK
        receiver = socket.socket(socket.AF_PACKET, kind, socket.htons(protocol))
        self._sockets.append(receiver)
        count = len(self._hosts)
        tests = (
            (EQUAL, count - number, 0, int.from_bytes(host))
            for number, host in enumerate(self._hosts)
        )
        ends = (RETURN, 0, 0, 0), (RETURN, 0, 0, _ARP_SIZE)
        attach_filter(receiver, [(LOAD, 0, 0, NETWORK + _SOURCE[protocol]), *tests, *ends])

    def _read(self) -> None:
        for receiver in self._sockets:
            with contextlib.suppress(OSError):
                for _ in range(MAX_PACKETS):
                    packet, (device, protocol, kind, *_) = receiver.recvfrom(_ARP_SIZE)
                    host = Address(packet[_SOURCE[protocol] :][:4])
                    target = Address(packet[-4:]) if protocol == _ARP else NO_ADDRESS
                    # Packets of other hosts may have come before the filter was attached.
                    counts = host in self._hosts and (target or kind == socket.PACKET_HOST)
                    if counts and len(self._arrivals) < MAX_ARRIVALS:
                        self._arrivals.add(_Arrival(host, device, target))


def _off_route(arrivals: Iterable[_Arrival]) -> Iterator[tuple[Address, str]]:
    """Yield the arrivals for this machine on an interface that is no way back to their host."""
    with RouteClient() as client:
        own = {(present.index, present.address) for present in client.addresses()}
        for host, device, target in arrivals:
            index = index_of(device)
            is_for_this_machine = not target or (index, target) in own
            if is_for_this_machine and device != "lo" and index not in client.all_ways_out(host):
                yield host, device
