"""Whether the clients of a virtual server come to this director."""

from collections.abc import Iterable

from lvskeeper.observe.views.director import VirtualView
from lvskeeper.observe.views.router import Holder


def gets_clients(virtual: VirtualView, holders: Iterable[Holder]) -> bool:
    """Return whether clients come to this director for *virtual*; in doubt they do."""
    if own := _holders_of(virtual, holders):
        return any(holder.held for holder in own)
    return not (virtual.announce or virtual.suspends) or virtual.devices != {}


def has_withdrawn(virtual: VirtualView, holders: Iterable[Holder]) -> bool:
    """Return whether a lost quorum has removed the addresses of *virtual*, perhaps by a script."""
    is_away = bool(virtual.addresses) and virtual.devices == {} and not virtual.suspends
    return virtual.state == "weak" and is_away and not _holders_of(virtual, holders)


def _holders_of(virtual: VirtualView, holders: Iterable[Holder]) -> list[Holder]:
    """Return the instances that may bring the clients of *virtual*."""
    addresses = set(virtual.addresses)
    return [
        found for found in holders if not addresses or not addresses.isdisjoint(found.addresses)
    ]
