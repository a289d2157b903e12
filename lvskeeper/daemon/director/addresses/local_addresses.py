"""Adds the configured LIPs to devices, and removes them once they are unused.

A LIP that leaves its group still carries connections, and neighbours find it only while it is on
its device. So it stays there until conntrack has no entry with it any more.
"""

import asyncio
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing
from itertools import islice
from typing import Final, final

from lvskeeper.daemon.director.addresses.host_addresses import (
    AddressChange,
    HostAddresses,
    OwnedAddresses,
)
from lvskeeper.daemon.director.base.desired_addresses import placed_lips, unwanted_lips
from lvskeeper.daemon.specs.director import LocalAddressSpec, PoolSpec
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.conntrack.client import ConntrackClient
from lvskeeper.kernel.network.addresses import AddressRefusal, PlacedAddress
from lvskeeper.observe.events import fullnat as events
from lvskeeper.observe.logs.render import Emit
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problem_kinds import ProblemKind
from lvskeeper.units import Address, format_address, format_duration

DRAIN_TIMEOUT: Final = 3600.0
"""Seconds. Longest time that a LIP waits for its connections to end."""

UNCOUNTED_DRAIN_TIMEOUT: Final = 900.0
"""Seconds that a LIP waits if its connections cannot be counted.

FULLNAT kernels hide a deleted LIP. Their connection timeout is 90 s; this value also covers the
longer timeout of other kernels.
"""

MAX_COUNTS_PER_TURN: Final = 16
"""Most LIPs whose connections one call counts; the kernel walks its table for each LIP."""

COUNTED: Final = 1000
"""Most connections that are counted for the log."""

_AT_ONCE: Final = 0.0
"""Deadline of a LIP whose removal has failed."""


@final
class LocalAddresses:
    """Adds and removes LIPs; removes only those that an IPVS process of lvskeeper added."""

    def __init__(
        self,
        emit: Emit,
        host: HostAddresses,
        owned: Iterable[LocalAddressSpec],
        save: Callable[[], None] = lambda: None,
    ) -> None:
        """*owned* are the LIPs that an earlier IPVS process added; *save* stores :attr:`owned`."""
        self._emit = emit
        self._owned = OwnedAddresses(emit, host, owned, save, changed=_changed, refused=_refused)
        self._leaving: dict[PlacedAddress, float | None] = {}
        """Deadline of each leaving LIP, in queue order; ``None`` before its first count."""
        self._countable = True
        self._lock = asyncio.Lock()

    @property
    def owned(self) -> tuple[LocalAddressSpec, ...]:
        """The LIPs that an IPVS process added, to be remembered over restarts."""
        return self._owned.owned

    def problems(self, pools: Iterable[PoolSpec]) -> Iterator[Problem]:
        """Yield the changes that the kernel rejects, each with its group among *pools*."""
        rejected = list(self._owned.rejected)
        if not rejected:
            return
        groups = {lip.address: pool.name for pool in pools for lip in pool.addresses}
        for change in rejected:
            event = _refused(change)
            text = f"local address {event.address} on {event.device}: {event.reason}"
            yield Problem.headed(
                ProblemKind.KERNEL_REFUSES, text, subject=groups.get(change.address, "")
            )

    async def add(self, pools: Iterable[PoolSpec]) -> None:
        """Add the LIPs of *pools* that name a device, unless they exist.

        Call it regularly: that also restores LIPs that other programs removed. A refusal of the
        kernel is reported, and does not affect the other LIPs.
        """
        await self._owned.add(placed_lips(pools))

    async def release_others(self, pools: Iterable[PoolSpec], *, countable: bool = True) -> None:
        """Start the removal of owned LIPs that are no longer in *pools*; see :meth:`remove_unused`.

        A LIP that moved to another device leaves the old one at once. A LIP that is now in a pool
        without a device stays. *countable* is ``False`` on FULLNAT kernels.
        """
        self._countable = countable
        configured = list(pools)
        async with self._lock:
            unused, moved = unwanted_lips(configured, self._owned.places)
            self._leaving = {lip: self._leaving.get(lip) for lip in sorted(unused)}
            await self._remove(moved)

    async def remove_unused(self) -> None:
        """Remove leaving LIPs that have no connections any more, or have waited too long.

        Call it every few seconds. Threads count the connections.
        """
        for item in list(islice(self._leaving, MAX_COUNTS_PER_TURN)):
            due = self._leaving.get(item)
            left = await self._connections(item[0], COUNTED if due is None else 1)
            async with self._lock:
                if item in self._leaving:  # otherwise a reload has added it again
                    await self._decide(item, left)

    async def _decide(self, item: PlacedAddress, left: int | None) -> None:
        """Remove a leaving LIP with *left* connections, or put it at the end of the queue."""
        due, now = self._leaving.pop(item), time.monotonic()
        address, device = format_address(item[0]), item[1]
        if left == 0 or (due is not None and now >= due):
            if left and due:
                self._emit(events.LocalAddressCut(address, device))
            await self._remove({item})
            return
        limit = UNCOUNTED_DRAIN_TIMEOUT if left is None else DRAIN_TIMEOUT
        if due is None:
            connections, longest = _amount(left), format_duration(limit)
            self._emit(events.LocalAddressLeaving(address, device, connections, longest))
        self._leaving[item] = due or now + limit

    async def remove_all(self) -> None:
        """Remove all owned LIPs at once."""
        async with self._lock:
            self._leaving.clear()
            await self._remove(self._owned.places)

    async def _connections(self, address: Address, limit: int) -> int | None:
        """Return how many connections *address* has, ``None`` if that is unknown."""
        if not self._countable:
            return None
        try:
            return await asyncio.to_thread(_count, address, limit)
        except OperatorError:
            return None

    async def _remove(self, items: Iterable[PlacedAddress]) -> None:
        for lip in await self._owned.remove(items):
            self._leaving[lip] = _AT_ONCE


def _changed(address: str, device: str, change: AddressChange) -> events.LocalAddressChanged:
    done = "removed" if change == "removed" else "added"
    return events.LocalAddressChanged(address, device, done)


def _refused(refusal: AddressRefusal) -> events.LocalAddressFailed:
    reason = ": ".join(filter(None, (refusal.reason, refusal.hint)))
    return events.LocalAddressFailed(format_address(refusal.address), refusal.device, reason)


def _count(address: Address, limit: int) -> int:
    with closing(ConntrackClient()) as conntrack:
        return conntrack.count(address, limit)


def _amount(connections: int | None) -> str:
    if connections is None:
        return "unknown"
    return f"{connections} or more" if connections >= COUNTED else str(connections)
