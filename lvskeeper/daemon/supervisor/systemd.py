"""Reports the daemon's state to systemd with sd_notify(3), from the heartbeats of the roles.

A message is one datagram of ``NAME=value`` lines to the socket that ``NOTIFY_SOCKET`` names. A busy
systemd reads nothing for a while, for example during a long ``daemon-reload``. The messages then
wait in a queue while the daemon works on. None may be lost: without its ``READY=1`` systemd would
kill a working service.
"""

import asyncio
import contextlib
import os
import time
from collections.abc import Callable, Collection, Iterable, MutableMapping, Sequence
from typing import Final, final

from msgspec import Struct, field
lazy import asyncio_dgram

from lvskeeper.daemon.ipc.channel import Applied, Heartbeat
from lvskeeper.daemon.specs.role_name import RoleName
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.status.problem_text import briefly
from lvskeeper.observe.status.text_table import format_summary

ROUND_SHARE: Final = 0.5
"""Share of ``WatchdogSec`` that a role may need for a round. If it needs more, the watchdog gets no
ping. The rest of the time must suffice to kill a stuck role and to start a new one.
"""

RETRY_DELAY: Final = 1.0
"""Seconds until the next attempt when systemd's socket is gone."""

PING_SHARE: Final = 0.25
"""Share of ``WatchdogSec`` between two watchdog pings."""


@final
class SystemdNotifier:
    """Sends messages to systemd, or nothing if ``NOTIFY_SOCKET`` is not set."""

    def __init__(self, environment: MutableMapping[str, str] | None = None) -> None:
        """Remove the settings from *environment*, so that child processes do not inherit them."""
        environment = os.environ if environment is None else environment
        self._address = environment.pop("NOTIFY_SOCKET", "")
        limit = environment.pop("WATCHDOG_USEC", "")
        watched_pid = environment.pop("WATCHDOG_PID", "")
        is_watched = not watched_pid or watched_pid == str(os.getpid())
        self.watchdog_limit: Final = int(limit) / 1e6 if is_watched and limit.isdigit() else 0.0
        """Seconds without :meth:`alive` after which systemd kills the daemon; 0 for no limit."""
        self._status = ""
        self._waiting: Final[asyncio.Queue[bytes]] = asyncio.Queue()
        self._sender: asyncio.Task[None] | None = None

    @property
    def is_connected(self) -> bool:
        """Whether systemd has given a socket."""
        return self._address.startswith(("/", "@"))

    def ready(self, status: str) -> None:
        """Report that the daemon is ready, with *status* as text."""
        self._status = status
        self._send("READY=1", f"STATUS={status}")

    def status(self, status: str) -> None:
        """Report a new status text. While other messages wait, leave that to the next call."""
        if status != self._status and self._waiting.empty():
            self._status = status
            self._send(f"STATUS={status}")

    def reloading(self) -> None:
        """Report that a reload began; :meth:`ready` ends it. systemd needs both fields at once."""
        usec = time.clock_gettime_ns(time.CLOCK_MONOTONIC) // 1000
        self._send("RELOADING=1", f"MONOTONIC_USEC={usec}", "STATUS=reloading")
        self._status = "reloading"

    def stopping(self, reason: str) -> None:
        """Report that the daemon is about to stop."""
        self._send("STOPPING=1", f"STATUS=stopping: {reason}")

    def alive(self) -> None:
        """Ping the watchdog."""
        self._send("WATCHDOG=1")

    def close(self) -> None:
        """Stop sending."""
        if self._sender is not None:
            self._sender.cancel()

    def _send(self, *lines: str) -> None:
        if self.is_connected:
            text = "\n".join(line.replace("\n", " ") for line in lines)
            self._waiting.put_nowait(text.encode(errors="backslashreplace"))
            self._sender = self._sender or asyncio.create_task(self._deliver())

    async def _deliver(self) -> None:
        """Send the messages in order; wait while systemd's queue is full."""
        address = self._address.replace("@", "\0", 1)
        message = b""
        while True:
            with (
                contextlib.suppress(OSError),  # systemd is gone, or has a new socket
                contextlib.closing(await asyncio_dgram.connect(address)) as stream,
            ):
                while True:
                    message = message or await self._waiting.get()
                    await stream.send(message)
                    message = b""
            await asyncio.sleep(RETRY_DELAY)


