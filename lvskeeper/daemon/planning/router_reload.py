"""Compares two configurations of a router and returns what a reload would change.

It needs no kernel, but follows the router's rules: an instance is identified by interface, family
and VRID. It continues if its version stays the same, and all its other settings change in place.
"""

from collections.abc import Hashable, Iterator, Mapping, Sequence
from itertools import chain
from typing import Final, Protocol

from msgspec.structs import replace

from lvskeeper.core.vrrp.spec import InstanceSpec
from lvskeeper.core.vrrp.tracking.priority import Track
from lvskeeper.core.vrrp.types import InstanceKey
from lvskeeper.core.vrrp.virtual_resources import HeldAddress
from lvskeeper.core.vrrp.wire.validate import Rules
from lvskeeper.daemon.planning.change import Change, Effect, Meaning, field_changes, other_changes
from lvskeeper.daemon.router.addresses.following_lips import assume_lips
from lvskeeper.daemon.specs.router import GroupConfig, InstanceConfig, RouterSpec
from lvskeeper.units import Address, format_address

_NEWS: Final = "vrrp"
_MOVES: Final = "; the master may change"

_SETTINGS: Final[dict[str, Meaning]] = {
    "router_id": ("router_id", Effect.NOTHING),
    "link_delays": ("interface_up_down_delays", Effect.IN_PLACE),
    "fence": ("vrrp_fence", Effect.IN_PLACE),
    "director_timeout": ("vrrp_director_timeout", Effect.NOTHING),
    "startup_delay": ("vrrp_startup_delay", Effect.RESTART),
    "boot_delay": ("vrrp_delay_after_boot", Effect.RESTART),
    "unknown_vrids": ("log_unknown_vrids", Effect.NOTHING),
    "fifos": ("FIFOs of the router", Effect.NOTHING),
    "states_on_reload": ("fifo_write_vrrp_states_on_reload", Effect.NOTHING),
    "notify_timeout": ("notify_timeout", Effect.NOTHING),
    "script_security": ("enable_script_security", Effect.NOTHING),
    "mail": ("mail of the router", Effect.NOTHING),
    "scheduling": ("how the router is scheduled", Effect.NOTHING),
    "sync_instance": ("the instance that connection sync follows", Effect.NOTHING),
    "watch": ("watch_links", Effect.IN_PLACE),
    "has_virtual_servers": ("whether the VIPs are for virtual servers", Effect.NOTHING),
    "hold": ("hold of state_sync", Effect.IN_PLACE),
}
_PARTS: Final = frozenset(
    {
        "instances", "groups", "scripts", "checks", "files", "processes", "static_addresses",
        "static_routes", "static_policies", "bfd_sessions", "resources", "stop_time", "lips",
        "fixed_lips",
    }
)  # fmt: skip
_SPEC: Final[dict[str, Meaning]] = {
    "name": ("renamed", Effect.NOTHING),
    "priority": ("priority", Effect.CONNECTIONS),
    "start": ("state (used at the next start)", Effect.RESTART),
    "preempt_delay": ("preempt_delay", Effect.IN_PLACE),
    "down_timer_adverts": ("down_timer_adverts", Effect.IN_PLACE),
    "lower_prio_no_advert": ("lower_prio_no_advert", Effect.NOTHING),
    "higher_prio_send_advert": ("higher_prio_send_advert", Effect.NOTHING),
    "owner_ignore_adverts": ("owner_ignore_adverts", Effect.IN_PLACE),
    "timer_expired_backup": ("timer_expired_backup", Effect.IN_PLACE),
    "fast_failover": ("fast_failover", Effect.IN_PLACE),
    "announce": ("how it announces its addresses", Effect.NOTHING),
    "tracks": ("what it tracks", Effect.CONNECTIONS),
}
_CONFIG: Final[dict[str, Meaning]] = {
    "group": ("multicast group", Effect.INTERRUPTS),
    "ttl": ("unicast_ttl", Effect.NOTHING),
    "skip_addresses": ("skip_check_adv_addr", Effect.NOTHING),
    "address_vmacs": ("virtual devices of its addresses", Effect.INTERRUPTS),
    "accept": ("accept", Effect.CONNECTIONS),
    "track_primary": ("dont_track_primary", Effect.CONNECTIONS),
    "no_peer_fault": ("unicast_fault_no_peer", Effect.CONNECTIONS),
    "promote_secondaries": ("promote_secondaries", Effect.NOTHING),
    "extra_refresh": ("garp_extra_if", Effect.NOTHING),
    "notifies": ("notify scripts", Effect.NOTHING),
}
_SEEN: Final = frozenset({"spec", "rules", "addresses", "routes", "policies", "vmac"})
_SPEC_SEEN: Final = frozenset(
    {
        "scripted",
        "key",
        "version",
        "interval",
        "source",
        "addresses",
        "accept",
        "preempt",
        "primary_only",
    }
)
_RULES: Final[dict[str, Meaning]] = {
    "auth": ("authentication", Effect.INTERRUPTS),
    "check_source": ("check_unicast_src", Effect.NOTHING),
    "checks_routed": ("adverts of routed senders that are no peers", Effect.NOTHING),
    "checksum": ("checksum of adverts", Effect.INTERRUPTS),
    "old_checksum": ("old_unicast_checksum", Effect.NOTHING),
}
_RULES_SEEN: Final = frozenset({"version", "vrid", "interval", "addresses", "peers", "hmac"})


