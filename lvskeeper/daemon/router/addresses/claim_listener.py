"""Detect other machines' ARP or ND claims of a master's addresses, and announce them again."""

from math import inf
from typing import Final, final, override
from weakref import WeakKeyDictionary
lazy import asyncio

from msgspec.structs import replace

from lvskeeper.core.vrrp.announce import Announcement, Place
from lvskeeper.core.vrrp.claims import Claims, LastAdvert, Rival
from lvskeeper.core.vrrp.machine import effects as fx
from lvskeeper.core.vrrp.machine import events as ev
from lvskeeper.core.vrrp.states import Occasion, State
from lvskeeper.core.vrrp.types import InstanceKey
from lvskeeper.daemon.router.addresses.other_holders import OtherHolders
from lvskeeper.daemon.router.addresses.vmacs import VIRTUAL_MAC
from lvskeeper.daemon.router.base.component import BeforeReload, Component, Shared
from lvskeeper.daemon.router.vrrp.instance import InstanceRuntime, SocketKey
from lvskeeper.daemon.runtime.reported_problems import ReportedProblems
from lvskeeper.daemon.specs.router import RouterSpec
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.network.interfaces import InterfaceGoneError, find_interface
from lvskeeper.kernel.network.neighbour_claims import ClaimReceiver
from lvskeeper.observe.events import vips as vip_events
from lvskeeper.observe.events import vrrp as events
from lvskeeper.observe.events.catalogue import UpkeepFailed
from lvskeeper.observe.events.event import Event
from lvskeeper.observe.views.router import InstanceView
from lvskeeper.units import Address, format_address, format_duration

UPDATE_DELAY: Final = 0.05
"""Seconds from a transition to the update of the sockets. Several transitions often come together.
"""
UNHEARD: Final = "it claims the addresses after each of our adverts, and none of its own arrives"
"""The reason given when a rival is treated as a second master."""


