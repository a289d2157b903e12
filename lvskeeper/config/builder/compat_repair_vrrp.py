"""``--compat keepalived``: correct the VRRP part of a model in the same way as keepalived."""

import math
from typing import Any

from msgspec.structs import replace

from lvskeeper.config.model.vrrp import MULTICAST_BIT, SyncGroup, Tracked, Vmac, VrrpInstance
from lvskeeper.config.model.vrrp_config import VrrpConfig, VrrpGlobals
from lvskeeper.config.model.vrrp_resolve import version_of
from lvskeeper.core.vrrp.wire.packet import MAX_CENTISECONDS


def mend_vrrp(vrrp: VrrpConfig) -> VrrpConfig:
    """Remove undefined and duplicate names, and round intervals."""
    sessions = {session.neighbor_ip: session for session in reversed(vrrp.bfd_instances)}
    known = {
        "track_script": {script.name for script in vrrp.scripts},
        "track_check": {check.name for check in vrrp.checks},
        "track_file": {file.name for file in vrrp.files},
        "track_process": {process.name for process in vrrp.processes},
        "track_bfd": {session.name for session in sessions.values() if session.for_vrrp},
    }
    names = {instance.name for instance in vrrp.instances}
    syncing = vrrp.globals.lvs_sync_daemon is not None
    instances: list[VrrpInstance] = []
    for instance in vrrp.instances:
        made = _tracking(_instance(instance, vrrp.globals), known)
        if instance.lvs_sync_daemon_interface:
            if syncing:  # there is only one sync daemon, and the first line counts
                made = made.model_copy(update={"lvs_sync_daemon_interface": ""})
            syncing = True
        instances.append(made)
    instances = _own_devices(instances)
    tracks = {group.name for group in vrrp.track_groups}
    groups: list[SyncGroup] = []
    for group in vrrp.groups:
        members = tuple(name for name in dict.fromkeys(group.group) if name in names)
        names.difference_update(members)
        if members:
            groups.append(_tracking(group, known).model_copy(update={"group": members}))
    daemon = vrrp.globals.lvs_sync_daemon
    defined = {instance.name for instance in vrrp.instances}
    lost = daemon is not None and daemon.inst and daemon.inst not in defined
    update: dict[str, Any] = {
        "instances": tuple(instances),
        "groups": tuple(groups),
        "bfd_instances": tuple(
            session for session in vrrp.bfd_instances if session in sessions.values()
        ),
        "track_groups": tuple(
            group.model_copy(update={"group": tuple(n for n in group.group if n in defined)})
            for group in vrrp.track_groups
        ),
        "globals": replace(vrrp.globals, lvs_sync_daemon=None) if lost else vrrp.globals,
    }
    for key in ("static_ipaddress", "static_routes", "static_rules"):
        update[key] = tuple(
            entry
            if not entry.track_group or entry.track_group in tracks
            else entry.model_copy(update={"track_group": ""})
            for entry in getattr(vrrp, key)
        )
    return replace(vrrp, **update)


def _own_devices(instances: list[VrrpInstance]) -> list[VrrpInstance]:
    """Return *instances*, with defaults for virtual devices' taken names and multicast MACs."""
    made: list[VrrpInstance] = []
    names = {instance.interface for instance in instances}
    for instance in instances:
        update: dict[str, object] = {}
        for field, device in (("use_vmac", instance.use_vmac), ("use_ipvlan", instance.use_ipvlan)):
            if device is None:
                continue
            if device.name in names:
                device = device.model_copy(update={"name": ""})  # noqa: PLW2901 - the rest counts
            if isinstance(device, Vmac) and device.mac and device.mac[0] & MULTICAST_BIT:
                device = device.model_copy(update={"mac": b""})  # noqa: PLW2901 - see above
            names |= {device.name} - {""}
            update[field] = device
        made.append(instance.model_copy(update=update))
    return made


def _instance(instance: VrrpInstance, settings: VrrpGlobals) -> VrrpInstance:
    """Return *instance* without duplicate addresses, and with an interval of its version."""
    interval = max(1.0, math.floor(instance.advert_int + 0.5))
    if version_of(instance, settings) == 3:
        interval = min(math.floor(instance.advert_int * 100 + 0.5), MAX_CENTISECONDS) / 100
    others = tuple(peer for peer in instance.unicast_peer or () if peer.address != instance.source)
    return instance.model_copy(
        update={
            "advert_int": interval,
            "unicast_peer": others or instance.unicast_peer,  # no peers would mean multicast
            "virtual_ipaddress": tuple(dict.fromkeys(instance.virtual_ipaddress)),
            "virtual_ipaddress_excluded": tuple(dict.fromkeys(instance.virtual_ipaddress_excluded)),
        }
    )


def _tracking[Tracker: (VrrpInstance, SyncGroup)](
    tracker: Tracker, known: dict[str, set[str]]
) -> Tracker:
    update: dict[str, tuple[Tracked, ...]] = {
        block: tuple(entry for entry in getattr(tracker, block) if entry.name in names)
        for block, names in known.items()
    }
    return tracker.model_copy(update=update)
