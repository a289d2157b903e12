"""Count words that make a sentence hard to read, per package; none may have more than it had.

It compares with `plain_words.txt` beside it; `--write` stores lower numbers there. CONTRIBUTING.md
says what to write instead. In tests it reads only the names of tests, docstrings and comments,
because their data has such words for good reasons: the user `nobody`, the messages of keepalived.
"""

import re
import sys
from collections import Counter
from pathlib import Path
from typing import Final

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
    | def[ ] (?P<name> test_\w+ )
    """,
    re.VERBOSE | re.MULTILINE | re.DOTALL,
)
"""The prose of a test file. Other strings match too, so that nothing inside them counts."""
ROOT: Final = Path(__file__).parent.parent
LIMITS: Final = Path(__file__).with_suffix(".txt")


def prose_of(test: str) -> str:
    """Return the names of the tests, the docstrings and the comments in the text of a test file."""
    return "\n".join(
        docstring or comment.removeprefix("#") or name.replace("_", " ")
        for docstring, comment, name in PARTS.findall(test)
    )


def count() -> Counter[str]:
    """Return how many of the words each package has."""
    found: Counter[str] = Counter()
    for file in [*ROOT.glob("lvskeeper/**/*.py"), *ROOT.glob("tests/**/*.py")]:
        package = file.parent.relative_to(ROOT).as_posix()
        text = file.read_text(encoding="utf-8")
        if package.startswith("tests"):
            text = prose_of(text)
        found[package] += len(PATTERN.findall(text))
    return found


def main() -> int:
    """Compare, or write the new limits; return the exit status."""
    lines = LIMITS.read_text(encoding="utf-8").splitlines() if LIMITS.exists() else []
    limits = {name: int(number) for name, number in map(str.split, lines)}
    found = count()
    above = {name: n for name, n in found.items() if n > limits.get(name, 0)}
    if "--write" in sys.argv and (not above or not lines):
        LIMITS.write_text("".join(f"{name} {n}\n" for name, n in sorted(found.items()) if n))
        return 0
    for name, number in above.items():
        print(f"{name}: {number} words to avoid, {limits.get(name, 0)} allowed (CONTRIBUTING.md)")
    return 1 if above else 0


if __name__ == "__main__":
    sys.exit(main())
