"""Virtual addresses on this host: ``announce``, ``vip_bind_dev`` and ``ha_suspend``.

With the first two keywords, the addresses of a virtual server are on a device while it has its
quorum. A routing daemon announces them from there, so traffic goes to a director that can serve it.
With ``ha_suspend``, checks pause while the addresses of their virtual server are on another host.
"""

from collections.abc import Callable, Iterable, Iterator
from collections.abc import Set as AbstractSet
from typing import final

from lvskeeper.core.ipvs.types import ServiceKey
from lvskeeper.daemon.director.addresses.host_addresses import (
    HostAddresses,
    OutsideAddresses,
    OwnedAddresses,
)
from lvskeeper.daemon.director.base.desired_addresses import bound_vips
from lvskeeper.daemon.director.services.virtual_servers import VirtualServerState
from lvskeeper.daemon.specs.director import DirectorSpec, LocalAddressSpec
from lvskeeper.kernel.network.addresses import AddressRefusal, PlacedAddress
from lvskeeper.kernel.network.late_traffic import LOOPBACK, accept_late_traffic, refuse_late_traffic
from lvskeeper.kernel.system.namespace import ipvs_is_separate
from lvskeeper.observe.events import health as events
from lvskeeper.observe.events import vips as vip_events
from lvskeeper.observe.logs.render import Emit
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problem_kinds import ProblemKind
from lvskeeper.units import format_address
lazy from lvskeeper.units import Address


@final
class VipPlacement:
    """Adds and removes virtual addresses, and decides which checks are paused."""

    def __init__(
        self,
        emit: Emit,
        host: HostAddresses,
        owned: Iterable[LocalAddressSpec],
        on_pause: Callable[[frozenset[str]], None],
        save: Callable[[], None],
    ) -> None:
        """*owned* are the addresses that an earlier process added; *save* stores :attr:`owned`.

        *on_pause* gets the names of the virtual servers whose checks must pause.
        """
        self._emit = emit
        self._host = host
        # As in keepalived, VRRP adds the VIPs in the daemon's network namespace, not in that of
        # IPVS.
        self._awaited = OutsideAddresses() if ipvs_is_separate() else host
        self._on_pause = on_pause
        self._owned = OwnedAddresses(
            emit, host, owned, save, changed=vip_events.VipBound, refused=_refused
        )
        self._held: dict[str, tuple[PlacedAddress, ...]] = {}
        """By virtual server with a quorum, the addresses that it needs on a device."""
        self._suspending: dict[str, tuple[Address, ...]] = {}
        """By virtual server with ``ha_suspend``, its addresses."""
        self._paused: frozenset[str] = frozenset()
        self.withheld = False
        """Whether all addresses must stay off their devices, regardless of the quorums."""
        self._serves_late = True
        """Whether there may be routes for packets that arrive after the withdrawal."""

    @property
    def owned(self) -> tuple[LocalAddressSpec, ...]:
        """The virtual addresses that an IPVS process added, for storage across restarts."""
        return self._owned.owned

    def problems(self) -> Iterator[Problem]:
        """Yield the changes that the kernel rejects."""
        for change in self._owned.rejected:
            address = format_address(change.address)
            yield Problem.headed(
                ProblemKind.KERNEL_REFUSES,
                f"{change}: {change.reason}",
                change.hint,
                subject=address,
            )

    async def prepare(self, spec: DirectorSpec) -> None:
        """Read the addresses of this host if *spec* needs them. Raises :class:`OperatorError`."""
        if any(item.vip_device for item in spec.virtual_servers):
            await self._host.refresh()
        if any(item.suspends for item in spec.virtual_servers):
            await self._awaited.refresh()

    def follow(self, spec: DirectorSpec, virtual_servers: Iterable[VirtualServerState]) -> None:
        """Apply *spec* from now on; call :meth:`prepare` for it first."""
        self._suspending = {
            item.name: item.addresses
            for item in spec.virtual_servers
            # Without an address, as with a firewall mark, there is nothing to wait for.
            if item.suspends and item.addresses
        }
        self._pause_checks()
        names = {item.name for item in spec.virtual_servers}
        self._held = {name: vips for name, vips in self._held.items() if name in names}
        self.hold(virtual_servers)

    def hold(
        self,
        virtual_servers: Iterable[VirtualServerState],
        unserved: AbstractSet[ServiceKey] = frozenset(),
    ) -> None:
        """Record which addresses *virtual_servers* need, depending on their quorums.

        *unserved* are the services that have no real server because the kernel refuses to add one.
        A virtual server with only such services needs no address, so that other directors serve its
        clients.
        """
        for item in virtual_servers:
            refused = bool(unserved) and unserved >= set(item.spec.keys)
            if vips := bound_vips(item.spec, served=item.pool.is_served and not refused):
                self._held[item.spec.name] = vips
            else:
                self._held.pop(item.spec.name, None)

    async def reconcile(self) -> None:
        """Remove addresses that are not needed any more, and add missing ones.

        Raises :class:`OperatorError` if the kernel does not answer.
        """
        await self.withdraw()
        await self._owned.add(sorted(self._needed()))
        if not self.withheld:
            self._refuse_late_traffic()
        await self.withdraw()  # a handover may have begun meanwhile

    async def withdraw(self) -> None:
        """Remove unneeded addresses, but add none. Raises as :meth:`reconcile` does.

        While addresses are withheld, the services still serve the packets that routers send before
        they learn of the withdrawal.
        """
        leaving = self._owned.places - self._needed()
        if self.withheld and (
            late := [address for address, device in leaving if device == LOOPBACK]
        ):
            self._serves_late = True
            accept_late_traffic(late)
        await self._owned.remove(leaving)

    def _refuse_late_traffic(self) -> None:
        if self._serves_late:
            refuse_late_traffic()
            self._serves_late = False

    @property
    def here(self) -> tuple[str, ...]:
        """The addresses that are on a device now."""
        return tuple(dict.fromkeys(format_address(vip.address) for vip in self._owned.owned))

    async def release(self) -> None:
        """Remove all addresses that an IPVS process added. Raises as :meth:`reconcile` does."""
        self._held.clear()
        await self.withdraw()
        self._refuse_late_traffic()

    async def check(self) -> None:
        """Pause or resume checks depending on the addresses on this host, and :meth:`reconcile`."""
        if self._suspending:
            await self._awaited.refresh()
            self._pause_checks()
        await self.reconcile()

    def _needed(self) -> frozenset[PlacedAddress]:
        if self.withheld:
            return frozenset()
        return frozenset(vip for vips in self._held.values() for vip in vips)

    def _pause_checks(self) -> None:
        paused = frozenset(
            name
            for name, addresses in self._suspending.items()
            if not any(map(self._awaited.has, addresses))
        )
        if paused != self._paused:
            for name in sorted(paused ^ self._paused):
                self._emit(events.ChecksRest(name, name in paused))
            self._paused = paused
            self._on_pause(paused)


def _refused(refusal: AddressRefusal) -> vip_events.VipBindFailed:
    return vip_events.VipBindFailed(str(refusal), refusal.reason, refusal.hint)
