"""A VRRP instance as a row of the three MIBs."""

from collections.abc import Collection, Mapping
from typing import NamedTuple, final

from lvskeeper.daemon.specs.router import InstanceConfig, RouterSpec
from lvskeeper.observe.views.router import InstanceView, RouterView
from lvskeeper.units import Address, parse_address


@final
class Links(NamedTuple):
    """The kernel's interfaces and addresses."""

    indexes: Mapping[str, int]
    macs: Mapping[str, bytes]
    addresses: Collection[tuple[Address, int]]
    """Each with the index of its device."""


@final
class Instance(NamedTuple):
    """The state and the settings of a VRRP instance."""

    view: InstanceView
    config: InstanceConfig
    router: RouterSpec
    links: Links
    won: str
    """Why it became master the last time, if that is known."""
    taken: float
    """When *view* was taken, in seconds since the start of snmpd."""

    @property
    def device(self) -> str:
        """The interface that has its addresses."""
        return self.config.vmac.name if self.config.vmac else self.view.interface

    @property
    def source(self) -> bytes:
        """Its own address."""
        return self._packed(self.view.source)

    @property
    def master(self) -> bytes:
        """The master's own address; zeros if there is none."""
        known = {"MASTER": self.view.source, "BACKUP": self.view.master}
        return self._packed(known.get(self.view.state, ""))

    def has(self, address: Address, device: str) -> bool:
        """Return whether the kernel has *address* on *device*."""
        return (address, self.links.indexes.get(device)) in self.links.addresses

    def _packed(self, address: str) -> bytes:
        if address:
            return parse_address(address)
        return bytes(16 if self.view.family == 6 else 4)


def instances_of(
    spec: RouterSpec, view: RouterView, links: Links, won: Mapping[str, str], master_start: float
) -> list[Instance]:
    """Return the instances in the order of the file, because monitors remember their numbers."""
    views = {instance.name: instance for instance in view.instances}
    return [
        Instance(
            views[config.spec.name],
            config,
            spec,
            links,
            won.get(config.spec.name, ""),
            view.taken - master_start,
        )
        for config in spec.instances
        if config.spec.name in views
    ]
