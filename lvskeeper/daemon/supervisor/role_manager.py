"""Starts, watches and stops the roles."""

import asyncio
import contextlib
import importlib
import socket
import time
from collections import deque
from collections.abc import Callable, Coroutine, Mapping
from typing import Final, final

import msgspec
from msgspec import Struct, field

from lvskeeper.daemon.ipc.channel import Apply, Channel, Stop, Stopped
from lvskeeper.daemon.ipc.requests import NOTHING
from lvskeeper.daemon.runtime.backoff import Backoff
from lvskeeper.daemon.runtime.fork import describe_status, fork_child, wait_for_exit
from lvskeeper.daemon.specs.role_name import RoleName
from lvskeeper.daemon.supervisor.role_process import News, RoleProcess
from lvskeeper.observe.events import catalogue as events
from lvskeeper.observe.logs.render import Emit
from lvskeeper.observe.views.role_title import role_title
from lvskeeper.units import format_duration

SHARED: Final = (
    "hashlib",
    "lvskeeper.daemon.specs.director",
    "lvskeeper.daemon.notify.script_events",
    "lvskeeper.daemon.notify.fifos",
    "lvskeeper.kernel.network.neighbours",
    "lvskeeper.kernel.netlink.rtnetlink",
    "lvskeeper.kernel.netlink.rtnetlink_monitor",
    "lvskeeper.observe.events.vips",
)
"""Modules that several child processes need. The supervisor imports them once, before it forks."""

MAX_DEATHS: Final = 100
"""Deaths of a role that are remembered."""

CRASH_LOOP: Final = (3, 120.0)
"""A crash loop is this number of deaths within this number of seconds."""
CRASH_LOOP_END_DELAY: Final = 10.0
"""Seconds that a process must live to end a crash loop."""

STOP_TIMEOUT: Final = 20.0
"""Seconds. How long a role may take to remove lvskeeper's entries from the kernel."""


@final
class _StopTime(msgspec.Struct, frozen=True):
    """All that the supervisor reads of the router's spec."""

    stop_time: float = 0.0


@final
class RoleSlot(Struct):
    """A role's current process and its configuration."""

    name: RoleName
    main: Callable[[socket.socket], int]
    role: RoleProcess | None = None
    spec: msgspec.Raw = field(default_factory=lambda: NOTHING)
    """The configuration that was applied last."""
    backoff: Backoff = field(
        default_factory=lambda: Backoff(first=0.1, longest=5.0, stable_after=30.0)
    )
    pause: float = 0.0
    """Seconds until the next process starts in place of the last one."""
    died: bool = False
    deaths: deque[float] = field(default_factory=lambda: deque(maxlen=MAX_DEATHS))
    """When its last processes died, in monotonic seconds."""
    starting: asyncio.Lock = field(default_factory=asyncio.Lock)
    """Held while the process is being started."""

    def keeps_dying(self, now: float) -> bool:
        """Return whether the role is in a crash loop."""
        count, span = CRASH_LOOP
        often = len(self.deaths) >= count and now - self.deaths[-count] < span
        return often and (self.role is None or now - self.role.born < CRASH_LOOP_END_DELAY)


