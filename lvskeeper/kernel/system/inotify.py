"""inotify: the kernel reports changes in directories."""

import ctypes
import errno
import os
from enum import IntFlag
from struct import Struct
from typing import Final, Self, final

import msgspec

READ_SIZE: Final = 16384
"""Bytes per read, which is room for 60 to 1,024 events."""

_HEAD: Final = Struct("@iIII")
"""``struct inotify_event`` without its name."""


@final
class Change(IntFlag):
    """The reported changes (linux/inotify.h)."""

    CLOSE_WRITE = 0x8
    MOVED_FROM = 0x40
    MOVED_TO = 0x80
    CREATE = 0x100
    DELETE = 0x200
    DELETE_SELF = 0x400
    MOVE_SELF = 0x800
    UNMOUNT = 0x2000
    OVERFLOW = 0x4000
    """Events were lost: check everything again. The event has no watch (-1)."""
    IGNORED = 0x8000
    """The watch has ended, because its directory was deleted or on request."""


WATCHED: Final = (
    Change.CLOSE_WRITE
    | Change.MOVED_FROM
    | Change.MOVED_TO
    | Change.CREATE
    | Change.DELETE
    | Change.DELETE_SELF
    | Change.MOVE_SELF
)
"""Without IN_MODIFY, because a program that rewrites a file truncates it first."""
_ONLYDIR: Final = 0x01000000


@final
class DirectoryEvent(msgspec.Struct, frozen=True):
    """A change of a directory or of an entry in it."""

    watch: int
    change: Change
    name: str
    """Name of the entry; empty for the directory itself."""


@final
class Inotify:
    """A set of watched directories. Raises ``OSError`` if the kernel refuses another set."""

    def __init__(self) -> None:
        self._library: Final = ctypes.CDLL(None, use_errno=True)
        self._descriptor = _checked(self._library.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC))

    def fileno(self) -> int:
        """Return the descriptor to wait on."""
        return self._descriptor

    def watch(self, directory: str) -> int:
        """Watch *directory* and return the watch number, which repeated calls do not change.

        Raises ``OSError`` if it is missing, not a directory or not readable, or if there are too
        many watches (ENOSPC).
        """
        path = os.fsencode(directory)
        return _checked(self._library.inotify_add_watch(self._descriptor, path, WATCHED | _ONLYDIR))

    def forget(self, watch: int) -> None:
        """Stop a watch; a watch that has already ended is ignored."""
        self._library.inotify_rm_watch(self._descriptor, watch)

    def read(self) -> list[DirectoryEvent]:
        """Return some of the waiting events, or none."""
        try:
            data = os.read(self._descriptor, READ_SIZE)
        except BlockingIOError:
            return []
        events = []
        offset = 0
        while offset < len(data):
            watch, mask, _, length = _HEAD.unpack_from(data, offset)
            offset += _HEAD.size
            name = data[offset : offset + length].rstrip(b"\0")
            offset += length
            events.append(DirectoryEvent(watch, Change(mask & 0xFFFF), os.fsdecode(name)))
        return events

    def close(self) -> None:
        """Close the descriptor; a second call does nothing."""
        if self._descriptor >= 0:
            os.close(self._descriptor)
            self._descriptor = -1

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


def _checked(result: int) -> int:
    if result < 0:
        number = ctypes.get_errno()
        reason = "too many directories are watched; raise fs.inotify.max_user_watches"
        raise OSError(number, reason if number == errno.ENOSPC else os.strerror(number))
    return result
