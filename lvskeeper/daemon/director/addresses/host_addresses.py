"""The addresses of this host: what the kernel has, and what the IPVS process added to devices.

The kernel reports each change of links and addresses. The list is read again only after a report.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator, Mapping
from typing import Final, Literal, final

from lvskeeper.daemon.runtime.reported_problems import ReportedProblems
from lvskeeper.daemon.specs.director import LocalAddressSpec
from lvskeeper.kernel.netlink.rtnetlink import machine_addresses
from lvskeeper.kernel.network.addresses import (
    AddressMonitor,
    AddressOutcome,
    AddressRefusal,
    PlacedAddress,
    add_addresses,
    read_network,
    remove_addresses,
)
from lvskeeper.kernel.system.namespace import outside_ipvs
from lvskeeper.observe.events.event import Event
from lvskeeper.observe.logs.render import Emit
from lvskeeper.units import Address, format_address

REREAD_DELAY: Final = 0.1
"""Seconds. Pause between a change of addresses and the next read: changes come in groups."""

type AddressChange = Literal["added", "restored", "removed"]
type Make = Callable[[Iterable[PlacedAddress]], Awaitable[AddressOutcome]]


@final
class HostAddresses:
    """The addresses of this host. Nothing is known before the first :meth:`refresh`."""

    def __init__(self) -> None:
        self._changed = asyncio.Event()
        self._monitor = AddressMonitor(self._changed.set)
        self._placed: Mapping[PlacedAddress, int] = {}
        self._here: frozenset[Address] = frozenset()
        self._reading = asyncio.Lock()

    def close(self) -> None:
        """Stop watching the kernel."""
        self._monitor.close()

    async def refresh(self) -> None:
        """Read the addresses if they may have changed. Raises :class:`OperatorError`."""
        async with self._reading:
            if self._monitor.is_open:
                return
            # Open the monitor first, so that a change during the read is reported and causes
            # another read.
            await self._monitor.open()
            try:
                self._placed = (await read_network()).placed()
            except BaseException:
                self._monitor.close()
                raise
            self._here = frozenset(address for address, _ in self._placed)

    async def change(self, make: Make, all_placed: Collection[PlacedAddress]) -> AddressOutcome:
        """Apply *make* to *all_placed*, and have the next :meth:`refresh` read the result."""
        try:
            outcome = await make(all_placed)
        except BaseException:
            self._monitor.close()
            raise
        if outcome.changed:
            # Do not rely on the kernel's report, which may arrive after the next refresh.
            self._monitor.close()
            self._changed.set()
        return outcome

    async def changed(self) -> None:
        """Wait for a change, and then a moment for the changes that follow it."""
        await self._changed.wait()
        await asyncio.sleep(REREAD_DELAY)
        self._changed.clear()

    def has(self, address: Address) -> bool:
        """Return whether *address* is on any device."""
        return address in self._here

    def prefix(self, placed: PlacedAddress) -> int | None:
        """Return the prefix length of an address on a device, ``None`` if it is not there."""
        return self._placed.get(placed)


@final
class OutsideAddresses:
    """The addresses in the network namespace of the health checks, if IPVS is in another one."""

    def __init__(self) -> None:
        self._here: frozenset[Address] = frozenset()

    async def refresh(self) -> None:
        """Read the addresses. Raises :class:`OperatorError`."""
        self._here = await asyncio.to_thread(_read_outside)

    def has(self, address: Address) -> bool:
        """Return whether *address* is on any device."""
        return address in self._here


def _read_outside() -> frozenset[Address]:
    with outside_ipvs():
        return machine_addresses()


@final
class OwnedAddresses:
    """Adds addresses to devices, and removes only addresses that lvskeeper added."""

    def __init__(
        self,
        emit: Emit,
        host: HostAddresses,
        owned: Iterable[LocalAddressSpec],
        save: Callable[[], None],
        *,
        changed: Callable[[str, str, AddressChange], Event],
        refused: Callable[[AddressRefusal], Event],
    ) -> None:
        """*owned* are the addresses that an earlier process added; *save* stores :attr:`owned`.

        *changed* creates the event for an address, its device and the change.
        """
        self._emit = emit
        self._host = host
        self._owned = {(item.address, item.device) for item in owned}
        self._save = save
        self._make_changed = changed
        self._make_refused = refused
        self._refused: frozenset[PlacedAddress] = frozenset()
        """Addresses that the kernel refused at the last attempt."""
        self._problems = ReportedProblems[AddressRefusal]()
        self._lock = asyncio.Lock()

    @property
    def owned(self) -> tuple[LocalAddressSpec, ...]:
        """The addresses that an IPVS process of lvskeeper added, for storage across restarts."""
        return tuple(LocalAddressSpec(address, device) for address, device in sorted(self._owned))

    @property
    def places(self) -> frozenset[PlacedAddress]:
        """The owned addresses with their devices, as a set."""
        return frozenset(self._owned)

    @property
    def rejected(self) -> Iterator[AddressRefusal]:
        """All changes that the kernel refuses."""
        return self._problems.current

    async def add(self, wanted: Iterable[PlacedAddress]) -> None:
        """Add the addresses in *wanted* that are missing on their devices.

        An address with any prefix length counts as present. A refusal of the kernel is reported
        once, and the next call tries again. Raises :class:`OperatorError` if the kernel does not
        answer.
        """
        wanted = tuple(dict.fromkeys(wanted))
        if not wanted:
            self._report("add", ())
            return
        async with self._lock:
            await self._host.refresh()
            missing = [placed for placed in wanted if self._host.prefix(placed) is None]
            if not missing:
                self._report("add", ())
                return
            before = self.places
            self._owned.update(missing)
            if self._owned - before - self._refused:
                # Save first, so that the next IPVS process knows these addresses if this one is
                # killed right after the change.
                self._save()
            outcome = await self._host.change(add_addresses, missing)
            self._refused = frozenset(refusal.place for refusal in outcome.refused)
            self._owned -= set(missing) - outcome.changed - before
            for placed in missing:
                if placed in outcome.changed:
                    self._report_change(placed, "restored" if placed in before else "added")
            self._report("add", outcome.refused)

    async def remove(self, all_placed: Iterable[PlacedAddress]) -> Collection[PlacedAddress]:
        """Remove *all_placed*, which must be owned; return the addresses that the kernel kept.

        An address that now has another prefix length belongs to another program and stays. Raises
        :class:`OperatorError` if the kernel does not answer.
        """
        all_placed = sorted(all_placed)
        if not all_placed:
            return ()
        async with self._lock:
            await self._host.refresh()
            there = [
                placed for placed in all_placed if self._host.prefix(placed) == len(placed[0]) * 8
            ]
            outcome = await self._host.change(remove_addresses, there)
            refused = frozenset(refusal.place for refusal in outcome.refused)
            self._owned -= set(all_placed) - refused
            for placed in there:
                if placed in outcome.changed:
                    self._report_change(placed, "removed")
            self._report("delete", outcome.refused)
            return refused

    def _report_change(self, placed: PlacedAddress, change: AddressChange) -> None:
        address, device = placed
        self._emit(self._make_changed(format_address(address), device, change))

    def _report(self, command: str, refused: Iterable[AddressRefusal]) -> None:
        for new in self._problems.update(command, {change: change for change in refused}):
            self._emit(self._make_refused(new))
