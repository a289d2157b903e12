"""Turns the configuration model into the router's spec: resources."""

from collections.abc import Iterator, Mapping

from lvskeeper.config.model.base import ScriptDefaults
from lvskeeper.config.model.vrrp import VrrpResource
from lvskeeper.config.model.vrrp_config import VrrpConfig
from lvskeeper.core.resources.spec import ResourceSpec
from lvskeeper.core.vrrp.types import InstanceKey
from lvskeeper.daemon.compile.notify import script
from lvskeeper.daemon.specs.router import ResourceConfig, TrackedCheck


def resources(
    vrrp: VrrpConfig,
    defaults: ScriptDefaults,
    keys: Mapping[str, InstanceKey],
    checks: Mapping[str, TrackedCheck],
) -> Iterator[ResourceConfig]:
    """Yield the used resources in the order of their start: a group's come after its members'."""
    leaders = {name: min(group.group) for group in vrrp.groups for name in group.group}
    users = [(instance.name, instance.resources) for instance in vrrp.instances]
    users += ((group.group[0], group.resources) for group in vrrp.groups if group.group)
    unused = {block.name: block for block in vrrp.resources}
    for user, names in users:
        for block in filter(None, (unused.pop(name, None) for name in names)):
            who = defaults.with_user(block.user)
            start, check, stop = (
                script(command, who)
                for command in (block.start_command, block.check_command, block.stop_command)
            )
            assert start is not None
            spec = ResourceSpec(
                block.name,
                bool(check or block.check),
                bool(stop),
                block.interval,
                block.timeout,
                block.attempts,
                _warmup(block),
            )
            yield ResourceConfig(
                spec, keys[leaders.get(user, user)], start, check, stop, checks.get(block.check)
            )


def _warmup(block: VrrpResource) -> float:
    """Return the warm-up. Without a stop it may be a cloud's address, whose API has a quota."""
    if not (block.check_command or block.check):
        return 0.0
    if block.warmup is not None:
        return block.warmup
    return (block.attempts + 2) * block.interval if block.stop_command else 0.0
