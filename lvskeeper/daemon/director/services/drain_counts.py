"""Counts the connections that clients still have open to draining servers.

The counters of IPVS call a closed connection and a half-closed one "inactive", for two minutes, and
the handshake of a port scan "active", for one. Only the list of its entries has their states, and
shows how long they have been silent.
"""

import asyncio
import errno
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Container, Mapping, Sequence
from math import inf
from typing import Final, NamedTuple, final

from lvskeeper.core.ipvs.kernel_info import Timeouts
from lvskeeper.core.ipvs.open_connections import Open, silence_of, together
from lvskeeper.core.ipvs.overrides import Book, Left, Subject
from lvskeeper.core.ipvs.sync_messages import ListedConnection
from lvskeeper.core.ipvs.types import TRANSLATING, DestKey, Protocol
from lvskeeper.daemon.director.base.desired_ipvs import names_in_kernel, server_key
from lvskeeper.daemon.director.base.peer_connections import belongs_to, count_tracked
from lvskeeper.daemon.specs.director import DirectorSpec, VirtualServerSpec
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.ipvs.client import IpvsClient
from lvskeeper.kernel.ipvs.proc import FIXED_TIMEOUTS, HANDSHAKES, unclosed_entries
from lvskeeper.kernel.netlink.channel import NetlinkError
from lvskeeper.kernel.netlink.rtnetlink import machine_addresses
from lvskeeper.kernel.system.sysctls import (
    COPIES,
    RESCHEDULES,
    RUN_ESTIMATION,
    Requirement,
    read_number,
)
from lvskeeper.kernel.system.temporary_sysctls import HeldSysctls
from lvskeeper.units import Address

FIN_SILENCE: Final = 2
"""Seconds. With DR and TUN only the client's FIN passes, so its silence after that must do."""
FAST_PATH_GAP: Final = 2
"""Seconds for which the kernel may see no packet of a busy connection with ``fast_path``."""
LISTING_TIMEOUT: Final = 2.0
LISTING_SHARE: Final = 0.2
"""The largest share of time for listing the entries."""
_REUSE: Final = Requirement(RESCHEDULES.name, 3, "a reused port leads to a drained server")
"""With DR and TUN, a new connection otherwise follows a closed one from the same port."""

type Draining = Sequence[tuple[VirtualServerSpec, Sequence[DestKey]]]


class _Listed(NamedTuple):
    """The entries of a server in IPVS."""

    of_clients: Open
    probes: int
    """The probes of this director, which never end."""


@final
class DrainCounts:
    """Call :meth:`read`, which may take seconds, before each :meth:`left`."""

    def __init__(self) -> None:
        self.elsewhere: set[str] = set()
        """The draining virtual servers whose addresses this machine does not have."""
        self.has_others: Callable[[], bool] = lambda: False
        """Returns whether a server with DR or TUN is being drained without an order."""
        self._tracked: Mapping[Subject, Open] | None = None
        """The connections in conntrack; ``None`` if IPVS knows all connections."""
        self._listed: dict[Subject, _Listed] = {}
        self._longest_silence = inf
        self._next_listing = -inf
        self._sysctls: Final = HeldSysctls()

    def close(self) -> None:
        """Restore the sysctl."""
        self._sysctls.release("drain")

    async def read(
        self, book: Book, spec: DirectorSpec, client: IpvsClient, took_over_at: float
    ) -> None:
        """Read what the counters of IPVS do not say. Raises :class:`OperatorError`."""
        # A copy does not show when the peer has seen the last packet.
        self._longest_silence = time.monotonic() - took_over_at
        names = {subject.virtual for subject, order in book.entries.items() if order.drains}
        ordered = [found for found in spec.virtual_servers if found.name in names] if names else []
        if not (any(map(_one_way, ordered)) or self.has_others()):
            self.close()
        elif _may_set_reuse(spec):
            self._sysctls.hold("drain", [_REUSE])
        draining = [
            (virtual, servers)
            for virtual in ordered
            if (servers := book.draining(virtual.name, map(server_key, virtual.real_servers)))
        ]
        self._tracked = {} if spec.state_sync and spec.state_sync.tracks else None
        subjects = {Subject(virtual.name, key) for virtual, keys in draining for key in keys}
        self._listed = {subject: self._listed[subject] for subject in subjects & {*self._listed}}
        own = await asyncio.to_thread(machine_addresses) if ordered else ()
        self.elsewhere = {
            virtual.name
            for virtual in ordered
            if not any(key.fwmark or key.address in own for key in virtual.keys)
        }
        if subjects and (began := time.monotonic()) >= self._next_listing:
            self._listed = await asyncio.to_thread(_list, draining, client.timeouts(), own)
            self._next_listing = began + (time.monotonic() - began) / LISTING_SHARE
        if draining and self._tracked is not None:
            self._tracked = await asyncio.to_thread(count_tracked, draining, client.timeouts().tcp)

    def left(
        self, virtual: VirtualServerSpec, servers: Sequence[DestKey], client: IpvsClient
    ) -> dict[DestKey, Left]:
        """Return what is left in all services of *virtual*; nothing if the kernel is silent."""
        sums = {server: Counter[str]() for server in servers}
        for key in virtual.keys:
            try:
                found = {dest.key: dest for dest in client.stats(key).destinations}
            except OperatorError as error:
                cause = error.__cause__
                if isinstance(cause, NetlinkError) and cause.number == errno.ESRCH:
                    continue  # the kernel refused the service, or it is being removed
                return {}
            names = names_in_kernel(virtual, key, found.keys())
            for server in names.keys() & sums.keys():
                stats = found[names[server]]
                sums[server].update(
                    active=stats.active,
                    entries=stats.active + stats.inactive,
                    templates=stats.persistent,
                    packets=stats.counters.packets_in + stats.counters.packets_out,
                )
        return {server: self._left(virtual, server, sums[server]) for server in servers}

    def _left(self, virtual: VirtualServerSpec, server: DestKey, sums: Counter[str]) -> Left:
        subject, entries = Subject(virtual.name, server), sums["entries"]
        listing = self._listed.get(subject)
        listed = listing.of_clients if listing else Open()
        unclosed = entries
        if listing:  # it can miss entries
            established = sums["active"] - listed.handshakes - listing.probes
            unclosed = min(entries, max(listed.connections, established))
        is_complete = self._tracked is None or subject in self._tracked
        tracked = (self._tracked or {}).get(subject, Open())
        silence = min(listed.silence, tracked.silence)
        packets = None if listing else sums["packets"]
        if self._tracked and is_complete and _is_tracked(virtual, server):
            # IPVS misses the end of a connection that has moved, and renewals hide its silence.
            unclosed = min(unclosed, tracked.connections)
            silence = tracked.silence
            packets = None
        if virtual.fast_path:
            silence -= FAST_PATH_GAP
        silence = min(silence, self._longest_silence)
        is_known = is_complete and (packets is None or read_number(RUN_ESTIMATION) != 0)
        is_tcp = all(key.protocol is Protocol.TCP and not key.fwmark for key in virtual.keys)
        # Take the maximum, not the sum: conntrack also has most of the connections of IPVS.
        return Left(
            connections=max(unclosed, tracked.connections),
            templates=sums["templates"],
            complete=is_complete,
            closed=entries - unclosed,
            handshakes=max(listed.handshakes, tracked.handshakes),
            silence=max(0.0, silence) if is_known else None,
            packets=packets,
            are_inactive=is_tcp and not (sums["active"] or tracked.connections),
            has_udp=listed.has_udp or tracked.has_udp,
        )


