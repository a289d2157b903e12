"""The blocks of VRRP, BFD and tracking as validated values; ``None`` means not set.

Field names are keywords. :mod:`lvskeeper.config.model.vrrp_resolve` applies their effects on each
other.
"""

from collections.abc import Iterable, Iterator
from typing import Annotated, Final, Literal, final

from pydantic import Field, PlainValidator

from lvskeeper.config.model.block import Block, Command, Ruled, ScriptUser
from lvskeeper.config.model.checks import AnyCheck
from lvskeeper.config.model.rules import FAMILIES, Broken
from lvskeeper.config.model.vrrp_entries import AddressEntry, RouteEntry, RuleEntry
from lvskeeper.units import NO_ADDRESS, Address, format_address

MULTICAST_BIT: Final = 1
"""This bit in the first byte marks a multicast MAC address."""

type Version = Literal[2, 3]


@final
class Tracked(Block):
    """An entry of a ``track_*`` block."""

    name: str
    weight: int | None = None
    reverse: bool | None = None
    impairs: bool = False


@final
class Weight(Block):
    """``weight N|impaired [reverse]``."""

    weight: int
    reverse: bool = False
    impairs: bool = False
    """``impaired``; the weight is then 0."""


@final
class Peer(Block):
    """An entry of ``unicast_peer``."""

    address: Address
    min_ttl: int = 0
    max_ttl: int = 255


@final
class Password(Block):
    """``authentication``."""

    auth_type: Literal["PASS", "AH"] | None = None
    auth_pass: str = Field(default="", repr=False)


@final
class Key(Block):
    """``key`` of ``auth_hmac``."""

    id: int
    secret: bytes = Field(default=b"", repr=False)


@final
class Hmac(Ruled):
    """``auth_hmac``."""

    keys: tuple[Key, ...] = ()
    active_key: int | None = None
    time_window: float | None = None
    anti_replay: Literal["time", "monotonic"] = "time"
    mode: Literal["enforce", "permissive", "receive-only"] = "enforce"

    def broken(self) -> Iterator[Broken]:
        """Return the rules that the keys break."""
        ids = [key.id for key in self.keys]
        if not ids:
            yield Broken("HMAC", (), "auth_hmac has no key", "Add `key 1 file:PATH`.", 0)
        elif len(set(ids)) < len(ids):
            yield Broken("HMAC", (), "two keys have the same number", "", 0)
        elif self.active_key is None and len(ids) > 1:
            message = "active_key is missing, which selects one of several keys"
            yield Broken("HMAC", (), message, "Add `active_key ID`.", 0)
        elif self.active_key is not None and self.active_key not in ids:
            message = f"active_key {self.active_key} does not exist"
            yield Broken("HMAC", (), message, f"Use one of the keys {', '.join(map(str, ids))}.", 0)


@final
class Vmac(Block):
    """``use_vmac``."""

    name: str = ""
    mac: bytes = b""


@final
class Ipvlan(Block):
    """``use_ipvlan``."""

    mode: Literal["bridge", "private", "vepa"] = "bridge"
    name: str = ""
    address: Address = NO_ADDRESS
    prefix: int = 0


@final
class FastFailover(Block):
    """``fast_failover``, with the interval in seconds."""

    interval: float = 0.02
    multiplier: int = 3


class _Tracking(Block):
    """Settings that instances and groups have in common."""

    track_interface: tuple[Tracked, ...] = ()
    track_script: tuple[Tracked, ...] = ()
    track_check: tuple[Tracked, ...] = ()
    track_file: tuple[Tracked, ...] = ()
    track_process: tuple[Tracked, ...] = ()
    track_bfd: tuple[Tracked, ...] = ()
    track_virtual_server: tuple[Tracked, ...] = ()
    resources: tuple[str, ...] = ()
    notify_master: Command | None = None
    notify_backup: Command | None = None
    notify_fault: Command | None = None
    notify_stop: Command | None = None
    notify: Command | None = None
    smtp_alert: bool | None = None
    notify_priority_changes: bool | None = None


