"""Finds real servers that the kernel lists with another port than the configuration.

With DR and TUN a packet keeps its port, so the real server's port is only a part of its key.
keepalived writes the service's port there, or 0 with a firewall mark.
"""

from collections.abc import Collection, Iterable
from typing import Final

from lvskeeper.core.ipvs.types import DestKey, Forward

_KEEP_PORT: Final = frozenset({Forward.DR, Forward.TUN})


def kernel_names(
    wanted: Iterable[tuple[DestKey, Forward]], present: Collection[DestKey]
) -> dict[DestKey, DestKey]:
    """Return the key that each of *wanted* has in *present*; absent ones are left out.

    *wanted* are all real servers of one service, so that no two get the same entry.
    """
    missing = []
    names = {}
    for key, forward in wanted:
        if key in present:
            names[key] = key
        elif forward in _KEEP_PORT:
            missing.append(key)
    if missing:
        free = sorted(set(present) - names.keys())
        for key in missing:
            name = next((server for server in free if server.address == key.address), None)
            if name is not None:
                free.remove(name)
                names[key] = name
    return names
