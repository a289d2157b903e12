"""A small nftables table that is always written as a whole.

No socket owns it, because the kernel would refuse a saved ruleset that has a copy of it.
"""

import threading
from typing import Final, final

from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.fullnat.nft_parts import removal
from lvskeeper.kernel.nft.client import table_handle
from lvskeeper.kernel.nft.dumps import TableReader
from lvskeeper.kernel.nft.libnftables import Context
from lvskeeper.kernel_names import numbered


@final
class SmallTable:
    """The table *name*. Its methods block, and raise :class:`OperatorError` with its *purpose*."""

    def __init__(self, name: str, purpose: str) -> None:
        self._name: Final = name
        self._purpose: Final = purpose
        self._lock: Final = threading.Lock()
        self._context: Context | None = None
        self._text = ""
        self._written: tuple[object, ...] = ()

    def write(self, text: str) -> None:
        """Replace the table by *text*; an empty one removes it."""
        with self._lock:
            self._write(text)

    def restore(self) -> None:
        """Undo a flush of the ruleset, or the loading of a saved copy."""
        with self._lock:
            self._write(self._text)

    def _write(self, text: str) -> None:
        found = self._fingerprint()
        if text == self._text and found == self._written and bool(found) is bool(text):
            return
        self._context = self._context or Context()
        if errors := self._context.run(removal(self._name) + text):
            message = f"nftables cannot {self._purpose}: {errors.strip().splitlines()[0]}"
            raise OperatorError(message, status=ExitStatus.KERNEL)
        self._text, self._written = text, self._fingerprint()
        if not text:
            self._context = None

    def _fingerprint(self) -> tuple[object, ...]:
        if not table_handle(numbered(self._name)):
            return ()
        with TableReader(numbered(self._name)) as table:
            return table.fingerprint()
