"""Configuration files in memory."""

import errno
import os
import posixpath
from collections.abc import Collection, Mapping, Sequence
from fnmatch import fnmatch
from typing import final


@final
class MemoryFiles:
    """A ``Files`` whose contents are given."""

    def __init__(
        self,
        texts: Mapping[str, str],
        exposed: Collection[str] = (),
        weak: Mapping[str, str] = frozendict(),
    ) -> None:
        self.texts = texts
        self.open = exposed
        self.weak = weak

    def read_text(self, path: str) -> str:
        try:
            return self.texts[posixpath.normpath(path)]
        except KeyError:
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), path) from None

    def glob(self, pattern: str) -> Sequence[str]:
        return sorted(path for path in self.texts if fnmatch(path, pattern))

    def exposed(self, path: str) -> bool:
        return path in self.open

    def protection(self, path: str) -> str:
        return f"Run `chgrp lvskeeper {path} && chmod 640 {path}`."

    def weakness(self, path: str) -> tuple[str, str]:
        return self.weak.get(path, ""), ""

    def script_text(self, path: str) -> str:
        return self.texts.get(path, "")

    def check_include(self, path: str) -> None:
        self.read_text(path)
