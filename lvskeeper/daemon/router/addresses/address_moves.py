"""Let an address move to another instance while the directors are reloaded one after the other.

Adverts list the addresses of their master. A reloaded director waits for an address while the
master of the old instance still lists it. If the reloaded director is itself that master, it keeps
the address until a master of the new instance has it.
"""

import asyncio
from collections.abc import Callable, Iterator, Mapping
from typing import Final, NamedTuple, TypeAlias, final

from lvskeeper.core.vrrp.machine import events as ev
from lvskeeper.core.vrrp.machine.contention import SILENT_AFTER
from lvskeeper.core.vrrp.states import State
from lvskeeper.core.vrrp.types import InstanceKey
from lvskeeper.core.vrrp.virtual_resources import HeldAddress
from lvskeeper.core.vrrp.wire.validate import Accepted, Received
from lvskeeper.daemon.router.driver import VrrpDriver
from lvskeeper.daemon.router.instance import InstanceRuntime
from lvskeeper.observe.events.vips import VipMoving
from lvskeeper.units import NO_ADDRESS, Address, format_address

OnLink: TypeAlias = tuple[str, Address]
"""The interface of an instance, and one of its addresses."""


@final
class _Listing(NamedTuple):
    """Another director is master of *runtime*, and has an address *until* its adverts stop."""

    runtime: InstanceRuntime
    until: float


