"""Maintain the virtual devices of instances (``use_vmac``, ``use_ipvlan``) and their settings."""

import asyncio
import contextlib
import zlib
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from typing import Final, final

from lvskeeper.core.vrrp.virtual_resources import HeldAddress
from lvskeeper.daemon.router.base.link_table import LINK_LOCAL, LinkTable
from lvskeeper.daemon.runtime.reported_problems import ReportedProblems
from lvskeeper.daemon.specs.router import RouterSpec, VmacKind, VmacSpec
from lvskeeper.kernel.netlink.rtnetlink import Refusal, RouteClient
from lvskeeper.kernel.netlink.rtnetlink_changes import (
    AddAddress,
    AddIpvlan,
    AddMacvlan,
    DeleteAddress,
)
from lvskeeper.kernel.network.vmac import Device, Vmacs, is_like
from lvskeeper.kernel.system.sysctls import Finding, Requirement, State, ensure
from lvskeeper.observe.events import vips as events
from lvskeeper.observe.events.catalogue import SysctlWrong
from lvskeeper.observe.events.event import Event
from lvskeeper.observe.events.sysctls import sysctl_event
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problems.refusals import of_refusal
from lvskeeper.units import NO_ADDRESS, Address

KINDS: Final = frozenset({"macvlan", "ipvlan"})
VIRTUAL_MAC: Final = bytes.fromhex("00005e00")
"""The first 4 bytes of VRRP's virtual MAC addresses."""
LINK_SCOPE: Final = 253
"""``RT_SCOPE_LINK``."""
MAX_REPAIRS: Final = 10
"""Most repairs of a device in a row; after that, the kernel evidently stores other values."""
FIRST_SYSCTL_INTERVAL, SYSCTL_INTERVAL = 0.02, 1.0
"""Seconds between two checks of the devices' sysctls: after a device is made, and later."""


