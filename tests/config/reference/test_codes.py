"""Every code is explained, by examples that the golden files bring about."""

import json
import os
from collections.abc import Sequence
from typing import Final

import pytest
from config.test_golden import NAMES, load_bad
from support.config.memory_files import MemoryFiles
from support.paths import ROOT

from lvskeeper.cli.explain import EXAMPLES, read_examples
from lvskeeper.cli.main import main
from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.diagnostics.diagnostic import Diagnostic, printable
from lvskeeper.config.load import load
from lvskeeper.config.reference.codes import render
from lvskeeper.config.syntax.include import MAX_DEPTH

PAGE = ROOT / "docs/reference/diagnostics.md"
WRITE = os.environ.get("LVSKEEPER_GOLDEN") == "write"
MAX_HINT: Final = 100
"""Longest hint of an example, in characters."""


def make_example(found: Sequence[Diagnostic]) -> dict[str, str]:
    """Return an example from the first diagnostic with a short hint, or else the first one."""
    shown = [one for one in found if "***" not in one.message] or found
    one = next((one for one in shown if 0 < len(one.hint) < MAX_HINT), shown[0])
    lines = one.span.source.lines
    line = lines[one.span.line - 1] if one.span.line <= len(lines) else ""
    text = printable(line.expandtabs(1))
    indent = len(text) - len(text.lstrip())
    carets = "^" * max(1, min(one.span.length, len(text) - one.span.column + 1))
    pad = " " * max(0, one.span.column - 1 - indent)
    return {
        "line": text.strip(),
        "carets": f"{pad}{carets}" if text.strip() else "",
        "severity": one.severity.value,
        "message": one.message,
        "hint": one.hint,
    }


def examples() -> dict[str, dict[str, str]]:
    deep = {f"{number}.conf": f"include {number + 1}.conf" for number in range(MAX_DEPTH + 5)}
    found: dict[Code, list[Diagnostic]] = {}
    for loaded in (*map(load_bad, NAMES), load("0.conf", MemoryFiles(deep))):
        for one in loaded.diagnostics:
            found.setdefault(one.code, []).append(one)
    return {code.number: make_example(found[code]) for code in Code}


def test_the_examples_are_of_the_golden_files() -> None:
    if WRITE:
        EXAMPLES.write_text(json.dumps(examples(), indent=1) + "\n")
    assert read_examples() == examples(), "renew them: LVSKEEPER_GOLDEN=write"


def test_the_page_is_up_to_date() -> None:
    if WRITE:
        PAGE.write_text(render(read_examples()))
    assert PAGE.read_text() == render(read_examples()), (
        "python -m lvskeeper.cli.explain > docs/reference/diagnostics.md"
    )


@pytest.mark.parametrize("code", Code)
def test_every_code_has_a_hint(code: Code) -> None:
    assert code.hint or read_examples()[code.number]["hint"]


def test_a_code_is_explained(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["explain", "lk0105"]) == 0
    assert capsys.readouterr().out.splitlines() == [
        "LK0105: A quoted word does not end on its line.",
        "",
        "Example:",
        '    script_user "nobody',
        "                ^^^^^^^",
        "    error: the quoted text does not end on this line",
        "",
        'What to do: Add the closing " on the same line. Only commands can contain a double quote.',
    ]


def test_several_codes_one_of_which_does_not_exist(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["explain", "LK0208", "LK0299"]) == 2
    output = capsys.readouterr()
    assert output.out.startswith("LK0208: ")
    assert output.err.startswith("lvskeeper explain: there is no code 'LK0299'. Did you mean LK0")


def test_what_is_far_from_a_code_has_no_suggestion(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["explain", "quorum of mine"]) == 2
    assert capsys.readouterr().err == "lvskeeper explain: there is no code 'quorum of mine'\n"
