"""Counts the connections that clients still have open to draining servers.

The counters of IPVS call a closed connection and a half-closed one "inactive", for two minutes.
Only the list of its entries has their states.
"""

import asyncio
import errno
import time
from collections import Counter
from collections.abc import Container, Mapping, Sequence
from math import inf
from typing import Final, TypeAlias, final

from msgspec.structs import replace

from lvskeeper.core.ipvs.overrides import Book, Left, Subject
from lvskeeper.core.ipvs.types import TRANSLATING, DestKey, Protocol
from lvskeeper.daemon.director.base.desired_ipvs import names_in_kernel, server_key
from lvskeeper.daemon.director.base.peer_connections import belongs_to, count_tracked
from lvskeeper.daemon.specs.director import DirectorSpec, VirtualServerSpec
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.ipvs.client import IpvsClient
from lvskeeper.kernel.ipvs.proc import unclosed_entries
from lvskeeper.kernel.netlink.channel import NetlinkError
from lvskeeper.kernel.netlink.rtnetlink import machine_addresses
from lvskeeper.kernel.system.sysctls import COPIES, RESCHEDULES, Requirement, read_number
from lvskeeper.kernel.system.temporary_sysctls import HeldSysctls
from lvskeeper.units import Address

FIN_SILENCE: Final = 2
"""Seconds. With DR and TUN only the client's FIN passes, so its silence after that must do."""
LISTING_TIMEOUT: Final = 2.0
LISTING_SHARE: Final = 0.2
"""The largest share of time for listing the entries."""
_REUSE: Final = Requirement(RESCHEDULES.name, 3, "a reused port leads to a drained server")
"""With DR and TUN, a new connection otherwise follows a closed one from the same port."""

Draining: TypeAlias = Sequence[tuple[VirtualServerSpec, Sequence[DestKey]]]


@final
class DrainCounts:
    """Call :meth:`read`, which may take seconds, before each :meth:`left`."""

    def __init__(self) -> None:
        self.elsewhere: set[str] = set()
        """The draining virtual servers whose addresses this machine does not have."""
        self._tracked: Mapping[Subject, int] | None = None
        """The connections in conntrack; ``None`` if IPVS knows all connections."""
        self._listed: dict[Subject, int] = {}
        self._active: set[Subject] = set()
        """The servers for which no listing is needed, because they had established connections."""
        self._next_listing = -inf
        self._sysctls: Final = HeldSysctls()

    def close(self) -> None:
        """Restore the sysctl."""
        self._sysctls.release("drain")

    async def read(self, book: Book, spec: DirectorSpec, client: IpvsClient) -> None:
        """Read what the counters of IPVS do not say. Raises :class:`OperatorError`."""
        names = {subject.virtual for subject, order in book.entries.items() if order.drains}
        ordered = [found for found in spec.virtual_servers if found.name in names] if names else []
        if not any(map(_one_way, ordered)):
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
        self._active &= subjects
        self._listed = {subject: self._listed[subject] for subject in subjects & {*self._listed}}
        own = await asyncio.to_thread(machine_addresses) if ordered else ()
        self.elsewhere = {
            virtual.name
            for virtual in ordered
            if not any(key.fwmark or key.address in own for key in virtual.keys)
        }
        if subjects - self._active and (began := time.monotonic()) >= self._next_listing:
            self._listed = await asyncio.to_thread(_list, draining, client.timeouts().tcp_fin, own)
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
        self._active.discard(subject)
        if sums["active"]:
            self._active.add(subject)
            self._listed.pop(subject, None)
        unclosed = min(entries, self._listed.get(subject, entries))
        tracked = self._tracked.get(subject) if self._tracked is not None else 0
        if self._tracked and tracked is not None and _is_tracked(virtual, server):
            unclosed = min(unclosed, tracked)  # IPVS misses the end of a connection that has moved
        # Take the maximum, not the sum: conntrack also has most of the connections of IPVS.
        connections, is_complete = max(unclosed, tracked or 0), tracked is not None
        left = Left(connections, sums["templates"], is_complete, entries - unclosed)
        is_tcp = all(key.protocol is Protocol.TCP and not key.fwmark for key in virtual.keys)
        is_unknown = is_tcp and not (sums["active"] or tracked or subject in self._listed)
        return replace(left, packets=sums["packets"]) if is_unknown else left


def _one_way(virtual: VirtualServerSpec) -> set[DestKey]:
    return {server_key(real) for real in virtual.real_servers if real.forward not in TRANSLATING}


def _is_tracked(virtual: VirtualServerSpec, server: DestKey) -> bool:
    return bool(read_number(COPIES.name)) and server not in _one_way(virtual)


def _may_set_reuse(spec: DirectorSpec) -> bool:
    is_configured = any(name == "conn_reuse_mode" for name, _ in spec.sysctls)
    return spec.manage_sysctls and not is_configured and read_number(_REUSE.name) == 1


def _list(draining: Draining, fin_timeout: int, own: Container[Address]) -> dict[Subject, int]:
    """Return the open connections of each server; nothing if they cannot be listed. It blocks."""
    addresses = {server.address for _, servers in draining for server in servers}
    if (entries := unclosed_entries(addresses, LISTING_TIMEOUT)) is None:
        return {}
    reschedules = (read_number(_REUSE.name) or 0) >= 2
    kinds = Counter(
        (
            entry.protocol,
            entry.virtual,
            entry.server,
            reschedules and state == "FIN_WAIT" and entry.left < fin_timeout - FIN_SILENCE,
        )
        for state, entry in entries
        if entry.client.address not in own  # the probes of this director never end
    )
    found = {}
    for virtual, servers in draining:
        one_way = _one_way(virtual)
        for server in servers:
            found[Subject(virtual.name, server)] = sum(
                number
                for (protocol, requested, real, is_silent), number in kinds.items()
                if real.address == server.address
                and (not is_silent if server in one_way else server.port in {0, real.port})
                and any(belongs_to(key, protocol, requested) for key in virtual.keys)
            )
    return found
