"""``on_server_down reset``: ends connections to real servers that have been down for a while."""

import asyncio
import contextlib
import time
from collections import ChainMap
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator
from typing import Final, final

from msgspec.structs import replace
from typing_extensions import override

from lvskeeper.daemon.director.base.component import Component, Director, Job
from lvskeeper.daemon.director.base.desired_ipvs import idle_entries, server_key
from lvskeeper.daemon.director.services.ipvs_table import IpvsTable
from lvskeeper.daemon.director.services.virtual_servers import VirtualServers
from lvskeeper.daemon.runtime.time_slice import TimeSlice
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.errors import OperatorError
from lvskeeper.fullnat.client_resets import TABLE, FailedServer, resets_text
from lvskeeper.ipvs.types import DestKey, Entry, Protocol, ServiceKey
from lvskeeper.kernel.conntrack.client import ConntrackClient
from lvskeeper.kernel.ipvs.proc import LISTING_TIME, clients_of
from lvskeeper.kernel.network.rtnetlink import ways_out
from lvskeeper.kernel.network.rtnetlink_codec import LOOPBACK
from lvskeeper.kernel.nft.client_resets import nudge
from lvskeeper.kernel.nft.small_table import SmallTable
from lvskeeper.observe.events import health as events
from lvskeeper.observe.events.catalogue import UpkeepFailed
from lvskeeper.observe.status.views import DirectorView

INTERVAL: Final = 0.25
"""Seconds between two searches for servers whose clients must be reset."""
ANSWER_TIME: Final = 0.2
"""Seconds in which idle clients answer. After that the kernel forgets which server they had."""
AGAIN: Final = (0.3, 1.0)
"""Pauses in seconds until idle clients are asked again. Packets get lost, and Linux answers only
twice a second."""


