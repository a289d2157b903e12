"""The director's work between two configurations: when each part of the kernel is checked."""

import asyncio
import time
from collections.abc import Coroutine, Iterator
from typing import Final, final

from lvskeeper.daemon.director.addresses.lip_usage import CAPACITY_INTERVAL
from lvskeeper.daemon.director.programs.fast_path import COUNT_INTERVAL
from lvskeeper.daemon.director.reconciler import Reconciler
from lvskeeper.daemon.director.rules.firewalls import FIREWALL_INTERVAL
from lvskeeper.daemon.director.rules.synproxy_counters import LOOK_INTERVAL
from lvskeeper.daemon.director.services.ipvs_table import DRIFT_BUDGET
from lvskeeper.daemon.director.services.overrides import OVERRIDE_INTERVAL
from lvskeeper.daemon.director.sync.conntrack_sync import STATE_SYNC_INTERVAL

LOOK_PAUSE: Final = 0.01
"""Seconds between two checks of a ruleset that changes constantly."""
DRIFT_INTERVAL: Final = 0.4
"""Seconds between two checks of the kernel's tables; so a repair takes less than one second."""

DRIFT_SHARE: Final = 0.2
"""Largest share of one core for these checks; a big table is checked less often."""

DRIFT_MOST: Final = 10.0
"""Seconds. Longest pause between two checks.

A check that took longer was stalled, or waited for a reload. And the watchdog would take a longer
pause for a stuck director.
"""

SLOW_TURN: Final = 2.0
"""Seconds between two checks of LIPs on devices, of sysctls, and of a refused guard."""

STEP_INTERVAL: Final = 0.5
"""Seconds between two looks at real servers in a ``slow_start``."""

RESET_INTERVAL: Final = 0.25
"""Seconds between two looks for servers whose clients must be reset."""


