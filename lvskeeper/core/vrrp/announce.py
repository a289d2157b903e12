"""Plan when to announce virtual addresses to neighbours, by gratuitous ARP and unsolicited NA.

The planner is separate from the VRRP state machines and has its own deadline, so that it can never
delay an advert. The router process calls it only when no instance is due, and one call returns at
most ``SLICE`` announcements. All addresses of all instances are announced once before any is
repeated. One rate limits all instances together; ``garp_interval`` and ``gna_interval`` set the
time between the announcements of one interface.

A master that is being replaced may still have the addresses. Its kernel would answer an ARP request
from the virtual MAC that both share, and switches would send the clients back to it. So its
successor begins with ARP replies there. Some routers ignore those, so requests always follow.
"""

from collections.abc import Container, Iterable
from heapq import heappop, heappush
from math import inf
from typing import Final, final

from msgspec import Struct, field

from lvskeeper.core.vrrp.machine.timers import Deadlines
from lvskeeper.core.vrrp.spec import AnnounceSpec
from lvskeeper.core.vrrp.states import Occasion
from lvskeeper.core.vrrp.types import InstanceKey
from lvskeeper.units import Address

SLICE: Final = 32
"""Announcements that one call returns at most: about a millisecond of system calls."""
RATE: Final = 2000.0
"""Announcements per second, for all instances together."""
NEW_LINK_TIMEOUT: Final = 60.0
"""Seconds after a link comes up during which its switch port may still drop all frames."""
NEW_LINK_INTERVAL: Final = 1.0
"""Seconds. Refresh period on such a link."""
BURST: Final = 256.0
"""Announcements that may be sent at once before the rate applies."""
OVERLAP_TIMEOUT: Final = 1.0
"""Seconds for which a replaced master may keep the addresses, unless its last advert comes."""


@final
class Place(Struct, frozen=True):
    """An address and its interface: the content of one announcement."""

    interface: str
    address: Address


@final
class Announcement(Struct, frozen=True):
    """Send a gratuitous ARP, or an unsolicited NA with the override flag, for *place* now."""

    key: InstanceKey
    place: Place
    is_reply: bool = False
    """Whether to send an ARP reply instead of a request."""


@final
class _Plan(Struct):
    """The announcements that one instance still has to send."""

    spec: AnnounceSpec
    places: tuple[Place, ...]
    rounds: int = 0
    """Rounds over all places that remain, including the current round."""
    done: int = 0
    """Finished rounds of this burst; plans with fewer of them send first."""
    index: int = 0
    later: tuple[float, int] | None = None
    """When to repeat the burst, and with how many rounds."""
    refresh_at: float = inf
    replies: frozenset[Place] = frozenset()
    """The places that get ARP replies in this burst."""
    requests_at: float = inf
    """When a round of requests follows the replies, unless another burst begins earlier."""
    ready: bool = False
    said: dict[Place, float] = field(default_factory=dict)


