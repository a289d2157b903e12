"""A client in a network namespace of its own, whose packets enter this machine like all others.

It is for directors where no real client is at hand. Everything belongs to the namespace, which only
this process holds: when the process ends, however it ends, the kernel removes all of it.
"""

import contextlib
import errno
import os
import socket
import time
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Final, Self, final

lazy import pyroute2

from lvskeeper.core.trace.steps import SYNTHETIC_DEVICE, Endpoint
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.netlink.iproute import with_route
from lvskeeper.kernel.network.address_probe import find_holders
from lvskeeper.kernel.system.namespace import change_namespace
from lvskeeper.units import Address, format_address, parse_address

ADDRESSES: Final = {
    4: parse_address("198.18.255.1"),
    16: parse_address("2001:2::ffff:1"),
}
"""Addresses for benchmarks, which the Internet does not route (RFC 2544, RFC 5180)."""
HANDSHAKE_TIMEOUT: Final = 4.0
"""Seconds for the handshake, in which the SYN is repeated twice."""
CLOSE_DELAY: Final = 2.5
"""Seconds that the connection stays open. Keepalive probes, which no application sees, then show
whether replies still arrive."""
TIMEOUT: Final = 10.0
PROBE_TIMEOUT: Final = 0.5
"""Seconds to wait for a host that has the address."""

_INGRESS: Final = 0xFFFFFFF2
_ALL: Final = 3
"""``ETH_P_ALL``"""
_CLASS: Final = 0x10000
_ANY: Final = "0x0/0x0+0"
"""A value, its mask and its offset: any packet matches."""
_UNICAST: Final = 1
"""``RTN_UNICAST``; the type is ``RTN_LOCAL`` for addresses of this machine."""
_NO_DETECTION: Final = 2
"""``IFA_F_NODAD``"""
_PERMANENT: Final = 0x80
_RESET: Final = b"\1\0\0\0\0\0\0\0"
"""``SO_LINGER`` with no time: the connection ends with RST, and leaves no TIME_WAIT."""


