"""Addresses and neighbours of a namespace, read without a process: waits poll them.

It shares no code with the product, whose work it judges.
"""

import socket
import sys
from collections.abc import Iterator
from struct import Struct
from typing import Final

from support.networks.fullnat_net import namespace

from lvskeeper.lab.netns import Namespace

_HEADER: Final = Struct("=IHHII")
_ATTRIBUTE: Final = Struct("=HH")
_ERROR, _DONE, _GET_ADDRESSES, _GET_NEIGHBOURS = 2, 3, 22, 30
_DUMP, _INTERRUPTED = 0x301, 0x10
_IFA_ADDRESS, _IFA_LOCAL = 1, 2
_NDA_DST, _NDA_LLADDR = 1, 2


def addresses(host: Namespace) -> set[bytes]:
    """Return the addresses of all devices of *host*."""
    with namespace(host.name):
        return {one.get(_IFA_LOCAL) or one[_IFA_ADDRESS] for _, one in _dump(_GET_ADDRESSES, 8)}


def addresses_of_device(device: str) -> list[tuple[bytes, int]]:
    """Return the addresses of *device* in this namespace, with the lengths of their prefixes."""
    index = socket.if_nametoindex(device).to_bytes(4, sys.byteorder)
    found = _dump(_GET_ADDRESSES, 8)
    return [(one[_IFA_ADDRESS], head[1]) for head, one in found if head[4:] == index]


def neighbours(host: Namespace) -> dict[bytes, str]:
    """Return the MAC of each neighbour that *host* has resolved."""
    with namespace(host.name):
        found = _dump(_GET_NEIGHBOURS, 12)
    return {one[_NDA_DST]: one[_NDA_LLADDR].hex(":") for _, one in found if _NDA_LLADDR in one}


def _dump(request: int, fixed: int) -> list[tuple[bytes, dict[int, bytes]]]:
    """Return the first *fixed* bytes of each entry, and the attributes that follow."""
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW) as sock:
        while True:
            sock.send(_HEADER.pack(_HEADER.size + fixed, request, _DUMP, 0, 0) + bytes(fixed))
            messages = [*_messages(sock)]
            # A change during the dump may hide an entry
            if not any(flags & _INTERRUPTED for flags, _ in messages):
                return [
                    (body[:fixed], dict(_attributes(body[fixed:]))) for _, body in messages[:-1]
                ]


def _messages(sock: socket.socket) -> Iterator[tuple[int, bytes]]:
    """Yield flags and body of each message of a dump; the last message only ends it."""
    while True:
        data = sock.recv(1 << 16)
        while data:
            size, kind, flags, _, _ = _HEADER.unpack_from(data)
            assert kind != _ERROR, data
            yield flags, data[_HEADER.size : size]
            if kind == _DONE:
                return
            data = data[(size + 3) & ~3 :]


def _attributes(data: bytes) -> Iterator[tuple[int, bytes]]:
    while data:
        size, kind = _ATTRIBUTE.unpack_from(data)
        yield kind, data[_ATTRIBUTE.size : size]
        data = data[(size + 3) & ~3 :]