class _Named(Protocol):
    @property
    def name(self) -> str: ...


def compare_router(old: RouterSpec | None, new: RouterSpec | None) -> list[Change]:
    """Return what a router with *old* would change for *new*; ``None`` stands for no router."""
    if old == new:
        return []
    before, after = old or RouterSpec(), new or RouterSpec()
    before, after = assume_lips(before, after), assume_lips(after, before)
    found = [
        *_static(before, after),
        *_tracked("vrrp_script", before.scripts, after.scripts),
        *_tracked("vrrp_check", before.checks, after.checks),
        *_tracked("track_file", before.files, after.files),
        *_tracked("vrrp_track_process", before.processes, after.processes),
        *_resources(before, after),
        *_instances(before, after),
        *_groups(before, after),
    ]
    if old is None or new is None:
        return found
    known = _SETTINGS.keys() | _PARTS
    return [
        *found,
        *field_changes(old, new, _SETTINGS, "", "settings"),
        *other_changes(old, new, known, "the router: "),
    ]


def _static(old: RouterSpec, new: RouterSpec) -> Iterator[Change]:
    yield from _addresses("static address", old.static_addresses, new.static_addresses)
    yield from _set("static route", old.static_routes, new.static_routes)
    yield from _set("static rule", old.static_policies, new.static_policies)


def _addresses(
    words: str,
    old: Sequence[HeldAddress],
    new: Sequence[HeldAddress],
    links: Mapping[str, str] = frozendict(),
) -> Iterator[Change]:
    """Yield the change of each address; *links* has the interfaces below virtual devices.

    An address that gets another prefix length, or moves to a device on the same link, is missing
    for some microseconds only, because both steps are one request to the kernel.
    """
    before = {address.name: address for address in old}
    after = {address.name: address for address in new}
    leaving: dict[Address, list[HeldAddress]] = {}
    for name, address in before.items():
        if name not in after:
            leaving.setdefault(address.address, []).append(address)
    for name, address in after.items():
        if name in before:
            if before[name] != address:
                yield Change(f"change {words} {address}", Effect.IN_PLACE, "addresses")
        elif others := leaving.get(address.address):
            was = others.pop()
            stays = links.get(was.device, was.device) == links.get(address.device, address.device)
            effect = Effect.IN_PLACE if stays else Effect.INTERRUPTS
            yield Change(f"change {words} {was} -> {address}", effect, "addresses")
        else:
            yield Change(f"add {words} {address}", Effect.IN_PLACE, "addresses")
    there = {address.address for address in new}
    for address in chain.from_iterable(leaving.values()):
        effect = Effect.IN_PLACE if address.address in there else Effect.INTERRUPTS
        yield Change(f"delete {words} {address}", effect, "addresses")


def _set[H: Hashable](words: str, old: Sequence[H], new: Sequence[H]) -> Iterator[Change]:
    for holding in new:
        if holding not in old:
            yield Change(f"add {words} {holding}", Effect.IN_PLACE, "addresses")
    for holding in old:
        if holding not in new:
            yield Change(f"delete {words} {holding}", Effect.CONNECTIONS, "addresses")


