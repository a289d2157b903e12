"""Stores operators' orders in ``overrides.json``.

The copy in the state directory outlives a reboot. The one in the runtime directory counts while
its boot lasts: ``plan`` and dry runs read it, and the state directory may be full. Format 1 has
only that copy, and neither stamps nor ended orders.
"""

import os
import time
from pathlib import Path
from typing import Final, Literal, final

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from lvskeeper.daemon.runtime.saved_file import save_state, this_kernel
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.ipvs.overrides import Book, Order, Stamp, Subject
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
    format: Literal[1, 2] = 1
    boot: float = 0.0
    """When the monotonic clock of these orders began, in seconds since 1970."""
    ended: tuple[tuple[Subject, Stamp], ...] = ()


@final
class OverrideFile:
    """Stores the orders of a :class:`Book`."""

    def __init__(self, run_dir: Path, state_dir: Path | None = None) -> None:
        self._running = run_dir / _FILE
        self._lasting = None if state_dir is None or state_dir == run_dir else state_dir / _FILE
        self.damage: OperatorError | None = None
        """Why :meth:`load` could not use the copy in the state directory."""

    def load(self) -> Book:
        """Return the saved orders; none if no copy can be used."""
        saved = self._read(self._running)
        if saved is None or saved.kernel != this_kernel():
            saved = self._read(self._lasting) if self._lasting else None
        if saved is None:
            return Book()
        shift = 0.0 if saved.kernel == this_kernel() else saved.boot - _boot()
        orders = {
            Subject(held.virtual, held.server): _revived(held.order, shift) for held in saved.held
        }
        return Book(orders, dict(saved.ended))

    def save(self, book: Book) -> None:
        """Write the orders for this boot. Raises :class:`OperatorError`."""
        save_state(self._running, _encode(book))

    def save_for_reboot(self, book: Book) -> None:
        """Write the orders to the state directory, if there is one; raises as :meth:`save` does."""
        if self._lasting is None:
            return
        try:
            save_state(self._lasting, _encode(book))
        except OperatorError as error:
            message = f"{error.message}; a reboot would undo the latest drain, weight or disable"
            hint = "The state directory must be writable and have free space."
            raise OperatorError(message, status=error.status, hint=hint) from error

    def _read(self, path: Path) -> _Saved | None:
        try:
            return msgspec.json.decode(path.read_bytes(), type=_Saved)
        except OSError:
            return None  # the director reports each state file that it cannot open
        except (msgspec.DecodeError, UnicodeDecodeError) as error:
            if path == self._lasting:
                message = f"the orders in {path} cannot be read: {error}"
                hint = "Give each drain, weight and disable again."
                self.damage = OperatorError(message, status=ExitStatus.KERNEL, hint=hint)
            return None


def _boot() -> float:
    return time.time() - time.monotonic()


def _encode(book: Book) -> bytes:
    held = tuple(_Held(*subject, order) for subject, order in book.entries.items())
    return msgspec.json.encode(_Saved(this_kernel(), held, 2, _boot(), tuple(book.ended.items())))


def _revived(order: Order, shift: float) -> Order:
    """Return *order* on the monotonic clock of this boot, which is *shift* seconds ahead."""
    until, deadline, orphaned = (
        None if moment is None else moment + shift
        for moment in (order.until, order.deadline, order.orphaned)
    )
    since = min(order.since + shift, time.monotonic())  # the clock may not be set yet
    return replace(
        order,
        since=since,
        until=until,
        deadline=deadline,
        orphaned=orphaned,
        reason=escape_controls(order.reason),
        stamp=order.stamp if order.stamp.given else Stamp(_boot() + since, os.uname().nodename),
    )
