"""Finds the entries of instances that the kernel of this machine would refuse."""

from collections.abc import Iterator

from lvskeeper.config.lint.host import Refused
from lvskeeper.daemon.compile.router import compile_router
from lvskeeper.kernel.netlink.rtnetlink_changes import AddAddress, AddRoute, AddRule, Change
from lvskeeper.kernel.network.network_copy import refused_in_copy
lazy from lvskeeper.config.model.config import Config
lazy from lvskeeper.config.model.vrrp import VrrpInstance
lazy from lvskeeper.daemon.specs.router import InstanceConfig


def refused_entries(config: Config) -> tuple[Refused, ...]:
    """Return the watched entries of *config* that the kernel refuses, with its reasons."""
    spec = compile_router(config)
    if spec is None or config.vrrp is None:
        return ()
    changes: dict[Change, tuple[str, str, int]] = {}
    for instance, compiled in zip(config.vrrp.instances, spec.instances, strict=True):
        for block, number, change in _changes(instance, compiled):
            changes.setdefault(change, (instance.name, block, number))
    # Add the addresses first, because routes and rules may need the addresses of other instances.
    ordered = sorted(changes, key=lambda change: not isinstance(change, AddAddress))
    devices = {instance.spec.key.interface for instance in spec.instances}
    devices |= {held.device for instance in spec.instances for held in instance.addresses}
    devices |= {route.device for instance in spec.instances for route in instance.routes}
    virtual = {held.address for instance in spec.instances for held in instance.addresses}
    return tuple(
        Refused(*changes[refusal.change], refusal.reason, refusal.hint)
        for refusal in refused_in_copy(ordered, devices - {""}, virtual)
    )


def _changes(instance: VrrpInstance, compiled: InstanceConfig) -> Iterator[tuple[str, int, Change]]:
    """Yield what an instance installs, with the block and the number of each entry."""
    numbers = {entry.address: number for number, entry in enumerate(instance.held)}
    for held in compiled.addresses:
        if held.watched:
            yield "virtual_ipaddress", numbers[held.address], AddAddress(held)
    for number, route in enumerate(compiled.routes):
        if route.watched:
            yield "virtual_routes", number, AddRoute(route)
    for number, rule in enumerate(compiled.policies):
        if rule.watched:
            yield "virtual_rules", number, AddRule(rule)
