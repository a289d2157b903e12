"""The sockets that listen in this network namespace."""

import contextlib
import struct
from collections.abc import Iterator
from itertools import islice, takewhile
from pathlib import Path
from typing import Final

from lvskeeper.units import Address

_LISTEN: Final = "0A"
_UNCONNECTED: Final = "07"


def tcp_listeners() -> Iterator[tuple[Address, int]]:
    """Yield the addresses and ports of listening TCP sockets."""
    for name in ("tcp", "tcp6"):
        # The kernel lists them before the connections, which may be millions.
        yield from map(_local_end, takewhile(lambda row: row[3] == _LISTEN, _rows(name)))


def udp_listeners() -> Iterator[tuple[Address, int]]:
    """Yield the addresses and ports of UDP sockets that accept datagrams from any sender."""
    for name in ("udp", "udp6"):
        yield from (_local_end(row) for row in _rows(name) if row[3] == _UNCONNECTED)


def _rows(name: str) -> Iterator[list[str]]:
    path = Path("/proc/thread-self/net", name)
    with contextlib.suppress(OSError), path.open(encoding="ascii") as file:
        yield from map(str.split, islice(file, 1, None))


def _local_end(row: list[str]) -> tuple[Address, int]:
    address, _, port = row[1].partition(":")
    words = struct.iter_unpack("!I", bytes.fromhex(address))
    return Address(b"".join(struct.pack("=I", *word) for word in words)), int(port, 16)
