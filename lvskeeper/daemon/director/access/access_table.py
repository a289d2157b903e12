"""Keeps the nftables table that refuses clients. It stays in the kernel when the daemon dies."""

import asyncio
import time
from collections import Counter
from typing import Final, final

from msgspec.structs import replace

from lvskeeper.core.access.policy import Gate, Policy
from lvskeeper.core.access.rules import TABLE, Present, Table
from lvskeeper.core.access.spec import Networks
from lvskeeper.core.fullnat.nft_parts import removal
from lvskeeper.core.ipvs.types import Forward
from lvskeeper.daemon.director.base.desired_ipvs import uses_fullnat
from lvskeeper.daemon.director.base.desired_ruleset import (
    counts_by_conntrack,
    returns_through_director,
)
from lvskeeper.daemon.specs.director import DirectorSpec, VirtualServerSpec
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.nft.client import Nft
from lvskeeper.kernel.nft.dumps import TableReader
from lvskeeper.kernel.nft.generation import table_handle
from lvskeeper.kernel.nft.watch import RulesetWatch
from lvskeeper.kernel_names import numbered
from lvskeeper.observe.events.fullnat import RulesetRepaired
from lvskeeper.observe.logs.render import Emit
from lvskeeper.units import Address, format_duration

WATCH_INTERVAL: Final = 1.0
"""Seconds between two checks of the table while the kernel reports no change."""
MIN_CHECK_INTERVAL: Final = 0.01
"""Seconds between two checks while other programs change their tables constantly."""
SHARE: Final = 0.1
"""Largest share of time for reading rules or connections; slow reads happen less often."""
MAX_CHECK_INTERVAL: Final = 20.0
"""Longest pause between two such reads, in seconds."""


def policy_of(spec: DirectorSpec, own: frozenset[Address] = frozenset()) -> Policy:
    """Return the access rules of *spec*; *own* are the addresses of this machine."""
    gates = tuple(
        Gate(
            virtual.name,
            virtual.keys,
            virtual.access,
            _is_tracked(virtual),
            virtual.syn_proxy is not None,
        )
        for virtual in spec.virtual_servers
        if virtual.access is not None
    )
    others = tuple(
        key for virtual in spec.virtual_servers if virtual.access is None for key in virtual.keys
    )
    trusted = set(spec.peers)
    servers = (server for virtual in spec.virtual_servers for server in virtual.servers)
    if any(server.address in own and server.forward is Forward.DR for server in servers):
        # The other real servers are directors too, and check this one at the virtual address.
        trusted.update(
            server.address for virtual in spec.virtual_servers for server in virtual.servers
        )
    return Policy(
        gates, others, spec.address_lists,
        Networks.of((address, 8 * len(address)) for address in trusted),
        synced=spec.state_sync is not None and spec.state_sync.tracks,
    )  # fmt: skip


def _is_tracked(virtual: VirtualServerSpec) -> bool:
    translated = uses_fullnat(virtual) and returns_through_director(virtual)
    return translated or counts_by_conntrack(virtual) or virtual.syn_proxy is not None


def during_change(old: Policy, new: Policy) -> Policy:
    """Return *new* plus the rules of the services that it removes, which IPVS still has."""
    kept = {*new.others, *(key for gate in new.gates for key in gate.keys)}
    names = {gate.name for gate in new.gates}
    leaving = tuple(
        replace(gate, keys=keys, name=f"{gate.name}, leaving" if gate.name in names else gate.name)
        for gate in old.gates
        if (keys := tuple(key for key in gate.keys if key not in kept))
    )
    if not leaving:
        return new
    return replace(new, gates=(*new.gates, *leaving), lists={**old.lists, **new.lists})


