"""Seeded commands with every form of quoting and escaping that keepalived knows."""

from random import Random
from typing import Final

_ARGUMENTS: Final = (
    "web", "-0", "--port=8080", "two words", " edges ", "", "it's", 'say "hi"', "a\\b", "end\\",
    "^a\\.b$", "tab\there", "line\nbreak", "\x1b[0m", "\x01", "\a\b\f\r\v", "größe", "€ 5", "#1",
    "! not", "a;b", "x > y", "$HOME", "*", "{a}", "100%", "'", '"', "\\\\n", "0x41", "7 8",
)  # fmt: skip
_NAMED: Final = dict(zip("\a\b\x1b\f\n\r\t\v", "abEfnrtv", strict=True))
_HEX_DIGITS: Final = "0123456789abcdefABCDEF"
_AS_PEOPLE_WRITE: Final = (
    r"a\ b", r"a\\ b", r"a\.b", r"a\\.b", r"a\\\\.b", r"'a\.b'", r"'a\\.b'", r"'a\nb'", r"'a\\nb'",
    r"\"a b\"", r"'\"a\" b'", r"\x41", r"\x20z", r"\101", r"'\1'", r"\cA", r"\;", r"'%{code}\\n'",
    r"'a''b'", r"\\'", r"'! x # y'",
)  # fmt: skip
"""Arguments in double quotes whose authors may not know that escapes count twice."""


def command(random: Random, program: str, name: str) -> str:
    """Return the word of a file for *program* with the first argument *name* and random others."""
    if random.random() < 0.25:
        arguments = random.sample(_AS_PEOPLE_WRITE, random.randint(1, 3))
        return f'"{program} {name} {" ".join(arguments)}"'
    words = [program, name, *random.sample(_ARGUMENTS, random.randint(0, 3))]
    gap = random.choice((" ", " ", "  ", "\t"))
    return quoted(random, gap.join(quoted(random, word) for word in words), in_file=True)


def quoted(random: Random, text: str, *, in_file: bool = False) -> str:
    """Return *text* as one word, in up to three parts with or without quotes."""
    cuts = sorted(random.randint(0, len(text)) for _ in range(random.choice((0, 0, 0, 1, 2))))
    parts = [text[start:end] for start, end in zip([0, *cuts], [*cuts, len(text)], strict=True)]
    pieces: list[str] = []
    for part in parts:
        quote = random.choice(("'", '"', "") if part else ("'", '"'))
        pieces += [quote, *(_character(random, char, quote, in_file=in_file) for char in part)]
        pieces.append(quote)
    word = _joined([piece for piece in pieces if piece])
    # The reader of lines removes a last space, even an escaped one.
    return f"{word}''" if in_file and word.endswith(" ") else word


def _character(random: Random, char: str, quote: str, *, in_file: bool) -> str:
    """Return *char* as it is, or as any escape for it."""
    special = "\\" + (quote or "'\" \t") + "".join(_NAMED).replace("\t", "") + "\x01"
    if in_file:
        # The reader of lines knows only double quotes, and looks for comments and braces.
        special += "{}" if quote == '"' else '"#!{}'
    if char not in special and random.random() < 0.95:
        return char
    codes = char.encode()
    forms = ["".join(f"\\{code:03o}" for code in codes), "".join(f"\\x{code:x}" for code in codes)]
    if char in _NAMED:
        forms += [f"\\{_NAMED[char]}"] * 2
    if char < "\x1b":
        forms += [f"\\c{chr(ord(char) + 0x40)}", f"\\{ord(char):o}"]
    elif char.isascii() and char.isprintable() and not char.isalnum() and char not in "#!{}":
        forms += [f"\\{char}"] * 6
    return random.choice(forms)


def _joined(pieces: list[str]) -> str:
    """Join *pieces*; where a digit would extend the number before it, it becomes an escape."""
    text, last = "", ""
    for piece in pieces:
        is_open = "\\x" in last or (last[1:].isdigit() and len(last) < 4)
        last = f"\\{ord(piece):03o}" if is_open and piece in {*_HEX_DIGITS} else piece
        text += last
    return text
