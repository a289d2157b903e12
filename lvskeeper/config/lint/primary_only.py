"""Rules for checks and scripts that pass only on the primary of a database."""

from collections.abc import Iterator

from lvskeeper.config.builder.origin import VrrpOrigin
from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.diagnostics.diagnostic import Diagnostic, error
from lvskeeper.config.lint.context import place
from lvskeeper.config.lint.vrrp_instance import entries_of
from lvskeeper.config.model.vrrp_config import VrrpConfig


def lint_primary_only(vrrp: VrrpConfig, origin: VrrpOrigin) -> Iterator[Diagnostic]:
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
