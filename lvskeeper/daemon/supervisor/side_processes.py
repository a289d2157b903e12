"""Says which side processes a configuration needs, and in which order they start and stop."""

import asyncio
import socket
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Final, final

from lvskeeper.daemon.ipc.channel import Loaded
from lvskeeper.daemon.ipc.requests import NOTHING
from lvskeeper.daemon.supervisor.control_process import ControlProcess
from lvskeeper.daemon.supervisor.overload_process import (
    OverloadProcess,
    packets_by_namespace,
    table_problems,
)
from lvskeeper.daemon.supervisor.request_handler import RequestHandler
from lvskeeper.daemon.supervisor.role_manager import RoleManager
from lvskeeper.daemon.supervisor.side_process import SideProcess
from lvskeeper.observe.logs.render import Emit
from lvskeeper.observe.problem import Problem
lazy from lvskeeper.daemon.supervisor.check_process import CheckProcess
lazy from lvskeeper.daemon.supervisor.snmp_process import SnmpProcess

# These are imported only for a configuration that needs them, to save memory.


@final
class SideSlot[Process: SideProcess]:
    """The processes of one kind."""

    def __init__(
        self, need_of: Callable[[Loaded], object], make: Callable[[Loaded], Sequence[Process]]
    ) -> None:
        """*need_of* returns what a configuration needs of this kind; a false value for nothing.

        While that stays the same, a reload keeps the processes. Otherwise *make* replaces them.
        """
        self._need_of: Final = need_of
        self._make: Final = make
        self._need: object = None
        self.processes: Sequence[Process] = ()

    async def apply(self, loaded: Loaded, tasks: asyncio.TaskGroup) -> None:
        """Start, reload or stop the processes, as *loaded* needs it."""
        need = self._need_of(loaded)
        if need != self._need:
            await self.close()
            self._need = need
            if need:
                self.processes = self._make(loaded)
        for process in self.processes:
            await process.apply(loaded, tasks)

    async def close(self) -> None:
        """End the processes, one after the other."""
        for process in self.processes:
            await process.close()
        self._need, self.processes = None, ()


@final
class SideProcesses:
    """All children of the supervisor that serve a configuration and are no roles."""

    def __init__(
        self,
        control: ControlProcess,
        roles: RoleManager,
        handler: RequestHandler,
        emit: Emit,
        *,
        run_dir: Path,
        check_socket: socket.socket | None,
        dry_run: bool,
    ) -> None:
        """*check_socket* is the check process's end of its connection to the router."""
        self._roles: Final = roles
        self._handler: Final = handler
        self._emit: Final = emit
        self._run_dir: Final = run_dir
        self._check_socket: Final = check_socket
        self._dry_run: Final = dry_run
        self._has_started = False
        self._control: Final = SideSlot(lambda _loaded: True, lambda _loaded: [control])
        self._checks: Final = SideSlot(self._needs_checks, self._make_checks)
        self._snmp: Final = SideSlot(self._needs_snmp, self._make_snmp)
        self._overload: Final = SideSlot(self._protected_packets, self._make_overload)

    async def apply(self, loaded: Loaded, tasks: asyncio.TaskGroup) -> None:
        """Follow the configuration *loaded*, which the roles have applied at a start or reload."""
        for slot in (self._control, self._checks, self._snmp, self._overload):
            await slot.apply(loaded, tasks)
        self._has_started = True

    async def close_before_roles(self) -> None:
        """Accept no more requests."""
        await self._control.close()

    async def close_after_roles(self) -> None:
        """End the processes that the roles need to their end, or that report their stop."""
        for slot in (self._overload, self._checks, self._snmp):
            await slot.close()

    def problems(self) -> Iterator[Problem]:
        """Yield what the side processes have found."""
        yield from table_problems(self._overload.processes)
        for checks in self._checks.processes:
            yield from checks.tls_files.problems()
        for snmp in self._snmp.processes:
            yield from snmp.problems

    def _needs_checks(self, loaded: Loaded) -> bool:
        return loaded.has_checks and self._check_socket is not None

    def _make_checks(self, _loaded: Loaded) -> list[CheckProcess]:
        assert self._check_socket is not None
        return [CheckProcess(self._check_socket, self._emit)]

    def _needs_snmp(self, loaded: Loaded) -> bool:
        return loaded.snmp != NOTHING and not self._dry_run

    def _make_snmp(self, _loaded: Loaded) -> list[SnmpProcess]:
        # The events of the start become traps; those before a reload that enables SNMP do not.
        after = self._handler.event_history.ring.last if self._has_started else 0
        return [SnmpProcess(self._run_dir, self._roles, self._handler, self._emit, after)]

    def _protected_packets(self, loaded: Loaded) -> object:
        return None if self._dry_run else packets_by_namespace(loaded)

    def _make_overload(self, loaded: Loaded) -> list[OverloadProcess]:
        return [
            OverloadProcess(namespace, packets, self._emit)
            for namespace, packets in packets_by_namespace(loaded).items()
        ]
