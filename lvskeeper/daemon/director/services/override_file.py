"""Stores operators' orders in the runtime directory, for restarts of the daemon.

Times are on the monotonic clock, which restarts at boot. So the file is ignored after a boot, and
in another network namespace.
"""

from pathlib import Path
from typing import Final, final

from msgspec import Struct
from msgspec.structs import replace

from lvskeeper.daemon.runtime.kernel_file import KernelFile, Saved
from lvskeeper.ipvs.overrides import Book, Order, Subject
from lvskeeper.ipvs.types import DestKey
from lvskeeper.units import escape_controls

_FILE: Final = "overrides.json"


@final
class _Held(Struct, frozen=True):
    virtual: str
    server: DestKey | None
    order: Order


@final
class _Saved(Saved, frozen=True):
    held: tuple[_Held, ...]


@final
class OverrideFile:
    """Stores the orders of a :class:`Book` in ``overrides.json``."""

    def __init__(self, run_dir: Path) -> None:
        self._file = KernelFile(run_dir / _FILE, _Saved)

    def load(self) -> Book:
        """Return the saved orders; none if the file is missing, damaged, or of another boot."""
        if (saved := self._file.load()) is None:
            return Book()
        return Book(
            {
                Subject(held.virtual, held.server): replace(
                    held.order, reason=escape_controls(held.order.reason)
                )
                for held in saved.held
            }
        )

    def save(self, book: Book) -> None:
        """Write the orders of *book*. Raises :class:`OperatorError` if that fails."""
        held = tuple(_Held(*subject, order) for subject, order in book.entries.items())
        self._file.save(held)
