"""Begin TCP connections directly on a link, and reset them after the first answer.

A director's own IPVS would take an ordinary connection to a virtual server, and the master would
never see it. A packet socket passes IPVS, the routes and the IP firewall of this machine, in both
directions.
"""

import contextlib
import secrets
import select
import socket
import time
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple, final

from lvskeeper.core.ipvs.segments import RST, SYN, bare_segment, with_ip_checksum
from lvskeeper.core.ipvs.syn_answers import AnswerKind, SynAnswer, read_answer
from lvskeeper.core.ipvs.types import DestKey
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.system import sockets as bpf
from lvskeeper.units import Address, format_address

TRIES: Final = 2
SYN_INTERVAL: Final = 0.75
"""Seconds to wait after each SYN."""
_ETHERTYPES: Final = {4: socket.ETHERTYPE_IP, 16: socket.ETHERTYPE_IPV6}
_HEADERS: Final = {4: (9, 20), 16: (6, 40)}
"""By the size of an address: where the IP header has the protocol, and its usual length."""
_NUMBER_MASK: Final = 0xFFFF
"""The bits of a sequence number that differ between the SYNs of one call."""
_READ_SIZE: Final = 256
_BUFFER_SIZE: Final = 1 << 20
"""Bytes; all answers may arrive before the last SYN is sent."""


@final
class Syn(NamedTuple):
    """A connection from this machine's address *source*, through the neighbour with *mac*."""

    source: Address
    target: DestKey
    mac: bytes


def send_syns(device: str, syns: Sequence[Syn]) -> list[SynAnswer | None]:
    """Return the first answer to each of *syns*. Raises :class:`OperatorError`."""
    try:
        with contextlib.ExitStack() as opened:
            return _exchange(opened, device, syns)
    except OSError as error:
        raise OperatorError(
            f"cannot try connections on {device}: {error.strerror}", status=ExitStatus.KERNEL
        ) from error


def _exchange(
    opened: contextlib.ExitStack, device: str, syns: Sequence[Syn]
) -> list[SynAnswer | None]:
    first = secrets.randbits(32) & ~_NUMBER_MASK
    links = {size: _open_link(opened, size, first) for size in {len(syn.source) for syn in syns}}
    numbered = dict(enumerate(syns, first))
    # Each has its own port: with NAT, two services may lead to one port of a real server.
    sources = {sequence: _reserve_port(opened, syn.source) for sequence, syn in numbered.items()}

    def send(sequence: int, flags: int) -> None:
        source, target, mac = numbered[sequence]
        packet = bare_segment(sources[sequence], target, flags, sequence + (flags == RST))
        neighbour = device, _ETHERTYPES[len(source)], 0, 0, mac
        links[len(source)].sendto(with_ip_checksum(packet), neighbour)

    answers: dict[int, SynAnswer] = {}
    for _ in range(TRIES):
        if waiting := numbered.keys() - answers.keys():
            for sequence in sorted(waiting):
                send(sequence, SYN)
            for answer in _receive([*links.values()]):
                if answer.sequence in waiting:
                    answers[answer.sequence] = answer
                    waiting.remove(answer.sequence)
                    if not waiting:
                        break
    # The kernel sends no reset if it drops the answer, and the server would keep waiting.
    for sequence in numbered:
        if sequence not in answers or answers[sequence].kind is AnswerKind.ACCEPTED:
            send(sequence, RST)
    return [answers.get(sequence) for sequence in numbered]


def _open_link(opened: contextlib.ExitStack, size: int, first: int) -> socket.socket:
    """Return a socket that receives on all devices, because a server with DR may reply on any."""
    protocol = socket.htons(_ETHERTYPES[size])
    link = opened.enter_context(socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, protocol))
    protocol_at, header = _HEADERS[size]
    icmp = socket.IPPROTO_ICMP if size == 4 else socket.IPPROTO_ICMPV6
    # This director may be the busy master of other VIPs: admit only ICMP and answers to the SYNs.
    program = (
        (bpf.LOAD_BYTE, 0, 0, bpf.NETWORK + protocol_at),
        (bpf.EQUAL, 3, 0, icmp),
        (bpf.LOAD, 0, 0, bpf.NETWORK + header + 8),
        (bpf.AND, 0, 0, 0xFFFFFFFF ^ _NUMBER_MASK),
        (bpf.EQUAL, 0, 1, first),
        (bpf.RETURN, 0, 0, _READ_SIZE),
        (bpf.RETURN, 0, 0, 0),
    )
    bpf.attach_filter(link, program)
    bpf.set_receive_buffer(link, _BUFFER_SIZE)
    link.settimeout(SYN_INTERVAL)
    return link


def _reserve_port(opened: contextlib.ExitStack, address: Address) -> DestKey:
    """Return a port that no connection of another program has."""
    family = socket.AF_INET if len(address) == 4 else socket.AF_INET6
    holder = opened.enter_context(socket.socket(family))
    holder.bind((format_address(address), 0))
    return DestKey(address, holder.getsockname()[1])


def _receive(links: Sequence[socket.socket]) -> Iterator[SynAnswer]:
    by_number = {link.fileno(): link for link in links}
    poll = select.poll()
    for number in by_number:
        poll.register(number, select.POLLIN)
    deadline = time.monotonic() + SYN_INTERVAL
    while (left := deadline - time.monotonic()) > 0:
        for number, _ in poll.poll(left * 1000):
            if answer := read_answer(by_number[number].recv(_READ_SIZE)):
                yield answer
