"""Schedules the IPVS process's periodic checks and repairs of the kernel between reloads."""

import asyncio
import time
from collections.abc import Coroutine, Iterator
from functools import partial
from typing import Final, final

from lvskeeper.daemon.director.base.component import Job
from lvskeeper.daemon.director.reconciler import Reconciler
from lvskeeper.daemon.director.services.overrides import OVERRIDE_INTERVAL
from lvskeeper.daemon.runtime.time_slice import in_step
from lvskeeper.kernel.conntrack.table_size import entry_limit
from lvskeeper.kernel.nft.watch import RulesetWatch

SECOND_POLL_DELAY: Final = 0.2
"""Seconds until a drain confirms that no connection is left; an operator waits for that."""
RULESET_CHECK_INTERVAL: Final = 0.01
"""Seconds between two checks of a ruleset that changes constantly."""
DRIFT_INTERVAL: Final = 0.4
"""Seconds between two checks of the kernel's tables; so a repair takes less than one second."""

DRIFT_SHARE: Final = 0.2
"""Largest share of one core for these checks; a big table is checked less often."""

MAX_DRIFT_INTERVAL: Final = 10.0
"""Seconds. Longest pause between two checks.

A check that would need a longer pause was stalled, or waited for a reload. The watchdog would also
mistake a longer pause for a stuck IPVS process.
"""

SLOW_TURN_INTERVAL: Final = 2.0
"""Seconds between two checks of addresses and sysctls, and between retries of failed work."""

OWN_ADDRESSES_SHARE: Final = 0.002
"""Largest share of time for listing the machine's addresses, of which there may be thousands."""

DRAIN_SHARE: Final = 0.5
"""Largest share of time for counting the connections of draining servers."""

STEP_INTERVAL: Final = 0.5
"""Seconds between two new weights of real servers in a ``slow_start``."""
STEP_SHARE: Final = 0.5
"""The pause after a round of slow-start steps is their duration divided by this."""
STEPS_AT_ONCE: Final = 4
"""Virtual servers that take a step together; a health change waits for at most this many."""


