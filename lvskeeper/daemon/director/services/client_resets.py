"""Ends the connections to real servers that have been down for a while, or have left."""

import asyncio
import contextlib
import time
from collections import ChainMap
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator, Mapping
from collections.abc import Set as AbstractSet
from functools import partial
from itertools import chain
from typing import Final, final, override

from msgspec.structs import replace

from lvskeeper.core.fullnat.client_resets import TABLE, FailedServer, changes_text, resets_text
from lvskeeper.core.ipvs.types import TRANSLATING, Destination, DestKey, Entry, Protocol, ServiceKey
from lvskeeper.daemon.director.base.component import Component, Director, Job
from lvskeeper.daemon.director.services.ipvs_table import IpvsTable
from lvskeeper.daemon.director.services.virtual_servers import VirtualServers, VirtualServerState
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.conntrack.client import ConntrackClient
from lvskeeper.kernel.ipvs.proc import LISTING_TIMEOUT, clients_of
from lvskeeper.kernel.netlink.rtnetlink import ways_out
from lvskeeper.kernel.netlink.rtnetlink_codec import LOOPBACK
from lvskeeper.kernel.network.forged_segments import nudge
from lvskeeper.kernel.nft.small_table import SmallTable
from lvskeeper.kernel.system.programs import find_program
from lvskeeper.kernel.system.sysctls import CONNTRACK, read_number
from lvskeeper.observe.events import health as events
from lvskeeper.observe.events.catalogue import UpkeepFailed
from lvskeeper.observe.views.director import IpvsProcessView

INTERVAL: Final = 0.25
"""Seconds between two searches for servers whose clients must be reset."""
MAX_LISTINGS: Final = 2
"""Most groups of failed servers whose clients are listed at a time; each group takes a thread."""
MANY: Final = 200
"""With more failed servers than this, listing clients takes at most :data:`SHARE` of the time."""
SHARE: Final = 0.1
MAX_SEARCH_INTERVAL: Final = 10.0
ANSWER_TIMEOUT: Final = 0.2
"""Seconds to wait for idle clients to answer before the kernel forgets their connections."""
AGAIN: Final = (0.3, 1.0)
"""Pauses in seconds before idle clients are nudged again. Packets get lost, and Linux answers only
twice a second.
"""

type Clients = dict[FailedServer, dict[DestKey, bool]]
"""With each client, whether its connection is sure to be open. Otherwise it may be half closed."""


