"""What :class:`~lvskeeper.core.sync.exchange.Exchange` asks of the IPVS process."""

from enum import Enum, auto
from typing import final

from lvskeeper.core.sync.transfer.conntrackd import Request


@final
class Step(Enum):
    """Work that the next effect waits for. A failure skips the rest, and calls ``on_lost``."""

    START = auto()
    """Start conntrackd, or restart it, in the ``wanted_mode``; then call ``on_started``."""
    KILL = auto()
    FILL = auto()
    """Look for hidden connections, and apply ``on_fill`` while no connection is young."""
    FIND_HIDDEN = auto()
    """Look for hidden connections; without any, call ``rebuild_cache``."""
    REPORT_ALL = auto()
    """Let the kernel report its entries, because conntrackd must not list them."""
    COPY_YOUNG = auto()
    """Send the handshakes, and the connections that ``copy_after`` holds back."""
    REMOVE_BEACON = auto()
    READ_COPIES = auto()
    """Give the present copies to the ``search``."""


@final
class Task(Enum):
    """Work that runs beside the polls; the value names its job."""

    POLL = "state sync"
    FREE_CLIENT_PORTS = "blocked client ports"
    FREE_LOCAL_PORTS = "blocked local ports"
    REPLACE_LOCAL_PORTS = "refused local ports"
    FIND_MISSED_ENDS = "missed ends"


@final
class News(Enum):
    """What the log and ``copy_after`` must know."""

    PEER_FOUND = auto()
    PEER_LOST = auto()
    WITHHOLDS = auto()
    TOOK_OVER = auto()
    LOST_INSTANCE = auto()


type Effect = Request | Step | Task | News