@final
class AddressMoves:
    """Sets the addresses that instances wait for or keep; *on_change* gets each changed master."""

    def __init__(self, driver: VrrpDriver, on_change: Callable[[InstanceRuntime], None]) -> None:
        self._driver: Final = driver
        self._on_change: Final = on_change
        self._loop: Final = asyncio.get_running_loop()
        self._owners: dict[OnLink, InstanceKey] = {}
        """The configured instance of each address."""
        self._retired: dict[InstanceKey, InstanceRuntime] = {}
        """Removed instances whose masters still hold addresses of current instances."""
        self._waiting: dict[InstanceKey, _Listing] = {}
        """Backups all of whose addresses are at the master of another instance."""
        self._reported: dict[InstanceKey, str] = {}
        """What was last reported about the moves of each instance."""
        self._moving = False
        self._scheduled: asyncio.Handle | None = None

    def on_reload(
        self,
        before: Mapping[InstanceKey, InstanceRuntime],
        held: Mapping[InstanceKey, tuple[HeldAddress, ...]],
    ) -> None:
        """Handle a reload, before masters change the addresses that they have *held* so far."""
        runtimes = self._driver.runtimes
        self._owners = {
            (key.interface, address.address): key
            for key, runtime in runtimes.items()
            for address in runtime.config.addresses
        }
        self._retired = {
            key: runtime
            for key, runtime in (self._retired | {**before}).items()
            if key not in runtimes
        }
        for key in held.keys() & runtimes.keys():
            runtime, had = runtimes[key], {address.address for address in held[key]}
            new = frozenset(address.address for address in runtime.config.addresses) - had
            moved = (
                address
                for address in held[key]
                if self._owners.get((key.interface, address.address), key) != key
            )
            runtime.set_moving(new, tuple(moved))
        self._decide(self._driver.begin_turn())

    def on_other_addresses(self, runtime: InstanceRuntime) -> None:
        """Handle an advert whose addresses differ from the configuration or the last advert."""
        key, listed = runtime.key, runtime.last_advert.addresses if runtime.last_advert else ()
        moved = any(self._owners.get((key.interface, address), key) != key for address in listed)
        self._moving |= moved
        self.continue_soon()

    def on_other_vrid(self, packet: Received, family: int, wall: float) -> None:
        """Handle a packet for a VRID that no instance has; a removed instance may have had it."""
        for key, runtime in self._retired.items():
            if (key.family, key.vrid) == (family, packet.vrid):
                verdict = runtime.validate(packet, NO_ADDRESS, wall)
                if isinstance(verdict, Accepted):
                    runtime.note_peer(verdict, self._loop.time())
                    self.on_other_addresses(runtime)

    def continue_soon(self) -> None:
        """Continue the moves, if there are any, after this turn of the event loop."""
        if self._moving and self._scheduled is None:
            self._scheduled = self._loop.call_soon(self._continue)

    def close(self) -> None:
        """Cancel the scheduled work on moves."""
        self._moving = False
        if self._scheduled is not None:
            self._scheduled.cancel()

    def _continue(self) -> None:
        self._scheduled = None
        with self._driver.turn() as now:
            for runtime in self._decide(now):
                self._on_change(runtime)

    def _decide(self, now: float) -> list[InstanceRuntime]:
        """Set the addresses of all instances; return the masters whose addresses have changed."""
        listed = dict(self._listings(now))
        elsewhere = {
            place: listing
            for (key, place), listing in listed.items()
            if self._owners.get(place, key) != key
        }
        sources = {listing.runtime.key for listing in elsewhere.values()}
        self._retired = {key: runtime for key, runtime in self._retired.items() if key in sources}
        taken = {place for _, place in listed}
        taken.update(place for place, key in self._owners.items() if self._holds(key, place[1]))
        changed = []
        self._moving = bool(self._retired)
        for key, runtime in self._driver.runtimes.items():
            master = self._driver.state(key) is State.MASTER
            # A master never gives up an address because of another instance's adverts.
            wanted = (
                runtime.awaited
                if master
                else [address.address for address in runtime.config.addresses]
            )
            awaited = frozenset(
                address for address in wanted if (key.interface, address) in elsewhere
            )
            kept = tuple(
                address
                for address in runtime.kept
                if master and (key.interface, address.address) not in taken
            )
            if master and (awaited, kept) != (runtime.awaited, runtime.kept):
                changed.append(runtime)
            runtime.set_moving(awaited, kept)
            self._report(runtime)
            self._hold_back(runtime, elsewhere, now)
            self._moving |= bool(awaited or kept)
        return changed

    def _listings(self, now: float) -> Iterator[tuple[tuple[InstanceKey, OnLink], _Listing]]:
        """Yield the addresses in the adverts of other directors, each with its instance."""
        for key, runtime in (self._retired | self._driver.runtimes).items():
            if (listing := self._listing(runtime, now)) and runtime.last_advert is not None:
                for address in runtime.last_advert.addresses:
                    yield (key, (key.interface, address)), listing

    def _listing(self, runtime: InstanceRuntime, now: float) -> _Listing | None:
        advert = runtime.last_advert
        if advert is None or not advert.priority or self._driver.state(runtime.key) is State.MASTER:
            return None
        until = runtime.last_advert_at + SILENT_AFTER * advert.interval
        return _Listing(runtime, until) if until > now else None

    def _holds(self, key: InstanceKey, address: Address) -> bool:
        master = self._driver.state(key) is State.MASTER
        return master and address not in self._driver.runtimes[key].awaited

    def _hold_back(
        self, runtime: InstanceRuntime, elsewhere: Mapping[OnLink, _Listing], now: float
    ) -> None:
        """Keep a backup from taking over while it would get none of its advertised addresses."""
        key, spec = runtime.key, runtime.config.spec
        before = self._waiting.pop(key, None)
        if self._driver.state(key) is not State.BACKUP:
            return
        if spec.addresses and runtime.awaited.issuperset(spec.addresses):
            listing = self._waiting[key] = elsewhere[key.interface, spec.addresses[0]]
            if listing != before:
                self._driver.event(key, ev.AddressesElsewhere(listing.until), now)
        elif before is not None:
            # If the old master is still alive, it was reloaded. Wait, so that its new instance can
            # become master first.
            alive = self._listing(before.runtime, now) is not None
            wait = (spec.down_timer_adverts + 1) * spec.interval if alive else 0.0
            self._driver.event(key, ev.AddressesElsewhere(now + wait), now)

    def _report(self, runtime: InstanceRuntime) -> None:
        text = describe_moves(runtime)
        if text != self._reported.get(runtime.key, ""):
            self._reported[runtime.key] = text
            self._driver.emit(VipMoving(runtime.name, text or "no address is moving any more"))


def describe_moves(runtime: InstanceRuntime) -> str:
    """Return which addresses an instance waits for or keeps, and why; empty for none."""
    parts = []
    if runtime.awaited:
        names = ", ".join(map(format_address, sorted(runtime.awaited)))
        parts.append(f"it waits for {names}, which another director has in another instance")
    if runtime.kept:
        names = ", ".join(format_address(address.address) for address in runtime.kept)
        parts.append(f"it keeps {names} until a master of the new instance takes over")
    return "; ".join(parts)
