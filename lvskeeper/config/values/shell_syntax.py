"""Find shell syntax in a command, because commands run without a shell.

The program gets an operator such as ``;`` or ``>`` as an argument, as in keepalived. Some programs
ignore the argument, so only a redirection is lost; others fail. A second command after the operator
never runs.
"""

import re
from typing import Final, final

from msgspec import Struct

from lvskeeper.config.values.command_line import unquoted

OPERATORS: Final = (";", "|", "&", ">", "<")
"""First characters of the operators of a shell."""
MAX_HINT_LENGTH: Final = 400
"""Highest number of characters of a command that a hint repeats."""
WITHOUT_COMMAND: Final = "Put the commands into a script, and write its path here."
"""The hint if it cannot repeat the command."""

_SYNTAX: Final = re.compile(
    r"(?<!\S)[;|&]+"  # alone, or before a command
    r"|(?<=\S)[;|&]+(?=\s)"
    r"|(?<!\S)[^\s:;|&]+([;|&]+)(?=/\w+/)"  # lo;/sbin/ip, but not a URL
    r"|(?<!\S)[\d&]?(?:>>|>\||>&|<&|<<<?|[<>])(?![=(])[^\s<>]*(?!\S)"
    r"|\$\(|`|[<>]\("
)
_SECOND_IP: Final = re.compile(r"(?!.*\sexec\s)(?:\S*/)?ip\s.*?[^\s;];ip\s")
"""``ip ... lo;ip ...``, which can only fail. For other programs, such a word may be an argument."""
_JOINED: Final = re.compile(r"&&|\|\||>>|;(?!\Z)|[|&]|(?<![-=%])[<>](?![=%])")
"""An operator inside a word. It may also be a part of a pattern or a password.

A ``;`` at the end has its own warning.
"""
_NO_OPERATOR: Final = re.compile(r"(?<!\S)<[^\s<>]+>|(?:://|\?)(?:[^\s&|<>]|&(?!&))*")
"""A mail address, or the rest of a URL."""
_BUILT_IN: Final = re.compile(
    r"(?:[;|&<>]\S*|\.|:|!|\[\[|\(\S*|\{|alias|case|cd|eval|exec|exit|export|for|function|if|local|return|set"
    r"|shift|source|trap|ulimit|umask|unset|until|while|[A-Za-z_]\w*=\S*)(?!\S)"
)
"""A first word that is no program."""
_TAIL: Final = re.compile(
    r"(?:(?:[\d&]?>[>|]?\s*[^\s<>&|;]+|\d?>&\d|<\s*/dev/null|&&\s*exit(?: 0)?|\|\|\s*exit [1-9]\d*"
    r"|[&;](?=\s*\Z))(?:\s+|\Z))+"
)
"""Redirections and the like behind the last argument: the program does its work without them."""
_PATTERN: Final = re.compile(r"(?<!\S)(?:~/\S*|/[^\s*]*\*\S*)")
"""File names that only a shell expands: ``~/`` and ``*``."""
_TO_FILE: Final = re.compile(r">[>|]?\s*(?!/dev/)[^\s<>&|;]")

_PRINTS: Final = frozenset({"cat", "date", "echo", "hostname", "printf"})
"""Programs that do nothing but write text."""
_FAILING: Final = frozenset({
    "[", "arping", "curl", "ip", "kill", "killall", "nc", "nginx", "pgrep", "ping", "pkill",
    "sleep", "ss", "sysctl", "test", "wget",
})  # fmt: skip
"""Programs that fail if they get one argument too many."""


@final
class ShellSyntax(Struct, frozen=True):
    """The first part of a command that needs a shell."""

    what: str
    starts: bool
    """Whether the command begins with it, so that there is no program to run."""
    harmless: bool
    """Whether it affects only the output or a name, or may not be an operator at all."""
    fails: bool = False
    """Whether the program fails because of it."""
    is_last_semicolon: bool = False
    """Whether it is a ``;`` after the only command, which needs no shell without it."""


def find_shell_syntax(command_line: str) -> ShellSyntax | None:
    """Return what needs a shell in a command, or ``None``.

    Text in single quotes, and characters behind a backslash, are ordinary arguments.
    """
    text = " ".join(unquoted(command_line))
    if first := _BUILT_IN.match(text):
        what = "a variable before the program" if "=" in first[0] else f"'{first[0]}'"
        return ShellSyntax(what, starts=True, harmless=False)
    found = _SYNTAX.search(text)
    if found is None and _SECOND_IP.match(text):
        return ShellSyntax("';'", starts=False, harmless=False, fails=True)
    if found is None:
        names = _JOINED.search(_NO_OPERATOR.sub("", text)) or _PATTERN.search(text)
        return names and ShellSyntax(f"'{names[0]}'", starts=False, harmless=True)
    program = text.partition(" ")[0].rpartition("/")[2]
    lost = program in _PRINTS and _TO_FILE.search(text) is not None
    harmless = _TAIL.fullmatch(text, found.start()) is not None and not lost
    return ShellSyntax(
        f"'{found[1] or found[0]}'", starts=found.start() == 0, harmless=harmless,
        fails=program in _FAILING, is_last_semicolon=text[found.start() :] == ";",
    )  # fmt: skip


def with_shell(command_line: str) -> str:
    """Return a hint with the form of *command_line* that works; empty if there is none."""
    if command_line.lstrip().startswith(OPERATORS):
        return ""
    if len(command_line) > MAX_HINT_LENGTH or any(char in command_line for char in "'\"\\`"):
        return WITHOUT_COMMAND
    return f"Write `\"/bin/sh -c '{command_line.strip()}'\"`."
