"""Reads and changes the kernel's addresses, routes, rules and links.

The kernel does rtnetlink work inside ``send``, so these calls are synchronous. With up to a few
hundred addresses on an interface, each addition, refresh, listing or deletion costs 10 to 25
microseconds. The kernel searches a list for each, so with 4,000 addresses it costs 100 and more.
Nothing here caches the kernel's state.
"""

import contextlib
import errno
import os
import socket
from collections.abc import Callable, Collection, Iterable, Sequence
from typing import Final, Self, final

from msgspec import Struct
from msgspec.structs import replace

from lvskeeper.core.vrrp.virtual_resources import MAIN_TABLE, PROTOCOL, HeldAddress, Route, Rule
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.netlink import tc_codec as tc
from lvskeeper.kernel.netlink.channel import (
    NetlinkChannel,
    NetlinkError,
    NetlinkLostError,
    Part,
    SocketFactory,
    open_route_socket,
)
from lvskeeper.kernel.netlink.rtnetlink_changes import (
    AddAddress,
    AddRoute,
    Change,
    DeleteAddress,
    DeleteGroup,
    DeleteLink,
    SetGroup,
    device_of,
    hint_for,
    is_settled,
)
from lvskeeper.kernel.netlink.rtnetlink_codec import (
    AF_INET,
    AF_INET6,
    IFADDR,
    IFINFO,
    IFLA_IFNAME,
    LOOPBACK,
    METRIC6_BEFORE,
    NUMBER,
    RTA_DST,
    RTA_TABLE,
    RTMSG,
    RULE,
    Link,
    PresentAddress,
    PresentRoute,
    decode_address,
    decode_link,
    decode_route,
    decode_rule,
    route_gateway,
    route_interface,
    route_interfaces,
)
from lvskeeper.kernel.netlink.rtnetlink_encode import (
    RTM_NEWADDR,
    RTM_NEWLINK,
    RTM_NEWROUTE,
    RTM_NEWRULE,
    Extra,
    encode,
)
from lvskeeper.netlink import HEADER, NLM_F_DUMP, NLM_F_REQUEST, attribute, message, messages
from lvskeeper.units import Address, parse_address

FAR_AWAY: Final = tuple(map(parse_address, ("198.18.0.0", "2001:2::")))
"""Addresses that no machine has (RFC 6890). Their next hops are the default gateways."""
DUMPS: Final = 4
"""Attempts to read a dump that concurrent changes keep interrupting."""
CONDEMNED: Final = 0x6C76736B
"""Group of the devices that are about to be deleted; an arbitrary number, unlikely elsewhere."""

_RTM_GETLINK: Final = 18
_RTM_GETADDR: Final = 22
_RTM_GETROUTE: Final = 26
_RTM_GETRULE: Final = 34
_RTM_F_FIB_MATCH: Final = 0x2000
_NLM_F_DUMP_INTR: Final = 0x10
_NAME_SIZE: Final = 16
_IFLA_EXT_MASK: Final = 29
_SKIP_STATISTICS: Final = NUMBER.pack(8)

_ABSENT: Final = frozenset({errno.ENOENT, errno.EOPNOTSUPP, errno.EAFNOSUPPORT})
"""Errors of a kernel without that table or address family."""

_NEVER_THERE: Final = HeldAddress(Address(bytes(4)), 32, "lo")

type Decoder[T] = Callable[[bytes, int, int], T | None]


@final
class Refusal(Struct, frozen=True):
    """A change that the kernel refused."""

    change: Change
    reason: str
    hint: str = ""
    number: int = 0
    """The kernel's error number; 0 if the kernel did not answer."""

    def __str__(self) -> str:
        return f"cannot {self.change}: {self.reason}"


def forbidden(held: HeldAddress) -> Refusal:
    """Return the refusal of *held* because of a missing privilege."""
    change = AddAddress(held)
    reason, hint = os.strerror(errno.EPERM), hint_for(change, errno.EPERM)
    return Refusal(change, reason, hint, errno.EPERM)


def ways_out(destinations: Iterable[Address]) -> dict[Address, int]:
    """Return :meth:`RouteClient.way_out` for each destination. Raises :class:`OperatorError`."""
    with RouteClient() as client:
        return {address: client.way_out(address) for address in destinations}


def own_addresses(addresses: Iterable[Address]) -> frozenset[Address]:
    """Return the *addresses* that this machine has. Raises :class:`OperatorError`."""
    return frozenset(address for address, way in ways_out(addresses).items() if way == LOOPBACK)


