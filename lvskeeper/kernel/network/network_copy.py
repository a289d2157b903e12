"""Find out what the kernel would refuse, in a copy of this machine's network.

The copy is a network namespace of its own, with virtual interfaces of the same names, and the
addresses and direct routes of the machine. It ends with the thread that uses it.
"""

import contextlib
import threading
from collections.abc import Collection, Sequence
from pathlib import Path
from typing import Final

from lvskeeper.core.vrrp.virtual_resources import HeldAddress, Route
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.netlink import rtnetlink_codec as codec
from lvskeeper.kernel.netlink.channel import NetlinkChannel, NetlinkError, open_route_socket
from lvskeeper.kernel.netlink.rtnetlink import Refusal, RouteClient
from lvskeeper.kernel.netlink.rtnetlink_changes import AddAddress, AddRoute, Change, SetLink
from lvskeeper.kernel.netlink.rtnetlink_codec import Link, PresentAddress, PresentRoute
from lvskeeper.kernel.netlink.rtnetlink_encode import RTM_NEWLINK
from lvskeeper.kernel.system.namespace import leave_for_new_namespace
from lvskeeper.netlink import NLM_F_ACK, NLM_F_CREATE, NLM_F_EXCL, NLM_F_REQUEST, attribute, message
from lvskeeper.units import NO_ADDRESS, Address

CONF: Final = Path("/proc/sys/net/ipv6/conf")
MAX_DEVICES: Final = 64
"""Larger configurations are not tried, because each interface takes some milliseconds."""


def refused_in_copy(
    changes: Sequence[Change], devices: Collection[str], virtual: Collection[Address]
) -> tuple[Refusal, ...]:
    """Return which *changes* this kernel refuses, or none if that cannot be found out.

    The copy has the interfaces *devices*, without the addresses in *virtual*.
    """
    if not changes or len(devices) > MAX_DEVICES:
        return ()
    found: list[Refusal] = []

    def work() -> None:
        # Without the privilege, or without veth, skip the trial: the daemon reports refusals when
        # it makes the changes.
        with contextlib.suppress(OSError, OperatorError, NetlinkError):
            with RouteClient() as client:
                links, addresses = client.links(), client.addresses()
                routes = client.routes()
            off = {link.name for link in links if _lacks_ipv6(link.name)}
            leave_for_new_namespace()
            with RouteClient() as client:
                _copy(client, devices, links, [a for a in addresses if a.address not in virtual])
                for name in off.intersection(devices):
                    (CONF / name / "disable_ipv6").write_text("1")
                client.apply([*_direct_routes(routes, links, devices)])
                refused = client.apply(changes)
                # A route may need the address of another instance, which exists by now
                again = [refusal.change for refusal in refused]
                found.extend(client.apply(again) if len(again) < len(changes) else refused)

    thread = threading.Thread(target=work)
    thread.start()
    thread.join()
    return tuple(found)


def _lacks_ipv6(device: str) -> bool:
    try:
        return (CONF / device / "disable_ipv6").read_text().strip() != "0"
    except OSError:
        return True


def _copy(
    client: RouteClient,
    devices: Collection[str],
    links: Sequence[Link],
    addresses: Sequence[PresentAddress],
) -> None:
    """Create *devices* with their *addresses*."""
    names = {link.index: link.name for link in links}
    with contextlib.closing(NetlinkChannel(open_route_socket)) as channel:
        for device in devices:
            if device != "lo":
                _add_veth(channel, device)
    client.apply([SetLink(device, up=True) for device in ("lo", *devices)])
    client.apply(
        [
            AddAddress(
                HeldAddress(
                    address.address,
                    address.prefix,
                    names[address.index],
                    scope=address.scope,
                    peer=address.peer,
                )
            )
            for address in addresses
            if names.get(address.index) in devices
        ]
    )


def _add_veth(channel: NetlinkChannel, name: str) -> None:
    """Create a virtual interface; the kernel names its other end."""
    sequence = channel.sequence()
    info = attribute(codec.IFLA_INFO_KIND, b"veth")
    payload = codec.IFINFO.pack(0, 0, 0, 0, 0) + attribute(codec.IFLA_IFNAME, name.encode() + b"\0")
    payload += attribute(codec.IFLA_LINKINFO, info)
    flags = NLM_F_REQUEST | NLM_F_CREATE | NLM_F_EXCL | NLM_F_ACK
    channel.call(message(RTM_NEWLINK, flags, sequence, payload), sequence)


def _direct_routes(
    routes: Sequence[PresentRoute], links: Sequence[Link], devices: Collection[str]
) -> list[AddRoute]:
    """Return the routes without a gateway, through which other gateways may be reached."""
    names = {link.index: link.name for link in links}
    return [
        AddRoute(
            Route(route.destination, route.prefix, device=names[route.index], scope=route.scope)
        )
        for route in routes
        if route.gateway == NO_ADDRESS and names.get(route.index) in devices
    ]
