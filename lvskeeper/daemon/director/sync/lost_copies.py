"""Asks the peer for its connections again when IPVS has deleted the copy of one.

That happens after a client has used its port again: the entry of the earlier connection expires
here, or a sync message replaces it, and IPVS deletes whatever conntrack has for that port.
"""

import time
from collections.abc import Callable, Iterator
from math import inf
from typing import Final, final

from lvskeeper.core.fullnat.conntrackd import transfer_pause
from lvskeeper.daemon.director.base.component import Component, Director, Job
from lvskeeper.daemon.director.sync.conntrack_sync import ConntrackSync
from lvskeeper.daemon.ipc.channel import SyncRole
from lvskeeper.errors import for_operator
from lvskeeper.kernel.conntrack.copy_events import DeletedCopies
from lvskeeper.kernel.conntrack.table_size import entries
from lvskeeper.typing_compat import override

INTERVAL: Final = 1.0


@final
class LostCopies(Component):
    """Listens while the peer of a pair may serve connections."""

    def __init__(
        self, director: Director, role: Callable[[], SyncRole], sync: ConntrackSync
    ) -> None:
        super().__init__(director)
        self._role, self._sync = role, sync
        self._listener: DeletedCopies | None = None
        self._next_pull = -inf
        self._lacks_copies = False

    @override
    def jobs(self) -> Iterator[Job]:
        yield Job("lost copies", self._follow, INTERVAL)

    @override
    async def close(self) -> None:
        if self._listener:
            self._listener.close()
            self._listener, self._lacks_copies = None, False

    async def _follow(self) -> None:
        sync, now = self._director.spec.state_sync, time.monotonic()
        if not (sync and sync.tracks and sync.by_vrrp) or self._role().alone:
            await self.close()
            return
        try:
            self._listener = self._listener or DeletedCopies()
            self._lacks_copies |= self._listener.take()
        except OSError as error:
            raise for_operator(error) from error
        if self._lacks_copies and now < self._next_pull:
            self._sync.note_deleted_copies()
        elif self._lacks_copies:
            self._lacks_copies, self._next_pull = False, now + transfer_pause(entries())
            await self._sync.pull()
