"""Turns the configuration model into the router's spec: defaults and names of virtual devices.

The model must have passed the lint. A fault that lint would have refused raises ``KeyError``.
"""

from collections.abc import Iterable, Iterator
from itertools import chain, count
from typing import Final, final

from msgspec.structs import replace

from lvskeeper.config.following_lips import following_lips
from lvskeeper.config.model import vrrp as vrrp_model
from lvskeeper.config.model.base import ScriptDefaults
from lvskeeper.config.model.config import Config
from lvskeeper.config.model.database_roles import primary_only_instances
from lvskeeper.config.model.vrrp_config import VrrpConfig
from lvskeeper.config.model.vrrp_entries import AddressEntry
from lvskeeper.config.model.vrrp_resolve import (
    ADVERTS,
    PASSWORD_SIZE,
    Resolved,
    announcing_of,
    first,
    priority_of,
    resolve,
    spacing_of,
    used_names,
    weight_of,
)
from lvskeeper.config.values.numbers import expand
from lvskeeper.core.vrrp.machine.timers import OWNER
from lvskeeper.core.vrrp.spec import AnnounceSpec, FastFailover, GroupSpec, InstanceSpec, Start
from lvskeeper.core.vrrp.states import State
from lvskeeper.core.vrrp.tracking.priority import (
    FILE_WEIGHT,
    Track,
    TrackId,
    TrackKind,
    without_weights,
)
from lvskeeper.core.vrrp.types import InstanceKey
from lvskeeper.core.vrrp.virtual_resources import HeldAddress
from lvskeeper.core.vrrp.wire.auth import NO_AUTH, Authentication, AuthKind
from lvskeeper.core.vrrp.wire.auth_hmac import (
    HmacAuth,
    HmacKey,
    HmacMode,
    ReplayMode,
    default_window,
)
from lvskeeper.core.vrrp.wire.packet import LOCAL_TTL, ChecksumKind
from lvskeeper.core.vrrp.wire.validate import Peer, Rules
from lvskeeper.daemon.compile import tracking
from lvskeeper.daemon.compile.links import compile_watch
from lvskeeper.daemon.compile.notify import fifos, mail, notify_timeout, script
from lvskeeper.daemon.compile.resources import resources
from lvskeeper.daemon.compile.vrrp_entries import Priorities, held_address, route, rule
from lvskeeper.daemon.specs import router as router_specs
from lvskeeper.daemon.specs.common import ProcessClass
from lvskeeper.daemon.specs.router import ResourceConfig
from lvskeeper.units import Address

DIRECTOR_TIMEOUT: Final = 20.0
"""Seconds that the router waits for a heartbeat of the IPVS process."""
MAX_STOP_TIME: Final = 30.0
"""Seconds for the resources at a stop; the unit allows 60 for all."""
_MAC: Final = {4: bytes.fromhex("00005e000100"), 6: bytes.fromhex("00005e000200")}
"""RFC 5798 7.3; the VRID replaces the last byte."""


