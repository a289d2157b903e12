"""The interfaces that VRRP depends on: whether they exist and are up, and their addresses."""

from collections.abc import Collection, Iterable, Mapping
from collections.abc import Set as AbstractSet
from math import inf
from typing import Final, final

from msgspec import Struct

from lvskeeper.core.vrrp.tracking.priority import FAILED, Status
from lvskeeper.core.vrrp.tracking.trackers import LinkTracker
from lvskeeper.kernel.netlink.rtnetlink_codec import Link, PresentAddress
from lvskeeper.units import NO_ADDRESS, Address, is_in_network

IFA_F_SECONDARY: Final = 0x01
"""``linux/if_addr.h``; the same bit is ``IFA_F_TEMPORARY`` in IPv6."""
LINK_LOCAL: Final = b"\xfe\x80"


@final
class LinkView(Struct, frozen=True):
    """One interface as the instances see it."""

    present: bool
    well: bool
    """Up for as long as the configuration demands."""
    flaps: int

    @property
    def word(self) -> str:
        """The name of the state that operators see."""
        if not self.present:
            return "missing"
        return "up" if self.well else "down"


MISSING: Final = LinkView(present=False, well=False, flaps=0)


@final
class LinkTable:
    """A copy of the kernel's links and addresses, kept up to date by notifications.

    It makes no system calls.
    """

    def __init__(self) -> None:
        self._links: dict[int, Link] = {}
        self._by_name: dict[str, int] = {}
        self._addresses: dict[int, dict[tuple[Address, int], PresentAddress]] = {}
        self._trackers: dict[str, LinkTracker] = {}
        self._holds: Mapping[str, float] = {}

    def watch(self, names: Iterable[str], holds: Mapping[str, float]) -> None:
        """Track the interfaces *names*.

        An interface in *holds* must be up for the given number of seconds before it counts as up.
        """
        wanted = set(names)
        before, self._holds = self._holds, holds
        for name in [*self._trackers]:
            if name not in wanted or before.get(name) != holds.get(name):
                del self._trackers[name]
        for name in wanted - self._trackers.keys():
            up = self._running(name)
            self._trackers[name] = LinkTracker(up=up, hold=holds.get(name, 0.0))

    def fill(self, links: Iterable[Link], addresses: Iterable[PresentAddress], now: float) -> None:
        """Replace all data with a complete dump."""
        self._links = {link.index: link for link in links}
        self._by_name = {link.name: link.index for link in self._links.values()}
        self._addresses = {}
        for present in addresses:
            self.on_address(present, gone=False)
        for name in self._trackers:
            self._follow(name, now)

    def on_link(self, link: Link, now: float, *, gone: bool) -> None:
        """Handle a notification about a link."""
        before = self._links.get(link.index)
        if before is not None and self._by_name.get(before.name) == link.index:
            del self._by_name[before.name]
        if gone:
            self._links.pop(link.index, None)
            self._addresses.pop(link.index, None)
        else:
            self._links[link.index] = link
            self._by_name[link.name] = link.index
        for name in {link.name, before.name if before else link.name} & self._trackers.keys():
            self._follow(name, now)

    def on_address(self, present: PresentAddress, *, gone: bool) -> None:
        """Handle a notification about an address."""
        there = self._addresses.setdefault(present.index, {})
        name = (present.address, present.prefix)
        if gone:
            there.pop(name, None)
        else:
            there[name] = present

    def _follow(self, name: str, now: float) -> None:
        self._trackers[name].on_link(now, up=self._running(name))

    def _running(self, name: str) -> bool:
        link = self.link(name)
        return link is not None and link.running

    def deadline(self, now: float) -> float:
        """Return when the next link counts as up again, or no longer as flapping."""
        times = (at for link in self._trackers.values() for at in (link.deadline(), link.stable_at))
        return min((at for at in times if at > now), default=inf)

    def flapping(self, now: float) -> set[str]:
        """Return the links that are up, but have flapped too recently."""
        return {name for name, tracker in self._trackers.items() if now < tracker.stable_at}

    def on_timer(self, now: float) -> None:
        """Count links as up if they were up for long enough."""
        for tracker in self._trackers.values():
            tracker.on_timer(now)

    def link(self, name: str) -> Link | None:
        """Return the link data of the interface *name*, or ``None``."""
        return self._links.get(self._by_name.get(name, 0))

    def name(self, index: int) -> str:
        """Return the name of an interface, or an empty string if it is unknown."""
        link = self._links.get(index)
        return link.name if link else ""

    def networks(self) -> set[str]:
        """Return the interfaces with a global address, except bridges and virtual devices."""
        return {
            link.name
            for index, link in self._links.items()
            if link.name != "lo" and link.kind not in {"bridge", "dummy", "macvlan", "ipvlan"}
            if any(not present.scope for present in self._addresses.get(index, {}).values())
        }

    def has_mac(self, mac: bytes) -> bool:
        """Return whether an interface has *mac*."""
        return any(link.mac == mac for link in self._links.values())

    def view(self, name: str) -> LinkView:
        """Return the state of a tracked interface."""
        tracker = self._trackers.get(name)
        if tracker is None or self.link(name) is None:
            return MISSING
        return LinkView(present=True, well=bool(tracker.status.well), flaps=tracker.flaps)

    def status(self, name: str) -> Status:
        """Return the status of a tracked interface, as tracking uses it."""
        tracker = self._trackers.get(name)
        return tracker.status if tracker is not None and self.link(name) else FAILED

    def has(self, address: Address, device: str = "") -> bool:
        """Return whether *address* is usable on *device*, or on any interface."""
        return any(
            present.address == address and present.usable
            for index, there in self._addresses.items()
            if not device or self.name(index) == device
            for present in there.values()
        )

    def addresses(self, device: str) -> Collection[PresentAddress]:
        """Return the addresses of *device*."""
        return self._addresses.get(self._by_name.get(device, 0), {}).values()

    def is_near(self, address: Address) -> bool:
        """Return whether *address* is in a network of this machine."""
        return any(
            is_in_network(address, own, prefix)
            for there in self._addresses.values()
            for own, prefix in there
        )

    def assigned(self) -> list[tuple[Address, int, str]]:
        """Return all addresses, each with its prefix length and its device."""
        return [
            (address, prefix, self.name(index))
            for index, names in self._addresses.items()
            for address, prefix in names
        ]

    def present(self, device: str) -> tuple[tuple[Address, int], ...]:
        """Return the addresses of *device* with their prefix lengths."""
        return tuple(self._addresses.get(self._by_name.get(device, 0), ()))

    def stands(self, address: Address, prefix: int, device: str) -> bool:
        """Return whether the kernel has exactly this address."""
        index = self._by_name.get(device, 0)
        return (address, prefix) in self._addresses.get(index, {})

    def has_secondaries(self, device: str) -> bool:
        """Return whether *device* has secondary IPv4 addresses, which go with their primary."""
        return any(
            len(present.address) == 4 and present.flags & IFA_F_SECONDARY
            for present in self.addresses(device)
        )

    def forget(self, address: Address, prefix: int, device: str) -> None:
        """Remove an address at once, without waiting for the kernel's notification."""
        self._addresses.get(self._by_name.get(device, 0), {}).pop((address, prefix), None)

    def source(self, device: str, family: int, others: AbstractSet[Address]) -> Address:
        """Return the address of *device* that adverts come from, or ``NO_ADDRESS``.

        *others* are the virtual addresses, which do not count. For IPv4 it is the first primary
        address, or else the first secondary one. For IPv6 it is a link-local address (RFC 5798
        5.1.2.1).
        """
        secondary = NO_ADDRESS
        size = 16 if family == 6 else 4
        for present in self.addresses(device):
            address = present.address
            if len(address) != size or address in others or not present.usable:
                continue
            if size == 16 and address[:2] != LINK_LOCAL:
                continue
            if not present.flags & IFA_F_SECONDARY:
                return address
            if size == 4 and secondary == NO_ADDRESS:
                secondary = address
        return secondary