def _tracked[N: _Named](words: str, old: Sequence[N], new: Sequence[N]) -> Iterator[Change]:
    before, after = ({item.name: item for item in items} for items in (old, new))
    for name, item in after.items():
        if name not in before:
            yield Change(f"{words} {name} starts", Effect.NOTHING, "scripts")
        elif before[name] != item:
            text = f"{words} {name} changes and restarts"
            yield Change(text, Effect.IN_PLACE, "scripts")
    for name in before.keys() - after.keys():
        yield Change(f"{words} {name} ends", Effect.NOTHING, "scripts")


def _resources(old: RouterSpec, new: RouterSpec) -> Iterator[Change]:
    before, after = ({found.spec.name: found for found in spec.resources} for spec in (old, new))
    for name, config in after.items():
        if name not in before:
            yield Change(f"resource {name} starts on the master", Effect.NOTHING, "scripts")
        elif before[name] != config:
            yield Change(f"resource {name} changes, and is checked", Effect.IN_PLACE, "scripts")
    for name, config in before.items():
        if name not in after:
            effect = Effect.INTERRUPTS if config.stop else Effect.NOTHING
            yield Change(f"resource {name} {'stops' if config.stop else 'ends'}", effect, "scripts")


def _instances(old: RouterSpec, new: RouterSpec) -> Iterator[Change]:
    before = {config.spec.key: config for config in old.instances}
    after = {config.spec.key: config for config in new.instances}
    names = {config.spec.name: config.spec.key for config in new.instances}
    moves = list(_moves(before, after))
    yield from (change for _, change in moves)
    moving = {address for address, _ in moves}
    for key, was in before.items():
        now = after.get(key)
        if now is not None and now.spec.version == was.spec.version:
            yield from _instance(was, now, moving)
        elif now is not None:
            yield joins_again(was, f"version {was.spec.version} -> {now.spec.version}")
        elif (other := names.get(was.spec.name)) is not None and other not in before:
            yield joins_again(was, f"{key} -> {other}")
        else:
            text = f"vrrp_instance {was.spec.name} is removed"
            text += f"; a peer, if there is one, takes over {_all(was)}" if was.addresses else ""
            yield Change(text, Effect.INTERRUPTS, _NEWS)
    moved = {config.spec.name for config in old.instances}
    for key, now in after.items():
        if key not in before and now.spec.name not in moved:
            text = f"vrrp_instance {now.spec.name} is added: {held_text(now)}"
            yield Change(text, Effect.IN_PLACE, _NEWS, waiting=True)


def _moves(
    before: Mapping[InstanceKey, InstanceConfig], after: Mapping[InstanceKey, InstanceConfig]
) -> Iterator[tuple[Address, Change]]:
    """Yield the addresses that an instance passes on to another one on its interface."""
    owners = {
        (key.interface, address.address): key
        for key, now in after.items()
        for address in now.addresses
    }
    for key, was in before.items():
        if key not in after or after[key].spec.version != was.spec.version:
            continue
        for address in was.addresses:
            owner = owners.get((key.interface, address.address), key)
            if owner == key:
                continue
            text = f"address {address} moves from {was.spec.name} to {after[owner].spec.name}"
            if owner in before:
                text += "; its connections end if these have different masters"
            effect = Effect.CONNECTIONS if owner in before else Effect.IN_PLACE
            yield address.address, Change(text, effect, "addresses")


def joins_again(config: InstanceConfig, why: str, *, master: bool = True) -> Change:
    """Return the change of an instance that must restart, perhaps as *master*."""
    text = f"vrrp_instance {config.spec.name} restarts: {why}"
    if not master:
        return Change(text, Effect.IN_PLACE, _NEWS)
    text += (
        f"; clients cannot reach {_all(config)} until it is master again"
        if config.addresses
        else ""
    )
    return Change(text, Effect.INTERRUPTS, _NEWS)


def _all(config: InstanceConfig) -> str:
    return ", ".join(dict.fromkeys(format_address(address.address) for address in config.addresses))


def held_text(config: InstanceConfig) -> str:
    """Return the text for the addresses that an instance has as master."""
    names = [format_address(address.address) for address in config.addresses[:3]]
    more = len(config.addresses) - len(names)
    text = ", ".join(names) + (f" and {more} more" if more else "")
    return f"{text or 'no address'}, if it becomes master"


