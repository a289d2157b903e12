"""Explain the codes of diagnostics, for ``lvskeeper explain`` and docs/reference/diagnostics.md.

The descriptions and hints come from :mod:`lvskeeper.config.diagnostics.codes`. The examples are
diagnostics of the golden files; a test writes them to examples.json.
"""

from collections.abc import Mapping

from lvskeeper.config.diagnostics.codes import Code

Example = Mapping[str, str]
"""The ``line``, ``carets``, ``severity``, ``message`` and ``hint`` of a diagnostic."""

_INTRO = """\
# Diagnostics

The diagnostics of `lvskeeper check`, by code. `lvskeeper explain CODE` prints the same.

An error rejects the file. A warning names a likely mistake, and fails `check --strict`. A note only
informs. To switch a warning or a note off, add `warnings_off CODE ...` to `global_defs`, or use
`--off CODE`.

This page is generated (`python -m lvskeeper.cli.explain`).
"""


def explain(code: Code, example: Example) -> str:
    """Return the explanation of a code for a terminal."""
    shown = "\n".join(f"    {line}" for line in _shown(example))
    hint = _hint(code, example)
    return f"{code.number}: {code.meaning}\n\nExample:\n{shown}\n\nWhat to do: {hint}\n"


def _hint(code: Code, example: Example) -> str:
    return code.hint or example["hint"]


def _shown(example: Example) -> list[str]:
    said = f"{example['severity']}: {example['message']}"
    if not example["line"]:
        return [said]
    return [example["line"], example["carets"], said]


def render(examples: Mapping[str, Example]) -> str:
    """Return docs/reference/diagnostics.md."""
    contents = " · ".join(f"[{code.number}](#{code.number.lower()})" for code in Code)
    parts = [_INTRO, f"{contents}\n"]
    for code in Code:
        example = examples[code.number]
        shown = "\n".join(_shown(example))
        parts.append(
            f"## {code.number}\n\n{code.meaning}\n\n```\n{shown}\n```\n\n"
            f"**What to do:** {_hint(code, example)}\n"
        )
    return "\n".join(parts)
