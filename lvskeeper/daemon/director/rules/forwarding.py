"""Limits forwarding to the real servers, as long as only lvskeeper wants the machine to forward."""

import asyncio
import contextlib
from collections.abc import Iterator
from functools import partial
from typing import Final, final, override

from msgspec.structs import replace

from lvskeeper.core.ipvs.dialect import Traits
from lvskeeper.core.ipvs.forward_filter import TABLE, Forwarded, filter_text
from lvskeeper.core.ipvs.types import TRANSLATING, Family, Protocol
from lvskeeper.daemon.director.base.component import Component, Director, Job
from lvskeeper.daemon.director.base.sysctls import wanted_sysctls
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.netlink.rtnetlink import RouteClient
from lvskeeper.kernel.nft.small_table import SmallTable
from lvskeeper.kernel.system.forwarding import is_limited, may_limit
from lvskeeper.kernel.system.sysctls import FORWARDING, read_number

INTERVAL: Final = 2.0
"""Seconds until another program's forwarding works."""
_ENTRIES: Final = "net/netfilter/nf_conntrack_count"
_BRIDGES: Final = "net/bridge/bridge-nf-call-iptables"


@final
class ForwardingLimit(Component):
    """Keeps the table. Without nftables there is none, and the machine forwards everything."""

    def __init__(self, director: Director) -> None:
        super().__init__(director)
        self._table: Final = SmallTable(TABLE, "limit forwarding", is_edited=True)
        self._lock: Final = asyncio.Lock()
        self._needs = Forwarded()
        """Its families are those for which the configuration switches forwarding on."""
        self._written: Forwarded | None = None

    @override
    def works_with(self, kernel: Traits | None) -> bool:
        return False  # the limit must precede the sysctls, so the reconciler calls `follow`

    async def follow(self, spec: DirectorSpec) -> None:
        """Let the servers of *spec* pass, beside the earlier ones."""
        traits = self._director.client.traits
        self._needs = await asyncio.to_thread(_needs_of, spec, traits, self._needs)
        await self._keep()

    @override
    def jobs(self) -> Iterator[Job]:
        yield Job("limit of forwarding", self._keep, INTERVAL, when=self._is_active)

    def _is_active(self) -> bool:
        return self._written is not None and self._director.is_steady()

    async def _keep(self) -> None:
        async with self._lock:
            wanted = self._wanted()
            if wanted.families and read_number(_BRIDGES) is not None:
                wanted = replace(wanted, bridges=await asyncio.to_thread(_bridges))
            if wanted != self._written:
                self._written = wanted
                await self._write(wanted)

    def _wanted(self) -> Forwarded:
        needs = self._needs
        families = frozenset(
            family
            for family in Family
            if (may_limit(family) if family in needs.families else is_limited(family))
        )
        if not families:
            return Forwarded()
        if not needs.tracks and read_number(_ENTRIES):
            self._needs = needs = replace(needs, tracks=True)
        return replace(needs, families=families)

    async def _write(self, wanted: Forwarded) -> None:
        text = partial(filter_text, wanted) if wanted.families else ""
        try:
            await asyncio.to_thread(self._table.write, text)
        except OperatorError:
            # An earlier table would drop the replies of new servers.
            with contextlib.suppress(OperatorError):
                await asyncio.to_thread(self._table.write, "")

    @override
    async def check_tables(self) -> None:
        if self._written is not None:
            with contextlib.suppress(OperatorError):  # a kernel without nftables
                await asyncio.to_thread(self._table.restore)

    @override
    async def remove(self) -> None:
        async with self._lock:
            self._needs, self._written = Forwarded(), None
            await self._write(Forwarded())


def _needs_of(spec: DirectorSpec, traits: Traits, before: Forwarded) -> Forwarded:
    sysctls = wanted_sysctls(spec, traits)
    names = {item.name for item in sysctls.needed if spec.manage_sysctls}
    servers = [(virtual, server) for virtual in spec.virtual_servers for server in virtual.servers]
    replying = {
        server.key_in(key)
        for virtual, server in servers
        for key in virtual.keys
        if key.protocol is not Protocol.TCP and server.forward in TRANSLATING
    }
    return Forwarded(
        frozenset(family for family, name in FORWARDING.items() if name in names),
        before.servers | {server.address for _, server in servers},
        frozenset(replying),
        before.tracks or sysctls.tracks,
    )


def _bridges() -> frozenset[int]:
    with RouteClient() as client:
        return frozenset(link.index for link in client.links() if link.kind == "bridge")