def _instance(old: InstanceConfig, new: InstanceConfig, moving: set[Address]) -> Iterator[Change]:
    """Yield the changes of an instance that continues, except for the *moving* addresses."""
    prefix = f"vrrp_instance {new.spec.name}: "
    yield from _election(old.spec, new.spec, prefix)
    yield from _interval(old, new, prefix)
    yield from _source(old, new, prefix)
    links = links_below(old) | links_below(new)
    was, now = (
        [address for address in config.addresses if address.address not in moving]
        for config in (old, new)
    )
    yield from _addresses(f"address of {new.spec.name}", was, now, links)
    if {*old.spec.addresses} != {*new.spec.addresses} and old.addresses == new.addresses:
        text = f"{prefix}its adverts list other addresses"
        yield Change(text, Effect.NOTHING, _NEWS)
    yield from _set(f"route of {new.spec.name}", old.routes, new.routes)
    yield from _set(f"rule of {new.spec.name}", old.policies, new.policies)
    if old.vmac != new.vmac:
        # A new device causes no gap. When the device is removed, the addresses are gone for 50 ms.
        effect = Effect.IN_PLACE if old.vmac is None else Effect.INTERRUPTS
        yield Change(f"{prefix}its virtual device changed", effect, _NEWS)
    yield from field_changes(old, new, _CONFIG, prefix, _NEWS)
    yield from _rules(old.rules, new.rules, prefix)
    yield from other_changes(old, new, _CONFIG.keys() | _SEEN, prefix)
    yield from other_changes(old.spec, new.spec, _SPEC.keys() | _SPEC_SEEN, prefix)


def _election(old: InstanceSpec, new: InstanceSpec, prefix: str) -> Iterator[Change]:
    """Yield the changes of what decides who is master."""
    meanings = _SPEC
    if new.primary_only:  # no priority moves its addresses
        meanings = _SPEC | {"priority": ("priority", Effect.IN_PLACE)}
    before, after = (replace(spec, tracks=_unmarked(spec.tracks)) for spec in (old, new))
    for change in field_changes(before, after, meanings, prefix, _NEWS):
        may_move = change.impact is Effect.CONNECTIONS
        yield replace(change, what=change.what + _MOVES) if may_move else change
    if new.primary_only and not old.primary_only:
        text = f"{prefix}primary_only: only the primary has its addresses, and it does not preempt"
        yield Change(text, Effect.IN_PLACE, _NEWS)
    elif old.primary_only and not new.primary_only:
        text = f"{prefix}primary_only ends: a replica counts as failed"
        if new.preempts:
            yield Change(f"{text}, and it preempts{_MOVES}", Effect.CONNECTIONS, _NEWS)
        else:
            yield Change(text, Effect.IN_PLACE, _NEWS)
    else:
        yield from _marks(old.tracks, new.tracks, prefix)
    if old.preempt and not new.preempt:
        yield Change(f"{prefix}nopreempt", Effect.IN_PLACE, _NEWS)
    elif new.preempt and not old.preempt and new.primary_only:
        yield Change(f"{prefix}preempt, without effect beside primary_only", Effect.NOTHING, _NEWS)
    elif new.preempt and not old.preempt:
        yield Change(f"{prefix}preempt{_MOVES}", Effect.CONNECTIONS, _NEWS)


def _marks(old: Sequence[Track], new: Sequence[Track], prefix: str) -> Iterator[Change]:
    if old != new and _unmarked(old) == _unmarked(new):
        yield Change(f"{prefix}primary_only changed in what it tracks", Effect.IN_PLACE, _NEWS)


def _unmarked(tracks: Sequence[Track]) -> tuple[Track, ...]:
    """Return *tracks* without ``primary_only``, which is a change of its own."""
    return tuple(replace(track, primary_only=False) for track in tracks)


def links_below(config: InstanceConfig) -> dict[str, str]:
    """Return the interfaces below the virtual devices of an instance."""
    below = {vmac.name: device for device, vmac in config.address_vmacs}
    return below if config.vmac is None else below | {config.vmac.name: config.spec.key.interface}


def _interval(old: InstanceConfig, new: InstanceConfig, prefix: str) -> Iterator[Change]:
    if old.spec.interval == new.spec.interval:
        return
    text = f"{prefix}advert_int {old.spec.interval:g} -> {new.spec.interval:g}"
    if new.spec.version == 2:
        text += "; peers drop its adverts until they have the same"
        yield Change(text, Effect.INTERRUPTS, _NEWS)
    else:
        yield Change(text, Effect.IN_PLACE, _NEWS)


