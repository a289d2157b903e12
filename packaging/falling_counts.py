"""Compare counts per package with the numbers in a file, which may only fall."""

import sys
from collections import Counter
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).parent.parent


def compare(found: Counter[str], file: Path, what: str) -> int:
    """Report each count of *what* that is above its limit in *file*; return the exit status.

    With `--write`, store the counts as the new limits if none is above, or if there is no file.
    """
    lines = file.read_text(encoding="utf-8").splitlines() if file.exists() else []
    limits = {name: int(number) for name, number in map(str.split, lines)}
    above = {name: n for name, n in found.items() if n > limits.get(name, 0)}
    if "--write" in sys.argv and (not above or not lines):
        file.write_text("".join(f"{name} {n}\n" for name, n in sorted(found.items()) if n))
        return 0
    for name, number in above.items():
        print(f"{name}: {number} {what}, {limits.get(name, 0)} allowed (CONTRIBUTING.md)")
    return 1 if above else 0
