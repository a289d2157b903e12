"""The same configuration with definitions in place of its blocks and values."""

import re


def with_definitions(text: str, every: int = 2) -> str:
    """Return *text* with each innermost block, and every so many-th value, as a definition.

    *text* has a directive a line and no definitions of its own.
    """
    heads: list[str] = []
    lines: list[str] = []
    for number, line in enumerate(text.splitlines()):
        words = line.split()
        if line.strip() == "}" and (start := _opening(lines)) is not None:
            block = [one.strip() for one in lines[start:]]
            heads.append(f"$BLOCK_{number}= \\")
            heads += [f"    {one} \\" for one in block]
            heads.append("    }")
            lines[start:] = [f"$BLOCK_{number}", ""]  # the empty line: it is no innermost one
        elif len(words) == 2 and re.fullmatch(r"[\w./:-]+", words[1]) and number % every == 0:
            heads.append(f"$VALUE_{number}={words[1]}")
            lines.append(f"{words[0]} ${{VALUE_{number}}}")
        else:
            lines.append(line)
    return "\n".join([*heads, *lines]) + "\n"


def _opening(lines: list[str]) -> int | None:
    """Return where the block that ends now begins, if it holds no other."""
    for index in range(len(lines) - 1, -1, -1):
        if not lines[index].strip() or lines[index].strip() == "}":
            return None
        if lines[index].rstrip().endswith("{"):
            return index
    return None
