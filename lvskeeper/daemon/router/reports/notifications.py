"""Passes transitions to the notifier: notify scripts, named pipes, mails and the sync daemon."""

from typing import Final, final

from lvskeeper.core.vrrp.machine import effects as fx
from lvskeeper.daemon.router.base.component import BeforeReload, Component, Shared
from lvskeeper.daemon.router.reports.notifier import VrrpNotifier
from lvskeeper.daemon.router.vrrp.instance import InstanceRuntime
from lvskeeper.daemon.specs.router import RouterSpec
from lvskeeper.typing_compat import override

SCRIPT_TIMEOUT: Final = 2.0
"""Seconds that notify scripts get to finish at a stop."""


@final
class Notifications(Component):
    """Connects the notifier to the instances."""

    def __init__(self, shared: Shared) -> None:
        super().__init__(shared)
        self._notifier: Final = VrrpNotifier(shared.emit, shared.send, shared.scripts)
        self._is_stopping = False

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
        if isinstance(effect, fx.StateChanged):
            # Only a reload stops an instance while the router goes on.
            self._notifier.on_state(runtime, effect, deleted=not self._is_stopping)
        else:
            self._notifier.on_effect(runtime, self._instances.state(runtime.key), effect)

    @override
    def on_group(self, change: fx.GroupChanged) -> None:
        self._notifier.on_group(change)

    @override
    def before_stop(self) -> None:
        self._is_stopping = True

    @override
    async def finish(self) -> None:
        await self._notifier.close(SCRIPT_TIMEOUT)
