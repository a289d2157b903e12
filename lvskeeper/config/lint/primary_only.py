"""Rules for checks and scripts that pass only on the primary of a database."""

from collections.abc import Iterator
from typing import Final

from lvskeeper.config.builder.origin import VrrpOrigin
from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.diagnostics.diagnostic import Diagnostic, error, note, warning
from lvskeeper.config.lint.context import place
from lvskeeper.config.lint.vrrp_instance import entries_of
from lvskeeper.config.model.database_roles import primary_only_instances, unmarked_role_tests
from lvskeeper.config.model.vrrp import SyncGroup, VrrpInstance
from lvskeeper.config.model.vrrp_config import VrrpConfig
from lvskeeper.config.model.vrrp_resolve import weight_of
from lvskeeper.config.syntax.directive import Directive

_WEIGHTED: Final = {
    "track_script": "scripts",
    "track_check": "checks",
    "track_process": "processes",
    "track_bfd": "bfd_instances",
    "track_interface": "",
    "track_virtual_server": "",
}
"""Each block with the field of its default weights. A file can cause FAULT with any weight."""


def lint_primary_only(vrrp: VrrpConfig, origin: VrrpOrigin) -> Iterator[Diagnostic]:
    """Find wrong or useless weights beside ``primary_only``, and where the keyword is missing."""
    yield from _forbidden_weights(vrrp, origin)
    yield from _missing_keyword(vrrp, origin)
    names = primary_only_instances(vrrp)
    for instance, at in zip(vrrp.instances, origin.of("instances"), strict=True):
        if instance.name in names:
            yield from _useless_weights(instance, at, vrrp)
    for group, at in zip(vrrp.groups, origin.of("groups"), strict=True):
        if not names.isdisjoint(group.group):
            yield from _useless_weights(group, at, vrrp)


def _missing_keyword(vrrp: VrrpConfig, origin: VrrpOrigin) -> Iterator[Diagnostic]:
    for kind in ("check", "script"):
        found = unmarked_role_tests(vrrp, kind)
        for block, at in zip(getattr(vrrp, f"{kind}s"), origin.of(f"{kind}s"), strict=True):
            if block.name in found:
                message = f"'{block.name}' seems to pass only on the primary of a database"
                if found[block.name]:
                    message += ", but with its weight a replica can get the VIP; "
                    message += "replace the weight with primary_only, on the replicas first"
                else:
                    message += "; with primary_only, a replica counts as healthy"
                yield note(Code.ROLE_TEST, at.span(1), message)


def _useless_weights(
    tracker: VrrpInstance | SyncGroup, at: Directive, vrrp: VrrpConfig
) -> Iterator[Diagnostic]:
    """Find the numbers of other tracked objects: no director preempts."""
    for listing, key in _WEIGHTED.items():
        blocks = {block.name: block for block in getattr(vrrp, key, ())}
        for tracked, entry in zip(getattr(tracker, listing), entries_of(at, listing), strict=False):
            block = blocks.get(tracked.name)
            is_forbidden = getattr(block, "primary_only", False)
            if not is_forbidden and weight_of(tracked, block.weight if block else None).weight:
                message = f"with primary_only, the weight of '{tracked.name}' cannot move the VIP"
                hint = "Remove the entry; or remove the weight, so that its failure causes FAULT."
                yield warning(Code.WEIGHT, entry.span(0), message, hint)


def _forbidden_weights(vrrp: VrrpConfig, origin: VrrpOrigin) -> Iterator[Diagnostic]:
    """Find the weights of blocks with ``primary_only``, also where they are tracked."""
    trackers = (*origin.of("instances"), *origin.of("groups"))
    for key, listing, blocks in (
        ("checks", "track_check", vrrp.checks),
        ("scripts", "track_script", vrrp.scripts),
    ):
        for block, at in zip(blocks, origin.of(key), strict=True):
            if block.primary_only and block.weight is not None:
                message = f"'{block.name}' has primary_only, which allows no weight"
                yield error(Code.ROLE_WEIGHT, place(at, "weight", word=0), message)
        names = {block.name for block in blocks if block.primary_only}
        for entry in (entry for tracker in trackers for entry in entries_of(tracker, listing)):
            if entry.words[0] in names and len(entry.words) > 1:
                message = f"'{entry.words[0]}' has primary_only, which allows no weight"
                yield error(Code.ROLE_WEIGHT, entry.span(1), message)
