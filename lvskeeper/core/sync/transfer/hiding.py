"""Decides when ``copy_after`` may hide short connections from conntrackd.

The entry of a hidden connection stays for two minutes, and the kernel does not report its removal.
So conntrackd must not list the kernel's table meanwhile: it would keep that entry for ever, and
each refresh would replace the peer's copy of a later connection from the same port. A listing waits
until these entries are gone; where it is urgent, the daemon has the kernel report all others.

Nothing is hidden beside a SYN proxy, UDP or SCTP. Their connections cause several events, so
conntrackd sends them as updates until its next listing, and an update keeps the server of a stale
copy from the same port.
"""

from math import inf
from typing import Final, final

MAX_TIME_WAIT: Final = 120
"""Seconds for which the kernel may keep a hidden entry: its default."""
OVERRUN_LISTING_DELAY: Final = MAX_TIME_WAIT + 80
"""Seconds after lost events until conntrackd lists the table; connections stay young for 60."""
OVERRUN_REPORT_DELAY: Final = 30.0
"""Seconds after lost events until the kernel reports the entries, as conntrackd usually waits."""
LISTING_TIMEOUT: Final = 60.0
"""Seconds that conntrackd may need for a listing."""
RETRY_INTERVAL: Final = 30.0
"""Seconds between two attempts at a postponed listing."""


@final
class Hiding:
    """Stops the hiding while one conntrackd has a listing ahead."""

    def __init__(self) -> None:
        self._overrun_at = -inf
        self._report_at = self._retry_at = inf

    def is_allowed(self, now: float) -> bool:
        """Return whether new connections may be hidden."""
        listed_at = self._overrun_at + OVERRUN_LISTING_DELAY + LISTING_TIMEOUT
        return self._retry_at == inf and now >= listed_at

    def on_overrun(self, now: float) -> None:
        """Note that conntrackd has lost events; each loss restarts its timer."""
        self._overrun_at, self._report_at = now, now + OVERRUN_REPORT_DELAY

    def take_report(self, now: float) -> bool:
        """Return true once when the kernel must repeat what conntrackd has lost."""
        if is_due := now >= self._report_at:
            self._report_at = inf
        return is_due

    def postpone_listing(self, now: float) -> None:
        """Note that a listing must follow; only it finds entries without events or labels."""
        self._retry_at = now + RETRY_INTERVAL

    def is_listing_due(self, now: float) -> bool:
        """Return whether to try a postponed listing."""
        return now >= self._retry_at

    def on_listing(self) -> None:
        """Note that conntrackd has listed the table."""
        self._retry_at = inf
