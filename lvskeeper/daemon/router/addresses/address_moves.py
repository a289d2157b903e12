"""Let an address move to another instance while the directors are reloaded one after the other.

Adverts list the addresses of their master. A reloaded director waits for an address while the
master of the old instance still lists it. If the reloaded director is itself that master, it keeps
the address until a master of the new instance has it.
"""

import time
from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple, final, override
lazy import asyncio

from msgspec.structs import replace

from lvskeeper.core.vrrp.machine import effects as fx
from lvskeeper.core.vrrp.machine import events as ev
from lvskeeper.core.vrrp.machine.contention import SILENT_AFTER
from lvskeeper.core.vrrp.states import State
from lvskeeper.core.vrrp.types import InstanceKey
from lvskeeper.core.vrrp.wire.validate import Accepted, Received
from lvskeeper.daemon.router.addresses.claim_listener import ClaimListener
from lvskeeper.daemon.router.addresses.interface_monitor import InterfaceMonitor
from lvskeeper.daemon.router.base.component import BeforeReload, Component, Shared
from lvskeeper.daemon.router.vrrp.instance import InstanceRuntime, SocketKey
from lvskeeper.daemon.specs.router import RouterSpec
from lvskeeper.observe.events.vips import VipMoving
from lvskeeper.observe.views.router import InstanceView
from lvskeeper.units import NO_ADDRESS, Address, format_address

type OnLink = tuple[str, Address]
"""The interface of an instance, and one of its addresses."""


@final
class _Listing(NamedTuple):
    """Another director is master of *runtime*, and has an address *until* its adverts stop."""

    runtime: InstanceRuntime
    until: float


@final
class AddressMoves(Component):
    """Sets the addresses that instances wait for or keep, for the *interfaces* and the *claims*."""

    def __init__(self, shared: Shared, interfaces: InterfaceMonitor, claims: ClaimListener) -> None:
        super().__init__(shared)
        self._interfaces: Final = interfaces
        self._claims: Final = claims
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

    @override
    def after_instances(self, spec: RouterSpec, before: BeforeReload | None) -> None:
        """Handle a reload, before masters change the addresses that they have held so far."""
        before = before or BeforeReload({}, {}, {})
        runtimes, held = self._instances.runtimes, before.held
        self._owners = {
            (key.interface, address.address): key
            for key, runtime in runtimes.items()
            for address in runtime.config.addresses
        }
        self._retired = {
            key: runtime
            for key, runtime in (self._retired | {**before.runtimes}).items()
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

    @override
    def on_other_addresses(self, runtime: InstanceRuntime) -> None:
        key, listed = runtime.key, runtime.last_advert.addresses if runtime.last_advert else ()
        if any(self._owners.get((key.interface, address), key) != key for address in listed):
            self._moving = True
        self._continue_soon()

    @override
    def on_other_vrid(self, socket: SocketKey, packet: Received) -> None:
        """Follow the master of an instance that a reload has removed here."""
        for key, runtime in self._retired.items():
            if (key.family, key.vrid) == (socket.family, packet.vrid):
                result = runtime.validate(packet, NO_ADDRESS, time.time())
                if isinstance(result, Accepted):
                    runtime.note_peer(result, self._loop.time())
                    self.on_other_addresses(runtime)

    @override
    def on_effect(self, runtime: InstanceRuntime, effect: fx.Effect) -> None:
        if isinstance(effect, fx.StateChanged):
            self._continue_soon()

    @override
    def upkeep(self, now: float) -> None:
        self._continue_soon()

    @override
    def describe_instance(self, key: InstanceKey, view: InstanceView, now: float) -> InstanceView:
        text = _describe_moves(self._instances.runtimes[key])
        return replace(view, moving=text) if text else view

    def _continue_soon(self) -> None:
        """Continue the moves, if there are any, after this turn of the event loop."""
        if self._moving and self._scheduled is None:
            self._scheduled = self._loop.call_soon(self._continue)

    @override
    def close(self) -> None:
        self._moving = False
        if self._scheduled is not None:
            self._scheduled.cancel()

    def _continue(self) -> None:
        self._scheduled = None
        with self._driver.turn() as now:
            for runtime in self._decide(now):
                self._interfaces.on_addresses_changed(runtime)
                self._claims.follow_soon()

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
        for key, runtime in self._instances.runtimes.items():
            master = self._instances.is_master(key)
            # A master never gives up an address because of another instance's adverts.
            configured = (held.address for held in runtime.config.addresses)
            wanted = runtime.awaited if master else configured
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
            if awaited or kept:
                self._moving = True
        return changed

    def _listings(self, now: float) -> Iterator[tuple[tuple[InstanceKey, OnLink], _Listing]]:
        """Yield the addresses in the adverts of other directors, each with its instance."""
        for key, runtime in (self._retired | self._instances.runtimes).items():
            if (listing := self._listing(runtime, now)) and runtime.last_advert is not None:
                for address in runtime.last_advert.addresses:
                    yield (key, (key.interface, address)), listing

    def _listing(self, runtime: InstanceRuntime, now: float) -> _Listing | None:
        advert = runtime.last_advert
        if advert is None or not advert.priority or self._instances.is_master(runtime.key):
            return None
        until = runtime.last_advert_at + SILENT_AFTER * advert.interval
        return _Listing(runtime, until) if until > now else None

    def _holds(self, key: InstanceKey, address: Address) -> bool:
        master = self._instances.is_master(key)
        return master and address not in self._instances.runtimes[key].awaited

    def _hold_back(
        self, runtime: InstanceRuntime, elsewhere: Mapping[OnLink, _Listing], now: float
    ) -> None:
        """Keep a backup from taking over while it would get none of its advertised addresses."""
        key, spec = runtime.key, runtime.config.spec
        before = self._waiting.pop(key, None)
        if self._instances.state(key) is not State.BACKUP:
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
        text = _describe_moves(runtime)
        if text != self._reported.get(runtime.key, ""):
            self._reported[runtime.key] = text
            self._emit(VipMoving(runtime.name, text or "no address is moving any more"))


def _describe_moves(runtime: InstanceRuntime) -> str:
    """Return which addresses an instance waits for or keeps, and why; empty for none."""
    parts = []
    if runtime.awaited:
        names = ", ".join(map(format_address, sorted(runtime.awaited)))
        parts.append(f"it waits for {names}, which another director has in another instance")
    if runtime.kept:
        names = ", ".join(format_address(address.address) for address in runtime.kept)
        parts.append(f"it keeps {names} until a master of the new instance takes over")
    return "; ".join(parts)
