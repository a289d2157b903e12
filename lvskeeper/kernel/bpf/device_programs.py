"""Attach eBPF programs to both sides of devices (clsact); others may have programs there, too.

Programs stay at a device after the end of the process, and a later one replaces them in one step.
"""

import errno
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from typing import Any, Final, TypeVar

from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.bpf.objects import Hook
from lvskeeper.kernel.network.iproute import pyroute2, with_route
from lvskeeper.kernel_names import PREFIX, daemon_number, numbered

DEADLINE: Final = 10.0
"""Seconds. Time limit for the requests of one call."""

LOOPBACK: Final = 1
"""Index of ``lo`` in each network namespace."""

_INGRESS, _EGRESS = 0xFFFFFFF2, 0xFFFFFFF3
_ETHERNET: Final = frozenset({1, 772})
"""Types of devices with Ethernet headers; the second is the loopback."""
_GONE: Final = frozenset({errno.ENODEV, errno.ENOENT, errno.EINVAL})

T = TypeVar("T")


def attach(hook: Hook, programs: Sequence[int], devices: Iterable[int]) -> tuple[str, ...]:
    """Attach the *programs* for received and for sent packets, in place of earlier ones at *hook*.

    Returns the names of the devices that cannot have them, because they are not Ethernet devices.
    Raises :class:`OperatorError`.
    """

    async def work(route: Any) -> tuple[str, ...]:
        return tuple([
            name for device in devices if (name := await _attach(route, hook, programs, device))
        ])  # fmt: skip

    return _run(work)


def attached_devices(hook: Hook) -> frozenset[int]:
    """Return the indices of the devices with programs at *hook*. Raises :class:`OperatorError`."""

    async def work(route: Any) -> frozenset[int]:
        links = [link["index"] async for link in await route.link("dump")]
        return frozenset([device for device in links if await _sides(route, hook, device)])

    return _run(work)


def own_hooks() -> dict[Hook, set[int]]:
    """Return the places of this daemon's programs, of any version, each with its devices.

    Raises :class:`OperatorError`.
    """

    async def work(route: Any) -> dict[Hook, set[int]]:
        found: dict[Hook, set[int]] = {}
        for qdisc in [qdisc async for qdisc in await route.get_qdiscs()]:
            if qdisc.get_attr("TCA_KIND") == "clsact":
                for _, hook in await _filters(route, qdisc["index"]):
                    found.setdefault(hook, set()).add(qdisc["index"])
        return found

    return _run(work)


def detach(hook: Hook, devices: Iterable[int]) -> None:
    """Remove the programs at *hook* from *devices*, and clsact if nothing else uses it."""

    async def work(route: Any) -> None:
        for device in devices:
            try:
                await _detach(route, hook, device)
            except pyroute2().NetlinkError as error:
                if error.code not in _GONE:
                    raise

    _run(work)


def require_room(devices: Collection[int]) -> None:
    """Raise :class:`OperatorError` if one of *devices* cannot have programs; change nothing."""

    async def work(route: Any) -> None:
        links = [link async for link in await route.link("dump") if link["index"] in devices]
        names = {link["index"]: link.get_attr("IFLA_IFNAME") for link in links}
        if others := [names[link["index"]] for link in links if link["ifi_type"] not in _ETHERNET]:
            raise not_ethernet(others)
        await _require_both_sides(route, names)

    _run(work)


def not_ethernet(names: Iterable[str]) -> OperatorError:
    """Return the error for devices without Ethernet headers."""
    message = f"not an Ethernet device: {', '.join(names)}"
    return OperatorError(message, status=ExitStatus.UNSUPPORTED)


async def _require_both_sides(route: Any, devices: Mapping[int, str]) -> None:
    # The qdisc `ingress` has the place of clsact, and would take both filters for received packets.
    for qdisc in [qdisc async for qdisc in await route.get_qdiscs()]:
        if qdisc["index"] in devices and qdisc.get_attr("TCA_KIND") == "ingress":
            raise OperatorError(
                f"{devices[qdisc['index']]} has the qdisc `ingress`, which has no side for sent "
                "packets",
                status=ExitStatus.UNSUPPORTED,
                hint="Replace it by `clsact`, and add your filters to its side `ingress`.",
            )


async def _attach(route: Any, hook: Hook, programs: Sequence[int], device: int) -> str:
    """Attach *programs* to *device*; return its name if it cannot have them."""
    (link,) = await route.link("get", index=device)
    if link["ifi_type"] not in _ETHERNET:
        return str(link.get_attr("IFLA_IFNAME"))
    try:
        await route.tc("add", "clsact", device)
    except pyroute2().NetlinkError as error:
        if error.code != errno.EEXIST:
            raise
        await _require_both_sides(route, {device: link.get_attr("IFLA_IFNAME")})
    for parent, program in zip((_INGRESS, _EGRESS), programs, strict=True):
        await route.tc(
            "replace-filter", "bpf", device, daemon_number(), parent=parent, prio=hook.priority,
            fd=program, name=numbered(hook.name), direct_action=True,
        )  # fmt: skip
    return ""


async def _detach(route: Any, hook: Hook, device: int) -> None:
    for parent in await _sides(route, hook, device):
        await route.tc(
            "del-filter", "bpf", device, daemon_number(), parent=parent, prio=hook.priority
        )
    for parent in (_INGRESS, _EGRESS):
        if [message async for message in await route.get_filters(index=device, parent=parent)]:
            return
    await route.tc("del", "clsact", device)


async def _sides(route: Any, hook: Hook, device: int) -> list[int]:
    """Return the sides of *device* that have a program at *hook*."""
    return [parent for parent, place in await _filters(route, device) if place.name == hook.name]


async def _filters(route: Any, device: int) -> list[tuple[int, Hook]]:
    """Return the side and the place of each program of this daemon at *device*."""
    own = numbered(PREFIX)
    return [
        (parent, Hook(PREFIX + name.removeprefix(own), message["info"] >> 16))
        for parent in (_INGRESS, _EGRESS)
        async for message in await route.get_filters(index=device, parent=parent)
        if message.get_attr("TCA_KIND") == "bpf"
        and (options := message.get_attr("TCA_OPTIONS"))
        and (name := options.get_attr("TCA_BPF_NAME"))
        and name.startswith(f"{own}_")
    ]


def _run(work: Callable[[Any], Awaitable[T]]) -> T:
    """Do *work* with a netlink socket. Do not call it in the thread of an event loop."""
    return with_route(work, "cannot attach eBPF programs", DEADLINE)
