"""The multicast groups that interfaces have joined, as the kernel lists them.

A socket keeps its membership when its interface loses it, as it does while the MTU is too small for
IP. So only these lists show whether packets to a group arrive.
"""

import sys
from collections.abc import Iterator
from pathlib import Path

from lvskeeper.units import Address


def joined_groups(family: int) -> dict[int, set[Address]]:
    """Return the groups of *family* by the index of their interface; empty if that is unknown.

    An interface on which this family does not work is missing.
    """
    # Linux has /proc/thread-self only since 3.17.
    folder = Path("/proc/thread-self/net")
    file = (folder if folder.exists() else Path("/proc/net")) / ("igmp6" if family == 6 else "igmp")
    try:
        lines = file.read_bytes().splitlines()
    except OSError:
        return {}
    groups: dict[int, set[Address]] = {}
    memberships = _read_ipv6(lines) if family == 6 else _read_ipv4(lines[1:])
    for index, group in memberships:
        groups.setdefault(index, set()).add(group)
    return groups


def _read_ipv6(lines: list[bytes]) -> Iterator[tuple[int, Address]]:
    for line in lines:
        index, _name, group, _rest = line.split(maxsplit=3)
        yield int(index), Address(bytes.fromhex(group.decode()))


def _read_ipv4(lines: list[bytes]) -> Iterator[tuple[int, Address]]:
    """Read a line for each interface, followed by an indented line for each of its groups."""
    index = 0
    for line in lines:
        word = line.split(maxsplit=1)[0]
        if line.startswith(b"\t"):
            yield index, Address(int(word, 16).to_bytes(4, sys.byteorder))
        else:
            index = int(word)
