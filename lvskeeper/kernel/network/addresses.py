"""List, add and remove the addresses of this network namespace, and watch them.

pyroute2 lists and watches. Its import and all requests run in threads: it needs 0.1 ms to decode an
address, so a list of a few hundred would block the event loop.
"""

import asyncio
import importlib
import os
import socket
import time
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import aclosing, suppress
from typing import Any, Final, Literal, final

from msgspec import Struct
lazy import pyroute2

from lvskeeper.core.vrrp.virtual_resources import HeldAddress
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.netlink.iproute import with_route
from lvskeeper.kernel.netlink.rtnetlink import RouteClient
from lvskeeper.kernel.netlink.rtnetlink_changes import (
    AddAddress,
    Change,
    DeleteAddress,
    hint_for,
    is_settled,
)
from lvskeeper.kernel.netlink.rtnetlink_codec import IFF_RUNNING, IFF_UP, Link, PresentAddress
from lvskeeper.kernel.network.interfaces import find_interface
from lvskeeper.kernel.network.neighbours import NeighbourAnnouncer
from lvskeeper.units import Address, format_address, parse_address

TIMEOUT: Final = 10.0
"""Seconds. Time limit of each request to the kernel."""
RETRY_DELAY: Final = 0.02
"""Seconds. Pause before a list is requested again because a change disturbed it."""
ANNOUNCED_AT_ONCE: Final = 200
"""Addresses per burst of announcements. More frames could overflow the queue of an interface."""

_NLM_F_DUMP_INTR: Final = 0x10
_RTMGRP_LINK: Final = 0x1
_RTMGRP_IPV4_IFADDR: Final = 0x10
_RTMGRP_IPV6_IFADDR: Final = 0x100
_SKIP_STATISTICS: Final = 8
"""``RTEXT_FILTER_SKIP_STATS`` (linux/rtnetlink.h)."""

type PlacedAddress = tuple[Address, str]
"""An address and the name of its device."""


@final
class AddressRefusal(Struct, frozen=True):
    """A change that the kernel refused. ``str()`` returns the change."""

    command: Literal["add", "delete"]
    address: Address
    device: str
    reason: str
    hint: str = ""

    @property
    def place(self) -> PlacedAddress:
        """The address and its device."""
        return self.address, self.device

    def __str__(self) -> str:
        place = f"{format_address(self.address)}/{len(self.address) * 8} dev {self.device}"
        return f"{self.command} address {place}"


@final
class AddressOutcome(Struct, frozen=True):
    """What the kernel did with a list of addresses. It omits those that needed no change."""

    changed: frozenset[PlacedAddress] = frozenset()
    refused: tuple[AddressRefusal, ...] = ()


@final
class Network(Struct, frozen=True):
    """The interfaces of this network namespace by name, and their addresses."""

    links: Mapping[str, Link]
    addresses: tuple[PresentAddress, ...]

    def placed(self) -> dict[PlacedAddress, int]:
        """Return the prefix length of each address on each device, the longest if it has two."""
        names = {link.index: name for name, link in self.links.items()}
        return {
            (address.address, names[address.index]): address.prefix
            for address in sorted(self.addresses, key=lambda address: address.prefix)
            if address.index in names
        }

    def name(self, index: int) -> str:
        """Return the name of the interface *index*, or an empty string if there is none."""
        return next((name for name, link in self.links.items() if link.index == index), "")

    def device_of(self, address: Address) -> str:
        """Return the name of the first interface with *address*, or an empty string."""
        return next(
            (self.name(present.index) for present in self.addresses if present.address == address),
            "",
        )


async def read_network() -> Network:
    """Return all interfaces and addresses. Raises :class:`OperatorError`."""

    async def read(route: Any) -> Network:
        _check_every_message(route)
        links = await _links(route)
        # Request one family at a time: in a dump of both, the kernel does not always flag that a
        # change interrupted it.
        found = [
            _address(message)
            for family in (socket.AF_INET, socket.AF_INET6)
            for message in await _list(route, "addr", family=family)
        ]
        return Network({link.name: link for link in links}, tuple(filter(None, found)))

    return await asyncio.to_thread(with_route, read, "cannot read addresses", None)


async def add_addresses(places: Iterable[PlacedAddress]) -> AddressOutcome:
    """Add each address to its device as /32 or /128, and announce it to the neighbours there.

    A neighbour may still have another machine's MAC cached for the address. Raises
    :class:`OperatorError`.
    """
    outcome = await _change("add", places)
    await asyncio.to_thread(_announce, outcome.changed)
    return outcome


async def remove_addresses(places: Iterable[PlacedAddress]) -> AddressOutcome:
    """Remove each address that is present as /32 or /128. Raises :class:`OperatorError`."""
    return await _change("delete", places)


async def _change(
    command: Literal["add", "delete"], places: Iterable[PlacedAddress]
) -> AddressOutcome:
    wanted = tuple(dict.fromkeys(places))
    if not wanted:
        return AddressOutcome()
    make = _addition if command == "add" else _deletion
    changes = [make(address, device) for address, device in wanted]
    numbers = await asyncio.to_thread(_attempt, changes)
    return AddressOutcome(
        frozenset(place for number, place in enumerate(wanted) if number not in numbers),
        tuple(
            AddressRefusal(
                command, *wanted[place], os.strerror(number), hint_for(changes[place], number)
            )
            for place, number in sorted(numbers.items())
            if not is_settled(changes[place], number)
        ),
    )