@final
class VmacManager:
    """Creates the devices that a configuration needs, as soon as the interface below exists."""

    def __init__(
        self, client: RouteClient, links: LinkTable, emit: Callable[[Event], None]
    ) -> None:
        self._client = client
        self._links = links
        self._emit = emit
        self._vmacs = Vmacs(client)
        self._wanted: dict[str, tuple[Device, tuple[VmacSpec, int]]] = {}
        """Devices by name, with their settings and the address family of their instance."""
        self._promoted: set[str] = set()
        """Interfaces that keep their secondary addresses when the primary one is removed."""
        self._repairs: Counter[str] = Counter()
        """For each device, the number of repairs since it was last correct."""
        self._problems = ReportedProblems[Event]()
        self._prepared: Final = asyncio.Event()
        """Set when a device has been created or repaired."""
        self.failed: frozenset[str] = frozenset()
        """Devices that cannot be created, for example because another device has their name."""

    @property
    def problems(self) -> Iterator[Problem]:
        """Everything that the kernel currently refuses."""
        kinds = events.VipRefused, SysctlWrong  # the others report a repair
        return (of_refusal(event) for event in self._problems.current if isinstance(event, kinds))

    def prepare(self, spec: RouterSpec, *, left: Iterable[str] = ()) -> bool:
        """Create the devices of *spec* and delete all others; return whether anything changed.

        *left* names the devices that an earlier router created.
        """
        self._wanted = {device.name: (device, needs) for device, needs in _devices(spec)}
        self._repairs.clear()
        gone = [name for name in self._vmacs.names if name not in self._wanted]
        if gone:
            outcome = self._vmacs.remove(gone)
            self._report("removal", outcome.refusals, outcome.findings)
            self._prepared.set()
        swept = self.sweep(left)
        promoted = {
            held.device
            for config in spec.instances
            if config.promote_secondaries
            for held in config.addresses
        }
        if promoted != self._promoted:
            self._vmacs.demote_secondaries("spec")
            self._promoted = promoted
            findings = self._vmacs.promote_secondaries("spec", sorted(promoted))
            self._report("secondaries", (), findings)
        return self.repair() or swept or bool(gone)

    def sweep(self, left: Iterable[str]) -> bool:
        """Delete the devices in *left* that are not needed; return whether there were any."""
        stray = [name for name in left if name not in self._wanted and self._is_virtual(name)]
        self._report("leftovers", self._client.delete_links(stray), ())
        return bool(stray)

    def _is_virtual(self, name: str) -> bool:
        link = self._links.link(name)
        return link is not None and link.kind in KINDS

    def repair(self) -> bool:
        """Create missing devices, and repair devices that other programs changed.

        Returns whether any device was created or repaired.
        """
        missing = [
            (device, needs)
            for device, needs in self._wanted.values()
            if self._links.link(device.lower) and not self._is_well(device, *needs)
        ]
        self._repairs = Counter({device.name: self._repairs[device.name] for device, _ in missing})
        hopeless = [device for device, _ in missing if self._repairs[device.name] >= MAX_REPAIRS]
        self._report("hopeless", map(_stays_wrong, hopeless), ())
        missing = [(device, needs) for device, needs in missing if device not in hopeless]
        if not missing:
            self._report("repair", (), ())
            self.failed = frozenset()
            return False
        outcome = self._vmacs.ensure([device for device, _ in missing])
        there = {*outcome.made, *outcome.adopted}
        self.failed = frozenset(device.name for device, _ in missing) - there
        changes: list[AddAddress | DeleteAddress] = []
        for device, (vmac, family) in missing:
            if device.name not in there:
                continue
            changes += map(AddAddress, self._own_addresses(device, vmac, family))
            first = master_address(vmac, family, device.lower, self._links)
            if first is not None:
                # A device receives IPv6 multicast only once it has had an address, so add one
                # briefly. A master adds it again.
                changes += AddAddress(first), DeleteAddress(first)
        refusals = (*outcome.refusals, *self._client.apply(changes))
        if not refusals:  # a refused repair may work later, so it does not count
            self._repairs.update(there)
        self._report("repair", refusals, outcome.findings)
        self._prepared.set()
        return bool(there)

    async def keep_sysctls(self) -> None:
        """Repair the sysctls of the devices until cancelled. udev rewrites those of a new one."""
        required, pause = tuple[Requirement, ...](), SYSCTL_INTERVAL
        while True:
            if not required:
                await self._prepared.wait()
            if self._prepared.is_set():
                self._prepared.clear()
                required, pause = self._vmacs.required, FIRST_SYSCTL_INTERVAL
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self._prepared.wait(), pause)
            pause = min(2 * pause, SYSCTL_INTERVAL)
            found = await asyncio.to_thread(ensure, required, set_allowed=False)
            is_wrong = any(finding.state is State.WRONG for finding in found)
            self._report("sysctls", (), self._vmacs.repair_sysctls() if is_wrong else ())

    def _is_well(self, device: Device, vmac: VmacSpec, family: int) -> bool:
        """Return whether a device exists, is up, and has the right MTU and its own addresses."""
        link, below = self._links.link(device.name), self._links.link(device.lower)
        if link is None or below is None or device.name not in self._vmacs.names:
            return False
        # When an interface is renamed, the devices above it stay attached to it.
        if not (link.up and is_like(link, device, below)) or below.vrf not in {0, link.vrf}:
            return False
        if isinstance(device, AddMacvlan) and link.mtu < below.mtu:
            return False
        own = self._own_addresses(device, vmac, family)
        return all(self._links.stands(*held.name) for held in own)

    def _own_addresses(self, device: Device, vmac: VmacSpec, family: int) -> Iterator[HeldAddress]:
        """Yield the addresses that a device always has: an ipvlan needs one to send adverts."""
        if vmac.address != NO_ADDRESS:
            yield HeldAddress(vmac.address, vmac.prefix, device.name)
        elif vmac.kind is VmacKind.IPVLAN and family == 6 and not vmac.xmit_base:
            below = self._links.link(device.lower)
            if below is not None and len(below.mac) == 6:
                yield _held(_other_link_local(below.mac, vmac), vmac)

    def _report(self, step: str, refusals: Iterable[Refusal], findings: Iterable[Finding]) -> None:
        """Report the problems of *step*, each one once until the step succeeds."""
        problems: dict[str, Event] = {
            str(refusal): events.VipRefused("", str(refusal.change), refusal.reason, refusal.hint)
            for refusal in refusals
        }
        for finding in findings:
            event = sysctl_event(finding)
            if event is not None:
                problems[str(finding)] = event
        for event in self._problems.update(step, problems):
            self._emit(event)

    def close(self) -> None:
        """Delete all devices that lvskeeper created, and restore the sysctls."""
        outcome = self._vmacs.remove(self._vmacs.names)
        self._report("removal", outcome.refusals, ())
        self._vmacs.demote_secondaries("spec")


