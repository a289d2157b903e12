"""Collect the errors and warnings about directives, each with its place and a hint."""

from contextlib import suppress
from typing import Final, final

from msgspec import Struct

from lvskeeper.config.builder.habits import (
    DASHES,
    HAPROXY_MATCHES,
    IGNORED,
    QUOTES,
    of_keyword,
    of_value,
)
from lvskeeper.config.builder.salvage import is_needed, keeps_part, salvage
from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.diagnostics.diagnostic import Diagnostic, LimitError, error, note, warning
from lvskeeper.config.diagnostics.source import Files
from lvskeeper.config.keywords.keyword import Keyword
from lvskeeper.config.keywords.table import BLOCKS, COMMANDS, NESTED, homes, suggest
from lvskeeper.config.model.checks import CHECKS
from lvskeeper.config.syntax.directive import Directive
from lvskeeper.config.values import readers
from lvskeeper.config.values.readers import Reader, inner_placeholder, is_placeholder
from lvskeeper.config.values.shell_syntax import find_shell_syntax
from lvskeeper.config.values.value_error import BadValueError

_FIRM: Final = frozenset({"failover_pool"})
"""Keywords that remain errors: without them, real servers would be missing."""
_WATCHING: Final = frozenset({
    *COMMANDS, "script_user", "user", "notify_fifo", "vrrp_notify_fifo", "lvs_notify_fifo",
    "vrrp_script", "vrrp_track_process", "process", "track_file", "vrrp_track_file", "file",
    "bfd_instance", "neighbor_ip", "path", "regex", "vrrp_resource",
})  # fmt: skip
"""Keywords without which a check, a tracker or a notification is lost, or works differently."""
_MAY_HAVE_SPACES: Final = frozenset({"TEXT", "PATTERN"})
MAX_ERRORS: Final = 1000
"""Highest number of errors of one configuration, because suggestions take time to compute."""


@final
class Script(Struct, frozen=True):
    """A command in the file."""

    at: Directive
    command: dict[str, object]
    """Its ``argv``, with ``user`` and ``group`` if they follow it."""
    block: dict[str, object]
    """Values of the block around it, which may have a ``user``."""


