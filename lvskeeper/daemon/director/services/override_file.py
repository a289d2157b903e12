"""Stores operators' orders in the runtime directory, for restarts of the daemon.

Times are on the monotonic clock, which restarts at boot. So the file is ignored after a boot, and
in another network namespace.
"""

from pathlib import Path
from typing import Final, final

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from lvskeeper.daemon.runtime.saved_file import save_state, this_kernel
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
class _Saved(Struct, frozen=True):
    kernel: str
    held: tuple[_Held, ...]


@final
class OverrideFile:
    """Stores the orders of a :class:`Book` in ``overrides.json``."""

    def __init__(self, run_dir: Path) -> None:
        self._path = run_dir / _FILE

    def load(self) -> Book:
        """Return the saved orders; none if the file is missing, damaged, or of another boot."""
        try:
            saved = msgspec.json.decode(self._path.read_bytes(), type=_Saved)
        except (OSError, msgspec.DecodeError):
            return Book()
        if saved.kernel != this_kernel():
            return Book()
        return Book(
            {
                Subject(one.virtual, one.server): replace(
                    one.order, reason=escape_controls(one.order.reason)
                )
                for one in saved.held
            }
        )

    def save(self, book: Book) -> None:
        """Write the orders of *book*. Raises :class:`OperatorError` if that fails."""
        held = tuple(_Held(*subject, order) for subject, order in book.entries.items())
        save_state(self._path, msgspec.json.encode(_Saved(this_kernel(), held)))
