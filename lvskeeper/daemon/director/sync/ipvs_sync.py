"""Runs the kernel's IPVS connection-sync daemons as the configuration and VRRP require."""

from typing import Final, final

from msgspec.structs import replace

from lvskeeper.daemon.specs.director import SyncSpec
from lvskeeper.ipvs.kernel_info import SyncDaemon, SyncState
from lvskeeper.kernel.ipvs.client import IpvsClient
from lvskeeper.observe.events import vrrp as events
from lvskeeper.observe.logs.render import Emit

BOTH: Final = frozenset(SyncState)


@final
class IpvsSync:
    """Starts and stops sync daemons; stops only those that a director of lvskeeper started.

    Without an instance to follow, both directions run, as in keepalived. With an instance, the
    daemon sends while that is master, and receives otherwise.
    """

    def __init__(self, emit: Emit) -> None:
        self._emit = emit
        self._spec: SyncSpec | None = None
        self._master = False
        self._own: set[SyncState] = set()
        self.pending = False
        """Whether the last :meth:`settle` failed, or another one is needed."""

    @property
    def wanted(self) -> bool:
        """Whether any daemon is configured, or runs on behalf of the director."""
        return self._spec is not None or bool(self._own)

    @property
    def running(self) -> str:
        """The running daemons of the director: ``master``, ``backup``, ``both`` or ``none``."""
        states = [state.name.lower() for state in self._own]
        return "both" if len(states) > 1 else states[0] if states else "none"

    @property
    def lacking(self) -> bool:
        """Whether a configured daemon is not running."""
        return not self._directions() <= self._own

    def configure(self, spec: SyncSpec | None) -> None:
        """Use *spec* from the next :meth:`settle` on."""
        if self._spec is not None and spec != self._spec:
            # Daemons with the old settings must be stopped or replaced.
            self._own |= self._directions()
        self._spec = spec
        self.pending = True

    def follow(self, *, master: bool) -> None:
        """Process the state of the followed instance."""
        self._master = master
        self.pending = True

    def _directions(self) -> frozenset[SyncState]:
        if self._spec is None:
            return frozenset()
        if not self._spec.follows:
            return BOTH
        return frozenset({SyncState.MASTER if self._master else SyncState.BACKUP})

    def settle(self, client: IpvsClient) -> None:
        """Start and stop daemons as configured. Raises :class:`OperatorError`.

        A daemon that already runs as configured keeps running, whatever program started it.
        """
        if self.wanted:
            self._settle(client)
        self.pending = False

    def _settle(self, client: IpvsClient) -> None:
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
