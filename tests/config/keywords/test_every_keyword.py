"""Every keyword of the table, with values that it must take and values that it must refuse."""

from collections.abc import Iterator

import pytest
from support.config.block_templates import frame
from support.config.keyword_examples import EXAMPLES, entry_examples, line_examples
from support.config.memory_files import MemoryFiles

from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.diagnostics.diagnostic import Diagnostic, Severity
from lvskeeper.config.keywords.keyword import Keyword, Status
from lvskeeper.config.keywords.table import BLOCKS, ENTRY_BLOCKS, SAME
from lvskeeper.config.load import load
from lvskeeper.config.values.value_error import BadValueError
from lvskeeper.probes.pcre import compiled

FORM = {
    Code.UNKNOWN, Code.MISPLACED, Code.NOTED, Code.REFUSED, Code.NO_VALUE, Code.EXTRA,
    Code.BAD_VALUE, Code.NO_BLOCK, Code.BLOCK, Code.PLACEHOLDER, Code.PLACEHOLDER_PART,
}  # fmt: skip
"""What is said of a line alone, whatever stands around it."""
GROUP_USERS = {"allow_address_group": "no_track", "deny_address_group": "deny"}
"""An address group is ignored unless a virtual server names it."""


def diagnose(block: str, line: str) -> list[Diagnostic]:
    """Return what is said of the form of *line*, or of what stands within it."""
    text = frame(block) % line
    kind, _, name = line.partition(" {")[0].partition(" ")
    if user := GROUP_USERS.get(kind):
        text += f"\nvirtual_server 192.0.2.1 80 {{\n{user} {name}\n}}\n"
    start = frame(block).partition("%s")[0].count("\n") + 1
    end = start + line.count("\n")
    files = MemoryFiles({"a.conf": text})
    loaded = load("a.conf", files, allow_empty=True, compile_regex=compiled)
    return [
        one for one in loaded.diagnostics
        if one.code in FORM and start <= one.span.line <= end
    ]  # fmt: skip


def lines(block: str, keyword: Keyword) -> Iterator[tuple[str, bool]]:
    """Yield lines with the keyword, and whether each is good."""
    name = keyword.name
    values, entries = line_examples(block, keyword), entry_examples(block, keyword)
    if not keyword.block:
        if values is None:
            yield name, True
            return
        yield from ((f"{name} {value}".rstrip(), True) for value in values.good)
        yield from ((f"{name} {value}", False) for value in values.bad)
        if keyword.min_words > 1:
            yield name, False
        return
    head = name
    if values is not None:
        head = f"{name} {values.good[0]}"
        yield from ((f"{name} {value} {{\n}}", True) for value in values.good)
        yield from ((f"{name} {value} {{\n}}", False) for value in values.bad)
    yield head, False
    if entries is not None:
        yield from ((f"{head} {{\n{value}\n}}", True) for value in entries.good)
        yield from ((f"{head} {{\n{value}\n}}", False) for value in entries.bad)
    else:
        yield f"{head} {{\nno_such_keyword\n}}", False


def test_every_keyword_with_a_value_has_examples() -> None:
    needed = {
        (block, name)
        for block, table in BLOCKS.items()
        if block not in SAME
        for keyword in table.values()
        for name, read in (
            (keyword.name, keyword.read),
            (f"{keyword.name}{{}}", keyword.entries or ENTRY_BLOCKS.get(keyword.name)),
        )
        if read is not None
    }
    assert needed == set(EXAMPLES)


def _is_reported(one: Diagnostic) -> bool:
    return one.severity is Severity.ERROR or one.code is Code.BAD_VALUE


@pytest.mark.parametrize("block", BLOCKS)
def test_good_values_are_accepted_and_bad_values_are_reported(block: str) -> None:
    for keyword in BLOCKS[block].values():
        for line, good in lines(block, keyword):
            found = diagnose(block, line)
            match keyword.status:
                case _ if block in {"tunnel_group", "tunnel_entry"}:
                    continue  # the block around it is refused, and what is in it not looked at
                case Status.REFUSED:
                    assert [one.code for one in found] == [Code.REFUSED], line
                    assert found[0].hint.endswith(f"{keyword.reason[1:]}.")
                case Status.NOTED if good:
                    assert [one.code for one in found] == [Code.NOTED], (line, found)
                    assert found[0].hint == f"Remove it: {keyword.reason}."
                case Status.SERVED if good:
                    assert found == [], line
                case Status.NOTED:  # nothing acts on it, so that it is wrong does no harm
                    assert len([one for one in found if one.code is not Code.NOTED]) == 1, line
                case _:
                    # A warning is enough where the value is what was meant: `nopreempt 1`.
                    wrong = [one for one in found if _is_reported(one)]
                    assert len(wrong) == 1, (line, found)
                    assert "%" not in wrong[0].message


@pytest.mark.parametrize("block", [name for name in BLOCKS if name not in SAME])
def test_no_number_of_words_crashes_a_reader(block: str) -> None:
    for keyword in BLOCKS[block].values():
        values, entries = line_examples(block, keyword), entry_examples(block, keyword)
        head = f"{keyword.name} {values.good[0]}" if values else keyword.name
        for value in other_lengths(values.good if values else ()):
            diagnose(block, f"{keyword.name} {value}" + (" {\n}" if keyword.block else ""))
        for entry in other_lengths(entries.good if entries else ()):
            diagnose(block, f"{head} {{\n{entry}\n}}")


def other_lengths(values: tuple[str, ...]) -> Iterator[str]:
    """Yield the longest value with surplus words, and cut short by the comment of another tool."""
    if values:
        words = max((value.split() for value in values), key=len)
        yield " ".join([*words, *["x"] * 9])
        yield from (" ".join([*words[:count], "//x"]) for count in range(1, len(words)))


@pytest.mark.parametrize(
    ("line", "codes"),
    [
        ("pair a b", []),
        ("pair a b c d", [Code.EXTRA]),
        ("pair a", [Code.NO_VALUE]),
        ("pair a //b", [Code.BAD_VALUE]),
    ],
)
def test_a_reader_gets_only_the_number_of_words_that_its_keyword_states(
    monkeypatch: pytest.MonkeyPatch, line: str, codes: list[Code]
) -> None:
    def read(words: list[str]) -> str:
        _, first, second = words
        if not second.isalpha():
            raise BadValueError(2, "not a name")
        return first + second

    keyword = Keyword("pair", "A B", "Two names.", read, min_words=3, max_words=3, key="router_id")
    monkeypatch.setitem(BLOCKS["global_defs"], "pair", keyword)
    assert [one.code for one in diagnose("global_defs", line)] == codes


def test_what_is_in_a_refused_block_is_refused_with_it() -> None:
    for block in ("tunnel_group", "tunnel_entry"):
        outer = "tunnel_group" if block == "tunnel_entry" else block
        text = frame(block) % "no_such_keyword"
        loaded = load("a.conf", MemoryFiles({"a.conf": text}), allow_empty=True)
        assert [one.code for one in loaded.errors] == [Code.REFUSED]
        assert outer in loaded.errors[0].message