@final
class RoleManager:
    """Keeps a process running for each role that has work."""

    def __init__(
        self,
        mains: Mapping[RoleName, Callable[[socket.socket], int]],
        emit: Emit,
        on_news: Callable[[RoleSlot, News], None],
        on_death: Callable[[], None],
    ) -> None:
        """*mains* has each role's main function, which gets one end of a channel."""
        self.slots: Final = {name: RoleSlot(name, mains[name]) for name in RoleName}
        self.director: Final = self.slots[RoleName.DIRECTOR]
        self.router: Final = self.slots[RoleName.ROUTER]
        self.bfd: Final = self.slots[RoleName.BFD]
        self.leaving = False
        """The daemon is about to stop."""
        self._emit = emit
        self._on_news = on_news
        self._on_death = on_death

    def begin(self, tasks: asyncio.TaskGroup) -> None:
        """Start all background work in *tasks* from now on."""
        self._tasks = tasks
        for name in SHARED:
            importlib.import_module(name)

    def start_task(self, work: Coroutine[object, object, None]) -> None:
        """Run *work* in the background."""
        self._tasks.create_task(work)

    def send(self, slot: RoleSlot, message: msgspec.Struct) -> None:
        """Send *message* to the role of *slot*, if it runs."""
        if slot.role is not None:
            self._tasks.create_task(slot.role.send(message))

    async def ensure_running(self, slot: RoleSlot) -> RoleProcess:
        """Return the role of *slot*; start it first if it does not run."""
        async with slot.starting:
            return slot.role or await self._spawn(slot)

    def discard(self, slot: RoleSlot) -> None:
        """Kill the role of *slot* and leave its entries; a new one starts only when needed."""
        role, slot.role = slot.role, None
        if role is not None:
            role.kill()

    async def stop(self, slot: RoleSlot, *, remove: bool) -> Stopped:
        """Stop the role of *slot* for good; with *remove* it takes its entries out of the kernel.

        If its process is dead or stuck, a new process removes the entries.
        """
        spec, slot.spec = slot.spec, NOTHING
        has_entries = spec != NOTHING and (remove or slot is self.router)
        if slot.role is None and not has_entries:
            return Stopped(kept=spec != NOTHING)
        reason = ""
        for _ in range(2 if has_entries else 1):
            try:
                return await self._stop_once(slot, spec, remove=remove)
            except OSError as error:  # includes ConnectionError and TimeoutError
                reason = f"the {role_title(slot.name)} did not stop: {str(error) or 'no answer'}"
        return Stopped(kept=False, left=(reason,))

    async def _stop_once(self, slot: RoleSlot, spec: msgspec.Raw, *, remove: bool) -> Stopped:
        is_router = slot is self.router and spec != NOTHING
        more = msgspec.json.decode(spec, type=_StopTime).stop_time if is_router else 0.0
        role = await self.ensure_running(slot)
        try:
            if slot is self.director and remove and spec != NOTHING and not role.configured:
                # Send a new process the configuration first: only that says whether to keep the
                # entries, and the state files may lack some of them.
                await role.command(Apply(0, spec), STOP_TIMEOUT)
            slot.role = None  # after the wait, or a cancelled reload would lose the process
            answer = await role.command(Stop(remove), STOP_TIMEOUT + more)
        except OSError:
            slot.role = None
            role.kill()
            raise
        assert isinstance(answer, Stopped)
        return answer

    async def _spawn(self, slot: RoleSlot) -> RoleProcess:
        if slot is not self.director:
            # Import the role before the fork, so that its processes share the modules and a new one
            # starts at once.
            importlib.import_module(f"lvskeeper.daemon.{slot.name}.role")
        child = fork_child(slot.name, slot.main)
        try:
            channel = await Channel.connect(child.sock)
        except BaseException:
            child.sock.close()
            child.release()
            await wait_for_exit(child.pid)
            raise
        role = slot.role = RoleProcess(
            slot.name, child, channel, lambda news: self._on_news(slot, news)
        )
        self._tasks.create_task(self._watch(slot, role))
        return role

    async def _watch(self, slot: RoleSlot, role: RoleProcess) -> None:
        """Wait until *role* ends. If that was not requested, arrange a new process."""

        def stuck(silent: float) -> None:
            self._emit(events.RoleStuck(role.name, format_duration(silent)))

        status = await role.live(stuck)
        if slot.role is role:
            slot.role = None
            slot.pause = slot.backoff.next(time.monotonic() - role.born)
            pause = format_duration(slot.pause)
            self._emit(events.RoleDied(role.name, describe_status(status), pause))
            slot.died = True
            slot.deaths.append(time.monotonic())
            self._on_death()
            if slot is not self.director and slot.spec != NOTHING:
                # Restart the role here: the main loop may be busy for minutes, but the dead
                # router's addresses must be removed and the BFD sessions restored now.
                await asyncio.sleep(slot.pause)
                if not self.leaving and slot.died:
                    with contextlib.suppress(OSError):  # restart_role() tries again and reports it
                        role = await self.ensure_running(slot)
                        if slot is self.bfd:
                            await role.send(Apply(0, slot.spec))
