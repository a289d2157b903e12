"""The base class of the model, and values that several of its parts use.

What a file without VRRP may have is a struct of msgspec, which is quick to import and to build. The
blocks of VRRP, BFD and tracking have many rules between their fields; they are models of pydantic
(:mod:`lvskeeper.config.model.block`), which only files with such a block import.
"""

from typing import final

from msgspec import Struct

from lvskeeper.keepalived_rules import KeepalivedRules


class Model(Struct, frozen=True, forbid_unknown_fields=True):
    """Base of the structs. ``msgspec.convert`` makes them of the values that were read."""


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
    """What all scripts of a file have, unless they name a user."""

    user: str = ""
    group: str = ""
    rules: KeepalivedRules | None = None

    def with_user(self, own: Command | ScriptUser | None) -> "ScriptDefaults":
        """Return these settings with the user of *own*, if it has one."""
        return ScriptDefaults(own.user, own.group, self.rules) if own and own.user else self