@final
class ProgressWatch(Struct):
    """Checks whether the roles make progress, by the rounds that their heartbeats count.

    A heartbeat alone only shows that the event loop runs. For the IPVS process, a round is a
    finished comparison with the kernel's tables. For the router, it is a retry of whatever has
    failed so far.
    """

    rounds: dict[str, int] = field(default_factory=dict)
    moved: dict[str, float] = field(default_factory=dict)
    """When the number of rounds of each role last grew."""

    def on_beat(self, role: str, rounds: int, now: float) -> None:
        """Record that *role* has finished *rounds* rounds since it started."""
        if self.rounds.get(role) != rounds:
            self.rounds[role] = rounds
            self.moved[role] = now

    def all_move(self, roles: Iterable[str], now: float, timeout: float) -> bool:
        """Return whether each of *roles* finished a round within *timeout* seconds.

        For a role without any heartbeat so far, the time runs from the first call that names it.
        """
        return all(now - self.moved.setdefault(role, now) <= timeout for role in roles)


@final
class SystemdStatus:
    """Reports to systemd what the daemon serves and that it works."""

    def __init__(
        self, systemd: SystemdNotifier | None = None, clock: Callable[[], float] = time.monotonic
    ) -> None:
        self._systemd = systemd or SystemdNotifier()
        self._clock = clock
        self._progress = ProgressWatch()
        self._pinged = clock()
        self._counts: dict[RoleName, tuple[int, int]] = {}
        self._serves = False
        self._problem = ""

    def on_problems(self, problems: Sequence[Problem]) -> None:
        """Show the worst of *problems* in the status line."""
        self._problem = briefly(problems)

    def on_ready(self, applied: Applied | None = None) -> None:
        """Report that *applied* is served, or that the old configuration still is."""
        if applied is not None:
            self._counts[RoleName.DIRECTOR] = (
                self._counts.get(RoleName.DIRECTOR, (0, 0))[0], applied.real_servers,
            )  # fmt: skip
            self._counts[RoleName.ROUTER] = (
                self._counts.get(RoleName.ROUTER, (0, 0))[0], applied.instances,
            )  # fmt: skip
        self._serves = True
        self._systemd.ready(self._summary())

    def on_reload(self) -> None:
        """Report that a reload begins; :meth:`on_ready` ends it."""
        self._serves = False
        self._systemd.reloading()

    def on_stop(self, reason: str) -> None:
        """Report that a stop was requested."""
        self._serves = False
        self._systemd.stopping(reason)

    def on_beat(self, role: RoleName, beat: Heartbeat, wanted: Collection[RoleName]) -> None:
        """Process the heartbeat *beat* of *role*; *wanted* are the roles that must run."""
        now = self._clock()
        self._progress.on_beat(role, beat.rounds, now)
        if self._serves:
            self._counts[role] = (beat.good, beat.total)
            self._systemd.status(self._summary())
        limit = self._systemd.watchdog_limit
        if (
            limit
            and now - self._pinged >= limit * PING_SHARE
            and self._progress.all_move(wanted, now, limit * ROUND_SHARE)
        ):
            self._pinged = now
            self._systemd.alive()

    def close(self) -> None:
        """Close the socket."""
        self._systemd.close()

    def _summary(self) -> str:
        masters, instances = self._counts.get(RoleName.ROUTER, (0, 0))
        up, servers = self._counts.get(RoleName.DIRECTOR, (0, 0))
        return "; ".join(
            filter(None, (format_summary(masters, instances, up, servers), self._problem))
        )
