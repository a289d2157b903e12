"""Stores in ``sync_daemons.json`` where IPVS's sync daemons run, as they outlive this process."""

import contextlib
from pathlib import Path
from typing import Final, Literal, final

from msgspec import Struct

from lvskeeper.daemon.runtime.kernel_file import KernelFile
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.system.safe_paths import remove

_FILE: Final = "sync_daemons.json"


@final
class _Saved(Struct, frozen=True):
    kernel: str
    interface: str
    format: Literal[1] = 1


@final
class SyncFile:
    """The file ``sync_daemons.json`` in one runtime directory."""

    def __init__(self, run_dir: Path) -> None:
        self._file = KernelFile(run_dir / _FILE, _Saved)
        saved = self._file.load()
        self.interface = saved.interface if saved else ""
        """Empty if no daemon runs."""

    def save(self, interface: str) -> None:
        """Store *interface*. Errors are ignored: saving ``director.json`` reports a full disk."""
        if interface != self.interface:
            with contextlib.suppress(OperatorError, OSError):
                if interface:
                    self._file.save(interface=interface)
                else:
                    remove(self._file.path)
                self.interface = interface