@final
class VrrpInstance(_Tracking, Ruled):
    """``vrrp_instance``. Times are in seconds."""

    name: str
    interface: str = ""
    vrf: str = ""
    state: Literal["MASTER", "BACKUP"] | None = None
    virtual_router_id: int | None = None
    priority: int | None = None
    advert_int: float = 1.0
    version: Version | None = None
    native_ipv6: bool = False
    nopreempt: bool = False
    preempt_delay: float = 0.0
    fast_failover: FastFailover | None = None
    down_timer_adverts: int | None = None
    lower_prio_no_advert: bool | None = None
    higher_prio_send_advert: bool | None = None
    owner_ignore_adverts: bool | None = None
    timer_expired_backup: int = 0
    strict_mode: bool | None = None
    accept: bool | None = None
    virtual_ipaddress: tuple[AddressEntry, ...] = ()
    virtual_ipaddress_excluded: tuple[AddressEntry, ...] = ()
    no_virtual_ipaddress: bool = False
    promote_secondaries: bool = False
    virtual_routes: tuple[RouteEntry, ...] = ()
    virtual_rules: tuple[RuleEntry, ...] = ()
    unicast_peer: tuple[Peer, ...] | None = None
    unicast_src_ip: Address | None = None
    mcast_src_ip: Address | None = None
    mcast_dst_ip: Address | None = None
    unicast_fault_no_peer: bool = False
    check_unicast_src: bool | None = None
    unicast_ttl: int | None = None
    old_unicast_checksum: Literal["send", "never"] | None = None
    skip_check_adv_addr: bool | None = None
    v3_checksum_as_v2: bool | None = None
    track_src_ip: bool = False
    dont_track_primary: bool = False
    use_vmac: Vmac | None = None
    vmac_xmit_base: bool = False
    use_vmac_addr: bool = False
    use_ipvlan: Ipvlan | None = None
    lvs_sync_daemon_interface: str = ""
    authentication: Password | None = None
    auth_hmac: Hmac | None = None
    garp_master_delay: float | None = None
    garp_master_repeat: int | None = None
    garp_master_refresh: float | None = None
    garp_master_refresh_repeat: int | None = None
    garp_lower_prio_delay: float | None = None
    garp_lower_prio_repeat: int | None = None
    garp_extra_if: float | None = None
    notify_deleted: Command | None = None
    notify_master_rx_lower_pri: Command | None = None

    @property
    def source(self) -> Address:
        """The configured source address, for unicast or multicast."""
        return self.unicast_src_ip or self.mcast_src_ip or NO_ADDRESS

    @property
    def held(self) -> tuple[AddressEntry, ...]:
        """All addresses of a master."""
        return (*self.virtual_ipaddress, *self.virtual_ipaddress_excluded)

    @property
    def family(self) -> int:
        """4 or 6, from ``native_ipv6``, a source address, the first VIP or the first peer.

        ``native_ipv6`` or a source address is ignored as a mistake if no VIP has its family.
        """
        held = [entry.address for entry in self.virtual_ipaddress]
        if self.native_ipv6 and (not held or 16 in map(len, held)):
            return 6
        known = [address for address in (self.unicast_src_ip, self.mcast_src_ip) if address]
        if held and known and len(known[0]) not in set(map(len, held)):
            known = []
        known += held[:1]
        known += [peer.address for peer in (self.unicast_peer or ())[:1]]
        return 6 if known and len(known[0]) == 16 else 4

    @property
    def address_size(self) -> int:
        """Length of an address in its family."""
        return 16 if self.family == 6 else 4

    def broken(self) -> Iterable[Broken]:
        """Return the rules that its keywords break."""
        return _broken_rules(self)


@final
class SyncGroup(_Tracking):
    """``vrrp_sync_group``."""

    name: str
    group: tuple[str, ...] = ()
    sync_group_tracking_weight: bool = False


class Repeated(Block):
    """What ``vrrp_script`` and ``vrrp_check`` have in common. Times are in seconds."""

    name: str
    interval: float = 1.0
    timeout: float = 0.0
    weight: Weight | None = None
    rise: int = 1
    fall: int = 1
    init_fail: bool = False
    primary_only: bool = False


@final
class VrrpScript(Repeated):
    """``vrrp_script``."""

    script: Command
    user: ScriptUser | None = None


@final
class VrrpCheck(Repeated):
    """``vrrp_check``."""

    checks: Annotated[tuple[AnyCheck, ...], PlainValidator(lambda checks: (*checks,))]


@final
class VrrpResource(Block):
    """``vrrp_resource``. Times are in seconds."""

    name: str
    start_command: Command
    check_command: Command | None = None
    check: str = ""
    stop_command: Command | None = None
    interval: float = 10.0
    timeout: float = 30.0
    attempts: int = 3
    warmup: float | None = None
    user: ScriptUser | None = None


@final
class Process(Block):
    """``process``."""

    path: str
    arguments: tuple[str, ...] = ()


