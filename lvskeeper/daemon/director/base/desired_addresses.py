"""Decides which addresses the IPVS process adds and removes, for the daemon and ``plan``."""

from collections.abc import Collection, Iterable
from collections.abc import Set as AbstractSet
from typing import NamedTuple, final

from lvskeeper.daemon.specs.director import PoolSpec, VirtualServerSpec
from lvskeeper.kernel.network.addresses import PlacedAddress


@final
class UnwantedLips(NamedTuple):
    """The owned local addresses that must leave their devices."""

    unused: frozenset[PlacedAddress]
    """Addresses that are in no pool; they leave when their connections have ended."""
    moved: frozenset[PlacedAddress]
    """Addresses that belong on another device; they leave at once."""


def placed_lips(pools: Iterable[PoolSpec]) -> list[PlacedAddress]:
    """Return the local addresses that name a device; the administrator adds the others."""
    return [(lip.address, lip.device) for pool in pools for lip in pool.addresses if lip.device]


def unwanted_lips(pools: Collection[PoolSpec], owned: AbstractSet[PlacedAddress]) -> UnwantedLips:
    """Return which *owned* addresses leave. An address that a pool names without a device stays."""
    placed = set(placed_lips(pools))
    used = {lip.address for pool in pools for lip in pool.addresses}
    with_device = {address for address, _ in placed}
    return UnwantedLips(
        frozenset(lip for lip in owned if lip[0] not in used),
        frozenset(lip for lip in owned - placed if lip[0] in with_device),
    )


def bound_vips(virtual: VirtualServerSpec, *, served: bool) -> tuple[PlacedAddress, ...]:
    """Return the virtual addresses that *virtual* needs on its ``vip_bind_dev``."""
    if not (virtual.vip_device and served):
        return ()
    return tuple((address, virtual.vip_device) for address in virtual.addresses)
