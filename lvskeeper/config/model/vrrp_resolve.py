"""Apply the effects of VRRP keywords on each other, in the same way as keepalived."""

from typing import Final, final

from msgspec import Struct

from lvskeeper.config.model.vrrp import GarpGroup, Password, Tracked, VrrpInstance, Weight
from lvskeeper.config.model.vrrp_config import VrrpConfig, VrrpGlobals
from lvskeeper.config.model.vrrp_entries import AddressEntry
from lvskeeper.core.vrrp.machine.timers import DEFAULT_PRIORITY, OWNER
from lvskeeper.core.vrrp.wire.auth_hmac import TRAILER_SIZE
from lvskeeper.core.vrrp.wire.packet import HEADER_SIZE, MAX_ADDRESSES
from lvskeeper.units import Address

PASSWORD_SIZE: Final = 8
"""Maximum number of bytes of a password that are used."""
IPV6_ROOM: Final = 1500 - 40 - HEADER_SIZE
"""Bytes for addresses in an IPv6 advert: an Ethernet frame without the headers."""
ADVERTS: Final = 3
"""Number of missing adverts before a takeover, according to the RFC."""
GARP_REPEAT: Final = 5
GARP_DELAY: Final = 5.0


@final
class Resolved(Struct, frozen=True):
    """The effective settings of an instance."""

    family: int
    """4 or 6."""
    version: int
    priority: int
    master: bool
    """Whether it starts as with ``state MASTER``."""
    strict: bool
    preempt: bool
    preempt_delay: float
    accept: bool
    source: Address
    addresses: tuple[AddressEntry, ...]
    """Addresses in adverts."""
    excluded: tuple[AddressEntry, ...]
    password: Password | None
    """Effective authentication."""


@final
class Announcing(Struct, frozen=True):
    """Effective settings of the ``garp_*`` and ``gna_*`` keywords. Times are in seconds."""

    repeat: int
    delay: float
    refresh: float
    refresh_repeat: int
    lower_repeat: int
    lower_delay: float


def first[T](*given: T | None, default: T) -> T:
    """Return the first value that is not ``None``, from the innermost block outwards."""
    for value in given:
        if value is not None:
            return value
    return default


def strict_of(instance: VrrpInstance, settings: VrrpGlobals) -> bool:
    """Return whether the instance follows the RFC strictly."""
    return first(instance.strict_mode, default=settings.vrrp_strict)


def version_of(instance: VrrpInstance, settings: VrrpGlobals) -> int:
    """Return the VRRP version, which is always 3 for IPv6."""
    if instance.family == 6:
        return 3
    return first(instance.version, default=settings.vrrp_version)


def priority_of(instance: VrrpInstance) -> int:
    """Return the priority. As in keepalived, ``state MASTER`` alone means priority 255."""
    default = OWNER if instance.state == "MASTER" else DEFAULT_PRIORITY
    return first(instance.priority, default=default)


def room_of(instance: VrrpInstance) -> int:
    """Return the maximum number of VIPs in an advert."""
    if instance.family == 4:
        return MAX_ADDRESSES
    return (IPV6_ROOM - (TRAILER_SIZE if instance.auth_hmac else 0)) // 16


def password_of(instance: VrrpInstance, settings: VrrpGlobals) -> Password | None:
    """Return the effective authentication, which needs a type, a password and version 2."""
    given = instance.authentication
    if given is None or not given.auth_type or not given.auth_pass:
        return None
    if version_of(instance, settings) != 2 or strict_of(instance, settings):
        return None
    return given


def starts_as_master(instance: VrrpInstance, settings: VrrpGlobals) -> bool:
    """Return whether the instance starts as with ``state MASTER``."""
    if priority_of(instance) == OWNER:
        return True
    password = password_of(instance, settings)
    if strict_of(instance, settings) or (password and password.auth_type == "AH"):
        return False
    return instance.state == "MASTER"


def resolve(instance: VrrpInstance, settings: VrrpGlobals) -> Resolved:
    """Return the effective settings of *instance*."""
    strict = strict_of(instance, settings)
    priority = priority_of(instance)
    room = room_of(instance)
    size = instance.address_size
    own = [entry for entry in instance.virtual_ipaddress if len(entry.address) == size]
    master = starts_as_master(instance, settings)
    accept = not strict or priority == OWNER
    if instance.accept is not None and not (strict and version_of(instance, settings) == 2):
        accept = instance.accept
    return Resolved(
        family=instance.family,
        version=version_of(instance, settings),
        priority=priority,
        master=master,
        strict=strict,
        preempt=not instance.nopreempt or master,
        preempt_delay=0.0 if strict else instance.preempt_delay,
        accept=accept,
        source=instance.source,
        addresses=tuple(own[:room]),
        excluded=(*own[room:], *instance.virtual_ipaddress_excluded),
        password=password_of(instance, settings),
    )


def announcing_of(instance: VrrpInstance, settings: VrrpGlobals) -> Announcing:
    """Return how addresses are announced; in strict mode, lower priorities have no effect."""
    strict = strict_of(instance, settings)
    least = settings.vrrp_min_garp
    repeat = first(settings.vrrp_garp_master_repeat, default=1 if least else GARP_REPEAT)
    delay = first(settings.vrrp_garp_master_delay, default=0.0 if least else GARP_DELAY)
    return Announcing(
        repeat=first(instance.garp_master_repeat, default=repeat),
        delay=first(instance.garp_master_delay, default=delay),
        refresh=first(instance.garp_master_refresh, default=settings.vrrp_garp_master_refresh),
        refresh_repeat=first(
            instance.garp_master_refresh_repeat, default=settings.vrrp_garp_master_refresh_repeat
        ),
        # As in keepalived, the configured initial state has no effect here.
        lower_repeat=0
        if strict
        else first(
            instance.garp_lower_prio_repeat, settings.vrrp_garp_lower_prio_repeat, default=repeat
        ),
        lower_delay=0.0
        if strict
        else first(
            instance.garp_lower_prio_delay, settings.vrrp_garp_lower_prio_delay, default=delay
        ),
    )


def spacing_of(
    instance: VrrpInstance, groups: tuple[GarpGroup, ...], settings: VrrpGlobals
) -> tuple[float, float, str]:
    """Return the minimum times between GARPs and NAs, and the interfaces that share them."""
    for group in groups:
        if instance.interface in group.members:
            shared = " ".join(group.members) if len(group.members) > 1 else ""
            return (
                group.garp_interval or settings.vrrp_garp_interval,
                group.gna_interval or settings.vrrp_gna_interval,
                shared,
            )
    return settings.vrrp_garp_interval, settings.vrrp_gna_interval, ""


def weight_of(tracked: Tracked, default: Weight | None, otherwise: int = 0) -> Weight:
    """Return the weight of an entry, or else the weight of the tracked item."""
    weight = first(tracked.weight, default.weight if default else None, default=otherwise)
    return Weight(
        weight=weight,
        reverse=first(tracked.reverse, default.reverse if default else None, default=False),
        impairs=default.impairs if default and tracked.weight is None else tracked.impairs,
    )


def used_names(config: VrrpConfig, kind: str) -> frozenset[str]:
    """Return the names in all blocks *kind* of instances and groups, such as ``track_script``."""
    trackers = (*config.instances, *config.groups)
    return frozenset(entry.name for tracker in trackers for entry in getattr(tracker, kind))