@final
class TrackProcess(Block):
    """``vrrp_track_process``. Times are in seconds."""

    name: str
    process: Process
    param_match: Literal["exact", "initial", "partial"] | None = None
    weight: Weight | None = None
    quorum: int = 1
    quorum_max: int = 0
    delay: float = 0.0
    terminate_delay: float | None = None
    fork_delay: float | None = None
    full_command: bool = False


@final
class InitFile(Block):
    """``init_file``."""

    value: int = 0
    overwrite: bool = False


@final
class TrackFile(Block):
    """``track_file``."""

    name: str
    file: str
    weight: Weight | None = None
    init_file: InitFile | None = None


@final
class BfdInstance(Ruled):
    """``bfd_instance``. Times are in seconds."""

    name: str
    neighbor_ip: Address
    source_ip: Address = NO_ADDRESS
    min_rx: float = 0.01
    min_tx: float = 0.01
    idle_tx: float = 1.0
    multiplier: int = 5
    passive: bool = False
    ttl: int = 0
    max_hops: int | None = None
    multihop: bool = False
    weight: Weight | None = None
    vrrp: bool = False
    checker: bool = False

    @property
    def hops(self) -> int:
        """How many routers a received packet may have passed; -1 for any number."""
        if self.max_hops is not None:
            return self.max_hops
        return -1 if self.multihop else 0

    @property
    def for_vrrp(self) -> bool:
        """Whether VRRP instances may use it."""
        return self.vrrp or not self.checker

    @property
    def for_checks(self) -> bool:
        """Whether checks may use it."""
        return self.checker or not self.vrrp

    def broken(self) -> Iterator[Broken]:
        """Return the rules that the session breaks."""
        if self.source_ip and len(self.source_ip) != len(self.neighbor_ip):
            message = (
                f"the source is {FAMILIES[len(self.source_ip)]}, "
                f"but the neighbour is {FAMILIES[len(self.neighbor_ip)]}"
            )
            hint = "Use IPv4 for both, or IPv6."
            yield Broken("PEER", (), message, hint, ignored=True)


@final
class TrackGroup(Block):
    """``track_group``."""

    name: str
    group: tuple[str, ...] = ()


@final
class GarpGroup(Ruled):
    """``garp_group``. Times are in seconds."""

    garp_interval: float = 0.0
    gna_interval: float = 0.0
    interface: str = ""
    interfaces: tuple[str, ...] = ()

    @property
    def members(self) -> tuple[str, ...]:
        """All its interfaces."""
        return (self.interface, *self.interfaces) if self.interface else self.interfaces

    def broken(self) -> Iterator[Broken]:
        """Return the rules that the group breaks."""
        if not self.members:
            message = "a garp_group needs an interface"
            yield Broken("GARP_GROUP", (), message, "Add `interface DEVICE`.", 0, ignored=True)


@final
class LinkDelay(Block):
    """An entry of ``interface_up_down_delays``, in seconds."""

    interface: str
    down: float
    up: float


BLOCKS: Final[dict[str, type[Block]]] = {
    "instances": VrrpInstance,
    "groups": SyncGroup,
    "scripts": VrrpScript,
    "checks": VrrpCheck,
    "resources": VrrpResource,
    "processes": TrackProcess,
    "files": TrackFile,
    "bfd_instances": BfdInstance,
    "track_groups": TrackGroup,
    "garp_groups": GarpGroup,
    "link_delays": LinkDelay,
    "static_ipaddress": AddressEntry,
    "static_routes": RouteEntry,
    "static_rules": RuleEntry,
}
"""The model of the blocks and entries in each field of ``VrrpConfig``."""


def _broken_rules(instance: VrrpInstance) -> Iterator[Broken]:
    """Yield the rules that an instance breaks."""
    yield from _needed(instance)
    if (
        instance.authentication
        and instance.authentication.auth_type == "AH"
        and instance.family == 6
    ):
        message = "AH needs VRRP version 2, which does not support IPv6"
        at = ("authentication",)
        yield Broken("AUTHENTICATION", at, message, "Use auth_hmac.", 0, ignored=True)
    yield from _addresses(instance)
    yield from _peers(instance)
    yield from _devices(instance)


