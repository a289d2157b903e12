"""The events of virtual addresses, in the IPVS process and in the router."""

from typing import Annotated, ClassVar, final

from lvskeeper.observe.events.event import Event, Level
from lvskeeper.observe.problem_kinds import ProblemKind as Kind


@final
class VipBound(Event, frozen=True):
    """A virtual address was added to its device with the quorum, or removed after its loss."""

    NAME: ClassVar = "vip_bound"
    LEVEL: ClassVar = Level.NOTICE
    address: Annotated[str, "the address"]
    device: Annotated[str, "the device of `vip_bind_dev`"]
    change: Annotated[str, "added, removed, or restored after another program had removed it"]


@final
class VipBindFailed(Event, frozen=True):
    """A virtual address could not be added to its device or removed from it; lvskeeper retries."""

    NAME: ClassVar = "vip_bind_failed"
    LEVEL: ClassVar = Level.ERROR
    PROBLEMS: ClassVar = (Kind.KERNEL_REFUSES,)
    change: Annotated[str, "the requested change"]
    reason: Annotated[str, "why the kernel refused it"]
    hint: Annotated[str, "what to do"]


@final
class VipUnanswered(Event, frozen=True):
    """A real server answers at its own address, but not at the virtual one (``check_vip``)."""

    NAME: ClassVar = "vip_unanswered"
    LEVEL: ClassVar = Level.WARNING
    PROBLEMS: ClassVar = (Kind.SERVER_DOWN,)
    CURE: ClassVar = (
        "Do on the real server what the event says; docs/guides/dr.md and tun.md have all steps."
    )
    virtual_server: Annotated[str, "the virtual server"]
    real_server: Annotated[str, "the real server"]
    check: Annotated[str, "the check"]
    cause: Annotated[str, "what the real server lacks"]
    command: Annotated[str, "what to do there"]


@final
class VipChecksUnavailable(Event, frozen=True):
    """``check_vip`` does not work, so checks go to the real servers' own addresses.

    lvskeeper tries it again every minute.
    """

    NAME: ClassVar = "vip_checks_unavailable"
    LEVEL: ClassVar = Level.WARNING
    PROBLEMS: ClassVar = (Kind.KERNEL_REFUSES, Kind.FEATURE_FAILS)
    reason: Annotated[str, "why it does not work"]
    hint: Annotated[str, "what to do, if known"]


@final
class VipsHeld(Event, frozen=True):
    """The addresses, routes and rules of an instance were added."""

    NAME: ClassVar = "vips_held"
    instance: Annotated[str, "name of the instance; `static` for the configured static entries"]
    addresses: Annotated[str, "the addresses with their devices"]
    routes: Annotated[int, "routes added"]
    rules: Annotated[int, "rules added"]
    took: Annotated[str, "duration of the kernel operations"]


@final
class VipsReleased(Event, frozen=True):
    """The addresses, routes and rules of an instance were removed."""

    NAME: ClassVar = "vips_released"
    instance: Annotated[
        str,
        "name of the instance, `static`, or `earlier run` for remains of a previous process",
    ]
    addresses: Annotated[str, "the addresses with their devices"]
    took: Annotated[str, "duration of the kernel operations"]


@final
class VipLost(Event, frozen=True):
    """Another program removed an address, route or rule of a master; lvskeeper restores it."""

    NAME: ClassVar = "vip_lost"
    LEVEL: ClassVar = Level.WARNING
    PROBLEMS: ClassVar = (Kind.ADDRESS_MISSING, Kind.DRIFT_RETURNS)
    MOMENTARY: ClassVar = "Usually it is restored at once."
    CURE: ClassVar = (
        "Find the program in `by`. Usual causes are systemd-networkd (set KeepConfiguration=yes "
        "and ManageForeignRoutes=no), NetworkManager (set the device to unmanaged) and DHCP "
        "clients."
    )
    instance: Annotated[str, "name of the instance that needs it"]
    lost: Annotated[str, "what was removed"]
    by: Annotated[str, "the process that removed it, if known"]
    count: Annotated[int, "number of losses of this instance so far"]


