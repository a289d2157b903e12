"""Read blocks according to the keyword table, and collect their errors."""

from collections.abc import Callable, Sequence
from typing import Final

from lvskeeper.config.builder.compat import OPTIONAL
from lvskeeper.config.builder.findings import FindingCollector
from lvskeeper.config.builder.origin import Origin
from lvskeeper.config.diagnostics.codes import Code
from lvskeeper.config.diagnostics.source import Files
from lvskeeper.config.keywords.keyword import Keyword, Status
from lvskeeper.config.keywords.table import BLOCKS
from lvskeeper.config.syntax.directive import Directive
from lvskeeper.config.values.readers import FALSE, TRUE
from lvskeeper.config.values.value_error import BadValueError

type RegexCompiler = Callable[[str, tuple[str, ...]], object]
"""Compiles a pattern with its options. Raises ``ValueError`` with the reason if it is invalid."""


_MEANS_YES: Final = frozenset({"1", "enable", "enabled", *TRUE})
"""Values after a flag that keepalived ignores and that also mean yes."""


def any_regex(_pattern: str, _options: tuple[str, ...]) -> None:
    """Accept every regex; used if there is no compiler."""


def _least(keyword: Keyword, words: Sequence[str]) -> int:
    """Return the number of words that keepalived requires; it ignores invalid words after them."""
    if keyword.bare:
        return 1
    # Never drop an invalid user: the script would run as root. `script` takes only arguments.
    return len(words) if "USER" in keyword.args else max(2, keyword.min_words)


class BlockReader(FindingCollector):
    """Reads blocks according to the keyword table, and collects their errors."""

    def __init__(
        self, files: Files, compile_regex: RegexCompiler = any_regex, *, lenient: bool = False
    ) -> None:
        super().__init__(files, lenient=lenient)
        self.compile_regex = compile_regex
        self.origin = Origin()
        self.as_keepalived = False
        """Whether the daemon runs under the name keepalived."""
        self.noted: dict[tuple[str, str], list[Directive]] = {}

    def block(
        self, name: str, directives: Sequence[Directive], values: dict[str, object]
    ) -> list[tuple[Directive, Keyword]]:
        """Read the plain keywords of a block into *values*; return the blocks in it."""
        table, served = BLOCKS[name], Status.SERVED
        blocks: list[tuple[Directive, Keyword]] = []
        for directive in directives:
            words = directive.words
            keyword = table.get(words[0])
            if keyword is None:
                self.unknown(directive, name)
                continue
            # Shortcut for the normal case: fits() takes three times as long.
            usual = (
                keyword.min_words <= len(words) <= keyword.max_words
                and keyword.block is (directive.inner is not None)
                and keyword.status is served
                and not keyword.instead
            )
            if not usual and not self.fits(directive, keyword, name):
                continue
            if keyword.block:
                blocks.append((directive, keyword))
                continue
            key = keyword.key
            if key in values and not keyword.many and self.twice(directive, keyword):
                continue
            try:
                read = keyword.parse(words)
            except BadValueError as bad:
                least = _least(keyword, words)
                bad.harmless = bad.harmless or (keyword.bare and words[1].lower() in _MEANS_YES)
                if not (left := self.left(directive, keyword.parse, bad, least=least)):
                    continue
                (read,) = left
            if keyword.many:
                known = values.setdefault(key, ())
                assert isinstance(known, tuple)
                read = (*known, read)
            values[key] = read
            if keyword.bare or keyword.whole:
                self.doubtful(directive, keyword, values)
        return blocks

    def doubtful(self, directive: Directive, keyword: Keyword, values: dict[str, object]) -> None:
        """Report a value that may be a mistake; with ``lenient``, read it as keepalived does."""
        words, key = directive.words, keyword.key
        if keyword.whole:
            self.text(directive, values[key], values)
        elif len(words) > 1 and words[1] in FALSE and not directive.source.is_yaml:
            self.ignored_word(directive)
            if self.lenient:
                self.cut[directive] = words[:1]
                values[key] = keyword.parse(words[:1])

    def fits(self, directive: Directive, keyword: Keyword, block: str) -> bool:
        """Return whether a directive has the form of its keyword; report it if not."""
        if keyword.status is Status.REFUSED:
            self.refuse(directive, keyword)
            return False
        count = len(directive.words)
        if count < keyword.min_words:
            message = f"'{keyword.name}' needs a value: {keyword.name} {keyword.args}"
            logged = keyword.name in OPTIONAL.get(block, "").split()
            self.error(Code.NO_VALUE, directive, 0, message, logged=logged)
            return False
        if keyword.block is not (directive.children is not None):
            self.shape(directive, keyword, block)
            return False
        if count > keyword.max_words:
            self.surplus(directive, keyword, block)
        if keyword.status is Status.NOTED and not (keyword.as_keepalived and self.as_keepalived):
            self.note(directive, keyword)
            return False
        if keyword.instead:
            message = f"'{keyword.name}' is an old name of {keyword.instead}"
            hint = f"Write {keyword.instead}, which keepalived also uses."
            self.inform(Code.OLD_NAME, directive, 0, message, hint)
        return True

    def note(self, directive: Directive, keyword: Keyword) -> None:
        """Read a keyword without effect; errors in its value are still reported."""
        self.noted.setdefault((keyword.name, keyword.reason), []).append(directive)
        before, self.idle = self.idle, True
        self.read_idle(directive, keyword)
        self.idle = before

    def read_idle(self, directive: Directive, keyword: Keyword) -> None:
        """Read the value, entries or block of a keyword without effect."""
        if keyword.read is not None:
            try:
                keyword.parse(directive.words)
            except BadValueError as bad:
                self.bad(directive, bad)
        if keyword.entries is not None:
            self.read_entries(directive, keyword)
        elif keyword.block:
            noted = self.noted
            self.noted = {}  # the warning about the block is enough for its content
            self.block(keyword.name, directive.children or (), {})
            self.noted = noted

    def read_entries(self, directive: Directive, keyword: Keyword) -> list[object]:
        """Read the entries of a block."""
        assert keyword.entries is not None
        found: list[object] = []
        for entry in directive.children or ():
            if entry.children is not None:
                message = f"an entry of '{keyword.name}' does not accept a block"
                self.error(Code.BLOCK, entry, 0, message)
                continue
            try:
                read = keyword.entries(entry.words)
            except BadValueError as bad:
                # keepalived ignores a whole track entry that has another word in place of `weight`.
                least = 2 if keyword.name.startswith("track_") else 1
                left = self.left(entry, keyword.entries, bad, least=least, name=keyword.name)
                if not left:
                    continue
                (read,) = left
            if isinstance(read, list):
                found += read
            else:
                found.append(read)
        return found

    def head(self, directive: Directive, keyword: Keyword) -> dict[str, object] | None:
        """Read the values on the first line of a block."""
        try:
            read = keyword.parse(directive.words)
        except BadValueError as bad:
            left = self.left(directive, keyword.parse, bad, least=len(directive.words))
            if not left:
                return None
            (read,) = left
        return read if isinstance(read, dict) else {"name": read}

    def finish(self) -> None:
        """Report the ignored keywords of the whole file, each in a single note."""
        for (name, reason), places in self.noted.items():
            what = "is ignored with its block" if places[0].children is not None else "is ignored"
            more = f" ({len(places)} places)" if len(places) > 1 else ""
            message = f"'{name}' {what}{more}"
            self.inform(Code.NOTED, places[0], 0, message, f"Remove it: {reason}.")
