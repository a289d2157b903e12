"""With ``copy_after``, only one director knows the local ports of its short connections.

A director that stops serving must free them. The peer can give them to other clients; this kernel
would then silently choose another port for the copy, and a move would reset that connection. A
director that serves must keep them, because its servers have them in TIME_WAIT.

A new master may choose a port that the peer has just used. The server answers that SYN with an ACK,
with ``tcp_rfc1337`` however often the client tries. So the master replaces such ports for a while.
"""

from math import inf
from typing import Final, final

TIME_WAIT: Final = 70
"""Seconds; a Linux server keeps such a port for 60, and its timer may be late."""


@final
class LocalPorts:
    """When to free them."""

    def __init__(self) -> None:
        self.is_owed = False
        """Whether this backup has yet to free them."""
        self.deletion: object | None = None
        """Stands for the deletion that may run now; any other one must end."""
        self.freed_as_master_at = -inf
        self._has_served = False

    def follow_master(self, now: float, *, sends: bool, withholds: bool) -> None:
        """Let a master that no longer gets clients free them too."""
        if not withholds:
            self.deletion = None
        elif self._has_served:
            self.deletion, self.freed_as_master_at = object(), now
        self._has_served = sends and not withholds

    def follow_role(self, *, serves: bool) -> None:
        """Note a new role."""
        self.is_owed = not serves
        self.deletion = None
        if not serves:
            self._has_served = False
