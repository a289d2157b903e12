"""Stores operators' orders in ``overrides.json``.

The copy in the state directory survives a reboot. The copy in the runtime directory takes
precedence until the next boot: ``plan`` and dry runs read it, and the state directory may be full.
Format 1 has only the runtime copy, and neither stamps nor ended orders.
"""

import contextlib
import os
import time
from pathlib import Path
from typing import Final, Literal, final

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from lvskeeper.core.ipvs.overrides import Book, Order, Stamp, Subject
from lvskeeper.core.ipvs.types import DestKey
from lvskeeper.daemon.runtime.saved_file import save_state, this_kernel
from lvskeeper.errors import ExitStatus, NotStoredError, OperatorError
from lvskeeper.kernel.system.safe_paths import remove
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
    """The Unix time at which the monotonic clock of these orders was 0."""
    ended: tuple[tuple[Subject, Stamp], ...] = ()
    lapsed: tuple[_Held, ...] = ()


@final
class OverrideFile:
    """Stores the orders of a :class:`Book`."""

    def __init__(self, run_dir: Path, state_dir: Path | None = None) -> None:
        self._running = run_dir / _FILE
        self._lasting = None if state_dir is None or state_dir == run_dir else state_dir / _FILE
        self._written: dict[Path, object] = {}
        """The content last written to each copy, so that a retry rewrites only the failed copy."""
        self.damage: OperatorError | None = None
        """Why :meth:`load` could not use the copy in the state directory."""

    def load(self) -> Book:
        """Return the saved orders; none if no copy can be used."""
        saved = self._read(self._running)
        if saved is None or saved.kernel != this_kernel():
            saved = self._read(self._lasting) if self._lasting else None
        if saved is None:
            return Book()
        boot = None if saved.kernel == this_kernel() else saved.boot
        orders, lapsed = (
            {Subject(held.virtual, held.server): _restored(held.order, boot) for held in part}
            for part in (saved.held, saved.lapsed)
        )
        return Book(orders, dict(saved.ended), lapsed)

    def save(self, book: Book) -> None:
        """Write each copy that can be written. Raises :class:`OperatorError` if one cannot."""
        running = self._write(self._running, book)
        lasting = running if self._lasting is None else self._write(self._lasting, book)
        if running is not None and lasting is None:
            # Remove the outdated runtime copy, which the next IPVS process would prefer.
            with contextlib.suppress(OSError):
                remove(self._running)
                raise _with_consequence(running, "`plan` does not see")
        if running is not None:
            raise _with_consequence(running, "a restart would undo")
        if lasting is not None:
            raise _with_consequence(lasting, "a reboot would undo")

    def _write(self, path: Path, book: Book) -> OperatorError | None:
        orders = dict(book.entries), dict(book.ended), dict(book.lapsed)
        if self._written.pop(path, None) != orders:
            try:
                save_state(path, _encode(book))
            except OperatorError as error:
                return error
        self._written[path] = orders
        return None

    def _read(self, path: Path) -> _Saved | None:
        try:
            return msgspec.json.decode(path.read_bytes(), type=_Saved)
        except OSError:
            return None  # the IPVS process reports each state file that it cannot open
        except (msgspec.DecodeError, UnicodeDecodeError) as error:
            if path == self._lasting:
                message = f"the orders in {path} cannot be read: {error}"
                hint = "Give each drain, weight and disable again."
                self.damage = OperatorError(message, status=ExitStatus.KERNEL, hint=hint)
            return None


def _with_consequence(error: OperatorError, consequence: str) -> OperatorError:
    message = f"{error.message}; {consequence} the latest drain, weight or disable"
    return NotStoredError(message, status=error.status, hint=error.hint)


def boot_time() -> float:
    """Return the time of day at which the monotonic clock was 0."""
    return time.time() - time.monotonic()


def _encode(book: Book) -> bytes:
    held, lapsed = (
        tuple(_Held(*subject, order) for subject, order in part.items())
        for part in (book.entries, book.lapsed)
    )
    ended = tuple(book.ended.items())
    return msgspec.json.encode(_Saved(this_kernel(), held, 2, boot_time(), ended, lapsed))


def _restored(order: Order, boot: float | None) -> Order:
    """Return *order* on this boot's monotonic clock; *boot* is the time of an earlier boot."""
    if order.boot is None:
        order = replace(order, boot=boot)
    order = order.on_clock(boot_time())
    given = Stamp(boot_time() + order.since, os.uname().nodename)
    stamp = order.stamp if order.stamp.given else given
    return replace(order, reason=escape_controls(order.reason), stamp=stamp)
