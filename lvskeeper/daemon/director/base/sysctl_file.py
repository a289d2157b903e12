"""Stores in ``sysctls.json`` the values that lvskeeper has replaced; a stop restores them."""

import contextlib
from collections.abc import Callable
from pathlib import Path
from typing import Final, Literal, NamedTuple, final

from msgspec import Struct

from lvskeeper.daemon.runtime.kernel_file import KernelFile
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.system.safe_paths import remove
from lvskeeper.kernel.system.sysctls import Requirement, ensure

_FILE: Final = "sysctls.json"


class Change(NamedTuple):
    """A sysctl before lvskeeper's first change, and after its last one."""

    before: str
    after: str


@final
class _Saved(Struct, frozen=True):
    kernel: str
    changes: dict[str, Change]
    format: Literal[1] = 1


@final
class SysctlFile:
    """The file in one runtime directory. Errors are ignored: ``director.json`` reports them."""

    def __init__(self, run_dir: Path, root: Path) -> None:
        self._file: Final = KernelFile(run_dir / _FILE, _Saved)
        self._root: Final = root
        self._changes = saved.changes if (saved := self._file.load()) else {}

    def note(self, name: str, before: str, after: str) -> None:
        """Note that the sysctl *name* has been changed."""
        first = self._changes.get(name)
        change = Change(first.before if first else before, after)
        if change != first:
            self._changes[name] = change
            with contextlib.suppress(OperatorError, OSError):
                self._file.save(changes=self._changes)

    def restore(self, stays: Callable[[str], bool]) -> None:
        """Undo the changes, the last first; not those that another program has replaced."""
        for name, (before, after) in reversed(self._changes.items()):
            (now,) = ensure([Requirement(name, after, "")], set_allowed=False, root=self._root)
            if now.ok and not stays(name):
                ensure([Requirement(name, before, "")], set_allowed=True, root=self._root)
        self._changes = {}
        with contextlib.suppress(OperatorError, OSError):
            remove(self._file.path)