@final
class VipClaimed(Event, frozen=True):
    """Another machine claims a virtual address of this master; lvskeeper announces it again."""

    NAME: ClassVar = "vip_claimed"
    LEVEL: ClassVar = Level.WARNING
    PROBLEMS: ClassVar = (Kind.ADDRESS_CLAIMED, Kind.TWO_MASTERS)
    CURE: ClassVar = (
        "Find the machine by its MAC address; `lvskeeper doctor` names real servers. If it is a "
        "real server with DR, keep its address, and set arp_ignore 1 and arp_announce 2 there "
        "(docs/guides/dr.md). Shortly after a fail-over it may be the old master, whose packets "
        "the switch delayed. Otherwise remove the address there, because it takes traffic."
    )
    instance: Annotated[str, "name of the instance that has the address"]
    address: Annotated[str, "the virtual address"]
    interface: Annotated[str, "interface that received the claim"]
    mac: Annotated[str, "MAC address of the other machine"]


@final
class VipMoving(Event, frozen=True):
    """An address belongs to different instances in the files of the directors.

    It stays where it is until all directors were reloaded.
    """

    NAME: ClassVar = "vip_moving"
    LEVEL: ClassVar = Level.NOTICE
    instance: Annotated[str, "name of the instance"]
    state: Annotated[str, "which addresses it waits for or keeps"]


@final
class VipStray(Event, frozen=True):
    """A virtual address was found on a director that is not master, and was removed."""

    NAME: ClassVar = "vip_stray"
    LEVEL: ClassVar = Level.WARNING
    PROBLEMS: ClassVar = (Kind.ADDRESS_ON_BACKUP, Kind.DRIFT_RETURNS)
    MOMENTARY: ClassVar = "Usually it is removed at once."
    CURE: ClassVar = (
        "Find the program that added it, for example a network manager or another VRRP daemon. If"
        " the address belongs to this machine itself, set `priority 255` for the instance."
    )
    instance: Annotated[str, "name of the instance that the address belongs to"]
    address: Annotated[str, "the address with its device"]
    by: Annotated[str, "the process that added it, if known"]


@final
class VipsReordered(Event, frozen=True):
    """Virtual addresses came before the machine's own one, and were added again behind it.

    That happens when a network manager or a DHCP client sets the machine's address again.
    """

    NAME: ClassVar = "vips_reordered"
    LEVEL: ClassVar = Level.NOTICE
    addresses: Annotated[str, "the addresses with their device"]


@final
class VipRefused(Event, frozen=True):
    """The kernel refused an address, route or rule; not repeated until the kernel accepts it.

    Until then the instance serves only while no healthy director does, or is in FAULT if the kernel
    accepts none of its addresses. Entries with `no_track` do not count.
    """

    NAME: ClassVar = "vip_refused"
    LEVEL: ClassVar = Level.ERROR
    PROBLEMS: ClassVar = (Kind.KERNEL_REFUSES,)
    CURE: ClassVar = (
        "Correct the entry or its device. lvskeeper retries every 10 s, and after each change of "
        "interfaces and addresses."
    )
    instance: Annotated[str, "name of the instance; empty for a virtual device"]
    what: Annotated[str, "the refused entry"]
    reason: Annotated[str, "error of the kernel"]
    hint: Annotated[str, "what to do"]


@final
class VipNotServed(Event, frozen=True):
    """A program of the master serves no client at the VIP, and no tracker notices that."""

    NAME: ClassVar = "vip_not_served"
    LEVEL: ClassVar = Level.ERROR
    PROBLEMS: ClassVar = (Kind.VIP_NOT_SERVED,)
    instance: Annotated[str, "name of the instance"]
    reason: Annotated[str, "what passes on this machine, and what happens at the VIP"]
    hint: Annotated[str, "what to do"]


@final
class VipPortGone(Event, frozen=True):
    """A port that served at the master's VIP has closed, and all trackers pass."""

    NAME: ClassVar = "vip_port_gone"
    LEVEL: ClassVar = Level.ERROR
    PROBLEMS: ClassVar = (Kind.VIP_PORT_GONE,)
    instance: Annotated[str, "name of the instance"]
    port: Annotated[str, "protocol and port"]
    address: Annotated[str, "the VIP"]
