r"""Read the words of a command's line as keepalived does, and write them.

keepalived splits such a line twice, with both kinds of quotes and with escapes: first into the
command and its user, then the command into its arguments. So it replaces escapes twice.

A line may also be valid as ordinary words (:mod:`lvskeeper.config.syntax.lexer`), whose escapes are
replaced once. If the two readings differ, as for ``"/bin/grep a\\.b"``, the name of the program
decides, and a warning says so.
"""

from collections.abc import Sequence
from contextlib import suppress
from typing import Final, NamedTuple, final

from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.keywords.table import COMMANDS
from lvskeeper.config.syntax.lexer import Kind, Token
from lvskeeper.config.values.command_line import (
    Word,
    escape,
    join_command,
    keepalived_words,
    split_command,
)
from lvskeeper.config.values.pattern import pattern
from lvskeeper.config.values.value_error import BadValueError

REGEX: Final = "regex"
"""The only other keyword whose line keepalived splits in this way, but once."""

_USUAL: Final = pattern(r"""\s+(?:"[^"\\]*"|[^\s"'\\]+)(?:\s[^"'\\]*)?""")
"""The rest of a line that has the same words in both readings."""


@final
class Reading(NamedTuple):
    """The words after a keyword, where they end in the line, and perhaps a warning about them."""

    words: Sequence[Token]
    end: int
    code: Code | None = None
    message: str = ""


def read_command(
    line: str, keyword: Token, ordinary: Sequence[Token], *, as_keepalived: bool
) -> Reading:
    """Return the words after *keyword* in *line*, which has no comment.

    *ordinary* are the lexer's words for them.
    """
    usual = Reading(ordinary, ordinary[-1].end if ordinary else keyword.end)
    if not ordinary or _USUAL.fullmatch(line, keyword.end):
        return usual
    valid = keyword.text != REGEX and _is_valid(keyword.text, ordinary)
    try:
        words = keepalived_words(line, keyword.end, until_brace=True)
    except BadValueError:
        return _refused_by_keepalived(usual) if valid else _with_open_quote(line, keyword, usual)
    if not words or line[ordinary[0].start] in "{$":
        return usual  # a placeholder of a template
    if keyword.text == REGEX:
        # The regex reader handles the escapes itself, but needs the whole pattern in one word.
        whole = words[0].end <= ordinary[0].end
        return usual if whole else _reading(_pattern(words[0].text), words)
    return _choose(usual, words, valid=valid, as_keepalived=as_keepalived)


def _with_open_quote(line: str, keyword: Token, usual: Reading) -> Reading:
    """Return a command with an open single quote as one word, so that its error names the quote."""
    if keyword.text == REGEX or any(token.kind is Kind.UNCLOSED for token in usual.words):
        return usual
    start = usual.words[0].start
    rest = line[start:].rstrip()
    return Reading([Token(Kind.WORD, rest, start, start + len(rest))], start + len(rest))


def _choose(usual: Reading, words: Sequence[Word], *, valid: bool, as_keepalived: bool) -> Reading:
    """Return the *usual* reading, or keepalived's from its *words*."""
    command = _text(words[0].text)
    try:
        argv = _split_again(words[0].text)
    except BadValueError:
        return _refused_by_keepalived(usual) if valid else _reading(command, words)
    exact = _splits_into(command, argv) and command.isprintable()
    theirs = _reading(command if exact else join_command(argv), words)
    if valid:
        first, *users = (token.text for token in usual.words)
        if split_command(first) == argv and users == [word.text for word in words[1:]]:
            return usual
        if not as_keepalived:
            message = "keepalived runs this command with other arguments"
            return usual._replace(code=Code.TWO_READINGS, message=message)
    if theirs.words[0].text.count("\ufffd") > usual.words[0].text.count("\ufffd"):
        message = "the escapes of this command give bytes that are not UTF-8; they are replaced"
        return theirs._replace(code=Code.NOT_UTF8, message=message)
    if valid:
        message = "`lvskeeper run` would run this command with other arguments"
        return theirs._replace(code=Code.TWO_READINGS, message=message)
    return theirs


def _pattern(word: str) -> str:
    """Return *word* escaped, so that the regex reader turns it back into *word*."""
    return escape(_text(word), "'").replace('"', r"\042")


def _refused_by_keepalived(usual: Reading) -> Reading:
    message = "keepalived does not run this command, because it finds an open quote in it"
    return usual._replace(code=Code.TWO_READINGS, message=message)


def _reading(value: str, words: Sequence[Word]) -> Reading:
    """Return *words* as tokens, with *value* as the text of the first one."""
    texts = [value, *(_text(word.text) for word in words[1:])]
    tokens = [Token(Kind.WORD, text, *word[1:]) for text, word in zip(texts, words, strict=True)]
    return Reading(tokens, words[-1].end)


def _is_valid(keyword: str, words: Sequence[Token]) -> bool:
    """Return whether *keyword* accepts *words*, and uses all of them."""
    if len(words) > 3 or any(token.kind is Kind.UNCLOSED for token in words):
        return False
    try:
        COMMANDS[keyword].parse([keyword, *(token.text for token in words)])
    except BadValueError as bad:
        return bad.usable
    return True


def _split_again(command: str) -> tuple[str, ...]:
    return tuple(_text(word.text) for word in keepalived_words(command))


def _splits_into(command: str, argv: tuple[str, ...]) -> bool:
    with suppress(BadValueError):
        return split_command(command) == argv
    return False


def _text(word: str) -> str:
    """Return *word* with the bytes from its escapes read as UTF-8."""
    return word.encode(errors="surrogateescape").decode(errors="replace")


def write_command(command: str) -> str:
    """Return the text in a file for which lvskeeper and keepalived both run *command*.

    Raises :class:`BadValueError` if *command* is invalid.
    """
    argv = split_command(command)
    if not set(command) & set('"\\') and command.isprintable():
        return f'"{command}"'
    if not command.isprintable() or _split_again(command) != argv:
        command = join_command(argv)
    # A space inside single quotes makes the lexer's reading invalid, so keepalived's is used.
    spaced = command if " " in command else f"{command} "
    return "'" + escape(spaced, "'\"#!") + "'"
