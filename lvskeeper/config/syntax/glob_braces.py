"""Expand braces in patterns, like ``glob(3)`` with ``GLOB_BRACE``."""

import errno
from itertools import pairwise
from typing import Final

MAX_BRACES: Final = 64
"""Maximum number of opening braces in a pattern, because each can double the result."""

MAX_PATTERNS: Final = 1000
"""Maximum number of patterns that the braces of one pattern can produce."""


def expand_braces(pattern: str) -> list[str]:
    """Return the patterns that ``x{a,b}y`` produces; unbalanced braces stay unchanged.

    Raises ``OSError`` for more than :data:`MAX_BRACES` braces or :data:`MAX_PATTERNS` patterns.
    """
    if pattern.count("{") > MAX_BRACES:
        raise OSError(errno.E2BIG, f"more than {MAX_BRACES} braces in the pattern", pattern)
    start = pattern.find("{")
    depth = 0
    commas: list[int] = []
    if start >= 0:
        for index in range(max(start, 0), len(pattern)):
            match pattern[index]:
                case "{":
                    depth += 1
                case "," if depth == 1:
                    commas.append(index)
                case "}":
                    depth -= 1
                    if depth == 0:
                        cuts = [start, *commas, index]
                        pieces = [pattern[left + 1 : right] for left, right in pairwise(cuts)]
                        rest = expand_braces(pattern[index + 1 :])
                        inners = [inner for piece in pieces for inner in expand_braces(piece)]
                        if len(inners) * len(rest) > MAX_PATTERNS:
                            reason = (
                                f"the braces in the pattern give more than {MAX_PATTERNS} patterns"
                            )
                            raise OSError(errno.E2BIG, reason, pattern)
                        return [pattern[:start] + inner + tail for inner in inners for tail in rest]
                case _:
                    pass
    return [pattern]
