"""Stores in ``be_liberal.json`` that lvskeeper has set that sysctl only for ``state_sync``.

``syn_proxy`` needs the old value again, but a value that the administrator has set must stay.
"""

import contextlib
from pathlib import Path
from typing import Final, Literal, final

from msgspec import Struct

from lvskeeper.daemon.runtime.kernel_file import KernelFile
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.system.safe_paths import remove

_FILE: Final = "be_liberal.json"


@final
class _Saved(Struct, frozen=True):
    kernel: str
    format: Literal[1] = 1


@final
class LiberalFile:
    """The file ``be_liberal.json`` in one runtime directory."""

    def __init__(self, run_dir: Path) -> None:
        self._file = KernelFile(run_dir / _FILE, _Saved)
        self.is_set = self._file.load() is not None

    def save(self, *, is_set: bool) -> None:
        """Store *is_set*. Errors are ignored: saving ``director.json`` reports a full disk."""
        if is_set != self.is_set:
            self.is_set = is_set
            with contextlib.suppress(OperatorError, OSError):
                if is_set:
                    self._file.save()
                else:
                    remove(self._file.path)
