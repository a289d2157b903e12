"""Separates the machine's own addresses from the virtual ones, for the router, plan and doctor."""

from collections.abc import Collection, Iterator, Sequence
from itertools import chain
from typing import Final, final

from lvskeeper.core.vrrp.virtual_resources import HeldAddress
from lvskeeper.daemon.router.base.link_table import LinkTable
from lvskeeper.daemon.specs.router import RouterSpec
from lvskeeper.kernel.netlink.rtnetlink_codec import IFA_F_NODAD, PresentAddress
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problem_kinds import ProblemKind
from lvskeeper.units import Address, is_link_local

_HINT: Final = (
    "If it is this machine's own address, choose an unused one as the virtual address. If another "
    "VRRP daemon has left it, remove it with `ip address del {}`."
)


def devices_of(spec: RouterSpec) -> tuple[str, ...]:
    """Return the names of the virtual devices of *spec*."""
    own = (config.vmac.name for config in spec.instances if config.vmac)
    others = (vmac.name for config in spec.instances for _, vmac in config.address_vmacs)
    return tuple(dict.fromkeys((*own, *others)))


@final
class VirtualAddresses:
    """The addresses of *spec* that belong on this machine only while it is master."""

    def __init__(self, spec: RouterSpec) -> None:
        owners = (config.addresses for config in spec.instances if config.spec.owner)
        self.owned: Final = {held.address for held in chain(spec.static_addresses, *owners)}
        """The addresses that the machine may have independently of VRRP."""
        self._virtual_devices: Final = set(devices_of(spec))
        self._interfaces: Final = {config.spec.key.interface for config in spec.instances}
        self._by_device: Final[dict[str, set[Address]]] = {}
        for config in spec.instances:
            for held in config.addresses:
                for device in {held.device, config.spec.key.interface} - {""}:
                    if held.address not in self.owned:
                        self._by_device.setdefault(device, set()).add(held.address)

    def strays(
        self,
        links: LinkTable,
        added: Collection[Address],
        at_start: Collection[Address] | None = None,
    ) -> tuple[list[HeldAddress], list[HeldAddress]]:
        """Return those that exist although lvskeeper has not *added* them: to remove, and to keep.

        The prefix length does not matter: the machine answers neighbours for such an address
        anyway. An interface keeps its only address of a family, or the machine could be cut off.
        Later, only the addresses that were kept *at_start* stay. The interface of an instance is an
        exception: it needs an own address, which DHCP may bring late.
        """
        removed: list[HeldAddress] = []
        kept: list[HeldAddress] = []
        for device, virtual in self._by_device.items():
            present = links.addresses(device)
            if found := [
                item for item in present if item.address in virtual and item.address not in added
            ]:
                others = (item.address for item in present if item.address not in virtual)
                sizes = {len(address) for address in others if not is_link_local(address)}
                for stray in found:
                    size = len(stray.address)
                    is_only = size not in sizes and self._may_be_own(stray, device)
                    if at_start is not None and device not in self._interfaces:
                        is_only = is_only and stray.address in at_start
                    held = HeldAddress(stray.address, stray.prefix, device)
                    if is_only:
                        sizes.add(size)
                        kept.append(held)
                    else:
                        removed.append(held)
        return removed, kept

    def _may_be_own(self, present: PresentAddress, device: str) -> bool:
        # VRRP daemons add IPv6 addresses without duplicate address detection.
        is_of_vrrp = present.flags & IFA_F_NODAD or device in self._virtual_devices
        return not (is_of_vrrp or is_link_local(present.address))


def why_kept(held: HeldAddress) -> Problem:
    """Return the problem of a virtual address that :meth:`VirtualAddresses.strays` keeps."""
    text = (
        f"{held.text} is the only address of {held.device}, and lvskeeper has not added it, "
        "so it stays there until this director has been master"
    )
    return Problem.headed(
        ProblemKind.FEATURE_FAILS, text, _HINT.format(held), heading="virtual_ipaddress"
    )


def ahead_of_own(
    present: Sequence[PresentAddress], virtual: Collection[tuple[Address, int]]
) -> Iterator[tuple[Address, int]]:
    """Yield the *virtual* addresses that displace an own one among the IPv4 addresses of a device.

    Programs take the first address of the device for the machine's, and the kernel takes the first
    one of a network as the source of connections. *present* has the kernel's order.
    """
    names = [(found.address, found.prefix) for found in present if not found.scope]
    own: dict[tuple[int, int], int] = {}
    for at, name in enumerate(names):
        if name not in virtual:
            own.setdefault(_network(*name), at)
    first = min(own.values(), default=0)
    for at, name in enumerate(names):
        if name in virtual and at < own.get(_network(*name), first):
            yield name


def _network(address: Address, prefix: int) -> tuple[int, int]:
    return int.from_bytes(address) >> (32 - prefix), prefix
