"""Rules for the VRRP part that involve more than one instance."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Final

from lvskeeper.config.builder.builder import Built
from lvskeeper.config.builder.origin import VrrpOrigin
from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.diagnostics.diagnostic import Diagnostic, error, warning
from lvskeeper.config.lint.bfd import lint_bfd
from lvskeeper.config.lint.blocked_vips import blocked_vips
from lvskeeper.config.lint.checks import checked_files, checked_sessions
from lvskeeper.config.lint.context import known_names, place
from lvskeeper.config.lint.primary_only import lint_primary_only
from lvskeeper.config.lint.resources import lint_resources
from lvskeeper.config.lint.tracked_services import lint_tracked_services
from lvskeeper.config.lint.vrrp_advice import advise
from lvskeeper.config.lint.vrrp_checks import lint_vrrp_checks
from lvskeeper.config.lint.vrrp_instance import RULES, VrrpSite, entries_of
from lvskeeper.config.lint.vrrp_strict import strict_rules
from lvskeeper.config.model.database_roles import primary_only_instances
from lvskeeper.config.model.vrrp import SyncGroup
from lvskeeper.config.model.vrrp_config import VrrpConfig
from lvskeeper.config.model.vrrp_resolve import resolve, used_names, weight_of
from lvskeeper.config.syntax.directive import Directive
from lvskeeper.config.values.vrrp import IMPAIRED
from lvskeeper.core.vrrp.machine.timers import OWNER
from lvskeeper.core.vrrp.tracking.priority import FILE_WEIGHT
from lvskeeper.units import Address, format_address
lazy from lvskeeper.config.diagnostics.source import Span

_TRACKED: Final = (
    ("track_script", "scripts", "vrrp_script"),
    ("track_check", "checks", "vrrp_check"),
    ("track_file", "files", "track_file"),
    ("track_process", "processes", "vrrp_track_process"),
    ("track_bfd", "bfd_instances", "bfd_instance"),
)
"""Block of the entries, field of the model, and keyword of the tracked items."""
_WEIGHTED: Final = {
    "track_script": "scripts",
    "track_check": "checks",
    "track_file": "files",
    "track_bfd": "bfd_instances",
}
"""Blocks whose weights do not count for a single member of a sync group, and the field of the model
with the default weights.
"""


def lint_vrrp(built: Built, vrrp: VrrpConfig) -> list[Diagnostic]:
    """Return the findings for VRRP, except for blocks that already have errors."""
    origin, invalid = built.origin.vrrp, built.origin.invalid
    assert origin is not None
    following = primary_only_instances(vrrp)
    sites = [
        VrrpSite(
            instance, resolve(instance, vrrp.globals), vrrp.globals, at, instance.name in following
        )
        for instance, at in zip(vrrp.instances, origin.of("instances"), strict=True)
        if at not in invalid
    ]
    found: list[Diagnostic] = []
    for site in sites:
        for rule in RULES:
            found += rule(site)
        found += strict_rules(site)
        found += _owner_weights(site, vrrp)
    found += blocked_vips(built.config, sites)
    found += advise(vrrp, origin, sites)
    found += _same_vrid(sites)
    found += _same_vip(sites)
    found += _static_vips(vrrp, sites)
    found += _same_device(sites)
    found += _groups(vrrp, origin, invalid)
    found += _quoted_processes(vrrp, origin)
    found += _tracked(vrrp, origin, {
        "track_check": frozenset(resource.check for resource in vrrp.resources),
        "track_file": checked_files(built.config.virtual_servers),
        "track_bfd": checked_sessions(built.config.virtual_servers),
    })  # fmt: skip
    found += lint_tracked_services(built, origin)
    found += lint_resources(origin)
    found += lint_vrrp_checks(vrrp, origin, invalid)
    found += lint_primary_only(vrrp, origin)
    found += lint_bfd(vrrp, origin, sites)
    found += _static(origin)
    found += _garp_groups(vrrp, origin)
    found += _link_delays(origin)
    return found


def _same_vrid(sites: Sequence[VrrpSite]) -> Iterator[Diagnostic]:
    seen: dict[tuple[object, ...], VrrpSite] = {}
    for site in sites:
        instance = site.instance
        if instance.virtual_router_id is None:
            continue
        # Without an interface, the source address distinguishes virtual routers.
        where = instance.interface or instance.vrf or site.resolved.source
        other = seen.setdefault((where, site.resolved.family, instance.virtual_router_id), site)
        if other is not site:
            message = (
                f"'{instance.name}' has the same VRID {instance.virtual_router_id} as "
                f"'{other.instance.name}' on the same interface"
            )
            hint = f"Set another virtual_router_id; the other instance is at {other.span()}."
            yield error(Code.SAME_VRID, site.span("virtual_router_id"), message, hint)


def _same_vip(sites: Sequence[VrrpSite]) -> Iterator[Diagnostic]:
    seen: dict[tuple[Address, str], tuple[VrrpSite, str]] = {}
    for site in sites:
        instance = site.instance
        for block, entries in (
            ("virtual_ipaddress", instance.virtual_ipaddress),
            ("virtual_ipaddress_excluded", instance.virtual_ipaddress_excluded),
        ):
            for entry in entries:
                device = entry.dev or instance.interface
                # A router has the same link-local address in each of its networks.
                local = len(entry.address) == 16 and entry.address.startswith(b"\xfe\x80")
                link = device if local else ""
                other, there = seen.setdefault((entry.address, link), (site, device))
                if other is site:
                    continue
                name = format_address(entry.address)
                message = f"the VIP {name} also belongs to '{other.instance.name}'"
                at = site.entry(block, entry.address)
                hint = f"Remove it from one of them; the other instance is at {other.span()}."
                if device == there:
                    yield error(Code.SAME_VIP, at, message, hint, logged=True)
                else:
                    yield warning(Code.SAME_VIP, at, message, hint)


def _static_vips(vrrp: VrrpConfig, sites: Sequence[VrrpSite]) -> Iterator[Diagnostic]:
    # A director that is also a real server with DR has the VIP on lo.
    static = {entry.address for entry in vrrp.static_ipaddress if entry.dev != "lo"}
    for site in sites:
        for entry in site.instance.virtual_ipaddress if site.resolved.priority != OWNER else ():
            if entry.address in static:
                name = format_address(entry.address)
                message = f"the VIP {name} is also in static_ipaddress, so a backup has it too"
                at = site.entry("virtual_ipaddress", entry.address)
                yield warning(Code.SAME_VIP, at, message, "Remove it from static_ipaddress.")


def _same_device(sites: Sequence[VrrpSite]) -> Iterator[Diagnostic]:
    seen: dict[str, VrrpSite] = {}
    for site in sites:
        for name, device in (
            ("use_vmac", site.instance.use_vmac),
            ("use_ipvlan", site.instance.use_ipvlan),
        ):
            if device is None or not device.name:
                continue
            other = seen.setdefault(device.name, site)
            if other is not site:
                message = f"'{other.instance.name}' has a virtual device with the same name"
                hint = "Write another name, or none: lvskeeper then chooses one."
                yield error(Code.VMAC, site.span(name), message, hint, logged=True)


def _quoted_processes(vrrp: VrrpConfig, origin: VrrpOrigin) -> Iterator[Diagnostic]:
    """Find processes whose arguments stand in the same quotes as their path."""
    for tracker, at in zip(vrrp.processes, origin.of("processes"), strict=True):
        path, _, arguments = tracker.process.path.partition(" ")
        # A name may have a space: many servers write a title such as "nginx: master process".
        if arguments and not path.endswith(":") and ("/" in path or arguments[0] in "-/"):
            message = "no process matches, unless the space is a part of the program's name"
            hint = "Remove the quotes, so that the path and each argument are words of their own."
            yield warning(Code.BAD_VALUE, place(at, "process"), message, hint)


def _members(
    names: Sequence[str], at: Directive, instances: Collection[str]
) -> Iterator[Diagnostic]:
    """Find names of instances that are not defined or are listed twice."""
    seen: set[str] = set()
    for entry in entries_of(at, "group"):
        for index, name in enumerate(entry.words):
            if name in names and name not in instances:
                message = f"the vrrp_instance '{name}' is not defined"
                hint = known_names("instances", instances)
                yield error(Code.MEMBER_UNKNOWN, entry.span(index), message, hint)
            elif name in seen:
                yield warning(Code.TWICE, entry.span(index), f"'{name}' is listed twice")
            seen.add(name)


def _groups(vrrp: VrrpConfig, origin: VrrpOrigin, invalid: set[Directive]) -> Iterator[Diagnostic]:
    instances = origin.names.get("instances", set())
    home: dict[str, str] = {}
    following = primary_only_instances(vrrp)
    for group, at in zip(vrrp.groups, origin.of("groups"), strict=True):
        yield from _members(group.group, at, instances)
        for entry in entries_of(at, "group"):
            for index, name in enumerate(entry.words):
                first = home.setdefault(name, group.name)
                if first != group.name:
                    message = f"'{name}' is already in the group '{first}'"
                    hint = "Keep it in one sync group."
                    yield error(Code.TWO_GROUPS, entry.span(index), message, hint)
        count = len(set(group.group))
        if count == 0 and at not in invalid:
            message = f"the vrrp_sync_group '{group.name}' has no instances"
            yield error(Code.GROUP_SIZE, at.span(1), message, "Add `group { NAME ... }`.")
        elif count == 1 and not _acts(group):
            message = (
                f"the vrrp_sync_group '{group.name}' has only one instance, so it has no effect"
            )
            yield warning(Code.GROUP_SIZE, at.span(1), message)
        if not group.sync_group_tracking_weight and following.isdisjoint(group.group):
            yield from _member_weights(group, origin, vrrp)
    for tracked, at in zip(vrrp.track_groups, origin.of("track_groups"), strict=True):
        yield from _members(tracked.group, at, instances)


def _acts(group: SyncGroup) -> bool:
    """Return whether a group has an effect of its own, even with a single instance."""
    return group != SyncGroup(name=group.name, group=group.group)


def _member_weights(group: SyncGroup, origin: VrrpOrigin, vrrp: VrrpConfig) -> Iterator[Diagnostic]:
    """Find weights that would change the priority of only one member of a group."""
    found: list[tuple[Span, str]] = []
    for instance, at in zip(vrrp.instances, origin.of("instances"), strict=True):
        if instance.name not in group.group:
            continue
        for block, key in _WEIGHTED.items():
            known = {item.name: item.weight for item in getattr(vrrp, key)}
            weights = {
                tracked.name: weight_of(
                    tracked, known.get(tracked.name), FILE_WEIGHT if block == "track_file" else 0
                ).weight
                for tracked in getattr(instance, block)
            }
            found += (
                (entry.span(0), _without_weight(block, entry.words[0], weights[entry.words[0]]))
                for entry in entries_of(at, block)
                if weights.get(entry.words[0])
            )
    if found:
        span, effect = found[0]
        others = len(found) - 1
        more = f" ({others} more like this)" if others else ""
        message = (
            f"in the group '{group.name}' the weight of a single member has no effect: "
            f"{effect}{more}"
        )
        hint = "Move the entry to the group, so that it counts for all members."
        yield warning(Code.WEIGHT, span, message, hint)


def _owner_weights(site: VrrpSite, vrrp: VrrpConfig) -> Iterator[Diagnostic]:
    """Find entries that priority 255 ignores, by their own weight or that of the tracked item."""
    if site.resolved.priority != OWNER or site.primary_only:
        return
    blocks = {block: getattr(vrrp, key) for block, key, _ in _TRACKED}
    for block in (*blocks, "track_interface", "track_virtual_server"):
        # A file with its default weight causes FAULT instead.
        counted = {0, FILE_WEIGHT} if block == "track_file" else {0}
        items = (item for item in blocks.get(block, ()) if item.weight)
        weighted = {item.name for item in items if item.weight.weight not in counted}
        for entry in entries_of(site.at, block):
            at = entry.words.index("weight", 1) + 1 if "weight" in entry.words[1:-1] else 0
            if entry.words[at] not in {"0", IMPAIRED} if at else entry.words[0] in weighted:
                message = "weights have no effect on priority 255, so the entry is ignored"
                hint = "Remove the weight to cause FAULT on failure, or set a priority up to 254."
                yield warning(Code.WEIGHT, entry.span(at), message, hint, harms=True)


def _without_weight(block: str, name: str, weight: int) -> str:
    """Describe the effect of an entry with a *weight* after :func:`.tracking.without_weights`."""
    if block == "track_file" and weight == FILE_WEIGHT:
        return f"any number but 0 in '{name}' causes FAULT"
    return f"'{name}' is ignored"


def _tracked(
    vrrp: VrrpConfig, origin: VrrpOrigin, checked: Mapping[str, frozenset[str]]
) -> Iterator[Diagnostic]:
    """Find tracked items that are not defined, and defined items that nothing tracks.

    *checked* has the names of files and BFD sessions that checks of real servers use, and of the
    checks of resources.
    """
    trackers = (*origin.of("instances"), *origin.of("groups"))
    for block, key, keyword in _TRACKED:
        known = origin.names.get(key, set())
        if key == "bfd_instances":
            known = known - {session.name for session in vrrp.bfd_instances if not session.for_vrrp}
        for tracker in trackers:
            for entry in entries_of(tracker, block):
                if entry.words[0] not in known:
                    message = f"the {keyword} '{entry.words[0]}' is not defined"
                    hint = known_names(f"{keyword}s", known)
                    for other, its_key, its_keyword in _TRACKED:
                        if other != block and entry.words[0] in origin.names.get(its_key, ()):
                            hint = f"It is a {its_keyword}, so name it in {other}."
                    yield error(Code.TRACK_UNKNOWN, entry.span(0), message, hint)
        used = used_names(vrrp, block) | checked.get(block, frozenset())
        for directive in origin.of(key):
            if directive.words[1] not in used:
                message = f"nothing tracks the {directive.words[0]} '{directive.words[1]}'"
                yield warning(Code.UNUSED_TRACK, directive.span(1), message)


def _static(origin: VrrpOrigin) -> Iterator[Diagnostic]:
    """Find static entries whose track group is not defined."""
    known = origin.names.get("track_groups", set())
    for key in ("static_ipaddress", "static_routes", "static_rules"):
        for block in origin.of(key):
            for entry in block.children or ():
                if "track_group" not in entry.words[:-1]:
                    continue
                index = entry.words.index("track_group") + 1
                if entry.words[index] not in known:
                    message = f"the track_group '{entry.words[index]}' is not defined"
                    hint = known_names("track groups", known)
                    yield error(Code.TRACK_UNKNOWN, entry.span(index), message, hint)


def _garp_groups(vrrp: VrrpConfig, origin: VrrpOrigin) -> Iterator[Diagnostic]:
    seen: dict[str, Directive] = {}
    for group, at in zip(vrrp.garp_groups, origin.of("garp_groups"), strict=True):
        for name in dict.fromkeys(group.members):
            other = seen.setdefault(name, at)
            if other is not at:
                message = f"'{name}' is in two garp_groups"
                yield error(
                    Code.GARP_GROUP,
                    at.span(0),
                    message,
                    f"Remove it from one of them; the first one is at {other.span(0)}.",
                    ignored=True,
                )


def _link_delays(origin: VrrpOrigin) -> Iterator[Diagnostic]:
    for block in origin.of("link_delays"):
        for entry in block.children or ():
            if len(entry.words) == 3 and entry.words[1].strip("0.") != "":
                message = (
                    "a link that goes down takes effect immediately, because a delay for it is not "
                    "supported"
                )
                hint = f"Write `{entry.words[0]} 0 {entry.words[2]}`."
                yield warning(Code.LINK_DELAY, entry.span(1), message, hint)
