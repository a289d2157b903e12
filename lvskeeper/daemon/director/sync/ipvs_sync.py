"""Runs the kernel's IPVS connection-sync daemons as the configuration and VRRP require."""

from typing import Final, final

from msgspec.structs import replace
from typing_extensions import override

from lvskeeper.daemon.director.base.component import Component, Director
from lvskeeper.daemon.specs.director import DirectorSpec, SyncSpec
from lvskeeper.ipvs.kernel_info import SyncDaemon, SyncState
from lvskeeper.kernel.ipvs.client import IpvsClient
from lvskeeper.observe.events import vrrp as events

BOTH: Final = frozenset(SyncState)


@final
class IpvsSync(Component):
    """Starts and stops sync daemons; stops only those that a director of lvskeeper started.

    Without an instance to follow, both directions run, as in keepalived. With an instance, the
    daemon sends while that is master, and receives otherwise.
    """

    def __init__(self, director: Director) -> None:
        super().__init__(director)
        self._spec: SyncSpec | None = None
        self.master = False
        """The state of the followed instance; :meth:`after_table` applies it."""
        self._own: set[SyncState] = set()

    @property
    def running(self) -> str:
        """The running daemons of the director: ``master``, ``backup``, ``both`` or ``none``."""
        states = [state.name.lower() for state in self._own]
        return "both" if len(states) > 1 else states[0] if states else "none"

    @property
    def lacking(self) -> bool:
        """Whether a configured daemon is not running."""
        return not self._directions() <= self._own

    @override
    async def after_table(self, spec: DirectorSpec) -> None:
        """Start and stop daemons; a daemon that runs as configured stays, whatever started it."""
        if self._spec is not None and spec.sync != self._spec:
            # Daemons with the old settings must be stopped or replaced.
            self._own |= self._directions()
        self._spec = spec.sync
        if self._spec is not None or self._own:
            self._start_and_stop(self._director.client)

    @override
    async def remove(self) -> None:
        await self.after_table(DirectorSpec())

    def _directions(self) -> frozenset[SyncState]:
        if self._spec is None:
            return frozenset()
        if not self._spec.follows:
            return BOTH
        return frozenset({SyncState.MASTER if self.master else SyncState.BACKUP})

    def _start_and_stop(self, client: IpvsClient) -> None:
        wanted = {
            state: replace(self._spec.daemon, state=state)
            for state in self._directions()
            if self._spec is not None
        }
        # An unknown daemon on the configured interface belongs to an earlier director.
        present = {daemon.state: daemon for daemon in client.daemons()}
        for state, daemon in present.items():
            own = state in self._own or (
                self._spec is not None and daemon.interface == self._spec.daemon.interface
            )
            if state in wanted and _is_like(daemon, wanted[state]):
                self._own.add(state)
            elif own:
                client.stop_daemon(state)
                self._own.discard(state)
                self._report(state, "stopped", daemon.interface)
        running = {daemon.state for daemon in client.daemons()}
        for state, daemon in sorted(wanted.items()):
            if state not in running:
                client.start_daemon(daemon)
                self._own.add(state)
                self._report(state, "started", daemon.interface)
        self._own &= set(wanted)

    def _report(self, state: SyncState, change: str, interface: str) -> None:
        self._emit(events.SyncDaemonChanged(state.name.lower(), change, interface))


def _is_like(present: SyncDaemon, wanted: SyncDaemon) -> bool:
    """Return whether *present* has the settings of *wanted*; the kernel chooses missing ones."""
    return (present.interface, present.sync_id) == (wanted.interface, wanted.sync_id) and all(
        not asked or asked == there
        for asked, there in (
            (wanted.payload, present.payload),
            (wanted.group, present.group),
            (wanted.port, present.port),
            (wanted.ttl, present.ttl),
        )
    )