@final
class ClientResets(Component):
    """Resets the clients of failed servers, and makes the kernel forget their connections."""

    def __init__(
        self,
        director: Director,
        virtual_servers: VirtualServers,
        open_table: Callable[[], Awaitable[IpvsTable]],
        departed: Callable[[], Iterable[tuple[ServiceKey, Destination]]],
        is_backup: Callable[[], bool],
    ) -> None:
        """*departed* returns further servers, beside those with ``on_server_down reset``."""
        super().__init__(director)
        self._is_backup = is_backup
        self._departed = departed
        self._destinations: dict[FailedServer, Destination] = {}
        """Those further servers, which the configuration may no longer have."""
        self._is_first = True
        self._open_table = open_table
        self._virtual_servers = virtual_servers
        self._names: frozenset[str] = frozenset()
        """The virtual servers in which a real server has ``on_server_down reset``."""
        self._may_set_sysctls = True
        self._rules = SmallTable(TABLE, "reset the clients of failed servers")
        self._has_rules = False
        self._failed: frozenset[FailedServer] = frozenset()
        self._by_name: dict[str, tuple[FailedServer, ...]] = {}
        """The failed servers by virtual server."""
        self._unsettled: set[str] = set()
        """The virtual servers whose failed servers may have changed."""
        self._listings = 0
        self._ended: frozenset[FailedServer] = frozenset()
        """The failed servers whose connections this director has ended."""
        self._lock = asyncio.Lock()
        self._ending: set[asyncio.Task[None]] = set()
        self._total = 0
        """Connections that were ended."""

    @override
    async def before_table(self, spec: DirectorSpec) -> None:
        self._names = frozenset(
            virtual.name
            for virtual in spec.virtual_servers
            for server in virtual.real_servers
            if server.reset_after is not None
        )
        self._may_set_sysctls = spec.manage_sysctls
        self._unsettled |= self._names | self._by_name.keys()
        # A killed IPVS process's rules may name servers that are about to return.
        if self._names or self._is_first:
            self._is_first = False
            await self.check_tables()

    @override
    async def after_table(self, spec: DirectorSpec) -> None:
        self._unsettled |= self._names | self._by_name.keys()

    @override
    async def check_tables(self) -> None:
        await asyncio.to_thread(self._rules.restore)

    @override
    def jobs(self) -> Iterator[Job]:
        is_open = self._director.is_open
        yield Job("resets of clients", self._reset_failed, INTERVAL, SHARE, when=is_open)

    @override
    async def describe(self, view: IpvsProcessView) -> IpvsProcessView:
        return replace(view, reset_clients=self._total)

    async def _reset_failed(self) -> None:
        """Reset the clients of servers that have been down for long enough, and of no others."""
        async with self._lock:
            names, self._unsettled = self._unsettled, set()
            for name in names:
                self._by_name[name] = tuple(self._find_failed(name))
                if not self._by_name[name]:
                    del self._by_name[name]
            self._destinations, table = self._find_departed(), await self._open_table()
            # A server must have left the table first.
            left = (
                it
                for it in self._destinations
                if it in self._failed or not table.is_pending(it.service)
            )
            failed = frozenset(chain(left, *self._by_name.values()))
            await self._reject(failed)
            news = failed - self._ended if self._listings < MAX_LISTINGS else frozenset()
            spec = self._director.spec
            if news and (spec.sync or spec.state_sync):
                # A backup keeps its copies: the master may still reach the server.
                if self._is_backup():  # a firewall mark has no address that would show it
                    news = frozenset(failure for failure in news if not failure.service.fwmark)
                news = await asyncio.to_thread(_served_here, news)
            self._ended |= news
        if news:
            # Use a task, so that changes of the rules need not wait for idle clients.
            self._listings += 1
            task = asyncio.create_task(self._end_connections(news))
            self._ending.add(task)
            task.add_done_callback(self._ending.discard)

    async def spare(self, changed: Iterable[VirtualServerState]) -> None:
        """Stop resetting the clients of servers that are about to return to the IPVS table.

        It starts no resets, because a server that has just failed must leave the table first.
        Raises :class:`OperatorError`.
        """
        names = self._names.intersection(virtual.spec.name for virtual in changed)
        self._unsettled |= names
        back = {
            failure
            for name in names & self._by_name.keys()
            for failure in {*self._by_name[name]}.difference(self._find_failed(name))
        }
        if self._destinations:
            written = {*chain.from_iterable(self._by_name.values())} - back
            back |= self._destinations.keys() - self._find_departed().keys() - written
        if back:
            async with self._lock:
                await self._reject(self._failed - back)

    @override
    async def remove(self) -> None:
        self._names, self._by_name, self._destinations = frozenset(), {}, {}
        async with self._lock:
            await self.close()

    @override
    async def close(self) -> None:
        """Remove the rules."""
        for task in self._ending:
            task.cancel()
        await asyncio.gather(*self._ending, return_exceptions=True)
        await self._reject(frozenset())

    def _find_failed(self, name: str) -> Iterator[FailedServer]:
        virtual, now = self._virtual_servers.get(name), asyncio.get_running_loop().time()
        if virtual is None or name not in self._names:
            return
        for server, state in zip(
            virtual.spec.real_servers, virtual.pool.servers.values(), strict=True
        ):
            if state.up or server.reset_after is None:
                continue
            if now - state.since < server.reset_after:
                self._unsettled.add(name)
                continue
            for key in virtual.spec.keys:
                yield FailedServer(key, server.key_in(key), server.forward in TRANSLATING)

    def _find_departed(self) -> dict[FailedServer, Destination]:
        if not (departed := [*self._departed()]):
            return {}
        # No file must need conntrack or nftables only for these servers.
        tracks = bool(read_number(CONNTRACK.name) and find_program("nft"))
        # A rule for a removed service would also reset the clients of one that takes its place.
        virtuals = self._director.spec.virtual_servers if tracks else ()
        tracked = {key for virtual in virtuals for key in virtual.keys}
        return {
            FailedServer(key, server.key, key in tracked and server.forward in TRANSLATING): server
            for key, server in departed
        }

    async def _reject(self, failed: frozenset[FailedServer]) -> None:
        if failed == self._failed:
            return
        needs_rules = bool(failed and self._names) or any(it.is_tracked for it in failed)
        if needs_rules or self._has_rules:
            whole = partial(resets_text, failed) if needs_rules else ""
            edit = changes_text(self._failed, failed) if needs_rules and self._has_rules else None
            await asyncio.to_thread(self._rules.write, whole, edit)
        self._has_rules = needs_rules
        self._failed, self._ended = failed, self._ended & failed

    async def _end_connections(self, failed: frozenset[FailedServer]) -> None:
        loop, began = asyncio.get_running_loop(), time.monotonic()
        try:
            clients = await self._wake_and_forget(failed)
        finally:
            # Health changes wait while the kernel expires connections, so pause to batch many
            # failures into a few large groups.
            pause = (time.monotonic() - began) / SHARE if len(self._failed) > MANY else 0
            loop.call_later(min(pause, MAX_SEARCH_INTERVAL), self._end_listing)
        for pause in AGAIN:
            await asyncio.sleep(pause)
            await self._wake(clients)

    def _end_listing(self) -> None:
        self._listings -= 1

    async def _wake_and_forget(self, failed: frozenset[FailedServer]) -> Clients:
        # List the two groups in parallel: their clients come from conntrack and from IPVS, and
        # IPVS's list is slow.
        tracked = frozenset(failure for failure in failed if failure.is_tracked)
        groups = filter(None, (tracked, failed - tracked))
        clients = dict(ChainMap(*await asyncio.gather(*map(self._find_and_wake, groups))))
        for failure, found in sorted(clients.items()):
            if count := sum(found.values()):
                self._total += count
                self._emit(events.ClientsReset(str(failure.service), str(failure.server), count))
        try:
            await self._forget(failed, await self._open_table())
        except OperatorError as error:
            self._emit(UpkeepFailed(error.message, error.hint))
        return clients

    async def _find_and_wake(self, failed: frozenset[FailedServer]) -> Clients:
        began = time.monotonic()
        clients = await self._list_clients(failed)
        was_quick = time.monotonic() - began < LISTING_TIMEOUT / 2
        if await self._wake(clients):
            await asyncio.sleep(ANSWER_TIMEOUT)
        # The kernel's lists skip entries while others come and go, so read a list twice if that is
        # quick. A slow second read would keep UDP and DR clients waiting.
        if was_quick:
            for failure, found in (await self._list_clients(failed)).items():
                clients[failure] = found | clients.get(failure, {})
        return clients

    async def _list_clients(self, failed: frozenset[FailedServer]) -> Clients:
        try:
            return await asyncio.to_thread(_find_clients, failed)
        except OperatorError as error:
            message = f"idle clients are reset only at their next packet: {error.message}"
            self._emit(UpkeepFailed(message, error.hint))
            return {}

    async def _wake(self, clients: Clients) -> bool:
        """Make the TCP *clients* send a packet; return whether there are any."""
        connections = [
            (client, failure.virtual)
            for failure, found in clients.items()
            if failure.service.protocol is Protocol.TCP
            for client in found
        ]
        if connections:
            await asyncio.to_thread(nudge, connections)
        return bool(connections)

    async def _forget(self, failed: frozenset[FailedServer], table: IpvsTable) -> None:
        """Expire the connections, so that even a client that reuses its port gets a live server."""
        if not self._may_set_sysctls:
            return
        idle = await self._virtual_servers.idle({})
        for failure in failed & self._destinations.keys():
            if (
                entry := idle.get(failure.service) or table.desired.get(failure.service)
            ) is not None:
                others = entry.destinations if failure.service in idle else {}
                servers = {failure.server: self._destinations[failure], **others}
                idle[failure.service] = replace(entry, destinations=servers)
        news, earlier = (
            {(failure.service, failure.server) for failure in part}
            for part in (self._ended & failed, self._ended - failed)
        )
        await table.expire(news, _without(idle, earlier))
        await asyncio.to_thread(_forget_flows, failed & self._failed)


