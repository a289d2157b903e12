"""Reserves conntrack and neighbour entries for the packets to and from peers.

This process runs only while a table is full, so it normally leaves no trace in the kernel. An
nftables table records the flows, even if their packets are then dropped. The process reserves
entries for these flows, so that their next packets pass.
"""

import contextlib
import select
import socket
import time
from collections import deque
from collections.abc import Collection
from math import inf
from typing import Final, final

from lvskeeper.core.ipvs.types import Protocol
from lvskeeper.daemon.overload.full_tables import CONNTRACK, NEIGHBOURS, FullTables
from lvskeeper.daemon.specs.own_packets import OwnPackets
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.conntrack.own_entries import OwnEntries
from lvskeeper.kernel.conntrack.table_size import entries, entry_limit
from lvskeeper.kernel.netlink.channel import NetlinkError, NetlinkLostError
from lvskeeper.kernel.network.neighbour_table import NeighbourTable
from lvskeeper.kernel.nft import own_flows
from lvskeeper.kernel.nft.dumps import TableReader
from lvskeeper.kernel.nft.own_flows import Flow
from lvskeeper.kernel.nft.small_table import SmallTable
from lvskeeper.kernel.system.namespace import separate_ipvs
from lvskeeper.kernel_names import numbered

POLL_INTERVAL: Final = 0.1
"""Seconds between two checks of all flows: conntrackd or an administrator may delete an entry."""
RECHECK_INTERVAL: Final = 1.0
"""Seconds between two checks of the table, and between two attempts for an untracked flow."""
TRIES: Final = 3
"""Evictions per attempt for one flow, because a client may take the freed slot first."""
MAX_REPLACED: Final = 60
"""Evictions per minute, so that forged packets cannot make this process cut many connections."""


@final
class Reservations:
    """Holds the reserved entries.

    Its methods raise :class:`OperatorError`, ``NetlinkError`` and ``NetlinkLostError``.
    """

    def __init__(self, packets: Collection[OwnPackets]) -> None:
        self._packets = packets
        self._servers = {kind.port for kind in packets if kind.protocol == Protocol.TCP}
        self._peers = {kind.address for kind in packets if kind.protocol == Protocol.TCP}
        self._table = SmallTable(own_flows.TABLE, "note the packets of peers")
        self._reader = TableReader(numbered(own_flows.TABLE))
        self._entries, self._neighbours = OwnEntries(), NeighbourTable()
        self._checked: dict[Flow, float] = {}
        self._untracked: frozenset[Flow] = frozenset()
        self._text = ""
        self._written_at = self._restored_at = -inf
        self._replaced: deque[float] = deque([-inf] * MAX_REPLACED, MAX_REPLACED)

    def turn(self, tables: Collection[str], now: float) -> None:
        """Reserve the entries that recent flows need in the full *tables*."""
        untracked = self._secure_flows(now) if CONNTRACK in tables else frozenset()
        is_old = bool(untracked) and now - self._written_at > own_flows.UNTRACKED_TIMEOUT / 3
        if untracked != self._untracked or is_old or not self._text:
            self._text = own_flows.table_text([kind.pattern for kind in self._packets], untracked)
            self._table.write(
                self._text, own_flows.untracking(untracked) if self._written_at > -inf else None
            )
            self._untracked, self._written_at = untracked, now
        elif now - self._restored_at >= RECHECK_INTERVAL:
            self._restored_at = now
            self._table.restore()
        if NEIGHBOURS in tables:
            for hop in own_flows.read_next_hops(self._reader):
                is_host = len(hop.address) == 16 and hop.address[0] != 0xFF
                for neighbour in (hop.solicited, hop) if is_host else (hop,):
                    self._neighbours.reserve(neighbour)

    def close(self) -> None:
        """Undo all, also what a killed process left. Conntrack entries end by their timeouts."""
        self._neighbours.release_all()
        self._entries.close()
        self._neighbours.close()
        self._table.write("")

    def _secure_flows(self, now: float) -> frozenset[Flow]:
        """Reserve a conntrack entry for each recent flow; return the flows that get none."""
        seen = frozenset(own_flows.read_flows(self._reader))
        flows = frozenset(map(self._original, seen))
        living = {flow.source for flow in seen if flow.protocol == Protocol.TCP}
        self._checked = {flow: self._checked.get(flow, -inf) for flow in flows}
        untracked = set(self._untracked & flows)
        for flow, checked in self._checked.items():
            if flow not in untracked or now - checked >= RECHECK_INTERVAL:
                self._checked[flow] = now
                # Each call has a new port, so calls to a dead peer would evict without end.
                is_in_vain = (
                    flow.protocol == Protocol.TCP and flow.destination in self._peers - living
                )
                if self._entries.secure(flow) or (
                    not is_in_vain and self._make_room(flow, flows, now)
                ):
                    untracked.discard(flow)
                else:
                    untracked.add(flow)
        return frozenset(untracked)

    def _original(self, flow: Flow) -> Flow:
        is_reply = flow.protocol == Protocol.TCP and flow.ports[1] not in self._servers
        return flow.reply if is_reply else flow

    def _make_room(self, flow: Flow, own: frozenset[Flow], now: float) -> bool:
        for _ in range(TRIES):
            # If the limit was lowered below the number of entries, one eviction makes no room.
            if now - self._replaced[0] < 60 or entries() > entry_limit() + 1:
                return False
            self._replaced.append(now)
            if self._entries.replace_other(flow, own | {own_flow.reply for own_flow in own}):
                return True
        return False


def overload_main(
    sock: socket.socket, packets: Collection[OwnPackets], tables: FullTables, *, of_ipvs: bool
) -> int:
    """Work until the *tables* have room or *sock* is closed; write a failure to *sock*."""
    if of_ipvs:
        separate_ipvs()
    try:
        with contextlib.closing(Reservations(packets)) as reservations:
            while full := tables.poll(now := time.monotonic()):
                reservations.turn(full, now)
                pause = max(POLL_INTERVAL, 4 * (time.monotonic() - now))
                if select.select([sock], [], [], pause)[0]:
                    break
    except (OperatorError, OSError, NetlinkError, NetlinkLostError) as error:
        with contextlib.suppress(OSError):
            sock.sendall(str(getattr(error, "message", error)).encode())
        return ExitStatus.KERNEL
    return ExitStatus.OK
