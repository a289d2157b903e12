"""A small nftables table that is written as a whole.

No socket owns it, because the kernel would refuse a saved ruleset that has a copy of it.
"""

import threading
from collections.abc import Callable
from typing import Final, final

from lvskeeper.core.fullnat.nft_parts import removal
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.nft.client import tried_by_program
from lvskeeper.kernel.nft.dumps import TableReader
from lvskeeper.kernel.nft.generation import table_handle
from lvskeeper.kernel.nft.libnftables import Context
from lvskeeper.kernel_names import numbered

type Text = str | Callable[[], str]
"""The text of a table, or a function that builds a long text on demand."""


@final
class SmallTable:
    """The table *name*. Its methods block, and raise :class:`OperatorError` with its *purpose*."""

    def __init__(self, name: str, purpose: str, *, is_edited: bool = False) -> None:
        """With *is_edited*, a text has commands that change an existing table, which then stays."""
        self._is_edited: Final = is_edited
        self._name: Final = name
        self._purpose: Final = purpose
        self._lock: Final = threading.Lock()
        self._context: Context | None = None
        self._text: Text = ""
        self._written: tuple[object, ...] = ()

    def write(self, text: Text, edit: str | None = None) -> None:
        """Replace the table by *text*; an empty one removes it.

        If the table is unchanged since the last write, run only the commands in *edit*, which must
        have the same result.
        """
        with self._lock:
            if edit is not None and self._is_intact() and not (edit and self._run(edit)):
                self._text = text
            else:
                self._write(text)

    def restore(self) -> bool:
        """Undo a flush of the ruleset, or the loading of a saved copy; return whether it did."""
        with self._lock:
            before = self._written
            self._write(self._text)
            return self._written != before

    def _is_intact(self) -> bool:
        found = self._fingerprint()
        return found == self._written and bool(found) is bool(self._text)

    def _run(self, commands: str) -> str:
        self._context = self._context or Context()
        return self._context.run(commands)

    def _write(self, text: Text) -> None:
        if text == self._text and self._is_intact():
            return
        commands = text if isinstance(text, str) else text()
        if not (commands and self._is_edited):
            commands = removal(self._name) + commands
        # Prefer the program: the library would keep 2 MB, and more after a long text, so it is
        # reserved for the frequent edits.
        if not tried_by_program(commands) and (errors := self._run(commands)):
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
