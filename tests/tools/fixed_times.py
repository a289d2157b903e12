"""Count fixed sleeps and literal time limits in tests, per folder; none may have more than it had.

Both make a test fail on a busy machine. It compares with `fixed_times.txt` beside it; `--write`
stores lower numbers there, and `--list` shows each place. The pause of a `while` loop is no fixed
sleep. Benchmarks measure real time, so they do not count.
"""

import ast
import re
import sys
from collections import defaultdict
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).parents[2]
WAITS: Final = re.compile(
    r"wait.*|.*until.*|run|check_output|check_call|communicate|join|create_connection"
)
"""Functions whose keywords limit a wait. In other calls such keywords configure the product."""
KEYWORDS: Final = frozenset({"timeout", "limit", "patience", "seconds"})
POSITIONS: Final = {"timeout": 0, "settimeout": 0, "wait_for": 1, "until": 1, "select": 3}
"""Which argument of a function is its time limit."""
KINDS: Final = frozenset({ast.Call, ast.BinOp, ast.While})
SIGNS: Final = re.compile(rf"sleep|monotonic|{'|'.join(POSITIONS)}|({'|'.join(KEYWORDS)})=")
"""A file without these words has no fixed time, and parsing is slow."""
LIMITS: Final = Path(__file__).with_suffix(".txt")


def is_span(node: ast.AST) -> bool:
    """Return whether *node* is a literal number other than 0."""
    return isinstance(node, ast.Constant) and type(node.value) in {int, float} and node.value != 0


def name_of(node: ast.AST) -> str:
    """Return the last name of the function that *node* calls, or nothing."""
    match node:
        case ast.Call(func=ast.Name(id=name) | ast.Attribute(attr=name)):
            return name
    return ""


def is_fixed(node: ast.AST, *, polling: bool) -> bool:
    """Return whether *node* is a fixed sleep, a wait with a literal limit, or such a deadline."""
    name = name_of(node)
    match node:
        case ast.BinOp(left=left, op=ast.Add(), right=right):
            return name_of(left) == "monotonic" and is_span(right)
        case ast.Call(args=[seconds]) if name == "sleep":
            return not polling and ast.unparse(seconds) != "0"
        case ast.Call(args=[ast.Constant(value=str()), _]) if name == "until":
            return False  # an event, and how often it must come
        case ast.Call(args=arguments, keywords=keywords):
            limits = arguments[POSITIONS[name] :][:1] if name in POSITIONS else []
            if WAITS.fullmatch(name):
                limits += [one.value for one in keywords if one.arg in KEYWORDS]
            return any(map(is_span, limits))
    return False


def fixed_lines(source: str) -> list[int]:
    """Return the line of each fixed time in *source*."""
    if not SIGNS.search(source):
        return []
    nodes = [one for one in ast.walk(ast.parse(source)) if type(one) in KINDS]
    loops = [range(one.lineno, one.end_lineno + 1) for one in nodes if isinstance(one, ast.While)]
    return sorted(
        node.lineno
        for node in nodes
        if is_fixed(node, polling=any(node.lineno in loop for loop in loops))
    )


def places() -> dict[str, list[str]]:
    """Return the fixed times of each folder of tests, as FILE:LINE."""
    found = defaultdict(list)
    for file in sorted(ROOT.glob("tests/**/*.py")):
        path = file.relative_to(ROOT)
        if not path.is_relative_to("tests/bench"):
            for line in fixed_lines(file.read_text(encoding="utf-8")):
                found[path.parent.as_posix()].append(f"{path}:{line}")
    return found


def main() -> int:
    """Report each folder that is above its limit; return the exit status.

    With `--write`, store the counts as the new limits if none is above, or if there is no file.
    """
    lines = LIMITS.read_text(encoding="utf-8").splitlines() if LIMITS.exists() else []
    limits = {folder: int(number) for folder, number in map(str.split, lines)}
    by_folder = places()
    if "--list" in sys.argv:
        print(*(place for listed in by_folder.values() for place in listed), sep="\n")
    found = {folder: len(listed) for folder, listed in by_folder.items()}
    above = {folder: n for folder, n in found.items() if n > limits.get(folder, 0)}
    if "--write" in sys.argv and (not above or not lines):
        LIMITS.write_text("".join(f"{folder} {n}\n" for folder, n in sorted(found.items())))
        return 0
    for folder, number in above.items():
        print(
            f"{folder}: {number} fixed sleeps and literal time limits,"
            f" {limits.get(folder, 0)} allowed. Wait for an event instead, with support.waiting"
            " (tests/README.md, Rules for tests). The new one is among these:",
            *by_folder[folder],
            sep="\n  ",
        )
    return 1 if above else 0


if __name__ == "__main__":
    sys.exit(main())