@final
class SyntheticClient:
    """A client with *address* that connects to *service* once, as if *interface* received it.

    *interface* defaults to the interface with the route to *address*. As a context manager, the
    client removes its link and its namespace on exit. Raises :class:`OperatorError` if a host uses
    the address, or if there is no such interface.
    """

    def __init__(self, address: Address, service: Endpoint, interface: str = "") -> None:
        self._address: Final = address
        self._text: Final = format_address(address)
        self._family: Final = socket.AF_INET if len(address) == 4 else socket.AF_INET6
        self._service: Final = service
        self._interface: Final = interface
        self._open: Final = contextlib.ExitStack()
        self._namespace = -1

    def __enter__(self) -> Self:
        with contextlib.ExitStack() as undo:
            self._namespace = _in_thread(_new_namespace)
            undo.callback(os.close, self._namespace)
            undo.callback(_with_route, _remove_link)
            interface = _with_route(self._find_interface)
            own, service = _with_route(lambda route: self._make_link(route, interface))
            self._inside(lambda: _with_route(lambda route: self._set_up(route, service)))
            peer = self._inside(lambda: _hardware_address("eth0"))
            _with_route(lambda route: self._make_route(route, own, peer, interface))
            self._open.push(undo.pop_all())
        return self

    def __exit__(self, *_: object) -> None:
        self._open.close()

    def connect(self) -> None:
        """Connect, and let the connection end with a RST. It takes some seconds."""
        with self._inside(lambda: socket.socket(self._family, socket.SOCK_STREAM)) as endpoint:
            endpoint.settimeout(HANDSHAKE_TIMEOUT)
            endpoint.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET)
            endpoint.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
            endpoint.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, 1)
            endpoint.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, 1)
            with contextlib.suppress(OSError):
                endpoint.connect((format_address(self._service.address), self._service.port))
                time.sleep(CLOSE_DELAY)

    def _inside[Result](self, work: Callable[[], Result]) -> Result:
        def step_in() -> Result:
            change_namespace(self._namespace)
            return work()

        return _in_thread(step_in)

    async def _make_link(self, route: Any, interface: int) -> tuple[int, str]:
        """Create the link; return the index and the MAC address of the director's end."""
        await route.link(
            "add", ifname=SYNTHETIC_DEVICE, kind="veth",
            peer={"ifname": "eth0", "net_ns_fd": self._namespace},
        )  # fmt: skip
        own = socket.if_nametoindex(SYNTHETIC_DEVICE)
        await route.link("set", index=own, state="up")
        await route.tc("add", "clsact", own)
        redirect = {
            "kind": "mirred", "direction": "ingress", "action": "redirect", "ifindex": interface,
        }  # fmt: skip
        await route.tc(
            "add-filter", "u32", own, parent=_INGRESS, protocol=_ALL, prio=1, keys=[_ANY],
            target=_CLASS, action=redirect,
        )  # fmt: skip
        return own, _hardware_address(SYNTHETIC_DEVICE)

    async def _find_interface(self, route: Any) -> int:
        """Return the index of the interface where such a client would arrive."""
        index = 0
        with contextlib.suppress(pyroute2.NetlinkError):
            for way in await route.route("get", dst=self._text):
                if way["type"] != _UNICAST:
                    raise _used(self._text, "this machine has it")
                index = int(way.get_attr("RTA_OIF"))
                name = socket.if_indextoname(index)
                if way.get_attr("RTA_GATEWAY") is None and any(
                    find_holders(name, [self._address], PROBE_TIMEOUT).values()
                ):
                    raise _used(self._text, f"a host on {name} has it")
        if self._interface:
            with contextlib.suppress(OSError):
                return socket.if_nametoindex(self._interface)
        elif index:
            return index
        raise OperatorError(
            f"there is no interface {self._interface}"
            if self._interface
            else f"there is no route to {self._text}, which would show where clients arrive",
            status=ExitStatus.NOT_FOUND,
            hint="Name the interface where clients arrive with --interface.",
        )

    async def _make_route(self, route: Any, own: int, peer: str, interface: int) -> None:
        """Route replies to the client."""
        bits = len(self._address) * 8
        await route.neigh(
            "add", dst=self._text, lladdr=peer, ifindex=own, state=_PERMANENT, family=self._family
        )
        way: dict[str, object] = {"oif": own}
        if self._family == socket.AF_INET and _is_strict(socket.if_indextoname(interface)):
            # rp_filter accepts the client only if one of its routes leads through the interface
            way = {"multipath": [{"oif": own, "hops": 255}, {"oif": interface, "hops": 0}]}
        await route.route("add", dst=self._text, dst_len=bits, family=self._family, **way)

    async def _set_up(self, route: Any, service: str) -> None:
        """Give the client its address, and a route to the service at the MAC address *service*."""
        index = socket.if_nametoindex("eth0")
        target, bits = format_address(self._service.address), len(self._address) * 8
        await route.link("set", index=index, state="up")
        await route.addr(
            "add", index=index, address=self._text, prefixlen=bits, family=self._family,
            flags=_NO_DETECTION,
        )  # fmt: skip
        await route.route("add", dst=target, dst_len=bits, oif=index, family=self._family)
        await route.neigh(
            "add", dst=target, lladdr=service, ifindex=index, state=_PERMANENT, family=self._family
        )


def _used(address: str, why: str) -> OperatorError:
    return OperatorError(
        f"{address} is in use: {why}",
        status=ExitStatus.REFUSED,
        hint="Name an address that no host has.",
    )


def _is_strict(device: str) -> bool:
    """Return whether rp_filter of *device* is strict; the larger of two values counts."""
    values = [Path(f"/proc/sys/net/ipv4/conf/{name}/rp_filter") for name in ("all", device)]
    return max(int(path.read_text(encoding="ascii")) for path in values) == 1


async def _remove_link(route: Any) -> None:
    with contextlib.suppress(OSError):
        await route.link("del", index=socket.if_nametoindex(SYNTHETIC_DEVICE))


def _with_route[Result](work: Callable[[Any], Awaitable[Result]]) -> Result:
    """Do *work* with a netlink socket in the network namespace of this thread."""
    return with_route(work, "cannot set up a client", TIMEOUT)


def _new_namespace() -> int:
    """Enter a new network namespace; return a descriptor that keeps it alive."""
    try:
        os.unshare(os.CLONE_NEWNET)
    except OSError as error:
        raise OperatorError(
            f"cannot make a network namespace: {error.strerror}",
            status=ExitStatus.PERMISSION if error.errno == errno.EPERM else ExitStatus.KERNEL,
        ) from error
    return os.open("/proc/thread-self/ns/net", os.O_RDONLY | os.O_CLOEXEC)


def _hardware_address(device: str) -> str:
    with socket.socket(socket.AF_PACKET, socket.SOCK_RAW) as endpoint:
        endpoint.bind((device, 0))
        address: bytes = endpoint.getsockname()[4]
    return address.hex(":")


def _in_thread[Result](work: Callable[[], Result]) -> Result:
    """Return the result of *work* in a new thread, which may change its namespace."""
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(work).result()