@final
class Upkeep:
    """The regular checks and repairs of what a :class:`Reconciler` has applied."""

    def __init__(self, reconciler: Reconciler) -> None:
        self._reconciler = reconciler
        self.rounds = 0
        """Number of completed table checks, for the watchdog."""

    def tend(self) -> Iterator[Coroutine[object, object, None]]:
        """Yield the tasks that run all the time."""
        reconciler = self._reconciler
        yield self._flush_forever()
        yield reconciler.vip_checks.explain_forever()
        yield reconciler.proxy_headers.examine_forever()
        yield self._watch_table()
        yield self._watch_ruleset()
        yield self._watch_addresses()
        yield from reconciler.access.tend(reconciler.retrying)
        yield from reconciler.fast_path.tend()
        for interval, look in (
            (SLOW_TURN, self._check_surroundings),
            (LOOK_INTERVAL, self._count),
            (COUNT_INTERVAL, self._count_fast_path),
            (STEP_INTERVAL, self._take_steps),
            (RESET_INTERVAL, self._reset_clients),
            (SLOW_TURN, self._remove_unused_addresses),
            (CAPACITY_INTERVAL, self._look_at_capacity),
            (OVERRIDE_INTERVAL, self._look_at_overrides),
            (FIREWALL_INTERVAL, self._look_at_firewalls),
            (STATE_SYNC_INTERVAL, reconciler.state_sync.look),
        ):
            yield reconciler.retrying.repeat(interval, look)

    async def _flush_forever(self) -> None:
        """Apply the changes by health; results of one turn of the event loop form one batch."""
        reconciler = self._reconciler
        while True:
            await reconciler.flush_wanted.wait()
            reconciler.flush_wanted.clear()
            await reconciler.retrying.guarded("health", reconciler.flush)

    async def _watch_table(self) -> None:
        """Check the table for drift; the more that costs, the less often."""
        while True:
            started = time.monotonic()
            await self._reconciler.retrying.guarded("table", self._check_table)
            self.rounds += 1
            cost = time.monotonic() - started
            # A table that is read at once is small. If that took long, the event loop was slow.
            rest = cost / DRIFT_SHARE if cost > DRIFT_BUDGET else DRIFT_INTERVAL
            await asyncio.sleep(min(rest, DRIFT_MOST))

    async def _check_table(self) -> None:
        reconciler = self._reconciler
        if reconciler.table is not None:
            await reconciler.flush()
            # A reload changes the table step by step, which is no drift, and checks all of it
            # itself.
            if reconciler.changing.locked():
                return
            if accepted := await reconciler.table.check_drift():
                # Their SYN cookies may have waited for the kernel to accept them.
                reconciler.virtual_servers.return_changed(
                    item
                    for item in reconciler.virtual_servers
                    if not accepted.isdisjoint(item.spec.keys)
                )
            await reconciler.replies.look()

    async def _watch_ruleset(self) -> None:
        """Check the ruleset after each reported change, and regularly without a report."""
        reconciler = self._reconciler
        while True:
            await reconciler.retrying.guarded("ruleset", reconciler.nft_ruleset.check_drift)
            await asyncio.sleep(LOOK_PAUSE)
            await reconciler.nft_ruleset.changed(DRIFT_INTERVAL)

    async def _watch_addresses(self) -> None:
        """Check the addresses of this host after each reported change."""
        while True:
            await self._reconciler.host.changed()
            await self._reconciler.retrying.guarded("addresses", self._check_addresses)

    async def _check_addresses(self) -> None:
        reconciler = self._reconciler
        reconciler.cookies.update_xdp()
        if (
            reconciler.table is not None
            and reconciler.virtual_servers
            and not reconciler.changing.locked()
        ):
            for programs in reconciler.at_devices:
                programs.expect_change()
            await reconciler.addresses.add(reconciler.spec.pools)
            await reconciler.vips.look()
            await reconciler.ownership.note_changes(reconciler.table)

    async def _check_surroundings(self) -> None:
        reconciler = self._reconciler
        if reconciler.table is None or reconciler.changing.locked():
            return
        if reconciler.sync.pending:
            await reconciler.retrying.guarded("sync daemon", reconciler.follow)
        if not reconciler.virtual_servers:
            # Without virtual servers nothing was adopted yet. If the first configuration was
            # refused, a save would lose the state that an earlier director left.
            return
        await reconciler.nft_ruleset.guard()
        for programs in reconciler.at_devices:
            await programs.look()
        reconciler.check_sysctls()
        await reconciler.addresses.add(reconciler.spec.pools)
        await reconciler.vips.look()
        if reconciler.server_tcp_options.changed and not reconciler.table.traits.native_fullnat:
            async with reconciler.changing:
                reconciler.nft_ruleset.measured = reconciler.server_tcp_options.measured(
                    reconciler.spec
                )
                await reconciler.nft_ruleset.settle(reconciler.spec, frozenset())
        await reconciler.ownership.note_changes(reconciler.table)

    async def _reset_clients(self) -> None:
        reconciler = self._reconciler
        if reconciler.table is not None:
            await reconciler.client_resets.look(reconciler.table)

    async def _take_steps(self) -> None:
        if self._reconciler.virtual_servers.take_steps(asyncio.get_running_loop().time()):
            self._reconciler.flush_wanted.set()

    async def _count(self) -> None:
        reconciler = self._reconciler
        now = asyncio.get_running_loop().time()
        reconciler.counters.look(reconciler.spec, now, reconciler.cookies.answered_in_xdp())
        await reconciler.cookies.look(reconciler.spec, now, flooded=reconciler.counters.flooded)

    async def _count_fast_path(self) -> None:
        reconciler = self._reconciler
        if reconciler.table is not None:
            await reconciler.fast_path.count(reconciler.table.client)

    async def _look_at_capacity(self) -> None:
        reconciler = self._reconciler
        if reconciler.table is not None:
            await reconciler.lip_usage.look(reconciler.spec, reconciler.table.client)

    async def _look_at_firewalls(self) -> None:
        reconciler = self._reconciler
        if reconciler.changing.locked():
            return
        await reconciler.examine_firewalls()
        if reconciler.nft_ruleset.tracked is not reconciler.firewalls.tracked:
            async with reconciler.changing:
                await reconciler.exempt_from_tracking()

    async def _remove_unused_addresses(self) -> None:
        reconciler = self._reconciler
        before = reconciler.addresses.owned
        await reconciler.addresses.remove_unused()
        if (
            reconciler.table is not None
            and reconciler.addresses.owned != before
            and not reconciler.changing.locked()
        ):
            await reconciler.ownership.note(reconciler.table)

    async def _look_at_overrides(self) -> None:
        reconciler = self._reconciler
        if reconciler.table is None or reconciler.changing.locked():
            return
        async with reconciler.changing:
            now = asyncio.get_running_loop().time()
            changed = await reconciler.overrides.look(
                reconciler.virtual_servers, reconciler.table.client, now
            )
            await reconciler.virtual_servers.reorder(changed)
            await reconciler.retrying.guarded("overrides", reconciler.overrides.save)
        await reconciler.flush()
        await reconciler.overrides.finish_drains()
