"""Deletes the short connections of a new backup, because the master does not know them.

The master can give their local ports to other clients. This kernel would then silently choose
another port for the copy, and a move would reset that connection.
"""

import asyncio
import threading
from itertools import takewhile
from typing import Final, final

from lvskeeper.daemon.director.sync.ended_connections import walk_in_thread
from lvskeeper.kernel.conntrack.ended_entries import forget_leftovers


@final
class LeftoverEntries:
    """One deletion for each time that the director becomes backup."""

    def __init__(self) -> None:
        self.due: Final = asyncio.Event()
        self.is_pending = False
        self.needs_copies = False
        """Whether the master must send its connections again, which replaces the wrong copies."""
        self._outdated = threading.Event()

    def follow_role(self, *, is_backup: bool) -> None:
        """Stop a running deletion; a backup needs a new one, which starts with :attr:`due`."""
        self._outdated.set()
        self._outdated = threading.Event()
        self.due.clear()
        self.is_pending, self.needs_copies = is_backup, False

    async def delete(self) -> None:
        """Delete the entries. Raises :class:`OperatorError`, and then stays due."""
        if not self.due.is_set():
            return
        outdated = self._outdated
        await walk_in_thread(
            lambda conntrack: takewhile(
                lambda _: not outdated.is_set(), forget_leftovers(conntrack)
            )
        )
        if not outdated.is_set():
            self.due.clear()
            self.is_pending, self.needs_copies = False, True