@final
class AccessTable:
    """The only writer of the table. Its methods raise :class:`OperatorError`."""

    def __init__(self, emit: Emit) -> None:
        self._emit = emit
        self._nft: Nft | None = None
        self._lock = asyncio.Lock()
        self._watch = RulesetWatch()
        self._loaded: Table | None = None
        self._handle = 0
        self._generation = -1
        self._next_count = 0.0
        self._examined = False
        """Whether this process has looked for a table that an earlier IPVS process left."""
        self.policy = Policy()
        """The policy that is in the kernel."""

    async def become(self, policy: Policy) -> None:
        """Change the table to *policy* in one transaction; after an error nothing has changed."""
        async with self._lock:
            if policy.used and policy != self.policy:
                await self._load(policy, replacing=False)
            elif not policy.used and (self.policy.used or (not self._examined and _handle())):
                await self._open().apply(removal(TABLE))
                self.close()
            self.policy, self._examined = policy, True

    async def run(self, text: str) -> None:
        """Execute a transaction that changes only elements."""
        async with self._lock:
            await self._open().apply(text)

    async def changed(self) -> None:
        """Wait until the table may have been changed."""
        await asyncio.sleep(MIN_CHECK_INTERVAL)
        await self._watch.changed(WATCH_INTERVAL)

    async def check_drift(self) -> None:
        """Restore the table if another program has removed or replaced it, or some of its rules."""
        async with self._lock:
            if self._nft is None or self._loaded is None or not self.policy.used:
                return
            started, generation = time.monotonic(), self._nft.generation()
            if generation == self._generation:
                return
            replaced = _handle() != self._handle  # a saved copy may differ only in its elements
            if started < self._next_count and not replaced:
                return
            found = await asyncio.to_thread(_count_rules)
            self._next_count = started + min(
                (time.monotonic() - started) / SHARE, MAX_CHECK_INTERVAL
            )
            if found == self._loaded.rules and not replaced:
                self._generation = generation
            elif replaced or self._nft.generation() == generation:  # else the dump may be partial
                makers = self._watch.makers(self._generation)
                await self._load(self.policy, replacing=True)
                how = "were changed" if found else "are missing"
                what = f"the rules of table {numbered(TABLE)} {how}"
                took = format_duration(time.monotonic() - started)
                self._emit(RulesetRepaired(what, makers, took))

    async def remove_stale_copy(self) -> None:
        """Remove a copy of the table that came with a restored ruleset, if no table is needed."""
        async with self._lock:
            if not self.policy.used and _handle():
                await self._open().apply(removal(TABLE))
                self.close()

    def close(self) -> None:
        """Close the connections to the kernel, and leave the table."""
        self._watch.stop()
        self._loaded = None
        if self._nft is not None:
            self._nft.close()
            self._nft = None

    def _open(self) -> Nft:
        if self._nft is None:
            self._nft = Nft()
            self._watch.start()
        return self._nft

    async def _load(self, policy: Policy, *, replacing: bool) -> None:
        nft, table = self._open(), await asyncio.to_thread(Table, policy)
        if not replacing:
            try:
                await self._change_to(table, nft)
            except OperatorError:
                replacing = True  # another program or version may have changed the table
        if replacing:
            text = await asyncio.to_thread(table.transaction, Present())
            self._generation = await nft.apply(removal(TABLE) + text)
        self._loaded, self._handle = table, _handle()

    async def _change_to(self, table: Table, nft: Nft) -> None:
        if self._loaded is None or _handle() != self._handle:
            text = await asyncio.to_thread(lambda: table.transaction(read_names()))
            self._generation = await nft.apply(text)
            return
        text = await asyncio.to_thread(self._loaded.transaction_to, table)
        # This edit does not undo changes by other programs, so check_drift() must still see them.
        known = nft.generation() == self._generation
        if text.strip() and (generation := await nft.apply(text)) and known:
            self._generation = generation


def _handle() -> int:
    return table_handle(numbered(TABLE))


def read_names() -> Present:
    """Return the names in the kernel's table, if there is one. Raises :class:`OperatorError`."""
    if not _handle():
        return Present()
    with TableReader(numbered(TABLE)) as table:
        return Present(table.chains(), table.sets(), frozenset(table.counters()))


def _count_rules() -> Counter[str]:
    with TableReader(numbered(TABLE)) as table:
        return table.rules()