class FindingCollector:
    """Collects errors and warnings about directives."""

    def __init__(self, files: Files, *, lenient: bool = False) -> None:
        self.files = files
        self.lenient = lenient
        """Whether to use the valid part of a wrong line, as keepalived does."""
        self.idle = False
        """Whether the current directives have no effect, so that their errors are only warnings."""
        self.diagnostics: list[Diagnostic] = []
        self.wrong: set[Directive] = set()
        self.cut: dict[Directive, list[str]] = {}
        """For lines with invalid values: the values that are used."""
        self.scripts: list[Script] = []
        self.clear: set[tuple[str, bool]] = set()
        """Files with secrets whose permissions were checked."""
        self.errors = 0
        self.refusals = 0
        """Number of unsupported keywords. They are errors, but do not make their block invalid."""

    def error(
        self, code: Code, directive: Directive, index: int, message: str, hint: str = "", *,
        logged: bool | None = None,
    ) -> None:  # fmt: skip
        """Add an error at word *index* of *directive*."""
        if self.idle:
            self.warn(code, directive, index, message, hint)
            return
        if logged is None and is_needed(directive):
            logged = False
        self.errors += 1
        self.wrong.add(directive)
        if self.errors + self.refusals > MAX_ERRORS:
            raise LimitError(directive.span(index), f"more than {MAX_ERRORS} errors")
        lost = code in {Code.BAD_VALUE, Code.PLACEHOLDER} and directive.words[0] in _WATCHING
        span = directive.span(index)
        self.diagnostics.append(error(code, span, message, hint, logged=logged, blocks_switch=lost))

    def warn(
        self, code: Code, directive: Directive, index: int, message: str, hint: str = ""
    ) -> None:
        """Add a warning at word *index* of *directive*."""
        self.diagnostics.append(warning(code, directive.span(index), message, hint))

    def inform(
        self, code: Code, directive: Directive, index: int, message: str, hint: str = ""
    ) -> None:
        """Add a note at word *index* of *directive*."""
        self.diagnostics.append(note(code, directive.span(index), message, hint))

    def refuse(self, directive: Directive, keyword: Keyword) -> None:
        """Report an unsupported keyword; the block around it is still checked."""
        before = self.errors
        message = f"'{keyword.name}' is not supported"
        hint = f"{keyword.reason[0].upper()}{keyword.reason[1:]}."
        ignored = keyword.name not in _FIRM
        self.error(Code.REFUSED, directive, 0, message, hint, logged=None if ignored else False)
        self.refusals += self.errors - before
        self.errors = before

    def left(
        self, directive: Directive, read: Reader, bad: BadValueError, *, least: int, name: str = ""
    ) -> tuple[object, ...]:
        """Report an invalid value; return a tuple that holds its replacement, or an empty one.

        The first *least* words are required. *name* is the keyword of an entry.
        """
        if bad.fatal:
            self.bad(directive, bad, name, logged=False)
            return ()
        try:
            value = 0 if name else 1
            kept, words, harmless = salvage(read, directive.words, bad, least=least, value=value)
        except BadValueError:
            self.bad(directive, bad, name)
            return ()
        if harmless or self.lenient:
            message = f"{name or directive.words[0]}: {bad.message}"
            hint = bad.hint or "Correct it; the rest of the line is used."
            self.warn(Code.BAD_VALUE, directive, bad.index, message, hint)
            self.cut[directive] = words
            return (kept,)
        self.bad(directive, bad, name, logged=True)
        return ()

    def bad(
        self, directive: Directive, bad: BadValueError, name: str = "", *,
        logged: bool | None = None,
    ) -> None:  # fmt: skip
        """Report an invalid value; *name* is its keyword if the directive is an entry."""
        words = directive.words
        word = words[bad.index] if bad.index < len(words) else ""
        if is_placeholder(word) or (inner_placeholder(word) and " " not in word):
            self.placeholder(directive, bad.index, logged=logged)
        else:
            hint = bad.hint if bad.knows_best else of_value(word) or bad.hint
            message = f"{name or words[0]}: {bad.message}"
            self.error(Code.BAD_VALUE, directive, bad.index, message, hint, logged=logged)

    def clear_text(self, directive: Directive, *, is_sent: bool = False) -> None:
        """Report a secret in a file that other users can read, once for each file.

        A password that *is_sent* unencrypted is no real secret, so it only gets a note.
        """
        path = directive.source.path
        if (path, is_sent) in self.clear:
            return
        self.clear.add((path, is_sent))
        with suppress(OSError):
            if self.files.exposed(path):
                message = f"other users can read {path}, which contains this secret"
                hint = self.files.protection(path)
                if is_sent:
                    hint += " auth_hmac is safer, because PASS sends the password unencrypted."
                report = self.inform if is_sent else self.warn
                report(Code.CLEAR_PASSWORD, directive, 0, message, hint)

    def ignored_word(self, directive: Directive) -> None:
        """Report a flag that is off in lvskeeper, but on in keepalived."""
        name, word = directive.words[:2]
        message = f"{name} is off here, but on in keepalived, which ignores '{word}'"
        hint = f"Remove the line to turn it off in both, or write `{name}` to turn it on."
        self.warn(Code.IGNORED_WORD, directive, 1, message, hint)

    def twice(self, directive: Directive, keyword: Keyword) -> bool:
        """Report a duplicate keyword; return whether the first occurrence is used.

        As in keepalived, the first one wins for commands, and the last one for all other keywords.
        """
        first = keyword.read is readers.command
        which = "the first" if first else "the last"
        message = f"this block has '{directive.words[0]}' twice; {which} one is used"
        self.warn(Code.TWICE, directive, 0, message)
        return first

    def text(self, directive: Directive, read: object, values: dict[str, object]) -> None:
        """Report likely mistakes in a text, and store commands for later checks."""
        is_script = False
        if isinstance(read, dict) and "argv" in read:
            is_script = True
            self.scripts.append(Script(directive, read, values))
            if dash := next((arg[0] for arg in read["argv"] if arg.startswith(DASHES)), ""):
                message = f"'{dash}' is a long dash, so the program reads no option here"
                self.warn(Code.BAD_VALUE, directive, 1, message, of_value(dash))
        found = inner_placeholder(directive.words[1])
        if found:
            message = f"'{found}' looks like a placeholder, but is used as it is"
            self.warn(Code.PLACEHOLDER_PART, directive, 1, message)
        last = len(directive.words) - 1
        if any(quote in directive.words[1] for quote in QUOTES):
            message = "the typographic quotes became part of the value"
            self.warn(Code.BAD_VALUE, directive, 1, message, of_value(directive.words[1]))
        word, is_command = directive.words[last], is_script and last == 1
        if not word.endswith(";") or word.endswith("\\;"):
            return
        if is_command and find_shell_syntax(word):
            return  # it has a diagnostic, whose hint covers the whole command
        # A blank shows quotes, in which no author begins a comment.
        hint = "Remove the ';'." if " " in word else ""
        self.warn(Code.SEMICOLON, directive, last, "the ';' became part of the value", hint)

    def placeholder(self, directive: Directive, index: int, *, logged: bool | None = None) -> None:
        """Report a placeholder of a template that was not replaced."""
        word = directive.words[index]
        hint = "Define it before this line, or write it with braces: ${NAME}."
        if not word.startswith("$"):
            hint = "Set a value for this placeholder, and generate the file again."
        elif index == 0 and directive.words[1:2] and directive.words[1].startswith("="):
            hint = f"Remove the space before '=': {word}={directive.words[1][1:]}"
        message = f"the placeholder '{word}' was not replaced"
        self.error(Code.PLACEHOLDER, directive, index, message, hint, logged=logged)

    def unknown(self, directive: Directive, block: str) -> None:
        """Report a keyword that does not exist in the block."""
        name = directive.words[0]
        if not name:
            self.error(Code.UNKNOWN, directive, 0, "the keyword is empty")
            return
        if name == "{" and directive.span(0).text == "{":
            return  # the parser has already reported this brace
        if is_placeholder(name):
            self.placeholder(directive, 0)
            return
        meant = IGNORED.get(name)
        if meant in BLOCKS[block] and directive.children is None:
            message = f"'{name}' is ignored, as in keepalived"
            hint = f"Write `{' '.join([meant, *directive.words[1:]])}`."
            self.warn(Code.NOTED, directive, 0, message, hint)
            return
        logged = False if keeps_part(directive, block) else None
        habit = of_keyword(name, block)
        known = homes(name)
        if known:
            where = f"'{block}'" if block else "the top level"
            # Suggest blocks that enclose this one, rather than every block that allows the keyword.
            near = [home for home in known if block in NESTED.get(home, ())] or known[:3]
            homes_named = " or ".join(f"'{home}'" if home else "the top level" for home in near)
            message = f"'{name}' is not allowed in {where}"
            hint = habit or f"Move it to {homes_named}."
            self.error(Code.MISPLACED, directive, 0, message, hint, logged=logged)
            return
        close = "" if habit else suggest(name, block)
        hint = f"Did you mean '{close}'?" if close else habit
        before = directive.source.lines[directive.line - 2] if directive.line > 1 else ""
        if before.rstrip().endswith("\\") and not directive.source.is_yaml:
            hint = "Write it on one line: a backslash at the end of a line does not continue it."
        message = f"unknown keyword '{name}'"
        if directive.children is not None:
            message += ", so its block is skipped"
        self.error(Code.UNKNOWN, directive, 0, message, hint, logged=logged)

    def surplus(self, directive: Directive, keyword: Keyword, block: str) -> None:
        """Report additional words, which keepalived ignores silently."""
        words = " ".join(directive.words[keyword.max_words :])
        form = f"{keyword.name} {keyword.args}".rstrip()
        hint = of_value(directive.words[1]) or f"Write `{form}`."
        if directive.words[keyword.max_words] in BLOCKS[block]:
            hint = "Write each keyword on its own line."
        elif keyword.name == "expect" and directive.words[1] in HAPROXY_MATCHES:
            hint = HAPROXY_MATCHES[directive.words[1]]
        elif keyword.args in _MAY_HAVE_SPACES or any(
            word.startswith("'") for word in directive.words
        ):
            hint = 'Put a value with spaces in double quotes: "a b".'
        message = f"'{words}' is ignored"
        self.warn(Code.EXTRA, directive, keyword.max_words, message, hint)

    def shape(self, directive: Directive, keyword: Keyword, block: str) -> None:
        """Report a missing block, or a block that the keyword does not support."""
        if keyword.block:
            message = f"'{directive}' needs a block"
            # keepalived does not just log this for a check: it creates the check without a block.
            lost = False if keyword.name in CHECKS else None
            self.error(Code.NO_BLOCK, directive, 0, message, "Write { } after it.", logged=lost)
        else:
            message = f"'{keyword.name}' does not accept a block"
            logged = False if keeps_part(directive, block) else None
            self.error(Code.BLOCK, directive, 0, message, logged=logged)
