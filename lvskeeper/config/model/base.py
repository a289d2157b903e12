"""The base class of the model, and values that several of its parts use.

Everything that a file without VRRP can contain is a msgspec struct, which is quick to import and to
build. The blocks of VRRP, BFD and tracking have many rules between their fields; they are pydantic
models (:mod:`lvskeeper.config.model.block`), so only files with such a block import pydantic.
"""

from typing import final

from msgspec import Struct

from lvskeeper.keepalived_rules import KeepalivedRules


class Model(Struct, frozen=True, forbid_unknown_fields=True):
    """Base of the structs. ``msgspec.convert`` builds them from the values that were read."""


@final
class Command(Model, frozen=True):
    """A script with its arguments and its user."""

    argv: tuple[str, ...]
    user: str = ""
    group: str = ""


@final
class ScriptUser(Model, frozen=True):
    """The user that runs scripts without a user of their own."""

    user: str = ""
    group: str = ""


@final
class ScriptDefaults(Model, frozen=True):
    """The defaults for all scripts of a file; a script may name its own user."""

    user: str = ""
    group: str = ""
    rules: KeepalivedRules | None = None

    def with_user(self, own: Command | ScriptUser | None) -> ScriptDefaults:
        """Return these settings with the user of *own*, if it has one."""
        return ScriptDefaults(own.user, own.group, self.rules) if own and own.user else self