def compile_router(
    config: Config, *, director_runs: bool = True, node: str = ""
) -> router_specs.RouterSpec | None:
    """Return the router's spec for *config*; ``None`` if the router has nothing to do.

    *node* is this machine's name in the cluster; only a router that runs needs it.
    """
    vrrp = config.vrrp
    if vrrp is None or vrrp.idle:
        return None
    settings = vrrp.globals
    defaults = config.script_defaults
    compiler = _Compiler(vrrp, defaults)
    priorities = compiler.priorities
    device = settings.default_interface
    serves = director_runs and bool(config.served)
    cluster, checks = config.cluster, tracking.checks(config)
    tracked_checks = used_names(vrrp, "track_check")
    spec = router_specs.RouterSpec(
        router_id=config.global_defs.router_id,
        table_name=config.global_defs.nftables,
        static_addresses=tuple(
            held_address(entry, device=device) for entry in vrrp.static_ipaddress
        ),
        static_routes=tuple(route(entry) for entry in vrrp.static_routes),
        static_policies=tuple(rule(entry, priorities) for entry in vrrp.static_rules),
        instances=tuple(compiler.instance(instance) for instance in vrrp.instances),
        lips=_lips(config),
        fixed_lips=tuple(
            (lip, entry.device)
            for pool in config.local_address_groups
            for entry in pool.addresses
            if entry.device
            for lip in expand(entry.address, entry.count)
        ),
        groups=tuple(compiler.group(group) for group in vrrp.groups),
        scripts=tuple(tracking.scripts(vrrp, defaults)),
        checks=tuple(check for name, check in checks.items() if name in tracked_checks),
        files=tuple(tracking.files(vrrp)),
        processes=tuple(tracking.processes(vrrp)),
        bfd_sessions=tuple(session.name for session in vrrp.bfd_instances),
        link_delays=tuple((delay.interface, delay.up) for delay in vrrp.link_delays if delay.up),
        fence=settings.vrrp_fence,
        director_timeout=first(settings.vrrp_director_timeout, default=DIRECTOR_TIMEOUT)
        if config.served
        else 0.0,
        startup_delay=settings.vrrp_startup_delay,
        boot_delay=settings.vrrp_delay_after_boot,
        unknown_vrids=settings.log_unknown_vrids,
        fifos=tuple(fifos(settings, defaults, director=bool(config.served))),
        states_on_reload=settings.fifo_write_vrrp_states_on_reload,
        notify_timeout=notify_timeout(config),
        script_security=settings.enable_script_security,
        mail=mail(settings),
        scheduling=ProcessClass(
            rr_priority=settings.vrrp_rt_priority,
            nice=settings.vrrp_priority,
            lock_memory=settings.vrrp_no_swap,
            cpus=settings.vrrp_cpu_affinity,
            rttime=settings.vrrp_rlimit_rttime,
        ),
        sync_instance=vrrp.synced_instance or _followed(config, vrrp),
        hold=config.state_sync.hold if config.state_sync else 0.0,
        needs_connections=serves and config.state_sync is not None,
        has_virtual_servers=bool(config.served),
        needs_orders=serves and bool(cluster and cluster.token_file and cluster.share_orders),
    )
    instances = tuple(_with_roles(_with_scripted_states(spec, vrrp), vrrp))
    used = tuple(resources(vrrp, defaults, compiler.keys, checks))
    return replace(
        spec,
        instances=instances,
        watch=compile_watch(cluster, node, spec),
        resources=used,
        stop_time=stop_time(used),
    )


def _lips(config: Config) -> tuple[tuple[str, tuple[Address, ...]], ...]:
    by_instance: dict[str, list[Address]] = {}
    for lip, name in following_lips(config).items():
        by_instance.setdefault(name, []).append(lip)
    return tuple((name, tuple(lips)) for name, lips in by_instance.items())


def stop_time(used: Iterable[ResourceConfig]) -> float:
    """Return how long a router that ends may wait for the stop commands of its resources."""
    return min(sum(config.spec.timeout for config in used if config.stop), MAX_STOP_TIME)


def _with_scripted_states(
    spec: router_specs.RouterSpec, vrrp: VrrpConfig
) -> Iterator[router_specs.InstanceConfig]:
    """Yield the instances, each with the states for which its sync group or it has a script."""
    backups = {instance.name for instance in vrrp.instances if instance.state == "BACKUP"}
    own = {config.spec.key: config.notifies for config in spec.instances}
    of_unit = {key: [notifies] for key, notifies in own.items()}
    for group in spec.groups:
        shared = [group.notifies, *(own[key] for key in group.spec.members)]
        of_unit.update(dict.fromkeys(group.spec.members, shared))
    for config in spec.instances:
        found = of_unit[config.spec.key]
        for_all = bool(spec.fifos) or any(notifies.any for notifies in found)
        has_script = {
            State.INIT: any(notifies.stop for notifies in found),
            State.BACKUP: any(notifies.backup for notifies in found),
            State.FAULT: any(notifies.fault for notifies in found),
        }
        states = tuple(state for state, has in has_script.items() if has or for_all)
        # keepalived follows `state BACKUP` also for priority 255, and runs its scripts.
        waits = config.spec.name in backups and State.BACKUP in states
        start = Start.BACKUP if waits else config.spec.start
        yield replace(config, spec=replace(config.spec, scripted=states, start=start))


