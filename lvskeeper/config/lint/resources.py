"""Rules for ``vrrp_resource``: each belongs to exactly one instance or sync group."""

from collections.abc import Iterator

from lvskeeper.config.builder.origin import VrrpOrigin
from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.diagnostics.diagnostic import Diagnostic, error, warning
from lvskeeper.config.lint.context import known_names
from lvskeeper.config.lint.vrrp_instance import entries_of


def lint_resources(origin: VrrpOrigin) -> Iterator[Diagnostic]:
    """Find resources that are not defined, not used, or used twice."""
    known, users = origin.names.get("resources", set()), dict[str, str]()
    for user in (*origin.of("instances"), *origin.of("groups")):
        for entry in entries_of(user, "resources"):
            for index, name in enumerate(entry.words):
                if name not in known:
                    message = f"the vrrp_resource '{name}' is not defined"
                    hint = known_names("resources", known)
                    yield error(Code.TRACK_UNKNOWN, entry.span(index), message, hint)
                elif name in users:
                    message = f"the resource '{name}' already follows '{users[name]}'"
                    hint = "Name it once. To follow several instances, name it in their sync group."
                    yield error(Code.TWO_GROUPS, entry.span(index), message, hint)
                users.setdefault(name, user.words[1])
    for block in origin.of("resources"):
        if block.words[1] not in users:
            message = f"no instance or sync group has the vrrp_resource '{block.words[1]}'"
            hint = f"Add `resources {{ {block.words[1]} }}` to one, or remove it."
            yield warning(Code.UNUSED_TRACK, block.span(1), message, hint)
