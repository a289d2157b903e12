"""Reduces a parsed configuration to the settings that joined directors compare."""

from collections.abc import Iterable, Sequence
from hashlib import blake2b
from typing import Final, final

from lvskeeper.config.every_node import HASHING
from lvskeeper.config.keywords.per_director import (
    OWN_LINES,
    OWN_LINES_ELSEWHERE,
    OWN_OPTIONS,
    OWN_VALUES,
)
from lvskeeper.config.keywords.table import BLOCKS, ROOT
from lvskeeper.config.syntax.directive import Directive
from lvskeeper.core.health.settings import Setting, SharedSettings

_SCHEDULER: Final = frozenset({"lb_algo", "lvs_sched"})


def compile_settings(directives: Sequence[Directive]) -> SharedSettings:
    """Return the settings in the top-level *directives* of a file."""
    reader = _SettingsReader()
    reader.add_lines(directives, ROOT, b"", 0)
    return SharedSettings([*reader.files], reader.entries)


def digest_of(settings: SharedSettings) -> str:
    """Return 12 hexadecimal digits that do not depend on the places of the *settings*."""
    total = sum(map(int.from_bytes, {entry.digest for entry in settings.entries}))
    return f"{total % 16**12:012x}"


@final
class _SettingsReader:
    def __init__(self) -> None:
        self.files: dict[str, int] = {}
        self.entries: list[Setting] = []
        self._contents: dict[Directive, bytes] = {}
        """The hashes of blocks. Most real servers of a big file have the same lines."""

    def add_lines(self, lines: Iterable[Directive], block: str, outer: bytes, depth: int) -> None:
        """Add the *lines* of *block*, whose first line has the hash *outer*."""
        own, keywords = OWN_LINES.get(block, OWN_LINES_ELSEWHERE), BLOCKS.get(block, {})
        for line in lines:
            name = line.words[0]
            if name not in keywords:  # an entry of a list, whose first word is a value
                self._add(line, block, _hash(outer, _without_own_options(line.words)), depth)
            elif name in own:
                continue
            elif name in OWN_VALUES:
                self._add(line, name, _hash(outer, [name]), depth)
            elif name == "global_defs":  # the block may have only the director's own lines
                self.add_lines(line.children or (), name, outer + name.encode(), depth)
            elif depth and name in BLOCKS:  # one entry, so that 100,000 real servers stay small
                self._add(line, name, _hash(outer + self._content(line), line.words), depth)
            else:
                digest = _hash(outer, line.words)
                self._add(line, name, digest, depth)
                if children := line.children:
                    self.add_lines(children, name, digest, depth + 1)
                    self._add_order(line, children, digest, depth + 1)

    def _add_order(
        self, block: Directive, lines: Sequence[Directive], outer: bytes, depth: int
    ) -> None:
        """Add the order of the real servers if it decides which server a client gets."""
        if any(line.words[0] in _SCHEDULER and line.words[-1] in HASHING for line in lines):
            servers = [str(line) for line in lines if line.words[0] == "real_server"]
            self._add(block, "order of real_server", _hash(outer, servers), depth)

    def _add(self, line: Directive, keyword: str, digest: bytes, depth: int) -> None:
        file = self.files.setdefault(line.source.path, len(self.files))
        self.entries.append(Setting(digest, depth, keyword, file, line.line))

    def _content(self, block: Directive) -> bytes:
        """Return a hash of the lines in *block*, whatever their order."""
        block = block.like or block
        if (found := self._contents.get(block)) is None:
            lines = sorted(
                _hash(self._content(line), line.words)
                for line in block.children or ()
                if line.words[0] not in OWN_LINES_ELSEWHERE
            )
            found = self._contents[block] = _hash(b"".join(lines), ()) if lines else b""
        return found


def _without_own_options(words: Sequence[str]) -> list[str]:
    pairs = zip(("", *words), words, strict=False)
    return [word for before, word in pairs if OWN_OPTIONS.isdisjoint((before, word))]


def _hash(start: bytes, words: Iterable[str]) -> bytes:
    return blake2b(start + "\0".join(words).encode(errors="surrogatepass"), digest_size=8).digest()
