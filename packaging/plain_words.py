"""Count words that make a sentence hard to read, per package; none may have more than it had.

It compares with `plain_words.txt` beside it; `--write` stores lower numbers there. CONTRIBUTING.md
says what to write instead. Names in the source must also avoid the everyday words that have stood
for technical terms. In tests it reads only docstrings, comments and the names that they define.
Their data has such words for good reasons, such as the messages of keepalived, and a name that they
only use counts where it is defined.
"""

import ast
import re
import sys
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from falling_counts import ROOT, compare

WORDS: Final = (
    "tell", "tells", "told", "telling", "hear", "hears", "heard", "nobody", "whoever", "whom",
    "ours", "one that", "none that", "those of", "all the same", "by and by", "anew", "let be",
    "let go", "spoilt", "crowd", "crowds", "at rest", "is to be", "are to be", "from which on",
    "sees to it", "put right", "looks after", "look after", "what is wanted", "foreign",
)  # fmt: skip
PATTERN: Final = re.compile(rf"\b({'|'.join(WORDS)})\b".replace(" ", r"\s+"), re.IGNORECASE)
PARTS: Final = re.compile(
    r"""
    (?P<docstring> ^[ ]*r?"{3} .*? "{3} )
    | "{3} .*? "{3} | '{3} .*? '{3} | "(?:\\.|[^"\\\n])*" | '(?:\\.|[^'\\\n])*'
    | (?P<comment> \#[^\n]* )
    """,
    re.VERBOSE | re.MULTILINE | re.DOTALL,
)
"""The prose of a test file. Other strings match too, so that nothing inside them counts."""
UNIX_USER: Final = frozenset({"nobody", "NOBODY", "as_nobody"})
"""Names in tests that mean the Unix user `nobody`."""
VAGUE_NAMES: Final = frozenset({"one", "each", "it"})
VAGUE_PARTS: Final = frozenset({
    "patience", "most", "look", "looks", "hear", "heard", "tell", "told", "anew", "judge", "judged",
    "settle", "talk", "trouble", "troubles", "troubled", "ask", "asked",
})  # fmt: skip
RELEASED: Final = frozenset({
    ("recording.py", "told"), ("events.py", "AdvertHeard"), ("events.py", "Judged"),
    ("router.py", "lower_heard"), ("steps.py", "asked"),
})  # fmt: skip
"""Names that stored files or JSON contain, with the file that defines each."""
WORD_BREAK: Final = re.compile(r"_|(?<=[a-z])(?=[A-Z])")
LIMITS: Final = Path(__file__).with_suffix(".txt")


def prose_of(test: str) -> str:
    """Return the docstrings and the comments in the text of a test file."""
    return "\n".join(
        docstring or comment.removeprefix("#") for docstring, comment in PARTS.findall(test)
    )


def names_in(code: str) -> Iterator[str]:
    """Yield each name that *code* defines or assigns."""
    for node in ast.walk(ast.parse(code)):
        match node:
            case (
                ast.FunctionDef(name=name)
                | ast.AsyncFunctionDef(name=name)
                | ast.ClassDef(name=name)
                | ast.arg(arg=name)
                | ast.Name(id=name, ctx=ast.Store())
                | ast.Attribute(attr=name, ctx=ast.Store())
                | ast.alias(asname=str(name))
                | ast.ExceptHandler(name=str(name))
                | ast.MatchAs(name=str(name))
            ):
                yield name


def vague_names() -> Iterator[str]:
    """Yield a message for each name in the source that does not say what it stands for."""
    for file in sorted(ROOT.glob("lvskeeper/**/*.py")):
        for name in sorted(set(names_in(file.read_text(encoding="utf-8")))):
            parts = WORD_BREAK.sub(" ", name).lower().split()
            is_vague = name in VAGUE_NAMES or not VAGUE_PARTS.isdisjoint(parts)
            if is_vague and (file.name, name) not in RELEASED:
                yield f"{file.relative_to(ROOT)}: rename `{name}` (CONTRIBUTING.md, Names)"


def count() -> Counter[str]:
    """Return how many of the words each package has."""
    found: Counter[str] = Counter()
    for file in [*ROOT.glob("lvskeeper/**/*.py"), *ROOT.glob("tests/**/*.py")]:
        package = file.parent.relative_to(ROOT).as_posix()
        text = file.read_text(encoding="utf-8")
        if package.startswith("tests"):
            names = (WORD_BREAK.sub(" ", name) for name in names_in(text) if name not in UNIX_USER)
            text = ", ".join([prose_of(text), *names])
        found[package] += len(PATTERN.findall(text))
    return found


if __name__ == "__main__":
    messages = list(vague_names())
    for message in messages:
        print(message)
    sys.exit(compare(count(), LIMITS, "words to avoid") or bool(messages))