def _stays_wrong(device: Device) -> Refusal:
    reason = f"it is still different after {MAX_REPAIRS} repairs"
    return Refusal(device, reason, "see `ip -d link`; a reload tries again")


def _sends_ipv6(vmac: VmacSpec | None, family: int) -> bool:
    return vmac is not None and family == 6 and not vmac.xmit_base and vmac.address == NO_ADDRESS


def advert_source(vmac: VmacSpec | None, family: int, lower: str, links: LinkTable) -> Address:
    """Return the source of IPv6 adverts on a virtual device, or ``NO_ADDRESS`` for the usual one.

    As in keepalived, the source is the link-local address derived from the lower interface's MAC.
    """
    below = links.link(lower)
    if vmac is None or not _sends_ipv6(vmac, family) or below is None or len(below.mac) != 6:
        return NO_ADDRESS
    address = link_local(below.mac)
    return address if vmac.kind is VmacKind.MACVLAN or links.has(address, lower) else NO_ADDRESS


def master_address(
    vmac: VmacSpec | None, family: int, lower: str, links: LinkTable
) -> HeldAddress | None:
    """Return the link-local address of a VMAC for IPv6, or ``None``.

    Only a master has this address: a backup would answer for it with the virtual MAC, and switches
    would send the backup the master's traffic. The address equals the source of the adverts, unless
    the lower interface has that one: neighbours would then learn two MACs for it.
    """
    source, below = advert_source(vmac, family, lower, links), links.link(lower)
    if vmac is None or vmac.kind is not VmacKind.MACVLAN or below is None or source == NO_ADDRESS:
        return None
    taken = links.stands(source, 64, lower)
    return _held(_other_link_local(below.mac, vmac) if taken else source, vmac)


def _held(address: Address, vmac: VmacSpec) -> HeldAddress:
    return HeldAddress(address, 64, vmac.name, scope=LINK_SCOPE)


def _other_link_local(mac: bytes, vmac: VmacSpec) -> Address:
    """Return a link-local address that neither the interface with *mac* nor another device has."""
    usual = link_local(mac)
    return Address(usual[:11] + (zlib.crc32(vmac.name.encode()) & 0x7FFF).to_bytes(2) + usual[13:])


def link_local(mac: bytes) -> Address:
    """Return the link-local address that IPv6 derives from a MAC address (RFC 4291, appendix A)."""
    return Address(LINK_LOCAL + bytes(6) + bytes([mac[0] ^ 2]) + mac[1:3] + b"\xff\xfe" + mac[3:6])


def _devices(spec: RouterSpec) -> Iterator[tuple[Device, tuple[VmacSpec, int]]]:
    for config in spec.instances:
        family = config.spec.key.family
        if config.vmac is not None:
            yield _device(config.vmac, config.spec.key.interface), (config.vmac, family)
        for lower, vmac in config.address_vmacs:
            # This device carries only addresses, and no adverts.
            yield _device(vmac, lower), (vmac, 4)


def _device(vmac: VmacSpec, lower: str) -> Device:
    if vmac.kind is VmacKind.IPVLAN:
        return AddIpvlan(vmac.name, lower, vmac.mode)
    return AddMacvlan(vmac.name, lower, vmac.mac)
