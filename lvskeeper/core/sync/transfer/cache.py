"""conntrackd's internal cache: the connections that it sends, and whose ends it sends."""

from typing import Final, final

from lvskeeper.core.sync.effects import Effect, Step
from lvskeeper.core.sync.transfer.conntrackd import Request
from lvskeeper.core.sync.transfer.hiding import Hiding


@final
class Cache:
    """Each method returns the effects that bring the cache into the new state."""

    def __init__(self) -> None:
        self.hiding: Final = Hiding()
        self.needs_rebuild = False
        self.is_new = False
        """Whether conntrackd has listed the kernel's table by itself, as it does at its start."""
        self.lacks_entries = False
        """Whether the kernel may have entries from the peer that conntrackd would not send back."""
        self.is_empty = False
        """Whether a master has skipped its listing, so that a returning peer would get nothing."""
        self.withheld: int | None = None
        """While it is empty because no client arrives: how many connections it had."""
        self._is_listed = False
        """False after mere reports: they miss entries without events, as from before state sync."""

    @property
    def is_complete(self) -> bool:
        """Whether it has all connections of the kernel, once the current reports have ended."""
        return self._is_listed and not (self.lacks_entries or self.needs_rebuild)

    def flush(self, *, stays_empty: bool, withheld: int | None = None) -> list[Effect]:
        """Forget all connections; the kernel keeps them."""
        self.is_empty, self.withheld = stays_empty, withheld
        self._is_listed, self.lacks_entries, self.is_new = False, True, False
        return [Request.FLUSH_OWN]

    def list_all(self) -> list[Effect]:
        """Replace its connections with all of the kernel."""
        effects = self.flush(stays_empty=False)
        self._is_listed, self.lacks_entries = True, False
        return [*effects, Request.RESYNC]

    def report_all(self, now: float) -> list[Effect]:
        """Add what it lacks without a listing, which has to wait for hidden connections to end."""
        effects = self.flush(stays_empty=False) if self.is_new else []
        if self.lacks_entries:
            effects.append(Step.REPORT_ALL)
        self.is_empty, self.withheld, self.lacks_entries = False, None, False
        self.hiding.postpone_listing(now)
        return effects