def _one_way(virtual: VirtualServerSpec) -> set[DestKey]:
    return {server_key(real) for real in virtual.real_servers if real.forward not in TRANSLATING}


def _is_tracked(virtual: VirtualServerSpec, server: DestKey) -> bool:
    return bool(read_number(COPIES.name)) and server not in _one_way(virtual)


def _may_set_reuse(spec: DirectorSpec) -> bool:
    is_configured = any(name == "conn_reuse_mode" for name, _ in spec.sysctls)
    return spec.manage_sysctls and not is_configured and read_number(_REUSE.name) == 1


def _list(
    draining: Draining, timeouts: Timeouts, own: Container[Address]
) -> dict[Subject, _Listed]:
    """Return the open connections of each server; nothing if they cannot be listed. It blocks."""
    addresses = {server.address for _, servers in draining for server in servers}
    if (entries := unclosed_entries(addresses, LISTING_TIMEOUT)) is None:
        return {}
    reschedules = (read_number(_REUSE.name) or 0) >= 2
    kinds: defaultdict[tuple[Protocol, DestKey, DestKey, bool], Open] = defaultdict(Open)
    probes = Counter[Address]()
    for state, entry in entries:
        if entry.client.address in own:
            probes[entry.server.address] += 1
            continue
        single = _as_open(state, entry, timeouts)
        is_silent = reschedules and state == "FIN_WAIT" and single.silence >= FIN_SILENCE
        kind = entry.protocol, entry.virtual, entry.server, is_silent
        kinds[kind] = kinds[kind].plus(single)
    found = {}
    for virtual, servers in draining:
        one_way = _one_way(virtual)
        for server in servers:
            of_clients = together(
                part
                for (protocol, requested, real, is_silent), part in kinds.items()
                if real.address == server.address
                and (not is_silent if server in one_way else server.port in {0, real.port})
                and any(belongs_to(key, protocol, requested) for key in virtual.keys)
            )
            found[Subject(virtual.name, server)] = _Listed(of_clients, probes[server.address])
    return found


def _as_open(state: str, entry: ListedConnection, timeouts: Timeouts) -> Open:
    if state in HANDSHAKES:
        return Open(handshakes=1)
    known = {
        (Protocol.TCP, "ESTABLISHED"): timeouts.tcp,
        (Protocol.TCP, "FIN_WAIT"): timeouts.tcp_fin,
        (Protocol.UDP, "UDP"): timeouts.udp,
    }
    timeout = known.get(key := (entry.protocol, state)) or FIXED_TIMEOUTS.get(key, 0)
    return Open(1, silence_of(entry.left, [timeout]), has_udp=entry.protocol is Protocol.UDP)