def machine_addresses() -> frozenset[Address]:
    """Return the addresses of all interfaces. Raises :class:`OperatorError`."""
    with RouteClient() as client:
        return frozenset(present.address for present in client.addresses())


def is_own_address(address: Address) -> bool:
    """Return whether this machine has *address*. Raises :class:`OperatorError`."""
    return bool(own_addresses({address}))


@final
class RouteClient:
    """Reads and changes addresses, routes, rules and links.

    Use it in one thread only; it works on the network namespace of that thread. Raises
    :class:`OperatorError` (KERNEL) if the kernel does not answer.
    """

    def __init__(self, factory: SocketFactory = open_route_socket) -> None:
        self._channel: Final = NetlinkChannel(factory)
        self._unknown: frozenset[Extra] | None = None
        """The attributes that this kernel lacks; ``None`` until a change fails with EINVAL."""

    def close(self) -> None:
        """Close the socket; the next call opens a new one."""
        self._channel.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def links(self) -> tuple[Link, ...]:
        """Return all interfaces."""
        payload = IFINFO.pack(0, 0, 0, 0, 0) + attribute(_IFLA_EXT_MASK, _SKIP_STATISTICS)
        return self._dump(_RTM_GETLINK, payload, RTM_NEWLINK, decode_link)

    def index_of(self, name: str) -> int:
        """Return :func:`index_of`, even when this process cannot open another socket."""
        if (index := index_of(name)) or len(encoded := os.fsencode(name)) >= _NAME_SIZE:
            return index
        sequence = self._channel.sequence()
        payload = IFINFO.pack(0, 0, 0, 0, 0) + attribute(IFLA_IFNAME, encoded + b"\0")
        with contextlib.suppress(NetlinkError, NetlinkLostError):
            for part in self._channel.call(
                message(_RTM_GETLINK, NLM_F_REQUEST, sequence, payload), sequence
            ):
                index = link.index if (link := decode_link(*part)) else 0
        return index

    def addresses(self) -> tuple[PresentAddress, ...]:
        """Return all addresses of both families."""
        found: list[PresentAddress] = []
        # Request one family at a time: in a dump of both, the kernel does not always flag that a
        # change interrupted it.
        for family in (AF_INET, AF_INET6):
            payload = IFADDR.pack(family, 0, 0, 0, 0)
            found += self._dump(_RTM_GETADDR, payload, RTM_NEWADDR, decode_address)
        return tuple(found)

    def routes(self, table: int = MAIN_TABLE, protocol: int = 0) -> tuple[PresentRoute, ...]:
        """Return the routes of both families in *table*; only those with *protocol* if it is not 0.

        The kernel selects by protocol, so a table with a million other routes is not copied.
        """
        found: list[PresentRoute] = []
        for family in (AF_INET, AF_INET6):
            header = RTMSG.pack(family, 0, 0, 0, 0, protocol, 0, 0, 0)
            payload = header + attribute(RTA_TABLE, NUMBER.pack(table))
            found += (
                route
                for route in self._dump(_RTM_GETROUTE, payload, RTM_NEWROUTE, decode_route)
                # Kernels before 4.20 ignore the filter
                if route.table == table
                and protocol in {0, route.protocol}
                and len(route.destination) == (16 if family == AF_INET6 else 4)
            )
        return tuple(found)

    def way_out(self, address: Address) -> int:
        """Return the index of the outgoing interface for *address*, 0 if there is no route."""
        return next((route_interface(*part) for part in self._route_to(address, 0)), 0)

    def all_ways_out(self, address: Address) -> frozenset[int]:
        """Return the interfaces of all next hops toward *address*."""
        parts = self._route_to(address, _RTM_F_FIB_MATCH)
        return frozenset(index for part in parts for index in route_interfaces(*part))

    def devices_with(self, qdisc: str) -> list[int]:
        """Return the devices that have a *qdisc* of this kind."""
        found = self._dump(tc.RTM_GETQDISC, bytes(tc.TCMSG.size), tc.RTM_NEWQDISC, tc.decode_qdisc)
        return [device for device, kind in found if kind == qdisc]

    def filters(self) -> tuple[tc.Filter, ...]:
        """Return the tc filters in the clsact of all devices."""
        found: list[tc.Filter] = []
        for device in self.devices_with("clsact"):
            for side in tc.SIDES:
                payload = tc.TCMSG.pack(device, 0, side, 0)
                listed = self._dump(tc.RTM_GETTFILTER, payload, tc.RTM_NEWTFILTER, tc.decode_filter)
                # The filters of a shared block name no device
                found += (tc_filter._replace(device=device, side=side) for tc_filter in listed)
        return tuple(dict.fromkeys(found))

    def _route_to(self, address: Address, flags: int) -> list[Part]:
        family = AF_INET if len(address) == 4 else AF_INET6
        sequence = self._channel.sequence()
        header = RTMSG.pack(family, 8 * len(address), 0, 0, 0, 0, 0, 0, flags)
        payload = header + attribute(RTA_DST, address)
        try:
            return self._channel.call(
                message(_RTM_GETROUTE, NLM_F_REQUEST, sequence, payload), sequence
            )
        except NetlinkLostError as error:
            raise _silent(error) from error
        except NetlinkError:
            return []

    def rules(self) -> tuple[Rule, ...]:
        """Return the rules of both families, in the form of :func:`~.rtnetlink_codec.comparable`.

        Rules with properties that ``Rule`` lacks are left out.
        """
        found: list[Rule] = []
        for family in (AF_INET, AF_INET6):
            payload = RULE.pack(family, 0, 0, 0, 0, 0, 0)
            found += self._dump(_RTM_GETRULE, payload, RTM_NEWRULE, decode_rule)
        return tuple(dict.fromkeys(found))

    def next_hop(self, address: Address) -> tuple[Address, int]:
        """Return the neighbour that gets packets to *address*, and its interface or 0."""
        parts = self._route_to(address, 0)
        return next(
            ((route_gateway(*part) or address, route_interface(*part)) for part in parts),
            (address, 0),
        )

    def apply(self, changes: Sequence[Change]) -> tuple[Refusal, ...]:
        """Make *changes* in order with one send; return the refused ones.

        Each change succeeds or fails on its own. Adding what exists and deleting what does not
        exist count as success. The devices of addresses and routes must exist before the call;
        ``SetLink`` may name devices that the same call creates.
        """
        if not changes:
            return ()
        try:
            return self._apply(changes)
        except NetlinkLostError:
            pass  # The outcome is unknown, and repeating the changes is harmless
        try:
            return self._apply(changes)
        except NetlinkLostError as error:
            raise _silent(error) from error

    def may_change(self) -> bool:
        """Return whether this process may change the network: try to delete an unused address."""
        refusals = self.apply([DeleteAddress(_NEVER_THERE)])
        return not any(refusal.number == errno.EPERM for refusal in refusals)

    def delete_links(self, names: Collection[str]) -> tuple[Refusal, ...]:
        """Delete virtual devices at once; devices that do not exist are no refusals.

        Deleted one after another, each costs 20 milliseconds and more in the kernel. Old kernels
        have no groups, or do not delete them.
        """
        one_by_one = [DeleteLink(name) for name in names]
        if len(names) <= 1:
            return self.apply(one_by_one)
        refusals = self.apply([SetGroup(name, CONDEMNED) for name in names])
        refusals += self.apply([DeleteGroup(CONDEMNED)])
        if any(refusal.number == errno.EINVAL for refusal in refusals):
            return self.apply(one_by_one)
        return tuple(refusal for refusal in refusals if refusal.number != errno.ENODEV)

    def remove_addresses(self, addresses: Sequence[HeldAddress]) -> tuple[HeldAddress, ...]:
        """Remove *addresses*; return those that existed and are removed."""
        failed = self.attempt([DeleteAddress(address) for address in addresses])
        return tuple(
            address for position, address in enumerate(addresses) if position not in failed
        )

    def attempt(self, changes: Sequence[Change]) -> dict[int, int]:
        """Make *changes* as :meth:`apply` does, but only once.

        Return the error number of each failed one by its position, even if the desired state
        exists.
        """
        try:
            return self._try(changes)
        except NetlinkLostError as error:
            raise _silent(error) from error

    def _apply(self, changes: Sequence[Change]) -> tuple[Refusal, ...]:
        failed = self._try(changes)
        for position, number in failed.items():
            change = changes[position]
            if isinstance(change, AddRoute) and number == errno.EEXIST:
                failed[position] = self._add_beside_others(change.route)
        return tuple(
            Refusal(
                changes[position], os.strerror(number), hint_for(changes[position], number), number
            )
            for position, number in sorted(failed.items())
            if number and not is_settled(changes[position], number)
        )

    def _add_beside_others(self, route: Route) -> int:
        """Add a route that conflicts with another; return the errno, or 0 if it now exists.

        An IPv6 route may merge with another route of lvskeeper. If the conflicting route belongs to
        another program, lvskeeper's route gets a smaller metric and so precedes it, as with IPv4. A
        configured metric is never changed.
        """
        if len(route.destination) == 4:
            return 0
        index = index_of(route.device) if route.device else 0
        own = [
            present
            for present in self.routes(route.table, route.protocol)
            if present.takes_place_of(route)
        ]
        if any(present.is_like(route, index) for present in own):
            return 0
        if own and route.protocol == PROTOCOL:
            beside = AddRoute(replace(route, metric=own[0].metric), merges=True)
            number = self._try([beside]).get(0, 0)
            return 0 if number == errno.EEXIST else number
        if not route.metric:
            return self._try([AddRoute(replace(route, metric=METRIC6_BEFORE))]).get(0, 0)
        same = any(
            present.is_like(replace(route, protocol=present.protocol), index)
            for present in self.routes(route.table)
        )
        return 0 if same else errno.EEXIST

    def _try(self, changes: Sequence[Change]) -> dict[int, int]:
        """Make *changes*; return the error number of each failed one by its position."""
        refused = self._send(changes)
        if self._unknown is None and errno.EINVAL in refused.values():
            self._unknown = frozenset(filter(self._is_unknown, Extra))
            if self._unknown:
                # Retry all refused changes: a route may have failed only because its source address
                # was refused.
                positions = sorted(refused)
                again = self._send([changes[position] for position in positions])
                return {positions[position]: number for position, number in again.items()}
        return refused

    def _is_unknown(self, extra: Extra) -> bool:
        sequence = self._channel.sequence()
        try:
            self._channel.call(extra.request(sequence), sequence)
        except NetlinkError as error:
            return error.number == errno.EINVAL
        return False

    def _send(self, changes: Sequence[Change]) -> dict[int, int]:
        indices: dict[str, int] = {"": 0}
        refused: dict[int, int] = {}
        sent: dict[int, int] = {}
        for position, change in enumerate(changes):
            device = device_of(change)
            if device not in indices:
                indices[device] = self.index_of(device)
            if device and not indices[device]:
                refused[position] = errno.ENODEV
            else:
                sent[self._channel.sequence()] = position
        if sent:
            last = next(reversed(sent))
            requests = b"".join(
                encode(
                    changes[position],
                    indices[device_of(changes[position])],
                    sequence,
                    acknowledge=sequence == last,
                    without=self._unknown or (),
                )
                for sequence, position in sent.items()
            )
            for sequence, number in self._channel.batch(requests, last).items():
                if sequence in sent:
                    refused[sent[sequence]] = number
        return refused

    def _dump[T](
        self, request: int, payload: bytes, kind: int, decode: Decoder[T]
    ) -> tuple[T, ...]:
        for _ in range(DUMPS):
            sequence = self._channel.sequence()
            data = message(request, NLM_F_REQUEST | NLM_F_DUMP, sequence, payload)
            try:
                datagrams = self._channel.dump_datagrams(data, sequence)
            except NetlinkLostError as error:
                raise _silent(error) from error
            except NetlinkError as error:
                if error.number in _ABSENT:
                    return ()
                raise OperatorError(
                    f"cannot list links, addresses, routes or rules: {error}",
                    status=ExitStatus.KERNEL,
                ) from error
            found = _decode_dump(datagrams, sequence, kind, decode)
            if found is not None:
                return found
        raise OperatorError(
            f"links, addresses or routes changed during each of {DUMPS} attempts to list them",
            status=ExitStatus.KERNEL,
            hint="Find the program that changes them constantly.",
        )


def _decode_dump[T](
    datagrams: Sequence[bytes], sequence: int, kind: int, decode: Decoder[T]
) -> tuple[T, ...] | None:
    """Return the items of a dump, or None if a change disturbed it."""
    found: list[T] = []
    for data in datagrams:
        for this, number, start, end in messages(data):
            if number != sequence:
                continue
            if HEADER.unpack_from(data, start)[2] & _NLM_F_DUMP_INTR:
                return None
            if this == kind and (value := decode(data, start, end)) is not None:
                found.append(value)
    return tuple(found)


def index_of(name: str) -> int:
    """Return the index of the interface *name* in this thread's namespace, 0 if there is none."""
    try:
        return socket.if_nametoindex(name)
    except OSError, ValueError:
        return 0


def name_of(index: int) -> str:
    """Return the name of an interface, or its *index* if it is gone."""
    try:
        return socket.if_indextoname(index)
    except OSError:
        return f"device {index}"


def _silent(error: NetlinkLostError) -> OperatorError:
    return OperatorError(f"the kernel does not answer: {error}", status=ExitStatus.KERNEL)
