"""``proxy_protocol``: keeps its eBPF programs at the devices that lead to the real servers.

It also finds servers that disagree with the configuration about the header.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from functools import partial
from pathlib import Path
from typing import Final, TypeAlias, final

from lvskeeper.daemon.director.programs.attached_programs import AttachedPrograms
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.daemon.specs.needed_programs import need_of
from lvskeeper.health.pool import PoolEffect, ServerDown, ServerUp
from lvskeeper.ipvs.types import DestKey, Protocol
from lvskeeper.kernel.bpf.objects import PROXY_PROTOCOL
from lvskeeper.kernel.bpf.proxy_protocol import HOOK, ProxyPrograms
from lvskeeper.observe.events import programs as events
from lvskeeper.observe.logs.render import Emit
from lvskeeper.probes.proxy_mismatch import Mismatch, misses_header, refuses_header

MOST_QUESTIONS: Final = 32
"""Servers that are examined at a time."""

Question: TypeAlias = Callable[[], Awaitable[Mismatch | None]]


def header_servers(spec: DirectorSpec) -> dict[DestKey, bool]:
    """Return the servers that expect the header, and exceptions from those with all ports."""
    if need_of(PROXY_PROTOCOL, spec) is None:
        return {}
    found = {
        DestKey(server.address, server.port or key.port): server.proxy_protocol
        for virtual in spec.virtual_servers
        for key in virtual.keys
        if key.protocol is Protocol.TCP
        for server in virtual.servers
    }
    return {key: one for key, one in found.items() if one or found.get(DestKey(key.address, 0))}


@final
class ProxyHeaders:
    """The programs, with the servers of the configuration."""

    def __init__(self, emit: Emit, run_dir: Path) -> None:
        self._emit = emit
        self._servers: dict[DestKey, bool] = {}
        self.programs: AttachedPrograms[ProxyPrograms] = AttachedPrograms(
            HOOK,
            run_dir / PROXY_PROTOCOL.keyword,
            partial(ProxyPrograms, run_dir),
            emit,
            events.ProxyProtocolUnavailable,
        )
        self._questions: dict[DestKey, Question] = {}
        self._asked = asyncio.Event()
        self._mismatches: dict[DestKey, Mismatch] = {}
        self.look: Final = self.programs.look
        self.expect_change: Final = self.programs.expect_change
        self.close: Final = self.programs.close
        self.remove: Final = self.programs.remove
        self.refusals: Final = self.programs.refusals

    async def add(self, spec: DirectorSpec) -> None:
        """Send headers to the servers of *spec* too, before they get into the IPVS table."""
        await self._send_to(self._servers | header_servers(spec))

    async def settle(self, spec: DirectorSpec) -> None:
        """Send headers only to the servers of *spec*, after the others have left that table."""
        if (wanted := header_servers(spec)) != self._servers:
            await self._send_to(wanted)

    async def _send_to(self, servers: dict[DestKey, bool]) -> None:
        before, self._servers = self._servers, servers
        if not any(servers.values()):
            await self.programs.remove()
            return
        addresses = frozenset(key.address for key, expects in servers.items() if expects)
        await self.programs.want(lambda programs: programs.fill(servers), addresses)
        for key, expects in servers.items():
            if expects and key.port and not before.get(key):
                self._ask(key, partial(refuses_header, key))

    def counters(self) -> dict[str, int] | None:
        """Return the counters; ``None`` if no server gets headers, or that does not work."""
        return self.programs.use("counters", ProxyPrograms.counters)

    def on_effects(self, effects: Iterable[PoolEffect[DestKey]]) -> None:
        """Examine servers that go down or come up, if the configuration uses the keyword."""
        for effect in effects if self._servers else ():
            if isinstance(effect, ServerDown | ServerUp) and effect.check is not None:
                key = DestKey(effect.check.address, effect.check.port)
                # During a reload, the check knows better than the list of servers.
                if effect.check.proxy_header:
                    self._ask(key, partial(refuses_header, key))
                elif isinstance(effect, ServerDown):
                    self._ask(key, partial(misses_header, effect.check))

    def _ask(self, server: DestKey, question: Question) -> None:
        self._questions[server] = question
        self._asked.set()

    async def examine_forever(self) -> None:
        """Report each server that disagrees once, until it agrees."""
        while True:
            await self._asked.wait()
            self._asked.clear()
            while group := list(self._questions)[:MOST_QUESTIONS]:
                try:
                    found = await asyncio.gather(*(self._questions.pop(key)() for key in group))
                except OSError:
                    continue  # the next change of a server asks again
                for key, new in zip(group, found, strict=True):
                    old = self._mismatches.pop(key, None)
                    if new is not None:
                        self._mismatches[key] = new
                        if new != old:
                            self._emit(events.ProxyProtocolMismatch(str(key), *new))
