"""Sends real servers with DR or TUN the first packet of a client, as IPVS would pass it on.

The director's own IPVS would take an ordinary packet to the VIP, and its kernel drops a reply from
there. A packet socket passes both. It is open only until the replies have come, so this costs the
packets of clients nothing, unlike the eBPF programs of ``check_vip``.
"""

import contextlib
import secrets
import select
import socket
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import Final, NamedTuple, final

from lvskeeper.core.ipvs.client_packets import Reply, datagram, in_tunnel, read_reply, syn
from lvskeeper.core.ipvs.segments import RST, bare_segment, with_ip_checksum
from lvskeeper.core.ipvs.types import DestKey, Protocol, TunnelType
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.netlink.rtnetlink import RouteClient
from lvskeeper.kernel.network.neighbour_table import ethernet_addresses
from lvskeeper.kernel.system import sockets as bpf
from lvskeeper.units import Address, format_address

MAX_PROBES: Final = 32
"""Probes of one call; each holds a port."""
_ETHERTYPES: Final = {4: socket.ETHERTYPE_IP, 16: socket.ETHERTYPE_IPV6}
_FAMILIES: Final = {4: socket.AF_INET, 16: socket.AF_INET6}
_HEADER_SIZES: Final = {4: 20, 16: 40}
_READ_SIZE: Final = 128


@final
class VipProbe(NamedTuple):
    """A packet to *service*, by way of *server*."""

    server: Address
    service: DestKey
    tunnel: tuple[TunnelType, int, int] | None = None
    """Its kind, port and flags; ``None`` for DR."""
    payload: bytes | None = None
    """Of a datagram; ``None`` for a SYN."""
    source: Address | None = None


@final
class _Sent(NamedTuple):
    number: int
    probe: VipProbe
    sequence: int
    send: Callable[[bytes], object]


def probe_at_vips(probes: Sequence[VipProbe], timeout: float) -> list[str | None]:
    """Return why each probe has failed: empty if it has not, ``None`` if it could not be sent."""
    results: list[str | None] = [None] * len(probes)
    with contextlib.suppress(OSError, OperatorError), contextlib.ExitStack() as opened:
        sources = {}
        for number, probe in enumerate(probes):
            with contextlib.suppress(OSError):
                sources[number] = _reserve_port(opened, probe)
        ports = {source.port for source in sources.values()}
        sizes = {len(source.address) for source in sources.values()}
        links = {size: _open_link(opened, size, ports) for size in sizes}
        routes, neighbours = opened.enter_context(RouteClient()), ethernet_addresses()
        waiting: dict[tuple[int, DestKey], _Sent] = {}
        for number, source in sources.items():
            probe, sequence = probes[number], secrets.randbits(31)
            with contextlib.suppress(OSError, KeyError):
                if probe.tunnel is None:
                    hop, device = routes.next_hop(probe.server)
                    mac, kind = neighbours[hop, device], _ETHERTYPES[len(hop)]
                    to = socket.if_indextoname(device), kind, 0, 0, mac
                    send = partial(_send_on_link, links[len(probe.server)], to)
                else:
                    send = partial(_send_in_tunnel, probe)
                if probe.payload is None:
                    send(syn(source, probe.service, sequence))
                else:
                    send(datagram(source, probe.service, probe.payload))
                protocol = Protocol.TCP if probe.payload is None else Protocol.UDP
                waiting[protocol, source] = _Sent(number, probe, sequence, send)
        replies = _receive(links, timeout)
        while waiting and (reply := next(replies, None)):
            sent = waiting.get((reply.protocol, reply.target))
            if sent is not None and reply.source.port == sent.probe.service.port:
                del waiting[reply.protocol, reply.target]
                results[sent.number] = _judge(sent.probe, reply)
                _reset(sent, reply.target)
        for (_, source), sent in waiting.items():
            results[sent.number] = f"it does not answer at the virtual address {sent.probe.service}"
            _reset(sent, source)
    return results


def _judge(probe: VipProbe, reply: Reply) -> str:
    if reply.source != probe.service:
        sender = format_address(reply.source.address)
        return f"it replies from {sender}, and not from the virtual address {probe.service}"
    return f"it refuses clients at the virtual address {probe.service}" if reply.flags & RST else ""


def _reset(sent: _Sent, source: DestKey) -> None:
    """End the handshake. The kernel does not if it drops the answer, and the server would wait."""
    if sent.probe.payload is None:
        with contextlib.suppress(OSError):
            reset = bare_segment(source, sent.probe.service, RST, sent.sequence + 1)
            sent.send(with_ip_checksum(reset))


def _reserve_port(opened: contextlib.ExitStack, probe: VipProbe) -> DestKey:
    """Return this machine's address toward the server, with a port that no other program has."""
    family = _FAMILIES[len(probe.server)]
    if probe.source is None:
        with socket.socket(family, socket.SOCK_DGRAM) as finder:
            finder.connect((format_address(probe.server), probe.service.port))  # sends nothing
            address = finder.getsockname()[0]
    else:
        address = format_address(probe.source)
    kind = socket.SOCK_STREAM if probe.payload is None else socket.SOCK_DGRAM
    holder = opened.enter_context(socket.socket(family, kind))
    holder.bind((address, 0))
    return DestKey(Address(socket.inet_pton(family, address)), holder.getsockname()[1])


def _open_link(opened: contextlib.ExitStack, size: int, ports: set[int]) -> socket.socket:
    """Return a socket for the packets to *ports* on all devices; a server may reply on any."""
    protocol = socket.htons(_ETHERTYPES[size])
    link = opened.enter_context(socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, protocol))
    program = (
        (bpf.LOAD, 0, 0, bpf.NETWORK + _HEADER_SIZES[size]),
        (bpf.AND, 0, 0, 0xFFFF),
        *((bpf.EQUAL, len(ports) - place, 0, port) for place, port in enumerate(ports)),
        (bpf.RETURN, 0, 0, 0),
        (bpf.RETURN, 0, 0, _READ_SIZE),
    )
    bpf.attach_filter(link, program)
    link.setblocking(False)
    with contextlib.suppress(BlockingIOError):
        while True:  # what came before the filter may fill the buffer
            link.recv(1)
    return link


def _send_on_link(link: socket.socket, to: tuple[str, int, int, int, bytes], packet: bytes) -> None:
    link.sendto(packet, to)


def _send_in_tunnel(probe: VipProbe, packet: bytes) -> None:
    assert probe.tunnel is not None
    kind, port, flags = probe.tunnel
    protocol, data = in_tunnel(packet, kind, flags)
    is_udp = protocol == Protocol.UDP
    style = socket.SOCK_DGRAM if is_udp else socket.SOCK_RAW
    with socket.socket(_FAMILIES[len(probe.server)], style, protocol) as outer:
        outer.setblocking(False)
        outer.sendto(data, (format_address(probe.server), port if is_udp else 0))


def _receive(links: Mapping[int, socket.socket], timeout: float) -> Iterator[Reply]:
    by_number = {link.fileno(): link for link in links.values()}
    poll = select.poll()
    for number in by_number:
        poll.register(number, select.POLLIN)
    deadline = time.monotonic() + timeout
    # Read on for a moment after the deadline: a busy machine may not have run this thread.
    while (left := deadline - time.monotonic()) > -timeout and (
        ready := poll.poll(max(left, 0.0) * 1000)
    ):
        for number, _ in ready:
            if reply := read_reply(by_number[number].recv(_READ_SIZE)):
                yield reply
