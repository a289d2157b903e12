"""Computes the operations from the actual table to the desired one, in a safe order.

Within a service the order is: the service itself, local addresses, destinations. Operations that
add capacity come before those that remove it. Services are deleted after that.

Changes of a scheduler come last, because each costs the kernel about 12 ms. The operations that
remove capacity from such a service follow its change, because only the new scheduler may be able to
skip servers without weight.
"""

from collections.abc import Set as AbstractSet
from operator import attrgetter

from lvskeeper.core.ipvs.operation import (
    AddDest,
    AddLocal,
    AddService,
    DelDest,
    DelLocal,
    DelService,
    Operation,
    SetDest,
    SetService,
)
from lvskeeper.core.ipvs.port_matching import kernel_names
from lvskeeper.core.ipvs.types import Destination, Entry, Forward, ServiceFlag, ServiceKey, Table
from lvskeeper.units import Address


def diff(
    desired: Table,
    actual: Table,
    owned: AbstractSet[ServiceKey],
    remote: AbstractSet[Address] = frozenset(),
    *,
    reorder: bool = False,
) -> list[Operation]:
    """Return the operations that turn *actual* into *desired*, in order; none if they are equal.

    *desired* is already adapted to the kernel's dialect, *actual* is a fresh dump. A service that
    is not desired is deleted only if *owned* contains it. *remote* are addresses of other hosts
    that the kernel marks as LOCAL by mistake. With *reorder*, destinations of an ordered entry that
    are in another order are deleted and added again. The kernel keeps their connections: it finds
    the deleted destination again, and only drops packets that come between the two operations.
    """
    operations: list[Operation] = []
    rescheduled: list[Operation] = []
    for key, wanted in desired.items():
        present = actual.get(key)
        if present is None:
            operations.append(AddService(wanted.service))
            operations += [AddLocal(key, address) for address in sorted(wanted.local_addresses)]
            operations += [
                AddDest(key, destination) for destination in wanted.destinations.values()
            ]
            continue
        change = None
        removals = operations
        if wanted.service != present.service:
            change = SetService(wanted.service, present.service)
            if change.reschedules:
                rescheduled.append(change)
                removals = rescheduled
            elif not _ends_fallback(change):
                operations.append(change)
        if missing := wanted.local_addresses - present.local_addresses:
            operations += (AddLocal(key, address) for address in sorted(missing))
        in_order = reorder and wanted.ordered
        if in_order or wanted.destinations != present.destinations:
            _destinations(operations, removals, wanted, present, remote, in_order=in_order)
        if change is not None and not change.reschedules and _ends_fallback(change):
            operations.append(change)
        if removed := present.local_addresses - wanted.local_addresses:
            operations += (DelLocal(key, address) for address in sorted(removed))
    operations += (DelService(key) for key in sorted(owned & actual.keys() - desired.keys()))
    return operations + rescheduled


def _ends_fallback(change: SetService) -> bool:
    """Return whether the change makes IPVS refuse clients whose hashed server has no weight."""
    return bool(change.previous.flags & ~change.wanted.flags & ServiceFlag.SCHED_1)


def _destinations(
    operations: list[Operation],
    removals: list[Operation],
    wanted: Entry,
    present: Entry,
    remote: AbstractSet[Address],
    *,
    in_order: bool,
) -> None:
    """Append changes to *operations*, but lowered weights and deletions to *removals*."""
    key = wanted.service.key
    raised: list[SetDest] = []
    lowered: list[SetDest] = []
    kept = set()
    oldest_first = iter(tuple(present.destinations)[::-1] if in_order else ())
    moving = False
    names = kernel_names(
        ((destination.key, destination.forward) for destination in wanted.destinations.values()),
        present.destinations,
    )
    for configured, destination in wanted.destinations.items():
        dest_key = names.get(configured, configured)
        kept.add(dest_key)
        if dest_key != configured:
            destination = destination._replace(key=dest_key)  # noqa: PLW2901 - the kernel's key
        previous = present.destinations.get(dest_key)
        # The search resumes after the last match. Once one destination is out of order, all later
        # ones must move too.
        moving = moving or (in_order and dest_key not in oldest_first)
        if previous is None:
            operations.append(AddDest(key, destination))
        elif moving:
            operations += (DelDest(key, previous), AddDest(key, destination))
        elif not _alike(destination, previous, remote):
            change = SetDest(key, destination, previous)
            (lowered if destination.weight < previous.weight else raised).append(change)
    operations += raised
    removals += lowered
    removed = present.destinations.keys() - kept
    if removed:
        order = sorted(removed, key=attrgetter("address", "port"))
        removals += (DelDest(key, present.destinations[dest_key]) for dest_key in order)


def _alike(wanted: Destination, present: Destination, remote: AbstractSet[Address]) -> bool:
    """Return whether the kernel's destination has the desired effect.

    A FULLNAT kernel marks a real server that is the director itself as LOCAL, whatever the
    requested method.
    """
    if wanted == present:
        return True
    if present.forward is not Forward.LOCAL or present.key.address in remote:
        return False
    return wanted == present._replace(forward=wanted.forward)
