"""Passes transitions to the notifier: notify scripts, named pipes, mails and the sync daemon."""

from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Final, final, override
lazy from asyncio import TimerHandle

from msgspec.structs import replace

from lvskeeper.core.vrrp.machine import effects as fx
from lvskeeper.core.vrrp.machine.instance import Instance
from lvskeeper.core.vrrp.states import State
from lvskeeper.core.vrrp.types import InstanceKey
from lvskeeper.daemon.router.base.component import BeforeReload, Component, Shared
from lvskeeper.daemon.router.reports.notifier import VrrpNotifier
from lvskeeper.daemon.router.vrrp.instance import InstanceRuntime
from lvskeeper.daemon.specs.router import RouterSpec
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.views.router import InstanceView

SCRIPT_TIMEOUT: Final = 2.0
"""Seconds that notify scripts get to finish at a stop."""


def _can_start(unit: Sequence[Instance]) -> bool:
    """Return whether each member of *unit* has its tracking results, and no fault."""
    return all(member.state not in {State.INIT, State.FAULT} for member in unit)


def _passes_through(backup: Instance, now: float) -> bool:
    """Return whether *backup* skips the master-down time: as the owner, or as a new primary."""
    if backup.spec.primary_only:
        return backup.deadline() < now + backup.master_down
    return backup.spec.owner and (backup.deadline() <= now or backup.waits_for_group)


@final
class Notifications(Component):
    """Connects the notifier to the instances."""

    def __init__(self, shared: Shared) -> None:
        super().__init__(shared)
        self._notifier: Final = VrrpNotifier(shared.emit, shared.send, shared.scripts)
        self._is_stopping = False
        self._before_init: Final[dict[str, State]] = {}
        """The last states of the sync groups in which a new member waits for its first results."""
        self._delayed: Final[dict[InstanceKey | str, TimerHandle]] = {}
        """The notifications of BACKUP that wait, by instance or by the name of a sync group."""
        self._held: Final[dict[InstanceKey, Callable[[], None]]] = {}
        """The first notifications of members, until the others have their tracking results."""
        self._changed: Final[set[InstanceKey | str]] = set()
        """The instances and sync groups that had a transition since the last reload began."""

    @override
    def before_instances(self, spec: RouterSpec) -> None:
        self._notifier.configure(spec)
        self._changed.clear()

    @override
    def after_instances(self, spec: RouterSpec, before: BeforeReload | None) -> None:
        if before is not None:
            # The sync daemon may now follow another instance, which may have no transition soon.
            for key, runtime in self._instances.runtimes.items():
                self._notifier.send_sync_state(runtime.name, self._instances.state(key))
            self._release_held()
            if spec.states_on_reload:
                self._repeat_states()

    def _repeat_states(self) -> None:
        """Write the states that the reload has not changed; keepalived leaves out the masters."""
        for name, group in self._instances.groups.items():
            if name not in self._changed and group.state is not State.INIT:
                self._notifier.repeat("GROUP", name, group.state, 0)
        for key, machine in self._instances.machines.items():
            is_due = key not in self._changed and key not in self._held
            if is_due and machine.state in {State.BACKUP, State.FAULT}:
                self._notifier.repeat(
                    "INSTANCE", machine.spec.name, machine.state, machine.priority
                )

    @override
    def on_effect(self, runtime: InstanceRuntime, effect: fx.Effect) -> None:
        if not isinstance(effect, fx.StateChanged):
            self._notifier.on_effect(runtime, self._instances.state(runtime.key), effect)
            return
        # Only a reload stops an instance while the router goes on.
        notify = partial(self._notifier.on_state, runtime, effect, deleted=not self._is_stopping)
        is_backup = effect.new is State.BACKUP and runtime.key in self._instances.machines
        backups = self._instances.unit(runtime.key) if is_backup else ()
        self._held.pop(runtime.key, None)
        if effect.old is State.INIT and not _can_start(backups):
            # If the group starts in FAULT, keepalived runs no `notify_backup`.
            self._held[runtime.key] = notify
        else:
            self._notify(runtime.key, notify, backups)

    def _release_held(self) -> None:
        for key in list(self._held):
            if _can_start(unit := self._instances.unit(key)):
                self._notify(key, self._held.pop(key), unit)

    @override
    def on_group(self, change: fx.GroupChanged) -> None:
        self._release_held()
        if change.new is State.INIT and not self._is_stopping:
            self._before_init[change.name] = change.old
            return
        if self._before_init.pop(change.name, None) is change.new:
            return
        group = self._instances.groups.get(change.name) if change.new is State.BACKUP else None
        notify = partial(self._notifier.on_group, change)
        self._notify(change.name, notify, group.members if group else ())

    def _notify(
        self, subject: InstanceKey | str, notify: Callable[[], None], backups: Sequence[Instance]
    ) -> None:
        """Call *notify*, unless the unit of *backups* only passes through that state.

        Its `notify_backup` could end after its `notify_master`, and keepalived runs none for the
        owner of the addresses. It runs here only if the unit must wait after all.
        """
        self._changed.add(subject)
        if (delayed := self._delayed.pop(subject, None)) is not None:
            delayed.cancel()
        now = self._driver.now
        if backups and all(_passes_through(backup, now) for backup in backups):
            self._delayed[subject] = self._loop.call_later(backups[0].master_down, notify)
        else:
            notify()

    @override
    def problems(self) -> Iterable[Problem]:
        return self._notifier.problems()

    @override
    def describe_instance(self, key: InstanceKey, view: InstanceView, now: float) -> InstanceView:
        runs = self._notifier.last_runs(view.name, view.group)
        return replace(view, notify_runs=runs) if runs else view

    @override
    def before_stop(self) -> None:
        self._is_stopping = True

    @override
    async def finish(self) -> None:
        await self._notifier.close(SCRIPT_TIMEOUT)