def _needed(instance: VrrpInstance) -> Iterator[Broken]:
    if instance.virtual_router_id is None:
        message = f"the instance '{instance.name}' has no virtual_router_id"
        yield Broken("NO_VRID", (), message, "Add `virtual_router_id N` with N from 1 to 255.")
    if instance.interface:
        return
    if not (instance.unicast_peer and instance.source):
        message = f"the instance '{instance.name}' has no interface"
        hint = "Add `interface DEVICE`, or use unicast_peer with unicast_src_ip."
        yield Broken("NO_INTERFACE", (), message, hint)
    elif any(not entry.dev for entry in instance.held):
        message = f"'{instance.name}' has no interface, so each VIP needs a device"
        hint = "Write `ADDRESS dev DEVICE`."
        yield Broken("NO_INTERFACE", ("virtual_ipaddress",), message, hint, 0)


def _addresses(instance: VrrpInstance) -> Iterator[Broken]:
    if instance.native_ipv6 and instance.family == 4:
        message = "native_ipv6 is set, but the VIPs are IPv4"
        yield Broken("VIP_FAMILY", ("native_ipv6",), message, "Remove it.", 0, ignored=True)
    for index, entry in enumerate(instance.virtual_ipaddress):
        if len(entry.address) != instance.address_size:
            message = f"the VIP is {FAMILIES[len(entry.address)]}, "
            message += f"the instance is {FAMILIES[instance.address_size]}"
            hint = "Move it to virtual_ipaddress_excluded, or to another instance."
            at = "virtual_ipaddress", index
            yield Broken("VIP_FAMILY", at, message, hint, 0, ignored=True)
    seen: set[tuple[Address, str]] = set()
    for block, entries in (
        ("virtual_ipaddress", instance.virtual_ipaddress),
        ("virtual_ipaddress_excluded", instance.virtual_ipaddress_excluded),
    ):
        for index, entry in enumerate(entries):
            key = (entry.address, entry.dev or instance.interface)
            if key in seen:
                message = f"the VIP {format_address(entry.address)} is listed twice"
                first = next(at for at in range(index + 1) if entries[at].address == entry.address)
                hint = "Remove one of them."
                yield Broken("SAME_VIP", (block, first), message, hint, 0, harmless=True)
            seen.add(key)


def _peers(instance: VrrpInstance) -> Iterator[Broken]:
    size, source, group = instance.address_size, instance.source, instance.mcast_dst_ip
    other = f"but the instance is {FAMILIES[size]}"
    same = f"Use an {FAMILIES[size]} address."
    if (
        instance.unicast_src_ip
        and instance.mcast_src_ip
        and instance.unicast_src_ip != instance.mcast_src_ip
    ):
        message = "unicast_src_ip and mcast_src_ip are different, but both set the source address"
        yield Broken("PEER", ("mcast_src_ip",), message, "Remove one of them.")
    if source and len(source) != size:
        field = "unicast_src_ip" if instance.unicast_src_ip else "mcast_src_ip"
        message = f"the source is {FAMILIES[len(source)]}, {other}"
        yield Broken("PEER", (field,), message, same, ignored=True)
    if group and len(group) != size:
        message = f"the group is {FAMILIES[len(group)]}, {other}"
        yield Broken("PEER", ("mcast_dst_ip",), message, same, ignored=True)
    for index, peer in enumerate(instance.unicast_peer or ()):
        at = ("unicast_peer", index)
        if len(peer.address) != size:
            message = f"the peer is {FAMILIES[len(peer.address)]}, {other}"
            yield Broken("PEER", at, message, same, 0, ignored=True)
        elif peer.address == source:
            message = "the peer is this router's own source address"
            hint = "Correct unicast_src_ip, or list only the other routers; this peer is ignored."
            yield Broken("PEER", at, message, hint, 0, harmless=True)


def _devices(instance: VrrpInstance) -> Iterator[Broken]:
    if instance.use_vmac and instance.use_ipvlan:
        message = "use_vmac and use_ipvlan cannot be used together"
        yield Broken("VMAC", ("use_ipvlan",), message, "Remove one of them.", 0, ignored=True)
    for name, device in (("use_vmac", instance.use_vmac), ("use_ipvlan", instance.use_ipvlan)):
        if device is None:
            continue
        if not instance.interface:
            message = f"{name} needs an interface"
            yield Broken("VMAC", (name,), message, "Add `interface DEVICE`.", 0)
        elif device.name == instance.interface:
            message = "the virtual device has the same name as the interface below it"
            hint = "Write another name, or none."
            yield Broken("VMAC", (name,), message, hint, 0, logged=True)
    if instance.use_vmac and instance.use_vmac.mac and instance.use_vmac.mac[0] & MULTICAST_BIT:
        hint = "Write an address whose first byte is even, or none."
        yield Broken("VMAC", ("use_vmac",), "this is a multicast MAC address", hint, logged=True)
