"""Passes transitions to the notifier: notify scripts, named pipes, mails and the sync daemon."""

from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Final, final

from lvskeeper.core.vrrp.machine import effects as fx
from lvskeeper.core.vrrp.machine.instance import Instance
from lvskeeper.core.vrrp.states import State
from lvskeeper.core.vrrp.types import InstanceKey
from lvskeeper.daemon.router.base.component import BeforeReload, Component, Shared
from lvskeeper.daemon.router.reports.notifier import VrrpNotifier
from lvskeeper.daemon.router.vrrp.instance import InstanceRuntime
from lvskeeper.daemon.specs.router import RouterSpec
from lvskeeper.typing_compat import override

if TYPE_CHECKING:
    from asyncio import TimerHandle

SCRIPT_TIMEOUT: Final = 2.0
"""Seconds that notify scripts get to finish at a stop."""


@final
class Notifications(Component):
    """Connects the notifier to the instances."""

    def __init__(self, shared: Shared) -> None:
        super().__init__(shared)
        self._notifier: Final = VrrpNotifier(shared.emit, shared.send, shared.scripts)
        self._is_stopping = False
        self._delayed: Final[dict[InstanceKey | str, TimerHandle]] = {}
        """The notifications of BACKUP that wait, by instance or by the name of a sync group."""

    @override
    def before_instances(self, spec: RouterSpec) -> None:
        self._notifier.configure(spec)

    @override
    def after_instances(self, spec: RouterSpec, before: BeforeReload | None) -> None:
        if before is not None:
            # The sync daemon may now follow another instance, which may have no transition soon.
            for key, runtime in self._instances.runtimes.items():
                self._notifier.send_sync_state(runtime.name, self._instances.state(key))

    @override
    def on_effect(self, runtime: InstanceRuntime, effect: fx.Effect) -> None:
        if not isinstance(effect, fx.StateChanged):
            self._notifier.on_effect(runtime, self._instances.state(runtime.key), effect)
            return
        # Only a reload stops an instance while the router goes on.
        notify = partial(self._notifier.on_state, runtime, effect, deleted=not self._is_stopping)
        is_backup = effect.new is State.BACKUP and runtime.key in self._instances.machines
        self._notify(runtime.key, notify, self._instances.unit(runtime.key) if is_backup else ())

    @override
    def on_group(self, change: fx.GroupChanged) -> None:
        group = self._instances.groups.get(change.name) if change.new is State.BACKUP else None
        notify = partial(self._notifier.on_group, change)
        self._notify(change.name, notify, group.members if group else ())

    def _notify(
        self, subject: InstanceKey | str, notify: Callable[[], None], backups: Sequence[Instance]
    ) -> None:
        """Call *notify*, unless the unit of *backups* only passes through that state.

        The owner of the addresses is master at once, so its `notify_backup` could end after its
        `notify_master`. keepalived runs none. It runs here only if the owner must wait after all.
        """
        if (delayed := self._delayed.pop(subject, None)) is not None:
            delayed.cancel()
        now = self._driver.now
        if backups and all(backup.spec.owner and backup.deadline() <= now for backup in backups):
            self._delayed[subject] = self._loop.call_later(backups[0].master_down, notify)
        else:
            notify()

    @override
    def before_stop(self) -> None:
        self._is_stopping = True

    @override
    async def finish(self) -> None:
        await self._notifier.close(SCRIPT_TIMEOUT)