@final
class ClaimListener(Component):
    """One socket for each interface and family on which a master has addresses."""

    def __init__(self, shared: Shared) -> None:
        super().__init__(shared)
        self._links: Final = shared.links
        self._announcer: Final = shared.announcer
        self._rivals: Final[WeakKeyDictionary[InstanceRuntime, Rival]] = WeakKeyDictionary()
        """The second masters whose adverts do not arrive here."""
        self._claims = Claims()
        self._held: dict[Place, InstanceRuntime] = {}
        self._unreported: dict[Place, list[vip_events.VipClaimed]] = {}
        """Claims whose report waits for the next answer, because they may yet prove legitimate."""
        self._holders: Final = OtherHolders()
        self._receivers: dict[SocketKey, ClaimReceiver] = {}
        self._watched: dict[SocketKey, frozenset[Address]] = {}
        self._problems = ReportedProblems[Event]()
        self._following: asyncio.TimerHandle | None = None
        self._answering: asyncio.TimerHandle | None = None

    @override
    def after_instances(self, spec: RouterSpec, before: BeforeReload | None) -> None:
        if before is not None:
            self.follow_soon()

    @override
    def on_effect(self, runtime: InstanceRuntime, effect: fx.Effect) -> None:
        if isinstance(effect, fx.StateChanged) and State.MASTER in {effect.old, effect.new}:
            self.follow_soon()

    def follow_soon(self) -> None:
        """Adapt the sockets to the current masters, after a short pause."""
        if self._following is None:
            self._following = self._loop.call_later(UPDATE_DELAY, self._follow)

    def _follow(self) -> None:
        self._following = None
        held = {place: runtime for runtime in self._instances.masters() for place in runtime.places}
        for place in self._held.keys() - held.keys():
            self._claims.forget(place)
            self._holders.forget(place)
            self._unreported.pop(place, None)
        self._held = held
        self._note_rivals()
        wanted: dict[SocketKey, set[Address]] = {}
        for place in held:
            key = SocketKey(place.interface, 6 if len(place.address) == 16 else 4)
            wanted.setdefault(key, set()).add(place.address)
        for key in self._receivers.keys() - wanted.keys():
            self._drop(key)
        for key, addresses in wanted.items():
            self._watch(key, frozenset(addresses))

    def _watch(self, key: SocketKey, addresses: frozenset[Address]) -> None:
        if self._watched.get(key) == addresses:
            return
        problems = {}
        try:
            receiver = self._receivers.get(key)
            if receiver is None:
                receiver = ClaimReceiver(find_interface(key.device), key.family)
                self._receivers[key] = receiver
                self._loop.add_reader(receiver.fileno(), self._on_readable, key, receiver)
            receiver.watch(addresses)
            self._watched[key] = addresses
        except InterfaceGoneError:
            pass  # the instance reports it as a fault
        except OperatorError as error:
            problems[error.message] = UpkeepFailed(error.message, error.hint)
        for event in self._problems.update(key, problems):
            self._emit(event)

    def _drop(self, key: SocketKey) -> None:
        receiver = self._receivers.pop(key)
        self._watched.pop(key, None)
        self._loop.remove_reader(receiver.fileno())
        receiver.close()

    def _is_local(self, mac: bytes) -> bool:
        """Return whether only this machine has *mac*: directors share virtual MAC addresses."""
        return mac[:4] != VIRTUAL_MAC and self._links.has_mac(mac)

    def _on_readable(self, key: SocketKey, receiver: ClaimReceiver) -> None:
        claims = [claim for claim in receiver.drain() if not self._is_local(claim.mac)]
        if claims:
            # Read adverts first: a new master sends its advert before it announces its addresses.
            self._driver.read_adverts()
        now = self._loop.time()
        again = []
        for claim in claims:
            place = Place(key.device, claim.address)
            runtime = self._held.get(place)
            if runtime is None or not self._instances.is_master(runtime.key):
                continue
            # The claim may be that of a master that cannot send adverts.
            self._driver.execute(self._election.introduce(runtime.key, now), now)
            instance = self._instances.machines[runtime.key]
            last = LastAdvert(runtime.last_sent_at, instance.spec.interval)
            reaction = self._claims.on_claim(
                place, claim.mac, now, None if instance.is_contended else last
            )
            if reaction.announce:
                again.append(place)
            if reaction.report:
                address, mac = format_address(claim.address), claim.mac.hex(":")
                event = vip_events.VipClaimed(runtime.name, address, key.device, mac)
                self._unreported.setdefault(place, []).append(event)
        self._announce(again)

    def _announce(self, places: list[Place]) -> None:
        """Announce the *places* that are still held, and set the timer for the next answer."""
        announcements = [
            Announcement(runtime.key, place)
            for place in places
            if (runtime := self._held.get(place)) is not None
            and self._instances.is_master(runtime.key)
        ]
        self._announcer.send(due for due in announcements if self._election.defends(due.key))
        # Report the claims of rivals too. A rival gets no answer, but it need not be a master: it
        # may be any machine that keeps claiming an address.
        for place in (
            *(announcement.place for announcement in announcements),
            *self._claims.rivals(),
        ):
            for event in self._unreported.pop(place, ()):
                self._emit(event)
                self._holders.suspect(place, event.mac)
        self._note_rivals()
        if self._answering is not None:
            self._answering.cancel()
            self._answering = None
        due = self._claims.deadline()
        if due < inf:
            self._answering = self._loop.call_at(due, self._on_due)

    def _note_rivals(self) -> None:
        """Stop announcing while a rival exists, and report the start and end of the contention."""
        rivals = {self._held[place].key: rival for place, rival in self._claims.rivals().items()}
        self._election.set_rivals(rivals)
        for key, runtime in self._instances.runtimes.items():
            if key in rivals:
                self._announcer.stop(key)
                if runtime not in self._rivals:
                    self._rivals[runtime] = rivals[key]
                    began = events.VrrpContentionBegan(runtime.name, *_sides(rivals[key]), UNHEARD)
                    self._emit(began)
            elif (rival := self._rivals.pop(runtime, None)) is not None:
                with self._driver.turn() as now:
                    lasted = format_duration(now - rival.since)
                    self._emit(events.VrrpContentionEnded(runtime.name, *_sides(rival), lasted))
                    self._driver.event(key, ev.AnnouncementDue(Occasion.RESTORED), now)

    def _on_due(self) -> None:
        self._answering = None
        # The loop may call this slightly before the time that was set
        self._announce(self._claims.on_timer(self._loop.time() + 0.001))

    @override
    def upkeep(self, now: float) -> None:
        self._holders.poll(now)

    @override
    def describe_instance(self, key: InstanceKey, view: InstanceView, now: float) -> InstanceView:
        runtime = self._instances.runtimes[key]
        rival = self._rivals.get(runtime)
        if view.held and (claims := self._holders.of(runtime.places)):
            view = replace(view, claims=claims)
        if rival is None or view.contention:
            return view
        text = f"the machine with MAC {rival.mac.hex(':')} is master too: {UNHEARD}"
        return replace(view, contention=text, contention_for=now - rival.since)

    @override
    async def before_planned_stop(self) -> None:
        self.close()  # it would defend the addresses against the successor

    @override
    def close(self) -> None:
        self._holders.close()
        for handle in (self._following, self._answering):
            if handle is not None:
                handle.cancel()
        for key in [*self._receivers]:
            self._drop(key)


def _sides(rival: Rival) -> tuple[str, str]:
    """Return the stronger and the weaker master: a weaker rival would yield to the adverts."""
    return f"the machine with MAC {rival.mac.hex(':')}", "this director"