@final
class Upkeep:
    """The regular checks and repairs of what a :class:`Reconciler` has applied."""

    def __init__(self, reconciler: Reconciler) -> None:
        self._reconciler = reconciler
        self._ruleset_watch = RulesetWatch()
        self._tables_checked = False
        self.rounds = 0
        """Number of completed table checks, for the watchdog."""

    def tasks(self) -> Iterator[Coroutine[object, object, None]]:
        """Return the tasks that run all the time."""
        return map(self._run, self._jobs())

    def close(self) -> None:
        """Close the socket that watches the ruleset."""
        self._ruleset_watch.stop()

    async def _run(self, job: Job) -> None:
        while True:
            if job.wait is not None:
                await job.wait()
            started = time.monotonic()
            if job.when():
                await self._reconciler.retrying.guarded(job.name, job.work)
            earned = min((time.monotonic() - started) / job.share, job.longest)
            await asyncio.sleep(in_step(max(job.every, earned), time.monotonic()))

    def _jobs(self) -> Iterator[Job]:
        reconciler = self._reconciler
        ruleset, is_steady = reconciler.nft_ruleset, reconciler.is_steady
        yield Job("health", reconciler.flush, wait=self._wait_for_health)
        yield Job(
            "table",
            self._check_table,
            DRIFT_INTERVAL,
            share=DRIFT_SHARE,
            longest=MAX_DRIFT_INTERVAL,
        )
        yield Job(
            "replies",
            reconciler.replies.find_silent_servers,
            DRIFT_INTERVAL,
            share=DRIFT_SHARE,
            longest=MAX_DRIFT_INTERVAL,
            when=is_steady,
        )
        changed = partial(ruleset.changed, DRIFT_INTERVAL)
        yield Job("ruleset", ruleset.check_drift, RULESET_CHECK_INTERVAL, wait=changed)
        yield Job(
            "other tables",
            self._check_other_tables,
            RULESET_CHECK_INTERVAL,
            share=DRIFT_SHARE,
            longest=SLOW_TURN_INTERVAL,
            wait=self._wait_for_ruleset,
            when=lambda: is_steady() and not self._tables_checked,
        )
        yield Job("flows without LIP", ruleset.forget_untranslated, wait=ruleset.gap_ended.wait)
        yield Job("addresses", self._follow_network, wait=reconciler.host.changed)
        yield Job(
            "own addresses",
            reconciler.follow_own_addresses,
            SLOW_TURN_INTERVAL,
            share=OWN_ADDRESSES_SHARE,
            longest=MAX_DRIFT_INTERVAL,
            when=is_steady,
        )
        yield Job("slow start", self._raise_weights, STEP_INTERVAL, STEP_SHARE, SLOW_TURN_INTERVAL)
        yield Job(
            "drains",
            self._poll_overrides,
            OVERRIDE_INTERVAL,
            share=DRAIN_SHARE,
            longest=MAX_DRIFT_INTERVAL,
            when=is_steady,
        )
        yield Job("failed steps", self._repeat_steps, SLOW_TURN_INTERVAL)
        yield Job("unused LIPs", self._remove_unused_lips, SLOW_TURN_INTERVAL)
        for name, work in (
            ("guard", ruleset.guard),
            ("sysctls", self._check_sysctls),
            ("LIPs", self._restore_lips),
            ("virtual addresses", reconciler.vips.check),
            ("options of SYN cookies", self._adjust_cookies),
            ("state file", self._save_changes),
        ):
            yield Job(name, work, SLOW_TURN_INTERVAL, when=is_steady)
        for component in reconciler.components:
            yield from component.jobs()

    async def _wait_for_health(self) -> None:
        """Wait for health changes; the results of one event loop iteration form one batch."""
        await self._reconciler.flush_wanted.wait()
        self._reconciler.flush_wanted.clear()

    async def _check_table(self) -> None:
        reconciler = self._reconciler
        try:
            await reconciler.flush()
            # Skip the check during a reload: its gradual changes are not drift, and it verifies the
            # whole table itself.
            if reconciler.table is None or reconciler.changing.locked():
                return
            if accepted := await reconciler.table.check_drift():
                # Flush these services again: their SYN cookies may have waited until the kernel
                # accepted them.
                reconciler.virtual_servers.return_changed(
                    virtual
                    for virtual in reconciler.virtual_servers
                    if not accepted.isdisjoint(virtual.spec.keys)
                )
        finally:
            self.rounds += 1

    async def _wait_for_ruleset(self) -> None:
        if await self._ruleset_watch.changed(
            SLOW_TURN_INTERVAL if self._tables_checked else DRIFT_INTERVAL
        ):
            self._tables_checked = False

    async def _check_other_tables(self) -> None:
        self._ruleset_watch.start()
        for component in self._reconciler.components:
            await component.check_tables()
        await self._reconciler.nft_ruleset.remove_stale_copy()
        self._tables_checked = True

    async def _follow_network(self) -> None:
        reconciler = self._reconciler
        for component in reconciler.components:
            component.on_network_change()
        if reconciler.is_steady():
            await self._restore_lips()
            await reconciler.vips.check()
            await self._save_changes()

    async def _repeat_steps(self) -> None:
        reconciler = self._reconciler
        if reconciler.steps.failed:
            async with reconciler.changing:
                await reconciler.steps.repeat_failed()

    async def _check_sysctls(self) -> None:
        self._reconciler.check_sysctls()

    async def _restore_lips(self) -> None:
        await self._reconciler.addresses.add(self._reconciler.spec.pools)

    async def _adjust_cookies(self) -> None:
        """Let SYN cookies follow the options that the checks measure, and conntrack's table."""
        reconciler = self._reconciler
        options, ruleset = reconciler.server_tcp_options, reconciler.nft_ruleset
        is_resized = bool(ruleset.cookies.proxied) and entry_limit() not in {0, ruleset.entries}
        if (options.changed or is_resized) and not reconciler.client.traits.native_fullnat:
            async with reconciler.changing:
                ruleset.entries = entry_limit() or ruleset.entries
                ruleset.measured = options.measured(reconciler.spec)
                await ruleset.prune(reconciler.spec, frozenset())

    async def _save_changes(self) -> None:
        reconciler = self._reconciler
        # During a reload, or after a rejected first configuration, a save could drop the record of
        # what an earlier IPVS process left.
        if reconciler.table is not None and reconciler.is_steady():
            await reconciler.ownership.note_changes(reconciler.table)

    async def _raise_weights(self) -> None:
        reconciler = self._reconciler
        names = reconciler.virtual_servers.starting()
        for first in range(0, len(names), STEPS_AT_ONCE):
            now = asyncio.get_running_loop().time()
            reconciler.virtual_servers.take_steps(names[first : first + STEPS_AT_ONCE], now)
            await reconciler.flush()
            await asyncio.sleep(0)

    async def _remove_unused_lips(self) -> None:
        addresses = self._reconciler.addresses
        before = addresses.owned
        await addresses.remove_unused()
        if addresses.owned != before:
            await self._save_changes()

    async def _poll_overrides(self) -> None:
        await self._poll_once()
        if self._reconciler.overrides.book.awaits_second_poll():
            await asyncio.sleep(SECOND_POLL_DELAY)
            if self._reconciler.is_steady():
                await self._poll_once()

    async def _poll_once(self) -> None:
        reconciler = self._reconciler
        overrides = reconciler.overrides
        spec = reconciler.spec
        took_over_at = reconciler.exchange.role.gained_at
        count = partial(
            overrides.counts.read, overrides.book, spec, reconciler.client, took_over_at
        )
        await reconciler.retrying.guarded("connections of drains", count)
        async with reconciler.changing:
            now = asyncio.get_running_loop().time()
            changed = await overrides.poll(reconciler.virtual_servers, reconciler.client, now)
            await reconciler.virtual_servers.reorder(changed)
            await reconciler.retrying.guarded("overrides", overrides.save)
        await reconciler.flush()
        await overrides.finish_drains()
