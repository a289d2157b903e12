"""Warnings about valid VRRP settings that are likely to cause trouble."""

from collections.abc import Iterator, Sequence
from typing import Final

from lvskeeper.config.builder.origin import VrrpOrigin
from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.diagnostics.diagnostic import Diagnostic, note, warning
from lvskeeper.config.lint.vrrp_instance import VrrpSite
from lvskeeper.config.model.database_roles import primary_only_instances, unmarked_role_tests
from lvskeeper.config.model.vrrp import Repeated, VrrpInstance
from lvskeeper.config.model.vrrp_config import VrrpConfig
from lvskeeper.config.model.vrrp_resolve import announcing_of, priority_of, spacing_of, weight_of
from lvskeeper.core.vrrp.machine.timers import OWNER

MAX_ADVERTS: Final = 2_550.0
"""Adverts per second that a router sent without problems in tests: 255 instances at 0.1 s."""
MAX_ANNOUNCE_DELAY: Final = 5.0
"""Seconds. Announcing the addresses should not take longer."""
MAX_PRIORITY: Final = 254
"""Highest priority of a router that does not own the addresses."""


def advise(vrrp: VrrpConfig, origin: VrrpOrigin, sites: Sequence[VrrpSite]) -> Iterator[Diagnostic]:
    """Find settings that are valid but probably not intended."""
    yield from _adverts(sites)
    yield from _alike(vrrp, origin)
    yield from _flapping(vrrp, origin, "script")
    yield from _flapping(vrrp, origin, "check")
    for site in sites:
        yield from _cut_weights(site, vrrp)
        yield from _slow_announcing(site, vrrp)


def _adverts(sites: Sequence[VrrpSite]) -> Iterator[Diagnostic]:
    rate = 0.0
    for site in sites:
        rate += 1 / site.instance.advert_int
        if rate > MAX_ADVERTS:
            message = (
                f"the instances up to this one send more than {MAX_ADVERTS:.0f} adverts per second"
            )
            hint = "Set a longer advert_int, or put several VIPs into one instance."
            yield warning(Code.MANY_ADVERTS, site.span(), message, hint)
            return


def _alike(vrrp: VrrpConfig, origin: VrrpOrigin) -> Iterator[Diagnostic]:
    """Find sync groups whose members differ in settings that should be the same."""
    instances = {instance.name: instance for instance in vrrp.instances}
    following = primary_only_instances(vrrp)
    for group, at in zip(vrrp.groups, origin.of("groups"), strict=True):
        members = [instances[name] for name in group.group if name in instances]
        for what, of in (
            ("state", _state),
            ("nopreempt", lambda setting: "yes" if setting.nopreempt else "no"),
            ("preempt_delay", lambda setting: f"{setting.preempt_delay:g}"),
            ("fast_failover", lambda setting: "yes" if setting.fast_failover else "no"),
        ):
            if what != "fast_failover" and not following.isdisjoint(group.group):
                continue
            other = next((instance for instance in members if of(instance) != of(members[0])), None)
            if other is not None:
                first = members[0]
                message = (
                    f"in the group '{group.name}' the members differ in {what}: '{first.name}' has "
                )
                message += f"{of(first)}, '{other.name}' {of(other)}"
                hint = (
                    f"Set the same {what} for all members, because they change their state "
                    "together."
                )
                yield warning(Code.GROUP_DIFFERS, at.span(1), message, hint)
                break


def _state(instance: VrrpInstance) -> str:
    return instance.state or ("MASTER" if instance.priority == OWNER else "BACKUP")


def _flapping(vrrp: VrrpConfig, origin: VrrpOrigin, kind: str) -> Iterator[Diagnostic]:
    """Find scripts or checks, by *kind*, for which one result can move the addresses at once."""
    scripts: Sequence[Repeated] = getattr(vrrp, f"{kind}s")
    defaults = {script.name: script.weight for script in scripts}
    unweighted = {
        name
        for group in vrrp.groups
        if not group.sync_group_tracking_weight
        for name in group.group
    }
    eager: dict[str, bool] = {}
    following = primary_only_instances(vrrp)
    role_tests = unmarked_role_tests(vrrp, kind)
    for instance in vrrp.instances:
        if not (instance.nopreempt or instance.preempt_delay or instance.name in following):
            for entry in getattr(instance, f"track_{kind}"):
                is_fault = not weight_of(entry, defaults.get(entry.name)).weight
                if is_fault or not (instance.name in unweighted or priority_of(instance) == OWNER):
                    eager[entry.name] = is_fault or eager.get(entry.name, False)
    for script, at in zip(scripts, origin.of(f"{kind}s"), strict=True):
        if (
            script.name in eager
            and script.name not in role_tests
            and script.fall == script.rise == 1
        ):
            # Whether a weight moves the addresses depends on the peer's priority.
            moves = "moves" if eager[script.name] else "may move"
            message = (
                f"one failure of '{script.name}' {moves} the addresses to the peer, and one "
                f"success {moves} them back"
            )
            hint = (
                f"Add `fall 2` and `rise 2` to the {kind}, or preempt_delay or nopreempt to the "
                "instances."
            )
            yield note(Code.PING_PONG, at.span(1), message, hint)


def _cut_weights(site: VrrpSite, vrrp: VrrpConfig) -> Iterator[Diagnostic]:
    """Find weights that could push the priority past the maximum, where routers would tie."""
    instance = site.instance
    if site.resolved.priority == OWNER or site.primary_only:
        return
    gain = 0
    for items, entries in (
        (vrrp.scripts, instance.track_script),
        (vrrp.checks, instance.track_check),
    ):
        defaults = {item.name: item.weight for item in items}
        gain += sum(max(0, weight_of(entry, defaults.get(entry.name)).weight) for entry in entries)
    gain += sum(max(0, entry.weight or 0) for entry in instance.track_interface)
    gain += sum(max(0, entry.weight or 0) for entry in instance.track_process)
    if site.resolved.priority + gain > MAX_PRIORITY:
        message = f"priority {site.resolved.priority} plus weights of {gain} is more than "
        message += f"{MAX_PRIORITY}, the maximum"
        hint = (
            "Lower the priority or the weights: if two routers reach 254, only their addresses "
            "decide."
        )
        yield warning(Code.WEIGHT, site.span("priority"), message, hint)


def _slow_announcing(site: VrrpSite, vrrp: VrrpConfig) -> Iterator[Diagnostic]:
    announcing = announcing_of(site.instance, vrrp.globals)
    garp, gna, _ = spacing_of(site.instance, vrrp.garp_groups, vrrp.globals)
    spacing = garp if site.resolved.family == 4 else gna
    count = len(site.resolved.addresses) + len(site.resolved.excluded)
    took = count * announcing.repeat * spacing
    if took > MAX_ANNOUNCE_DELAY:
        message = f"announcing {count} VIPs {announcing.repeat} times takes {took:.0f} s, with "
        message += f"a pause of {spacing:g} s after each"
        hint = "Set a shorter interval or fewer repetitions."
        yield warning(Code.SLOW_ANNOUNCE, site.span("virtual_ipaddress", word=0), message, hint)
