"""Counts the connections of draining servers in connection tracking.

A connection that came from the peer by ``state_sync`` has no entry in IPVS, so by the counters of
IPVS alone its server would look drained.
"""

import contextlib
from collections import defaultdict
from collections.abc import Iterable, Mapping
from functools import cache
from typing import Final

from lvskeeper.core.ipvs.open_connections import Open, silence_of, together
from lvskeeper.core.ipvs.overrides import Subject
from lvskeeper.core.ipvs.types import DestKey, Protocol, ServiceKey
from lvskeeper.daemon.specs.director import VirtualServerSpec
from lvskeeper.kernel.conntrack.client import TCP_OPENING, ConntrackClient, Tracked
from lvskeeper.kernel.system.sysctls import ESTABLISHED, read_number, required_for_copies

_TIMEOUTS: Final[dict[tuple[int, bytes | None], tuple[str, ...]]] = {
    (Protocol.TCP, b"\3"): (
        "tcp_timeout_established", "tcp_timeout_unacknowledged", "tcp_timeout_max_retrans",
    ),
    (Protocol.TCP, b"\4"): ("tcp_timeout_fin_wait",),
    (Protocol.TCP, b"\5"): ("tcp_timeout_close_wait",),
    (Protocol.TCP, b"\6"): ("tcp_timeout_last_ack",),
    (Protocol.UDP, None): ("udp_timeout", "udp_timeout_stream"),
}  # fmt: skip
"""By protocol and state, the sysctls of the timeouts that a packet may set."""


def count_tracked(
    draining: Iterable[tuple[VirtualServerSpec, Iterable[DestKey]]], idle_limit: int
) -> Mapping[Subject, Open]:
    """Return the connections of each draining server. It blocks, and raises ``OperatorError``.

    As in IPVS, TCP connections that have been idle for *idle_limit* seconds do not count. Most of
    them are synced copies whose end this director missed, and they would stay for days.
    """
    # An entry in use can also have one of the shorter timeouts.
    shorter = [read_number(sysctl.name) or 0 for sysctl in required_for_copies(idle_limit)]
    silent = range(max(idle_limit, *shorter) + 1, (read_number(ESTABLISHED) or 0) - idle_limit)
    entries: dict[bytes, Mapping[tuple[int, DestKey, int], Open]] = {}
    found = {}
    with contextlib.closing(ConntrackClient()) as conntrack:
        for virtual, servers in draining:
            for server in servers:
                if server.address not in entries:
                    entries[server.address] = _tally(conntrack.served_by(server.address), silent)
                found[Subject(virtual.name, server)] = together(
                    part
                    for (protocol, requested, port), part in entries[server.address].items()
                    if port == (server.port or requested.port)
                    and any(belongs_to(key, protocol, requested) for key in virtual.keys)
                )
    return found


def _tally(entries: Iterable[Tracked], silent: range) -> Mapping[tuple[int, DestKey, int], Open]:
    timeouts = cache(_read_timeouts)
    found: defaultdict[tuple[int, DestKey, int], Open] = defaultdict(Open)
    for entry in entries:
        is_check = entry.service.address == entry.server.address
        if is_check or (entry.protocol == Protocol.TCP and entry.timeout in silent):
            continue
        if entry.tcp_state in TCP_OPENING:
            single = Open(handshakes=1)
        else:
            silence = silence_of(entry.timeout, timeouts(entry.protocol, entry.tcp_state))
            single = Open(1, silence, has_udp=entry.protocol == Protocol.UDP)
        key = entry.protocol, entry.service, entry.server.port
        found[key] = found[key].plus(single)
    return found


def _read_timeouts(protocol: int, state: bytes | None) -> list[int]:
    names = _TIMEOUTS.get((protocol, state), ())
    return [read_number(f"net/netfilter/nf_conntrack_{name}") or 0 for name in names]


def belongs_to(key: ServiceKey, protocol: int, requested: DestKey) -> bool:
    """Return whether a connection to *requested* may belong to the service *key*."""
    if key.fwmark:
        return True  # the entry does not show the mark of its packets
    return (key.protocol, key.address) == (protocol, requested.address) and key.port in {
        0,
        requested.port,
    }
