"""Remembers which files a configuration was read from, and finds those that have changed since."""

import os
import zlib
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from typing import Final, final

from lvskeeper.kernel.system.config_files import LocalFiles
from lvskeeper.observe.views.snapshot import FilesView
lazy from lvskeeper.config.diagnostics.source import Files, Source


@final
class ReadFiles:
    """Wraps *files*, and records the glob patterns that are searched."""

    def __init__(self, files: Files) -> None:
        self._files: Final = files
        self._patterns: Final[dict[str, tuple[str, ...]]] = {}
        self.read_text: Final = files.read_text
        self.exposed: Final = files.exposed
        self.protection: Final = files.protection
        self.weakness: Final = files.weakness
        self.script_text: Final = files.script_text
        self.check_include: Final = files.check_include

    def glob(self, pattern: str) -> Sequence[str]:
        """Return the files that *pattern* matches."""
        found = self._files.glob(pattern)
        self._patterns[_absolute(pattern)] = tuple(map(_absolute, found))
        return found

    def view(self, sources: Iterable[Source]) -> FilesView:
        """Return the patterns, and the checksums of *sources*."""
        return FilesView(
            {_absolute(source.path): _sum(source.text) for source in sources}, self._patterns
        )


def changed_files(read: FilesView) -> list[str]:
    """Return the files that were changed, added or removed, as far as this user can read them."""
    return sorted({*_changes(read, LocalFiles())})


def _changes(read: FilesView, files: LocalFiles) -> Iterator[str]:
    for path, checksum in read.checksums.items():
        try:
            if os.path.isfile(path) and _sum(files.read_text(path)) != checksum:  # noqa: PTH113 - a path is a text here
                yield path
            os.stat(path)  # noqa: PTH116 - as above
        except FileNotFoundError:
            yield path
        except OSError:
            pass
    for pattern, found in read.patterns.items():
        with suppress(OSError):
            yield from {*files.glob(pattern)} - {*found}


def _absolute(path: str) -> str:
    return os.path.join(os.getcwd(), path)  # noqa: PTH109, PTH118 - pathlib would change a pattern


def _sum(text: str) -> int:
    return zlib.crc32(text.encode(errors="surrogatepass"))
