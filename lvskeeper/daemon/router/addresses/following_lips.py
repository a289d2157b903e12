"""Gives instances the LIPs that nothing else places, if they are in a connected network."""

from collections.abc import Collection, Iterable, Iterator, Mapping
from pathlib import Path
from typing import Final, final

from msgspec.structs import replace

from lvskeeper.core.vrrp.virtual_resources import HeldAddress
from lvskeeper.daemon.router.addresses.own_addresses import devices_of
from lvskeeper.daemon.router.addresses.vip_installer import Holdings, noted_holdings
from lvskeeper.daemon.router.base.link_table import LinkTable
from lvskeeper.daemon.specs.router import InstanceConfig, RouterSpec
from lvskeeper.kernel.netlink.rtnetlink import RouteClient
from lvskeeper.units import Address

type Assigned = tuple[Address, int, str]
"""An address with its prefix length and its device."""


def with_lips(
    spec: RouterSpec, present: Collection[Assigned], known: Mapping[Address, str] = frozendict()
) -> RouterSpec:
    """Return *spec* with its LIPs among the addresses of their instances.

    The machine has the addresses *present*. A LIP among them stays where it is, unless the router
    has it among the *known* ones. These keep their device while their network is gone.
    """
    # A VIP's network counts only while it is there: the LIP may be an own address that comes late.
    every = (*present, *(held.name for held in spec.static_addresses))
    skipped = {"lo", *devices_of(spec)}
    networks = [it for it in every if it[2] not in skipped and it[1] < 8 * len(it[0])]
    lips = dict(_without_foreign(spec, present, known).lips)

    def placed(config: InstanceConfig) -> Iterator[HeldAddress]:
        for lip in lips.get(config.spec.name, ()):
            if device := _device_of(lip, networks) or known.get(lip):
                yield _held(lip, device, config)

    instances = (replace(it, addresses=(*it.addresses, *placed(it))) for it in spec.instances)
    return replace(spec, instances=tuple(instances))


def _without_foreign(
    spec: RouterSpec, present: Iterable[Assigned], known: Collection[Address]
) -> RouterSpec:
    foreign = {address for address, _, _ in present}.difference(known)
    left = ((name, tuple(lip for lip in lips if lip not in foreign)) for name, lips in spec.lips)
    return replace(spec, lips=tuple(left))


def assume_lips(spec: RouterSpec, other: RouterSpec | None = None) -> RouterSpec:
    """Return *spec* with all its LIPs, for a machine that is not known.

    Unless *spec* or the *other* file shows a LIP's network, that is the one of its instance.
    """
    interfaces = {config.spec.name: config.spec.key.interface for config in spec.instances}
    assumed = {lip: interfaces[name] for name, lips in spec.lips for lip in lips}
    if not assumed:
        return spec
    written = [held.name for held in _configured(spec)]
    return with_lips(spec, written, assumed | _placed_by(other or spec))


def find_lips(spec: RouterSpec, run_dir: Path) -> RouterSpec:
    """Return *spec* as the router in *run_dir* would apply it. Raises :class:`OperatorError`."""
    if not spec.lips:
        return spec
    noted = noted_holdings(run_dir) or Holdings()
    return with_lips(spec, _read_addresses(), {it.address: it.device for it in noted.addresses})


def _placed_by(spec: RouterSpec) -> dict[Address, str]:
    """Return the addresses that a daemon with *spec* adds, with their devices."""
    return dict(spec.fixed_lips) | {held.address: held.device for held in _configured(spec)}


def _configured(spec: RouterSpec) -> Iterator[HeldAddress]:
    yield from spec.static_addresses
    for config in spec.instances:
        yield from config.addresses


def _device_of(lip: Address, networks: Iterable[Assigned]) -> str:
    """Return the device of the smallest network that has *lip*; empty if there is none."""
    matching = (
        (-prefix, device)
        for address, prefix, device in networks
        if len(address) == len(lip)
        and not (int.from_bytes(address) ^ int.from_bytes(lip)) >> (8 * len(lip) - prefix)
    )
    return min(matching, default=(0, ""))[1]


def _held(lip: Address, device: str, config: InstanceConfig) -> HeldAddress:
    """Return what ``LIP dev DEVICE`` in ``virtual_ipaddress_excluded`` would stand for."""
    vmacs = {lower: vmac.name for lower, vmac in config.address_vmacs}
    if config.vmac is not None:
        vmacs[config.spec.key.interface] = config.vmac.name
    preferred = 0 if len(lip) == 16 else None
    return HeldAddress(lip, 8 * len(lip), vmacs.get(device, device), preferred=preferred)


def _read_addresses() -> list[Assigned]:
    """Return the addresses of this machine. Raises :class:`OperatorError`."""
    with RouteClient() as client:
        names = {link.index: link.name for link in client.links()}
        return [(it.address, it.prefix, names.get(it.index, "")) for it in client.addresses()]


@final
class FollowingLips:
    """Completes each configuration, and again when DHCP brings a network after the start."""

    def __init__(self, links: LinkTable) -> None:
        self._links: Final = links
        self.given = RouterSpec()
        """The last configuration, without the LIPs that the machine had.

        These stay the machine's until a reload, even if DHCP or `ifdown` removes them for a while.
        """
        self._complete = self.given
        self._known: dict[Address, str] = {}
        self._present: list[Assigned] = []

    def complete(self, spec: RouterSpec) -> RouterSpec:
        """Return *spec* with its LIPs; the router must apply it. Raises :class:`OperatorError`."""
        present = _read_addresses() if spec.lips else []
        self.given = _without_foreign(spec, present, self._known)
        self._complete = with_lips(self.given, present, self._known)
        self._known = _placed_by(self._complete)
        return self._complete

    def has_news(self) -> bool:
        """Return whether a LIP without a device could now have one."""
        if all(lip in self._known for _, lips in self.given.lips for lip in lips):
            return False
        before, self._present = self._present, self._links.assigned()
        if self._present == before:
            return False
        return with_lips(self.given, self._present, self._known) != self._complete