def _with_roles(
    instances: Iterable[router_specs.InstanceConfig], vrrp: VrrpConfig
) -> Iterator[router_specs.InstanceConfig]:
    names = primary_only_instances(vrrp)
    for config in instances:
        yield replace(config, spec=replace(config.spec, primary_only=config.spec.name in names))


def written_tracks(config: Config) -> dict[str, tuple[Track, ...]]:
    """Return what each instance and its group track in the file, even if it has no effect."""
    vrrp = config.vrrp or VrrpConfig()
    compiler = _Compiler(vrrp, config.script_defaults)
    of_group = {name: (*compiler.tracks(group),) for group in vrrp.groups for name in group.group}
    return {
        instance.name: (
            *compiler.tracks(instance, own=instance.interface),
            *compiler.service_tracks(instance),
            *of_group.get(instance.name, ()),
        )
        for instance in vrrp.instances
    }


def _followed(config: Config, vrrp: VrrpConfig) -> str:
    """Return the name of the instance that ``state_sync`` follows, or an empty text."""
    if config.state_sync is None:
        return ""
    return config.state_sync.follows or next((instance.name for instance in vrrp.instances), "")


@final
class _Compiler:
    """Compiles instances and groups, which share the names of scripts, files and devices."""

    def __init__(self, vrrp: VrrpConfig, defaults: ScriptDefaults) -> None:
        self.vrrp = vrrp
        self.settings = vrrp.globals
        self.defaults = defaults
        self.priorities = Priorities()
        self.services = vrrp.services
        self.weights = {
            TrackKind.SCRIPT: {tracked.name: tracked.weight for tracked in vrrp.scripts},
            TrackKind.CHECK: {check.name: check.weight for check in vrrp.checks},
            TrackKind.FILE: {file.name: file.weight for file in vrrp.files},
            TrackKind.PROCESS: {process.name: process.weight for process in vrrp.processes},
            TrackKind.BFD: {session.name: session.weight for session in vrrp.bfd_instances},
        }
        self.roles = {
            TrackId(kind, block.name)
            for kind, blocks in ((TrackKind.SCRIPT, vrrp.scripts), (TrackKind.CHECK, vrrp.checks))
            for block in blocks
            if block.primary_only
        }
        self.devices = {
            device.name
            for instance in vrrp.instances
            for device in (instance.use_vmac, instance.use_ipvlan)
            if device is not None and device.name
        }
        """Names of virtual devices that are in use."""
        self.keys: dict[str, InstanceKey] = {}

    def device_name(self, prefix: str, given: str, family: int, vrid: int) -> str:
        """Return the name of a virtual device, chosen as keepalived does.

        If the plain name is in use, a number follows the prefix; the first one for IPv6 is 6.
        """
        if given:
            return given
        numbers = chain(("", 6) if family == 6 else ("",), count(1))
        names = (f"{prefix}{number}.{vrid}" for number in numbers)
        name = next(name for name in names if name not in self.devices)
        self.devices.add(name)
        return name

    def instance(self, instance: vrrp_model.VrrpInstance) -> router_specs.InstanceConfig:
        """Return the spec of the instance *instance*."""
        settings = self.settings
        resolved = resolve(instance, settings)
        vrid = instance.virtual_router_id
        if vrid is None:
            raise KeyError(instance.name)
        # The sockets are bound to the device of a VRF as to an interface.
        wire = instance.interface or instance.vrf
        key = self.keys[instance.name] = InstanceKey(wire, resolved.family, vrid)
        vmac = self.vmac(instance, resolved, vrid)
        below: dict[str, router_specs.VmacSpec] = {}
        addresses = tuple(
            self.address(instance, entry, vmac, below, key)
            for entry in (*resolved.addresses, *resolved.excluded)
        )
        group = settings.vrrp_mcast_group4 if resolved.family == 4 else settings.vrrp_mcast_group6
        return router_specs.InstanceConfig(
            spec=self.spec(instance, resolved, key),
            rules=self.rules(instance, resolved, vrid),
            group=instance.mcast_dst_ip or group,
            ttl=first(instance.unicast_ttl, default=LOCAL_TTL),
            skip_addresses=first(
                instance.skip_check_adv_addr, default=settings.vrrp_skip_check_adv_addr
            ),
            addresses=addresses,
            routes=tuple(route(entry) for entry in instance.virtual_routes),
            policies=tuple(rule(entry, self.priorities) for entry in instance.virtual_rules),
            vmac=vmac,
            address_vmacs=tuple(below.items()),
            accept=resolved.accept,
            track_primary=not instance.dont_track_primary,
            no_peer_fault=instance.unicast_fault_no_peer and not instance.unicast_peer,
            promote_secondaries=instance.promote_secondaries,
            extra_refresh=first(instance.garp_extra_if, default=settings.vrrp_garp_extra_if),
            notifies=self.notifies(instance),
        )

    def vmac(
        self, instance: vrrp_model.VrrpInstance, resolved: Resolved, vrid: int
    ) -> router_specs.VmacSpec | None:
        """Return the virtual device of an instance, or ``None``."""
        prefix = self.settings.vmac_prefix
        base = bool(instance.unicast_peer) or (instance.vmac_xmit_base and not resolved.strict)
        if instance.use_vmac is not None:
            name = self.device_name(prefix, instance.use_vmac.name, resolved.family, vrid)
            mac = instance.use_vmac.mac or _mac(resolved.family, vrid)
            return router_specs.VmacSpec(name, mac=mac, xmit_base=base)
        if instance.use_ipvlan is not None:
            given = instance.use_ipvlan
            return router_specs.VmacSpec(
                self.device_name(prefix, given.name, resolved.family, vrid),
                kind=router_specs.VmacKind.IPVLAN,
                mode=given.mode,
                address=given.address,
                prefix=given.prefix,
                xmit_base=base,
            )
        return None

    def address(
        self,
        instance: vrrp_model.VrrpInstance,
        entry: AddressEntry,
        vmac: router_specs.VmacSpec | None,
        below: dict[str, router_specs.VmacSpec],
        key: InstanceKey,
    ) -> HeldAddress:
        """Return a VIP with its device: that of *entry*, a virtual one, or the instance's own."""
        on_own_interface = entry.dev in {"", instance.interface}
        device = entry.dev or instance.interface
        if on_own_interface and vmac is not None:
            device = vmac.name
        elif not on_own_interface and (instance.use_vmac_addr or entry.use_vmac):
            if entry.dev not in below:
                prefix = self.settings.vmac_addr_prefix or self.settings.vmac_prefix
                name = self.device_name(prefix, "", key.family, key.vrid)
                below[entry.dev] = router_specs.VmacSpec(name, mac=_mac(key.family, key.vrid))
            device = below[entry.dev].name
        return held_address(entry.model_copy(update={"dev": ""}), device=device)

    def spec(
        self, instance: vrrp_model.VrrpInstance, resolved: Resolved, key: InstanceKey
    ) -> InstanceSpec:
        """Return the settings of the instance's state machine."""
        settings, strict = self.settings, resolved.strict
        adverts = first(instance.down_timer_adverts, default=settings.vrrp_down_timer_adverts)
        quiet = first(instance.lower_prio_no_advert, default=settings.vrrp_lower_prio_no_advert)
        last = first(
            instance.higher_prio_send_advert, default=settings.vrrp_higher_prio_send_advert
        )
        return InstanceSpec(
            key=key,
            name=instance.name,
            source=resolved.source,
            version=resolved.version,
            priority=resolved.priority,
            interval=instance.advert_int,
            start=Start.MASTER if resolved.master else Start.BACKUP,
            preempt=resolved.preempt,
            preempt_delay=resolved.preempt_delay,
            addresses=tuple(entry.address for entry in resolved.addresses),
            accept=resolved.accept,
            down_timer_adverts=ADVERTS if strict else adverts,
            lower_prio_no_advert=strict or quiet,
            higher_prio_send_advert=last and not strict,
            owner_ignore_adverts=first(
                instance.owner_ignore_adverts, default=settings.vrrp_owner_ignore_adverts
            ),
            timer_expired_backup=instance.timer_expired_backup,
            fast_failover=FastFailover(
                instance.fast_failover.interval, instance.fast_failover.multiplier
            )
            if instance.fast_failover
            else None,
            announce=self.announce(instance),
            tracks=self.own_tracks(instance, owner=resolved.priority == OWNER),
        )

    def announce(self, instance: vrrp_model.VrrpInstance) -> AnnounceSpec:
        """Return the settings for the gratuitous ARPs of an instance."""
        found = announcing_of(instance, self.settings)
        garp, gna, shared = spacing_of(instance, self.vrrp.garp_groups, self.settings)
        return AnnounceSpec(
            repeat=found.repeat,
            delay=found.delay,
            refresh=found.refresh,
            refresh_repeat=found.refresh_repeat,
            lower_prio_repeat=found.lower_repeat,
            lower_prio_delay=found.lower_delay,
            garp_interval=garp,
            gna_interval=gna,
            spacing=shared,
        )

    def rules(self, instance: vrrp_model.VrrpInstance, resolved: Resolved, vrid: int) -> Rules:
        """Return the rules that received packets of an instance must meet."""
        settings, old = self.settings, instance.old_unicast_checksum
        peers = tuple(
            Peer(peer.address, peer.min_ttl, peer.max_ttl) for peer in instance.unicast_peer or ()
        )
        checksum = ChecksumKind.STANDARD
        if resolved.version == 3 and resolved.family == 4:
            if first(instance.v3_checksum_as_v2, default=settings.v3_checksum_as_v2):
                checksum = ChecksumKind.AS_V2
            elif old == "send" and peers:
                checksum = ChecksumKind.OLD_UNICAST
        check_source = first(instance.check_unicast_src, default=settings.vrrp_check_unicast_src)
        return Rules(
            version=resolved.version,
            vrid=vrid,
            interval=instance.advert_int,
            addresses=tuple(entry.address for entry in resolved.addresses),
            auth=_authentication(resolved),
            peers=peers,
            check_source=bool(check_source),
            checks_routed=bool(peers) and check_source is None,
            checksum=checksum,
            old_checksum=old != "never",
            hmac=_hmac(instance),
        )

    def own_tracks(self, instance: vrrp_model.VrrpInstance, *, owner: bool) -> tuple[Track, ...]:
        """Return what an instance tracks by itself. Weights do not change an owner's priority."""
        tracks = (*self.tracks(instance, own=instance.interface), *self.service_tracks(instance))
        if not owner:
            return tracks
        return tuple(track for track in without_weights(tracks) if not track.weight)

    def service_tracks(self, instance: vrrp_model.VrrpInstance) -> Iterator[Track]:
        """Yield the tracked virtual servers; all members of a group track the same ones.

        Otherwise one member could prefer this director and another member the peer.
        """
        if not self.services:
            return
        trackers: list[vrrp_model.VrrpInstance | vrrp_model.SyncGroup] = [instance]
        for group in self.vrrp.groups:
            if instance.name in group.group:
                trackers = [
                    *(instance for instance in self.vrrp.instances if instance.name in group.group),
                    group,
                ]
        entries = {
            tracked.name: tracked
            for tracker in trackers
            for tracked in tracker.track_virtual_server
        }
        for name, entry in entries.items():
            track = TrackId(TrackKind.SERVICE, name, instance.name)
            yield Track(track, entry.weight or 0, impairs=entry.impairs)

    def group_tracks(self, group: vrrp_model.SyncGroup) -> tuple[Track, ...]:
        """Return what all members of a group track.

        As in keepalived, if a member is an address owner, each failure is a fault, because an
        owner's priority never changes.
        """
        owned = any(
            priority_of(member) == OWNER
            for member in self.vrrp.instances
            if member.name in group.group
        )
        tracks = self.tracks(group)
        return tuple(replace(track, weight=0) if owned else track for track in tracks)

    def tracks(
        self, tracker: vrrp_model.VrrpInstance | vrrp_model.SyncGroup, *, own: str = ""
    ) -> Iterator[Track]:
        """Yield what the file lets an instance or a group track.

        As in keepalived an entry for the interface of an instance, *own*, does not count.
        """
        for kind, listed in (
            (TrackKind.INTERFACE, tracker.track_interface),
            (TrackKind.SCRIPT, tracker.track_script),
            (TrackKind.CHECK, tracker.track_check),
            (TrackKind.FILE, tracker.track_file),
            (TrackKind.BFD, tracker.track_bfd),
            (TrackKind.PROCESS, tracker.track_process),
        ):
            for tracked in listed:
                if kind is TrackKind.INTERFACE and tracked.name == own:
                    continue
                if (track := TrackId(kind, tracked.name)) in self.roles:
                    yield Track(track, primary_only=True)
                    continue
                known = self.weights[kind][tracked.name] if kind in self.weights else None
                otherwise = FILE_WEIGHT if kind is TrackKind.FILE else 0
                weight = weight_of(tracked, known, otherwise)
                yield Track(track, weight.weight, weight.reverse, weight.impairs)

    def notifies(
        self, tracker: vrrp_model.VrrpInstance | vrrp_model.SyncGroup
    ) -> router_specs.Notifies:
        """Return the scripts and the other notifications for transitions."""
        settings, defaults = self.settings, self.defaults
        mail = first(settings.smtp_alert_vrrp, settings.smtp_alert, default=False)
        changes = settings.vrrp_notify_priority_changes
        instance = tracker if isinstance(tracker, vrrp_model.VrrpInstance) else None
        return router_specs.Notifies(
            master=script(tracker.notify_master, defaults),
            backup=script(tracker.notify_backup, defaults),
            fault=script(tracker.notify_fault, defaults),
            stop=script(tracker.notify_stop, defaults),
            deleted=script(instance.notify_deleted, defaults) if instance else None,
            any=script(tracker.notify, defaults),
            lower_heard=script(instance.notify_master_rx_lower_pri, defaults) if instance else None,
            priority_changes=first(tracker.notify_priority_changes, default=changes),
            mail=first(tracker.smtp_alert, default=mail),
        )

    def group(self, group: vrrp_model.SyncGroup) -> router_specs.GroupConfig:
        """Return the spec of a sync group; its instances must have been compiled before."""
        members = tuple(self.keys[name] for name in dict.fromkeys(group.group))
        tracks = self.group_tracks(group)
        spec = GroupSpec(group.name, members, tracks, group.sync_group_tracking_weight)
        return router_specs.GroupConfig(spec, self.notifies(group))


def _mac(family: int, vrid: int) -> bytes:
    return _MAC[family][:-1] + bytes((vrid,))


def _authentication(resolved: Resolved) -> Authentication:
    password = resolved.password
    if password is None or password.auth_type is None:
        return NO_AUTH
    return Authentication(AuthKind[password.auth_type], password.auth_pass.encode()[:PASSWORD_SIZE])


def _hmac(instance: vrrp_model.VrrpInstance) -> HmacAuth | None:
    given = instance.auth_hmac
    if given is None or not given.keys:
        return None
    return HmacAuth(
        keys=tuple(HmacKey(key.id, key.secret) for key in given.keys),
        active=first(given.active_key, default=given.keys[0].id),
        window=first(given.time_window, default=default_window(instance.advert_int)),
        anti_replay=ReplayMode(given.anti_replay),
        mode=HmacMode(given.mode),
    )