def _without(
    idle: Mapping[ServiceKey, Entry], servers: AbstractSet[tuple[ServiceKey, DestKey]]
) -> dict[ServiceKey, Entry]:
    """Return *idle* without *servers*, whose connections need no protection any more."""
    return {
        key: replace(entry, destinations=left)
        for key, entry in idle.items()
        if (
            left := {
                name: destination
                for name, destination in entry.destinations.items()
                if (key, name) not in servers
            }
        )
    }


def _served_here(failed: Collection[FailedServer]) -> frozenset[FailedServer]:
    """Return *failed* without the services whose address is on another machine."""
    ways = ways_out({failure.service.address for failure in failed if failure.service.address})
    return frozenset(
        server for server in failed if ways.get(server.service.address, LOOPBACK) == LOOPBACK
    )


def _find_clients(failed: Collection[FailedServer]) -> Clients:
    """Return the clients of *failed*, for the services whose packets come here.

    A backup may know the connections too (``state_sync``), but does not have the virtual address.
    Raises :class:`OperatorError`.
    """
    here = [failure for failure in _served_here(failed) if failure.service.port]
    # IPVS does not know the connections that came from the peer by conntrackd.
    wanted_pairs = {
        (failure.service, failure.server): failure for failure in here if not failure.is_tracked
    }
    found = {wanted_pairs[key]: clients for key, clients in clients_of(wanted_pairs.keys()).items()}
    with contextlib.closing(ConntrackClient()) as conntrack:
        for failure in here:
            if failure.is_tracked:
                ends = failure.service.protocol, failure.virtual, failure.server
                found[failure] = dict.fromkeys(conntrack.clients_of(*ends), True)
    return {failure: clients for failure, clients in found.items() if clients}


def _forget_flows(failed: Iterable[FailedServer]) -> None:
    """Delete the UDP flows that came from the peer by conntrackd, because they bypass IPVS."""
    with contextlib.closing(ConntrackClient()) as conntrack:
        for failure in failed:
            if failure.is_tracked and failure.service.protocol is Protocol.UDP:
                conntrack.forget(Protocol.UDP, failure.virtual, failure.server)