def _source(old: InstanceConfig, new: InstanceConfig, prefix: str) -> Iterator[Change]:
    before, after = old.spec.source, new.spec.source
    if before == after:
        return
    shown = [
        format_address(address) if address else "the interface's" for address in (before, after)
    ]
    effect = Effect.INTERRUPTS if new.rules.peers else Effect.CONNECTIONS
    yield Change(f"{prefix}source address {shown[0]} -> {shown[1]}{_MOVES}", effect, _NEWS)


def _rules(old: Rules, new: Rules, prefix: str) -> Iterator[Change]:
    """Yield the changes of the rules for received packets, without secrets."""
    if old == new:
        return
    for change in field_changes(old, new, _RULES, prefix, _NEWS):
        more = "; peers drop its adverts until they have the same"
        hard = change.impact is Effect.INTERRUPTS
        yield replace(change, what=change.what + more) if hard else change
    yield from _hmac(old, new, prefix)
    before, after = ({peer.address: peer for peer in rules.peers} for rules in (old, new))
    if bool(before) is not bool(after):
        text = f"{prefix}{'unicast' if after else 'multicast'} from now on"
        yield Change(f"{text}; peers need the same setting", Effect.INTERRUPTS, _NEWS)
    elif before != after:
        lost = [format_address(address) for address in before.keys() - after.keys()]
        text = f"{prefix}unicast_peer changed"
        more = f"; {', '.join(sorted(lost))} no longer gets adverts" if lost else ""
        effect = Effect.INTERRUPTS if lost else Effect.IN_PLACE
        yield Change(text + more, effect, _NEWS)
    yield from other_changes(old, new, _RULES.keys() | _RULES_SEEN, prefix)


def _hmac(old: Rules, new: Rules, prefix: str) -> Iterator[Change]:
    if old.hmac == new.hmac:
        return
    text = f"{prefix}auth_hmac changed"
    if old.hmac is None or new.hmac is None:
        more = "; peers drop its adverts until they have the same"
        yield Change(text + more, Effect.INTERRUPTS, _NEWS)
        return
    was, now = old.hmac, new.hmac
    options = ("active", "window", "anti_replay", "mode")
    same = all(getattr(was, name) == getattr(now, name) for name in options)
    if same and {*was.keys} <= {*now.keys}:
        yield Change(f"{text}: a new key was added", Effect.IN_PLACE, _NEWS)
    else:
        more = "; peers that do not know the key drop its adverts"
        yield Change(text + more, Effect.INTERRUPTS, _NEWS)


def _groups(old: RouterSpec, new: RouterSpec) -> Iterator[Change]:
    names = {config.spec.key: config.spec.name for config in (*old.instances, *new.instances)}

    def members(group: GroupConfig) -> str:
        return ", ".join(names.get(key, str(key)) for key in group.spec.members) or "none"

    before, after = ({group.spec.name: group for group in spec.groups} for spec in (old, new))
    for name, group_config in after.items():
        words = f"vrrp_sync_group {name}"
        was = before.get(name)
        if was is None:
            text = f"{words} starts with {members(group_config)}{_MOVES}"
            yield Change(text, Effect.CONNECTIONS, _NEWS)
            continue
        if was.spec.members != group_config.spec.members:
            text = f"{words}: members {members(was)} -> {members(group_config)}{_MOVES}"
            yield Change(text, Effect.CONNECTIONS, _NEWS)
        then, now = (
            replace(spec, members=(), tracks=_unmarked(spec.tracks))
            for spec in (was.spec, group_config.spec)
        )
        if then != now:
            text = f"{words}: what it tracks changed{_MOVES}"
            yield Change(text, Effect.CONNECTIONS, _NEWS)
        yield from _marks(was.spec.tracks, group_config.spec.tracks, f"{words}: ")
        if replace(was, spec=group_config.spec) != group_config:
            yield Change(f"{words}: notify scripts changed", Effect.NOTHING, _NEWS)
    for name in before.keys() - after.keys():
        text = f"vrrp_sync_group {name} ends: its members change state independently"
        yield Change(text, Effect.CONNECTIONS, _NEWS)
