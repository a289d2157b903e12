"""What was made from files that others renew, such as a TLS context from a certificate."""

import os
from collections.abc import Callable, Iterable
from typing import Final


class RenewedFiles[T]:
    """The result of *read*, made again when one of *paths* changes; empty paths are left out.

    It polls, because inotify misses the swap of a symbolic link further up in a path.
    """

    def __init__(self, paths: Iterable[str], read: Callable[[], T]) -> None:
        self.paths: Final = tuple(filter(None, paths))
        self._read: Final = read
        self._last: tuple[list[object], T] | None = None
        """The versions of the files that were last usable, and what was made from them."""

    @property
    def is_read(self) -> bool:
        """Whether the files have ever been usable."""
        return self._last is not None

    @property
    def current(self) -> T:
        """What was made when the files were last usable; it requires :attr:`is_read`."""
        assert self._last is not None
        return self._last[1]

    def refresh(self) -> T:
        """Return :attr:`current`, after reading the files again if one has changed.

        An error of *read* passes through. Then :attr:`current` stays, and the next call tries
        again: a renewal may be half done.
        """
        # Take the versions first, so that the next call notices a change during the reading.
        versions = self._versions()
        try:
            return self._follow(versions)
        except Exception:
            newer = self._versions()
            if newer == versions:
                raise
        # The error describes files that are gone, and may blame one that was never invalid.
        return self._follow(newer)

    def _versions(self) -> list[object]:
        return [_version(path) for path in self.paths]

    def _follow(self, versions: list[object]) -> T:
        if self._last is None or versions != self._last[0]:
            self._last = versions, self._read()
        return self.current


def _version(path: str) -> object:
    """Return a value that changes with the content, the rights or the target of *path*."""
    try:
        found = os.stat(path)  # noqa: PTH116 - pathlib is slow, and this runs for ever
    except OSError, ValueError:
        return None
    return found.st_dev, found.st_ino, found.st_mtime_ns, found.st_ctime_ns, found.st_size
