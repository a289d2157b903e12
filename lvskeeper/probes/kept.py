"""Connections that stay open between two probes, for ``keep_connection``.

An idle connection stays in epoll. So it is closed as soon as the server ends it, and a probe on it
costs only the system calls that send and receive.
"""

import asyncio
import contextlib
from collections.abc import Iterable
from itertools import islice
from math import inf
from time import monotonic
from typing import TYPE_CHECKING, Final, TypeAlias, final

from lvskeeper.core.health.spec import CheckSpec
from lvskeeper.probes.engine import Engine, Flow
from lvskeeper.units import Address

if TYPE_CHECKING:
    from lvskeeper.probes.tls import TlsSession

MAX_KEPT: Final = 16_384
"""The limit of idle connections; further checks connect for each probe."""
SWEEP_INTERVAL: Final = 1.0
"""Seconds between two searches for idle connections that no probe may use any more."""
MAX_SWEPT: Final = 512
"""The limit of connections that one search closes."""
_MAX_UNREAD: Final = 65_536

Key: TypeAlias = tuple[CheckSpec, str | None]
"""The check, and the server name for TLS, which can differ between its URLs."""


@final
class KeptConnection(Flow):
    """A connection that outlives its probes. While it is idle, this flow has its socket."""

    __slots__ = ("_idle", "expiry", "opened", "session")

    def __init__(self, engine: Engine, key: Key, idle: "dict[Key, KeptConnection]") -> None:
        super().__init__(engine, key)
        self._idle = idle
        self.session: TlsSession | None = None
        self.opened = monotonic()
        # Each check has its own phase, so that connections of one start do not all end together.
        interval = key[0].reconnect_interval
        phase = hash(key) % 1000 / 1000 * interval
        self.expiry = self.opened + interval - (self.opened + phase) % interval

    def _begin(self) -> None:
        raise AssertionError("only a probe opens a connection")

    def ready(self, mask: int) -> None:  # noqa: ARG002 - any event ends it
        """Close the connection: the server has ended it, or sends data without a request."""
        self.close()

    def fail(self, error: Exception) -> None:  # noqa: ARG002 - no check waits for a result
        """Close the connection, because epoll cannot watch it."""
        self.close()

    def close(self) -> None:
        """Close the connection if it is idle."""
        if (sock := self._sock) is None:
            return
        del self._idle[self.key]
        with contextlib.suppress(OSError):
            sock.recv(_MAX_UNREAD)  # unread data would turn the close into a reset
        if self.session is not None:
            with contextlib.suppress(OSError):
                sock.send(self.session.farewell())
        self._close()


@final
class KeptConnections:
    """The idle connections of all checks: at most one for each key."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._idle: dict[Key, KeptConnection] = {}
        self._valid_from = -inf
        """Connections that were opened earlier are not used again."""
        self._valid_from_by_address: dict[Address, float] = {}
        self._timer: asyncio.TimerHandle | None = None

    def new(self, key: Key) -> KeptConnection:
        """Return the record of a connection that a probe is about to open."""
        return KeptConnection(self._engine, key, self._idle)

    def take(self, key: Key, probe: Flow) -> KeptConnection | None:
        """Give *probe* the socket of the idle connection for *key*, if there is a valid one."""
        connection = self._idle.get(key)
        if connection is None:
            return None
        if not self._is_valid(connection, monotonic()):
            connection.close()
            return None
        del self._idle[key]
        connection.pass_socket_to(probe)
        return connection

    def put(self, connection: KeptConnection, probe: Flow) -> bool:
        """Take the socket of *probe* for the next probe; return whether there was room."""
        if (older := self._idle.get(connection.key)) is not None:
            older.close()
        if len(self._idle) >= MAX_KEPT:
            return False
        self._idle[connection.key] = connection
        probe.pass_socket_to(connection)
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(SWEEP_INTERVAL, self._sweep)
        return True

    def shrink_to(self, count: int) -> None:
        """Close idle connections above *count*, because probes need their descriptors."""
        idle = self._idle
        while idle and len(idle) > count:
            next(reversed(idle.values())).close()  # the oldest is the next to be used

    def renew(self, addresses: Iterable[Address]) -> None:
        """Let the next probes of *addresses* open new connections."""
        if self._timer is not None:
            self._valid_from_by_address.update(dict.fromkeys(addresses, monotonic()))

    def renew_all(self) -> None:
        """Let all next probes open new connections."""
        self._valid_from = monotonic()
        self._valid_from_by_address.clear()

    def close(self) -> None:
        """Close all idle connections."""
        if self._timer is not None:
            self._timer.cancel()
        for connection in list(self._idle.values()):
            connection.close()

    def _is_valid(self, connection: KeptConnection, now: float) -> bool:
        valid_from = self._valid_from_by_address.get(connection.key[0].address, self._valid_from)
        return valid_from < connection.opened and now < connection.expiry

    def _sweep(self) -> None:
        """Close what no probe will take, such as the connections of removed or paused checks."""
        now, valid_from = monotonic(), self._valid_from
        ended = (
            connection
            for connection in self._idle.values()
            if connection.expiry <= now or connection.opened <= valid_from
        )
        for connection in list(islice(ended, MAX_SWEPT)):
            connection.close()
        self._timer = asyncio.get_running_loop().call_later(SWEEP_INTERVAL, self._sweep)
