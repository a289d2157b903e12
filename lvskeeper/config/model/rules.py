"""Rules between the fields of a block.

A model names each broken rule with its diagnostic code, field and message.
:mod:`lvskeeper.config.lint.model_rules` finds the place in the file.
"""

from typing import Final, NamedTuple, final

FAMILIES: Final = {4: "IPv4", 16: "IPv6"}
"""Name of an address family, by the length of its addresses."""


@final
class Broken(NamedTuple):
    """A broken rule."""

    code: str
    """Name of the diagnostic's code."""
    field: tuple[str | int, ...]
    """The field in the block and the number of an entry; empty for the block itself."""
    message: str
    hint: str = ""
    word: int = 1
    """Index of the wrong word in the line."""
    logged: bool | None = None
    """See :attr:`Diagnostic.logged`."""
    ignored: bool = False
    """See :attr:`Diagnostic.ignored`."""
    harmless: bool = False
    """Whether a warning is enough, because ``compat_repair`` corrects the model."""


type Refusal = tuple[tuple[str | int, ...], Broken]
"""Path in the model, and the broken rule."""
