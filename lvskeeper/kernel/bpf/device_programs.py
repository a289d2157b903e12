"""Attach eBPF programs to both sides of devices (clsact); others may have programs there, too.

Programs stay attached after this process exits, and the next process replaces them atomically.
"""

import errno
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from typing import Any, Final

lazy import pyroute2

from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.bpf.objects import Hook
from lvskeeper.kernel.netlink.iproute import with_route
from lvskeeper.kernel.netlink.rtnetlink import RouteClient
from lvskeeper.kernel.netlink.tc_codec import SIDES, Filter
from lvskeeper.kernel_names import PREFIX, daemon_number, numbered

TIMEOUT: Final = 10.0
"""Seconds. Time limit for the requests of one call."""

_ETHERNET: Final = frozenset({1, 772})
"""Types of devices with Ethernet headers; the second is the loopback."""
_GONE: Final = frozenset({errno.ENODEV, errno.ENOENT, errno.EINVAL})


def attach(hook: Hook, programs: Sequence[int], devices: Iterable[int]) -> tuple[str, ...]:
    """Attach the ingress and egress *programs* to *devices*, replacing earlier ones at *hook*.

    Returns the names of the devices that cannot have them, because they are not Ethernet devices.
    Raises :class:`OperatorError`.
    """

    async def work(route: Any) -> tuple[str, ...]:
        return tuple([
            name for device in devices if (name := await _attach(route, hook, programs, device))
        ])  # fmt: skip

    return _run(work)


def read_filters() -> tuple[Filter, ...]:
    """Return the filters of all devices. Raises :class:`OperatorError`."""
    with RouteClient() as client:
        return client.filters()


def places_of(hook: Hook, filters: Iterable[Filter]) -> set[tuple[int, int]]:
    """Return each device and side in *filters* that has a program at *hook*."""
    return {(found.device, found.side) for found in filters if found.name == numbered(hook.name)}


def attached_devices(hook: Hook) -> frozenset[int]:
    """Return the indices of the devices with programs at *hook*. Raises :class:`OperatorError`."""
    return frozenset(device for device, _ in places_of(hook, read_filters()))


def own_hooks() -> dict[Hook, set[int]]:
    """Return the hooks of this daemon's programs, of any version, each with its devices.

    Raises :class:`OperatorError`.
    """
    hooks: dict[Hook, set[int]] = {}
    for found in read_filters():
        if found.name.startswith(numbered(f"{PREFIX}_")):
            hook = Hook(PREFIX + found.name.removeprefix(numbered(PREFIX)), found.priority)
            hooks.setdefault(hook, set()).add(found.device)
    return hooks


def detach(hook: Hook, devices: Iterable[int]) -> None:
    """Remove the programs at *hook* from *devices*, and clsact if nothing else uses it."""
    places = places_of(hook, read_filters())

    async def work(route: Any) -> None:
        for device in devices:
            try:
                await _detach(route, hook, device, places)
            except pyroute2.NetlinkError as error:
                if error.code not in _GONE:
                    raise

    _run(work)


def require_room(devices: Collection[int]) -> None:
    """Raise :class:`OperatorError` if one of *devices* cannot have programs; change nothing."""

    async def work(route: Any) -> None:
        links = [link async for link in await route.link("dump") if link["index"] in devices]
        names = {link["index"]: link.get_attr("IFLA_IFNAME") for link in links}
        if others := [names[link["index"]] for link in links if link["ifi_type"] not in _ETHERNET]:
            message = f"not an Ethernet device: {', '.join(others)}"
            raise OperatorError(message, status=ExitStatus.UNSUPPORTED)
        _require_both_sides(names)

    _run(work)


def one_sided_devices() -> list[int]:
    """Return the devices with the qdisc ``ingress``, which has no side for egress programs."""
    with RouteClient() as client:
        return client.devices_with("ingress")


def _require_both_sides(devices: Mapping[int, str]) -> None:
    for device in one_sided_devices():
        if device in devices:
            raise OperatorError(
                f"{devices[device]} has the qdisc `ingress`, which has no side for sent packets",
                status=ExitStatus.UNSUPPORTED,
                hint="Replace it by `clsact`, and add your filters to its side `ingress`.",
            )


async def _attach(route: Any, hook: Hook, programs: Sequence[int], device: int) -> str:
    """Attach *programs* to *device*; return its name if it cannot have them."""
    try:
        (link,) = await route.link("get", index=device)
    except pyroute2.NetlinkError as error:
        if error.code == errno.ENODEV:
            return ""  # the device was deleted, with its routes
        raise
    if link["ifi_type"] not in _ETHERNET:
        return str(link.get_attr("IFLA_IFNAME"))
    try:
        await route.tc("add", "clsact", device)
    except pyroute2.NetlinkError as error:
        if error.code != errno.EEXIST:
            raise
        _require_both_sides({device: link.get_attr("IFLA_IFNAME")})
    for parent, program in zip(SIDES, programs, strict=True):
        await route.tc(
            "replace-filter", "bpf", device, daemon_number(), parent=parent, prio=hook.priority,
            fd=program, name=numbered(hook.name), direct_action=True,
        )  # fmt: skip
    return ""


async def _detach(route: Any, hook: Hook, device: int, places: Collection[tuple[int, int]]) -> None:
    for parent in (side for side in SIDES if (device, side) in places):
        await route.tc(
            "del-filter", "bpf", device, daemon_number(), parent=parent, prio=hook.priority
        )
    for parent in SIDES:
        if [message async for message in await route.get_filters(index=device, parent=parent)]:
            return
    await route.tc("del", "clsact", device)


def _run[T](work: Callable[[Any], Awaitable[T]]) -> T:
    """Do *work* with a netlink socket. Do not call it in the thread of an event loop."""
    return with_route(work, "cannot attach eBPF programs", TIMEOUT)