def _addition(address: Address, device: str) -> AddAddress:
    # IPv6: deprecated from the start. Otherwise the kernel selects the newest /128 as the source of
    # the director's own connections (RFC 6724), and health checks leave from a LIP or a VIP.
    preferred = 0 if len(address) == 16 else None
    return AddAddress(HeldAddress(address, len(address) * 8, device, preferred=preferred), new=True)


def _deletion(address: Address, device: str) -> DeleteAddress:
    return DeleteAddress(HeldAddress(address, len(address) * 8, device))


def _attempt(changes: Sequence[Change]) -> dict[int, int]:
    with RouteClient() as client:
        return client.attempt(changes)


def _announce(places: Collection[PlacedAddress]) -> None:
    for device in {device for _, device in places}:
        addresses = [address for address, its in places if its == device]
        # Some devices have no neighbours, such as the loopback.
        with suppress(OperatorError), NeighbourAnnouncer(find_interface(device)) as announcer:
            while addresses:
                announcer.announce(addresses[:ANNOUNCED_AT_ONCE])
                del addresses[:ANNOUNCED_AT_ONCE]
                time.sleep(RETRY_DELAY if addresses else 0)


@final
class AddressMonitor:
    """Reports the first change of links or addresses after :meth:`open`, and then closes itself.

    So it never has to keep up with the kernel: the callback opens it again and lists the addresses
    again. An overrun or an error of the socket counts as a change.
    """

    def __init__(self, on_change: Callable[[], None]) -> None:
        self._on_change: Final = on_change
        self._route: Any = None
        self._listening: asyncio.Task[None] | None = None

    @property
    def is_open(self) -> bool:
        """Whether the monitor is open and has reported no change yet."""
        return self._route is not None

    async def open(self) -> None:
        """Start listening. Raises :class:`OperatorError`."""
        self.close()
        await asyncio.to_thread(importlib.import_module, "pyroute2")  # the loop must not wait
        route = pyroute2.AsyncIPRoute()
        try:
            await route.bind(_RTMGRP_LINK | _RTMGRP_IPV4_IFADDR | _RTMGRP_IPV6_IFADDR)
        except (OSError, KeyError) as error:  # KeyError: no free port
            route.close()
            raise _failure(f"cannot watch addresses: {error}") from error
        except asyncio.CancelledError:
            route.close()
            raise
        self._route = route
        self._listening = asyncio.create_task(self._listen(route))

    def close(self) -> None:
        """Stop listening, without a report."""
        if self._listening is not None:
            self._listening.cancel()
            self._route.close()
            self._listening = self._route = None

    async def _listen(self, route: Any) -> None:
        # Lost or unreadable messages count as a change too: the next list is complete.
        with suppress(OSError, pyroute2.NetlinkError, pyroute2.NetlinkDecodeError):
            async with aclosing(route.get()) as news:
                await anext(news, None)
        self._listening = self._route = None
        route.close()
        self._on_change()


def _failure(message: str) -> OperatorError:
    return OperatorError(message, status=ExitStatus.KERNEL)


async def _links(route: Any) -> list[Link]:
    return [_link(link) for link in await _list(route, "link", ext_mask=_SKIP_STATISTICS)]


async def _list(route: Any, kind: str, **options: int) -> list[Any]:
    """Return what pyroute2 lists; repeat the request until no change disturbs the list."""
    async with asyncio.timeout(TIMEOUT):
        while True:
            try:
                return [message async for message in await getattr(route, kind)("dump", **options)]
            except pyroute2.NetlinkDumpInterrupted:
                await asyncio.sleep(RETRY_DELAY)


def _check_every_message(route: Any) -> None:
    """Make pyroute2 check the last message of a list, too: its flag may report a disturbance."""
    is_last = route.marshal.is_enough

    def check(message: Any) -> bool:
        if message["header"]["flags"] & _NLM_F_DUMP_INTR:
            raise pyroute2.NetlinkDumpInterrupted
        return bool(is_last(message))

    route.marshal.is_enough = check


def _link(message: Any) -> Link:
    flags = message["flags"]
    up = bool(flags & IFF_UP)
    return Link(
        message["index"], message.get_attr("IFLA_IFNAME"), up, up and bool(flags & IFF_RUNNING),
        mtu=message.get_attr("IFLA_MTU") or 0,
    )  # fmt: skip


def _address(message: Any) -> PresentAddress | None:
    # On a point-to-point link IFA_LOCAL is this host's address and IFA_ADDRESS the peer's. IPv6
    # addresses without a peer have only IFA_ADDRESS.
    text = message.get_attr("IFA_LOCAL") or message.get_attr("IFA_ADDRESS")
    if not text:
        return None
    return PresentAddress(message["index"], parse_address(text), message["prefixlen"])
