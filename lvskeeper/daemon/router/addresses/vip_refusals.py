"""Tracks what the kernel refused to install for instances: the resulting faults and retries."""

from collections.abc import Iterable, Mapping
from collections.abc import Set as AbstractSet
from math import inf
from typing import Final, final

from msgspec import Struct

from lvskeeper.core.vrrp.states import Fault, FaultKind
from lvskeeper.core.vrrp.virtual_resources import HeldAddress, Route, Rule
from lvskeeper.daemon.router.addresses.vip_installer import Holdings
from lvskeeper.kernel.netlink.rtnetlink import Refusal
from lvskeeper.kernel.netlink.rtnetlink_changes import AddAddress, AddRoute, AddRule, Change

MAX_RETRY_DELAY: Final = 10.0
"""Longest time between two retries, in seconds; interface and address changes also cause one."""

type Held = HeldAddress | Route | Rule


@final
class _Refused(Struct, frozen=True):
    fault: Fault
    held: frozenset[Held]


@final
class VipRefusals:
    """What the kernel refused to each owner; resources with ``no_track`` do not count."""

    def __init__(self) -> None:
        self._refused: dict[str, _Refused] = {}
        self._due = inf

    def fault_of(
        self,
        owner: str,
        refusals: Iterable[Refusal],
        now: float,
        *,
        addresses: AbstractSet[HeldAddress] = frozenset(),
    ) -> Fault | None:
        """Return the fault that follows from *refusals*, the complete current list for *owner*.

        The fault is more severe if the kernel accepts none of the owner's *addresses*. A missing
        response from the kernel does not count as a refusal.
        """
        found = [
            (refusal, held)
            for refusal in refusals
            if refusal.number and (held := _held(refusal.change)) is not None and held.watched
        ]
        if not found:
            self._refused.pop(owner, None)
            return None
        first = found[0][0]
        more = f" and {len(found) - 1} more" if len(found) > 1 else ""
        refused = frozenset(held for _, held in found)
        useless = bool(addresses) and addresses <= refused
        kind = FaultKind.REFUSED if useless else FaultKind.PARTLY_REFUSED
        fault = Fault(kind, f"{first.change}{more}: {first.reason}")
        self._refused[owner] = _Refused(fault, refused)
        self._due = min(self._due, now + MAX_RETRY_DELAY)
        return fault

    def fault(self, owner: str) -> Fault | None:
        """Return the fault that *owner* has because of a refusal."""
        refused = self._refused.get(owner)
        return refused.fault if refused else None

    def try_soon(self) -> None:
        """Make the next :meth:`due` return all owners, because something changed that may help."""
        self._due = -inf

    def due(self, now: float) -> tuple[str, ...]:
        """Return the owners whose refused resources are due for a retry."""
        if not self._refused or now < self._due:
            return ()
        self._due = now + MAX_RETRY_DELAY
        return tuple(self._refused)

    def to_try(self, owner: str, wanted: Holdings) -> Holdings:
        """Return the refused part of *wanted*, with the addresses that a route may need."""
        held = self._refused[owner].held
        routes = tuple(route for route in wanted.routes if route in held)
        addresses = tuple(address for address in wanted.addresses if routes or address in held)
        return Holdings(addresses, routes, tuple(rule for rule in wanted.rules if rule in held))

    def keep(self, owners: Mapping[str, object]) -> None:
        """Remove all owners except *owners*."""
        self._refused = {
            owner: refusal for owner, refusal in self._refused.items() if owner in owners
        }


def _held(change: Change) -> Held | None:
    """Return what *change* installs, or ``None``."""
    match change:
        case AddAddress(held):
            return held
        case AddRoute(route):
            return route
        case AddRule(rule):
            return rule
        case _:
            return None
