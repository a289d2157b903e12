"""Read ``include_check``, which sets the checks for a plain ``include``."""

from collections.abc import Sequence
from typing import Final

from lvskeeper.config.values.value_error import BadValueError
from lvskeeper.config.values.value_type import Kind, open_ended, typed

CHECKS: Final = ("read", "match", "wildcard_match", "brace_match")
"""Checks for a plain ``include``; the first two are always on."""


def checks_of(words: Sequence[str], before: frozenset[str] = frozenset()) -> frozenset[str]:
    """Return the checks after ``include_check [+|-]CHECK ...``; *before* are the previous ones.

    Without a value, all are on. Raises :class:`BadValueError` for an unknown check.
    """
    if len(words) == 1:
        return frozenset(CHECKS)
    found = before if words[1][:1] in {"+", "-"} else frozenset()
    for index, word in enumerate(words[1:], 1):
        name = word.lstrip("+-")
        if name not in CHECKS or len(word) - len(name) > 1:
            hint = f"Use {', '.join(CHECKS)}, with + or - to add or remove one."
            raise BadValueError(index, f"'{word}' is not a check of include_check", hint)
        found = found - {name} if word.startswith("-") else found | {name}
    return found


@open_ended
@typed(Kind.WORDS)
def include_check(words: Sequence[str]) -> tuple[str, ...]:
    """Read ``include_check``; it has already been applied while reading the file."""
    return tuple(sorted(checks_of(words)))
