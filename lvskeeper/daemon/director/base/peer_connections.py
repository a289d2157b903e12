"""Counts the connections of draining servers in connection tracking.

A connection that came from the peer by ``state_sync`` has no entry in IPVS, so by the counters of
IPVS alone its server would look drained.
"""

import contextlib
from collections import Counter
from collections.abc import Iterable, Mapping

from lvskeeper.core.ipvs.overrides import Subject
from lvskeeper.core.ipvs.types import DestKey, Protocol, ServiceKey
from lvskeeper.daemon.specs.director import VirtualServerSpec
from lvskeeper.kernel.conntrack.client import ConntrackClient, Tracked
from lvskeeper.kernel.system.sysctls import ESTABLISHED, read_number, required_for_copies


def count_tracked(
    draining: Iterable[tuple[VirtualServerSpec, Iterable[DestKey]]], idle_limit: int
) -> Mapping[Subject, int]:
    """Return the connections of each draining server. It blocks, and raises ``OperatorError``.

    As in IPVS, TCP connections that have been idle for *idle_limit* seconds do not count. Most of
    them are synced copies whose end this director missed, and they would stay for days.
    """
    # An entry in use can also have one of the shorter timeouts.
    shorter = [read_number(sysctl.name) or 0 for sysctl in required_for_copies(idle_limit)]
    silent = range(max(idle_limit, *shorter) + 1, (read_number(ESTABLISHED) or 0) - idle_limit)
    entries: dict[bytes, Counter[tuple[int, DestKey, int]]] = {}
    found: Counter[Subject] = Counter()
    with contextlib.closing(ConntrackClient()) as conntrack:
        for virtual, servers in draining:
            for server in servers:
                if server.address not in entries:
                    entries[server.address] = _tally(conntrack.served_by(server.address), silent)
                found[Subject(virtual.name, server)] = sum(
                    number
                    for (protocol, requested, port), number in entries[server.address].items()
                    if port == (server.port or requested.port)
                    and any(belongs_to(key, protocol, requested) for key in virtual.keys)
                )
    return found


def _tally(entries: Iterable[Tracked], silent: range) -> Counter[tuple[int, DestKey, int]]:
    return Counter(
        (entry.protocol, entry.service, entry.server.port)
        for entry in entries
        if entry.service.address != entry.server.address  # not a check
        and not (entry.protocol == Protocol.TCP and entry.timeout in silent)
    )


def belongs_to(key: ServiceKey, protocol: int, requested: DestKey) -> bool:
    """Return whether a connection to *requested* may belong to the service *key*."""
    if key.fwmark:
        return True  # the entry does not show the mark of its packets
    return (key.protocol, key.address) == (protocol, requested.address) and key.port in {
        0,
        requested.port,
    }
