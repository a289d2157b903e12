"""Applies a configuration to all roles, or to none."""

import asyncio
from collections.abc import Sequence
from typing import Final, final

import msgspec

from lvskeeper.core.sync.role import SyncRole
from lvskeeper.daemon.ipc.channel import Applied, Apply, Failed, Loaded, Stopped
from lvskeeper.daemon.ipc.requests import NOTHING
from lvskeeper.daemon.specs.role_name import RoleName
from lvskeeper.daemon.supervisor.request_handler import RequestHandler
from lvskeeper.daemon.supervisor.role_manager import RoleManager, RoleSlot
from lvskeeper.errors import ExitStatus
from lvskeeper.observe.events import catalogue as events
from lvskeeper.observe.logs.render import Emit
from lvskeeper.observe.views.role_title import role_title

APPLY_TIMEOUT: Final = 120.0
"""Seconds that a role may need for one configuration."""


@final
class ConfigApplier:
    """Applies configurations and numbers them; *request_handler* gets each number."""

    def __init__(
        self, role_manager: RoleManager, request_handler: RequestHandler, emit: Emit
    ) -> None:
        self._role_manager = role_manager
        self._request_handler = request_handler
        self._emit = emit
        self._generation = 0
        self._idle_spec = NOTHING
        """The spec of the IPVS process if that spec leaves it idle; otherwise ``NOTHING``."""
        self._sync: SyncRole | None = None

    def forward_sync(self, news: SyncRole) -> None:
        """Send the state of the sync instance to the IPVS process, and to its successors."""
        self._sync = news
        self._role_manager.send(self._role_manager.director, news)

    async def apply(self, loaded: Loaded, *, reload: bool = False) -> Applied | Failed:
        """Send each role its part of *loaded* and return the sum of their results.

        If one role fails, the roles before it get their old configuration back. An IPVS process
        that has nothing to do ends, unless it is the only role: systemd expects a sign of life.
        """
        without_director = loaded.router != NOTHING and loaded.spec == self._idle_spec
        wanted = {
            RoleName.DIRECTOR: NOTHING if without_director else loaded.spec,
            RoleName.BFD: loaded.bfd,
            RoleName.ROUTER: loaded.router,
        }
        total = Applied(self._generation)
        done: list[tuple[RoleSlot, msgspec.Raw]] = []
        for slot in self._role_manager.slots.values():
            before, spec = slot.spec, wanted[slot.name]
            if before == NOTHING and slot is self._role_manager.director:
                before = self._idle_spec  # the process had exited because it was idle
            if spec == NOTHING:
                continue
            answer = await self._send_spec(slot, spec, reload=reload)
            if isinstance(answer, Failed):
                if not answer.intact:
                    slot.spec = before  # its successor undoes the partial change
                await self._undo(done)
                return answer
            done.append((slot, before))
            total = _sum(total, answer)
            if slot is self._role_manager.director:
                self._idle_spec = spec if answer.idle else NOTHING
        if loaded.router != NOTHING and loaded.spec == self._idle_spec:
            wanted[RoleName.DIRECTOR] = NOTHING
        for slot in self._role_manager.slots.values():
            if wanted[slot.name] == NOTHING:
                await self._stop_role(slot)
        return total

    async def _undo(self, done: Sequence[tuple[RoleSlot, msgspec.Raw]]) -> None:
        """Give the roles in *done* their old configurations back."""
        for slot, old in reversed(done):
            slot.spec = old  # for a successor, in case the undo fails
            if old != NOTHING:
                await self._send_spec(slot, old)
            elif slot is not self._role_manager.director:
                await self._stop_role(slot)  # the IPVS process keeps its entries for the next start

    async def _send_spec(
        self, slot: RoleSlot, spec: msgspec.Raw, *, reload: bool = False
    ) -> Applied | Failed:
        """Send *spec* to the role of *slot* and return its answer.

        A role that applied only a part is killed, so that a new process starts over.
        """
        self._generation += 1
        try:
            role = await self._role_manager.ensure_running(slot)
        except OSError as error:
            return Failed(
                self._generation,
                f"the {role_title(slot.name)} could not be started: {error.strerror or error}",
                "Check the free memory and the TasksMax of the service.",
                ExitStatus.KERNEL,
                intact=True,
            )
        try:
            answer = await role.command(Apply(self._generation, spec, reload), APPLY_TIMEOUT)
        except (ConnectionError, TimeoutError) as error:
            answer = Failed(
                self._generation,
                f"the {role_title(slot.name)} did not apply the configuration: "
                f"{str(error) or 'no answer'}",
                "Look for its traceback in the log.",
                ExitStatus.INTERNAL,
                intact=False,
            )
        assert not isinstance(answer, Stopped)
        if isinstance(answer, Applied):
            slot.spec = spec
            self._request_handler.on_applied(self._generation)
            if slot is self._role_manager.director and self._sync is not None:
                self._role_manager.send(slot, self._sync)
        elif not answer.intact:
            # The new process applies the last good configuration.
            role.kill()
        return answer

    async def restart_role(self, slot: RoleSlot) -> None:
        """Start a role again; the new process adopts the kernel entries of the dead one."""
        if slot.spec == NOTHING:
            return  # it died on its first configuration, or a reload left nothing for it to do
        if slot.role is None:
            await asyncio.sleep(slot.pause)
        answer = await self._send_spec(slot, slot.spec)
        match answer:
            case Applied():
                self._emit(events.RoleRevived(slot.name, answer.operations))
            case Failed():
                self._emit(events.ApplyFailed(answer.message, answer.hint))
                if slot.role is None:
                    slot.pause = slot.backoff.next(lived=0.0)
                    slot.died = True  # so that the supervisor tries again
                else:
                    slot.role.kill()

    async def _stop_role(self, slot: RoleSlot) -> None:
        """Stop a role, which removes its entries from the kernel; report what is left there."""
        for reason in (await self._role_manager.stop(slot, remove=True)).left:
            self._emit(events.StopIncomplete(reason))


def _sum(total: Applied, answer: Applied) -> Applied:
    return Applied(
        answer.generation,
        total.operations + answer.operations,
        total.refused + answer.refused,
        total.virtual_servers + answer.virtual_servers,
        total.real_servers + answer.real_servers,
        total.instances + answer.instances,
        total.changes | answer.changes,
    )