@final
class Planner:
    """Announcements of all instances that hold addresses. Times are monotonic seconds."""

    __slots__ = (
        "_credit", "_deadlines", "_free", "_fresh", "_plans", "_rate", "_ready", "_serial",
        "_spent",
    )  # fmt: skip

    def __init__(self, *, rate: float = RATE, burst: float = BURST) -> None:
        self._rate = rate
        self._credit = burst / rate
        self._spent = -inf
        """Time until which the announcements sent so far use up the rate; a burst moves it ahead of
        now.
        """
        self._plans: dict[InstanceKey, _Plan] = {}
        self._free: dict[tuple[str, int], float] = {}
        """When an interface (or spacing group) may send the next announcement, per address family.
        """
        self._fresh: dict[str, float] = {}
        """Until when an interface counts as fresh, because its link came up recently."""
        self._deadlines: Deadlines[InstanceKey] = Deadlines()
        """Repetitions, refreshes and ends of spacing."""
        self._ready: list[tuple[int, int, InstanceKey, _Plan]] = []
        """Plans that may send now; the plan with the fewest finished rounds comes first."""
        self._serial = 0

    def announce(
        self,
        key: InstanceKey,
        spec: AnnounceSpec,
        places: Iterable[Place],
        occasion: Occasion,
        now: float,
        *,
        vmacs: Container[str] = (),
    ) -> None:
        """Plan a burst for *occasion*; a burst in progress does not grow beyond one full burst.

        *vmacs* are the interfaces that have the same MAC address on all routers.
        """
        plan = self._plans.get(key)
        places = tuple(places)
        if plan is None or plan.places != places or plan.spec != spec:
            said = plan.said if plan else {}
            plan = self._plans[key] = _Plan(spec, places, said=said)
        if not places:
            self._deadlines.set(key, inf)
            return
        rounds, delay = spec.repeat, spec.delay
        if occasion is Occasion.LOWER_PRIORITY:
            rounds, delay = spec.lower_prio_repeat, spec.lower_prio_delay
        elif occasion is Occasion.CONTENTION:
            # The other master receives no adverts, so only announcements reveal this master to it.
            rounds, delay = max(1, spec.lower_prio_repeat), spec.lower_prio_delay
        _begin(plan, rounds)
        if occasion is Occasion.SUCCESSION and rounds:
            plan.replies = frozenset(
                place for place in places if place.interface in vmacs and len(place.address) == 4
            )
            plan.requests_at = now + OVERLAP_TIMEOUT if plan.replies else inf
        if delay:
            at = plan.later[0] if plan.later else now + delay
            plan.later = (at, rounds)
        plan.refresh_at = self._next_refresh(plan, now)
        self._go_on(key, plan)

    def on_link(self, interface: str, now: float) -> None:
        """Refresh announcements on *interface* more often for a while: its link came up."""
        self._fresh[interface] = now + NEW_LINK_TIMEOUT

    def _next_refresh(self, plan: _Plan, now: float) -> float:
        if any(self._fresh.get(place.interface, -inf) > now for place in plan.places):
            return now + min(NEW_LINK_INTERVAL, plan.spec.refresh or inf)
        return now + plan.spec.refresh if plan.spec.refresh else inf

    def stop(self, key: InstanceKey) -> None:
        """Stop the announcements of *key*, because its addresses are being removed."""
        if self._plans.pop(key, None):
            self._deadlines.discard(key)

    def last(self, key: InstanceKey, place: Place) -> float | None:
        """Return when *key* last announced *place*, or ``None``; :meth:`stop` forgets the time."""
        plan = self._plans.get(key)
        return plan.said.get(place) if plan else None

    def deadline(self) -> float:
        """Return when ``on_timer`` has something to send; infinite for never."""
        if self._ready:
            return self._from
        first = self._deadlines.first()
        return max(first[0], self._from) if first else inf

    def on_timer(self, now: float) -> list[Announcement]:
        """Return the announcements to send now."""
        self._wake(now)
        out: list[Announcement] = []
        while self._ready and len(out) < SLICE and now >= self._from:
            _, _, key, plan = heappop(self._ready)
            if self._plans.get(key) is not plan:
                continue
            plan.ready = False
            place = plan.places[plan.index]
            free = self._free.get(_voice(plan.spec, place), -inf)
            if free > now:
                self._deadlines.set(key, free)
                continue
            self._say(plan, place, now)
            self._spent = max(self._spent, now) + 1 / self._rate
            out.append(Announcement(key, place, place in plan.replies))
            self._go_on(key, plan)
        return out

    @property
    def _from(self) -> float:
        """When the rate allows the next announcement; a burst may run ahead of the rate."""
        return self._spent - self._credit

    def _wake(self, now: float) -> None:
        """Queue the plans that have a repetition, a refresh or the end of a pause due."""
        while (first := self._deadlines.first()) and first[0] <= now:
            key = first[1]
            plan = self._plans[key]
            if plan.requests_at <= now:
                _begin(plan, 1)
            if plan.later and plan.later[0] <= now:
                _begin(plan, plan.later[1])
                plan.later = None
            if plan.refresh_at <= now:
                _begin(plan, plan.spec.refresh_repeat)
                plan.refresh_at = self._next_refresh(plan, now)
            self._go_on(key, plan)

    def _go_on(self, key: InstanceKey, plan: _Plan) -> None:
        """Queue *plan* if it has announcements to send; otherwise set its next deadline."""
        if not plan.rounds:
            repeat_at = plan.later[0] if plan.later else inf
            self._deadlines.set(key, min(repeat_at, plan.refresh_at, plan.requests_at))
            return
        self._deadlines.set(key, inf)
        if not plan.ready:
            plan.ready = True
            self._serial += 1
            heappush(self._ready, (plan.done, self._serial, key, plan))

    def _say(self, plan: _Plan, place: Place, now: float) -> None:
        plan.said[place] = now
        spacing = _spacing(plan.spec, place)
        if spacing:
            self._free[_voice(plan.spec, place)] = now + spacing
        plan.index += 1
        if plan.index == len(plan.places):
            plan.index = 0
            plan.rounds -= 1
            plan.done += 1


def _begin(plan: _Plan, rounds: int) -> None:
    if not plan.rounds:
        plan.done = plan.index = 0
    if rounds and plan.replies:
        # Begin the round again, so that each place gets a request.
        plan.replies = frozenset()
        plan.requests_at = inf
        plan.index = 0
    plan.rounds = max(plan.rounds, rounds)


def _spacing(spec: AnnounceSpec, place: Place) -> float:
    return spec.gna_interval if len(place.address) == 16 else spec.garp_interval


def _voice(spec: AnnounceSpec, place: Place) -> tuple[str, int]:
    return spec.spacing or place.interface, len(place.address)
