"""``redispatch``: finds the clients that wait for a server, and moves them to another one.

Each round compares the unanswered SYNs in the kernel with the servers that take no new connections.
So it also moves the clients of a server that its checks have taken down.
"""

import asyncio
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Container, Iterable
from operator import itemgetter
from typing import Final, final

from lvskeeper.core.ipvs.types import DestKey
from lvskeeper.core.redispatch.paths import Handshake, Method, Path
from lvskeeper.daemon.director.redispatch.probing import Probing
from lvskeeper.daemon.director.redispatch.target_index import PoolMember, Route, TargetIndex
from lvskeeper.daemon.director.redispatch.waiting_clients import Services, Waiting, WaitingClients
from lvskeeper.daemon.director.services.virtual_servers import VirtualServers
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.observe.events import redispatch as events
from lvskeeper.observe.logs.render import Emit

DIRECT_MOVE_DELAY: Final = 0.6
"""Seconds that a SYN must have waited with DR and TUN before its client is moved.

Until then the server may have answered, and a move would cost that connection its long timeout.
"""


@final
class Redispatcher:
    """Moves the waiting clients of all virtual servers."""

    def __init__(
        self,
        emit: Emit,
        virtual_servers: VirtualServers,
        probing: Probing,
        flush: Callable[[], Awaitable[None]],
    ) -> None:
        self._emit = emit
        self._virtual_servers = virtual_servers
        self._probing = probing
        self._flush = flush
        self._index = TargetIndex(DirectorSpec())
        self._clients: Final = WaitingClients()
        self._lock: Final = asyncio.Lock()

    async def follow(self, index: TargetIndex) -> None:
        """Continue with the servers of a new configuration."""
        async with self._lock:
            self._index = index
            self._probing.follow(index)

    async def close(self) -> None:
        """Stop reading."""
        await self.follow(TargetIndex(DirectorSpec()))
        self._clients.close()

    async def update(self) -> None:
        """Start due probes, give suspects weight 0, and move clients.

        Raises :class:`OperatorError`.
        """
        async with self._lock:
            watched = self._index.watched
            if watched.cookies:
                self._clients.signal_alive()
            try:
                waiting, complete = self._clients.sample(watched.paths)
                self._report(waiting)
                if waiting:
                    self._probing.on_syn()
            finally:
                news = self._probing.update()  # suspects must return even if the reading fails
            if news or waiting:
                await self._release(waiting, complete=complete, news=news)

    def _report(self, waiting: Waiting) -> None:
        """Pass on which servers leave clients *waiting*, and whether they answer others."""
        now, suspects = time.monotonic(), self._probing.suspects
        queried = set[tuple[Path, DestKey]]()
        for handshake, sent in waiting.items():
            path, server = place = handshake.path, handshake.server
            if not (members := self._index.of(handshake)):
                continue
            target = members[0].target
            if place not in queried and suspects.is_unexplained(target, sent):
                queried.add(place)
                if (answered := self._clients.last_answer(path, server)) is not None:
                    suspects.on_served(target, answered)
            client = handshake.client.address
            suspects.on_waiting(target, client, sent, now, direct=not path.translates)

    async def _release(self, waiting: Waiting, *, complete: bool, news: bool) -> None:
        """Move the *waiting* clients of suspects and failed servers; wake clients with cookies."""
        stranded = self._stranded(waiting)
        if not complete and (news or stranded):
            await self._flush()  # first, because the reading may take long
            waiting = await self._clients.read_all(self._index.watched.paths)
            stranded = self._stranded(waiting)
        # Choose before the next await. The clients of a probe that fails meanwhile are not moved
        # yet, so a nudge would send them to the same server.
        waking = [*self._to_wake(waiting, stranded)] if self._index.watched.cookies else []
        if news or stranded:
            # The kernel must have the weights, or it could choose the same server again.
            await self._flush()
        overdue = time.monotonic() - DIRECT_MOVE_DELAY
        moving = {
            handshake: member
            for handshake, member in stranded.items()
            if handshake.path.translates
            or waiting[handshake] <= overdue
            # A second reading of so many would end too late. The probe has taken its time, too.
            or (not complete and self._probing.is_suspect(member))
        }
        if moving:
            await self._clients.move(self._services(moving))
            self._count(moving.values())
        await self._clients.wake(self._services(waking))

    def _services(self, handshakes: Iterable[Handshake]) -> Services:
        return {
            handshake: [member.service for member in self._index.of(handshake) if member.service]
            for handshake in handshakes
        }

    def _stranded(self, waiting: Waiting) -> dict[Handshake, PoolMember]:
        """Return the clients that wait for a server which takes no new connections."""
        out: dict[Route, PoolMember | None] = {}
        stranded = {}
        # The newest come first. In a flood, the older ones are forged, and take long to move.
        for handshake, sent in sorted(waiting.items(), key=itemgetter(1), reverse=True):
            if (route := (handshake.vip, handshake.server)) not in out:
                out[route] = self._probing.out_of_service(self._index.of(handshake))
            if (member := out[route]) is not None and not self._clients.was_moved(handshake, sent):
                stranded[handshake] = member
        return stranded

    def _to_wake(self, waiting: Waiting, stranded: Container[Handshake]) -> Iterable[Handshake]:
        """Yield the clients of SYN cookies, once a probe has decided where a new SYN goes."""
        now, suspects = time.monotonic(), self._probing.suspects
        for handshake, sent in waiting.items():
            if handshake.path.method is Method.COOKIE and (members := self._index.of(handshake)):
                decided = suspects.is_decided(members[0].target, sent, now)
                if decided or handshake in stranded or self._clients.was_moved(handshake, sent):
                    yield handshake

    def _count(self, members: Iterable[PoolMember]) -> None:
        for (name, key), clients in Counter(
            (member.virtual, member.key) for member in members
        ).items():
            virtual = self._virtual_servers.get(name)
            if virtual is not None and virtual.has_server():
                virtual.redispatch.moved[key] += clients
                self._emit(events.ClientsMoved(name, str(key), clients))
