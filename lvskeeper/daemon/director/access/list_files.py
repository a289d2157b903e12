"""Replaces address lists that are unreadable at startup with their copies in ``lists.json``."""

import contextlib
from collections.abc import Iterator
from pathlib import Path
from typing import Final, Literal, final

import msgspec

from lvskeeper.core.access.spec import Networks
from lvskeeper.daemon.runtime.saved_file import save_state
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.observe.events.access import ListUnusable
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problem_kinds import ProblemKind
lazy from lvskeeper.config.values.list_file import TooManyEntriesError, parse_list
lazy from lvskeeper.config.values.value_error import BadValueError
lazy from lvskeeper.kernel.system.config_files import LocalFiles

NAME: Final = "lists.json"


@final
class _Saved(msgspec.Struct, frozen=True):
    format: Literal[1]
    lists: dict[str, Networks]
    """The networks of each list, by the configuration line that names the list."""


@final
class _Unread(msgspec.Struct):
    reason: str
    tried: object
    """The version of the file that has this *reason*."""
    seen: object
    """The version of the file at the last poll."""


@final
class ListFiles:
    """The lists of one *spec*, with copies in *folder*. All methods but :meth:`problems` block."""

    def __init__(self, folder: Path, spec: DirectorSpec) -> None:
        self._path = folder / NAME
        self.lists = dict(spec.address_lists)
        self._files = spec.list_files
        self._unread: dict[str, _Unread] = {}
        self._copies = self._load() if spec.unread_lists else {}
        self._unsaved = bool(self._files)
        for name in spec.unread_lists:
            self.lists[name] = self._copies.get(name, Networks())
            self._read(name)

    @property
    def has_work(self) -> bool:
        """Whether :meth:`poll` or :meth:`save` can do anything."""
        return bool(self._unread) or self._unsaved

    def problems(self) -> Iterator[Problem]:
        """Yield the lists whose files cannot be used."""
        for name, unread in list(self._unread.items()):
            without = "refuses its clients" if self._files[name].is_allow else "is left out"
            effect = "uses its last good copy" if name in self._copies else without
            yield Problem.headed(
                ProblemKind.FILE_UNUSABLE, f"`{name}` {effect}: {unread.reason}", ListUnusable.CURE
            )

    def poll(self) -> list[str]:
        """Retry unusable files that have changed; return the names of the lists that work again."""
        before = dict(self._unread)
        for name, unread in before.items():
            last, unread.seen = unread.seen, _version(self._files[name].path)
            if unread.seen == last != unread.tried:  # wait until a download has stopped growing
                self._read(name)
        return [name for name in before if name not in self._unread]

    def save(self) -> None:
        """Store the copies. Raises :class:`OperatorError`."""
        if self._unsaved:
            lacking = self._unread.keys() - self._copies.keys()
            good = {name: self.lists[name] for name in self._files.keys() - lacking}
            if good != self._load():
                save_state(self._path, msgspec.json.encode(_Saved(1, good)))
            self._unsaved = False

    def _load(self) -> dict[str, Networks]:
        with contextlib.suppress(OSError, msgspec.DecodeError, UnicodeDecodeError):
            return msgspec.json.decode(self._path.read_bytes(), type=_Saved).lists
        return {}

    def _read(self, name: str) -> None:
        file = self._files[name]
        version = _version(file.path)
        found = _parse(file.path)
        # An empty file may be a download that has just begun.
        if not found and (file.is_allow or self._copies.get(name)):
            found = "the file is empty"
        if isinstance(found, str):
            self._unread[name] = _Unread(found, version, version)
        else:
            self._unread.pop(name, None)
            self.lists, self._unsaved = self.lists | {name: found}, True


def _parse(path: str) -> Networks | str:
    """Return the list in the file *path*, or why that is impossible."""
    try:
        return parse_list(LocalFiles().read_text(path))
    except OSError as error:
        return str(error.strerror)
    except TooManyEntriesError as error:
        return f"the file {error}"
    except BadValueError:
        return "the file has invalid entries"


def _version(path: str) -> object:
    try:
        found = Path(path).stat()
    except OSError as error:
        return error.errno
    return found.st_ino, found.st_size, found.st_ctime_ns
