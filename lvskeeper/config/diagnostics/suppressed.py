"""Suppress warnings by their codes."""

from collections.abc import Sequence

from lvskeeper.config.diagnostics.codes import find_code, suggest_codes
from lvskeeper.config.diagnostics.diagnostic import Diagnostic, Severity
from lvskeeper.config.values.value_error import BadValueError
from lvskeeper.config.values.value_type import Kind, open_ended, typed


@open_ended
@typed(Kind.WORDS)
def codes_off(words: Sequence[str]) -> tuple[str, ...]:
    """Return the codes of ``warnings_off CODE ...``."""
    found: list[str] = []
    for index, word in enumerate(words[1:], 1):
        code = find_code(word)
        if code is None:
            raise BadValueError(
                index, f"'{word}' is not the code of a diagnostic", suggest_codes(word)
            )
        found.append(code.number)
    return tuple(found)


def without(
    diagnostics: Sequence[Diagnostic], codes: frozenset[str]
) -> tuple[tuple[Diagnostic, ...], int]:
    """Return the diagnostics without the warnings of *codes*, and the number of removed ones."""
    kept = tuple(
        diagnostic
        for diagnostic in diagnostics
        if diagnostic.severity is Severity.ERROR or diagnostic.code.number not in codes
    )
    return kept, len(diagnostics) - len(kept)