@final
class ClientResets(Component):
    """Resets the clients of failed servers, and makes the kernel forget their connections."""

    def __init__(
        self,
        director: Director,
        virtual_servers: VirtualServers,
        open_table: Callable[[], Awaitable[IpvsTable]],
    ) -> None:
        super().__init__(director)
        self._open_table = open_table
        self._virtual_servers = virtual_servers
        self._names: frozenset[str] = frozenset()
        """The virtual servers in which a real server has the keyword."""
        self._may_set_sysctls = True
        self._rules = SmallTable(TABLE, "reset the clients of failed servers")
        self._failed: frozenset[FailedServer] = frozenset()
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
        if self._names:  # a killed director's rules may name servers that are about to return
            await self.check_tables()

    @override
    async def check_tables(self) -> None:
        await asyncio.to_thread(self._rules.restore)

    @override
    def jobs(self) -> Iterator[Job]:
        yield Job("resets of clients", self._reset_failed, INTERVAL, when=self._director.is_open)

    @override
    async def describe(self, view: DirectorView) -> DirectorView:
        return replace(view, reset_clients=self._total)

    async def _reset_failed(self) -> None:
        """Reset the clients of servers that have been down for long enough, and of no others."""
        async with self._lock:
            failed = frozenset(self._find_failed())
            await self._reject(failed)
            news = failed - self._ended
            spec = self._director.spec
            if news and (spec.sync or spec.state_sync):
                # A backup keeps its copies: the master may still reach the server.
                news = await asyncio.to_thread(_served_here, news)
            self._ended |= news
        if news:
            # Rules that must change meanwhile do not wait for idle clients.
            task = asyncio.create_task(self._end_connections(news))
            self._ending.add(task)
            task.add_done_callback(self._ending.discard)

    async def spare(self) -> None:
        """Only stop to reset the clients of servers that are about to return to the IPVS table.

        A server that has just failed must leave that table first. Raises :class:`OperatorError`.
        """
        if self._failed or self._lock.locked():
            async with self._lock:
                await self._reject(self._failed.intersection(self._find_failed()))

    @override
    async def remove(self) -> None:
        self._names = frozenset()
        async with self._lock:
            await self.close()

    @override
    async def close(self) -> None:
        """Remove the rules."""
        for task in self._ending:
            task.cancel()
        await asyncio.gather(*self._ending, return_exceptions=True)
        await self._reject(frozenset())

    def _find_failed(self) -> Iterator[FailedServer]:
        now = asyncio.get_running_loop().time()
        for virtual in self._virtual_servers if self._names else ():
            for server in virtual.spec.real_servers if virtual.spec.name in self._names else ():
                state = virtual.pool.servers[server_key(server)]
                if state.up or server.reset_after is None or now - state.since < server.reset_after:
                    continue
                for key in virtual.spec.keys:
                    name = server.key_in(key)
                    yield FailedServer(key, name, server.forward)

    async def _reject(self, failed: frozenset[FailedServer]) -> None:
        if failed != self._failed:
            await asyncio.to_thread(self._rules.write, resets_text(failed) if failed else "")
            self._failed, self._ended = failed, self._ended & failed

    async def _end_connections(self, failed: frozenset[FailedServer]) -> None:
        # They come from two lists of the kernel, and IPVS's is slow.
        translated = frozenset(failure for failure in failed if failure.translated)
        groups = filter(None, (translated, failed - translated))
        clients = dict(ChainMap(*await asyncio.gather(*map(self._find_and_wake, groups))))
        for failure, found in sorted(clients.items()):
            self._total += len(found)
            self._emit(events.ClientsReset(str(failure.service), str(failure.server), len(found)))
        try:
            await self._forget(failed, await self._open_table())
        except OperatorError as error:
            self._emit(UpkeepFailed(error.message, error.hint))
        for pause in AGAIN:
            await asyncio.sleep(pause)
            await self._wake(clients)

    async def _find_and_wake(
        self, failed: frozenset[FailedServer]
    ) -> dict[FailedServer, list[DestKey]]:
        began = time.monotonic()
        clients = await self._list_clients(failed)
        was_quick = time.monotonic() - began < LISTING_TIME / 2
        if await self._wake(clients):
            await asyncio.sleep(ANSWER_TIME)
        # The lists skip entries while others come and go, so read a quick one twice. Clients of
        # UDP and DR wait meanwhile.
        if was_quick:
            for failure, found in (await self._list_clients(failed)).items():
                clients[failure] = list({*found, *clients.get(failure, ())})
        return clients

    async def _list_clients(
        self, failed: frozenset[FailedServer]
    ) -> dict[FailedServer, list[DestKey]]:
        try:
            return await asyncio.to_thread(_find_clients, failed)
        except OperatorError as error:
            message = f"idle clients are reset only at their next packet: {error.message}"
            self._emit(UpkeepFailed(message, error.hint))
            return {}

    async def _wake(self, clients: dict[FailedServer, list[DestKey]]) -> bool:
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
        """Let the next packet of each client find a living server, even from the same port."""
        if not self._may_set_sysctls:
            return
        idle: dict[ServiceKey, Entry] = {}
        time_slice = TimeSlice()
        for virtual in list(self._virtual_servers):
            idle |= idle_entries(virtual.spec, virtual.pool.serving())
            await time_slice.yield_if_used()
        await table.expire({(failure.service, failure.server) for failure in self._ended}, idle)
        await asyncio.to_thread(_forget_flows, failed & self._failed)


def _served_here(failed: Collection[FailedServer]) -> frozenset[FailedServer]:
    """Return *failed* without the services whose address is on another machine."""
    ways = ways_out({failure.service.address for failure in failed if failure.service.address})
    return frozenset(
        each for each in failed if ways.get(each.service.address, LOOPBACK) == LOOPBACK
    )


def _find_clients(failed: Collection[FailedServer]) -> dict[FailedServer, list[DestKey]]:
    """Return the clients of *failed*, for the services whose packets come here.

    A backup may know the connections too (``state_sync``), but does not have the virtual address.
    Raises :class:`OperatorError`.
    """
    here = [failure for failure in _served_here(failed) if failure.service.port]
    # IPVS does not know the connections that came from the peer by conntrackd.
    asked = {
        (failure.service, failure.server): failure for failure in here if not failure.translated
    }
    found = {asked[key]: clients for key, clients in clients_of(asked.keys()).items()}
    with contextlib.closing(ConntrackClient()) as conntrack:
        for failure in here:
            if failure.translated:
                found[failure] = conntrack.clients_of(
                    failure.service.protocol, failure.virtual, failure.server
                )
    return {failure: clients for failure, clients in found.items() if clients}


def _forget_flows(failed: Iterable[FailedServer]) -> None:
    """Delete the UDP flows that came from the peer by conntrackd, because they bypass IPVS."""
    with contextlib.closing(ConntrackClient()) as conntrack:
        for failure in failed:
            if failure.translated and failure.service.protocol is Protocol.UDP:
                conntrack.forget(Protocol.UDP, failure.virtual, failure.server)
