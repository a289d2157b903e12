"""Runs the kernel's IPVS connection-sync daemons as the configuration and VRRP require."""

import asyncio
import contextlib
import time
from collections.abc import Iterable, Iterator
from math import inf
from typing import Final, final, override

from msgspec.structs import replace

from lvskeeper.core.ipvs.kernel_info import SyncDaemon, SyncState
from lvskeeper.core.ipvs.sync_messages import OpenConnection, encode_connections, encode_probe
from lvskeeper.core.ipvs.types import DestKey, Protocol
from lvskeeper.core.sync.role import Role
from lvskeeper.daemon.director.base.component import Component, Director, Job
from lvskeeper.daemon.director.base.desired_ruleset import leaves_nat_to_ipvs
from lvskeeper.daemon.director.base.sync_file import SyncFile
from lvskeeper.daemon.director.sync.ipvs_link import IpvsLink
from lvskeeper.daemon.specs.director import DirectorSpec, SyncSpec
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.ipvs.client import IpvsClient
from lvskeeper.kernel.ipvs.sync_socket import SyncSocket, target_of
from lvskeeper.kernel.netlink.rtnetlink import index_of
from lvskeeper.kernel.system.sysctls import COPIES, read_number
from lvskeeper.observe.events import vrrp as events
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problem_kinds import ProblemKind
from lvskeeper.observe.views.director import IpvsProcessView

BOTH: Final = frozenset(SyncState)
INTERVAL: Final = 1.0
"""Seconds between two checks of the daemons, and between two beats."""
LOCAL: Final = SyncDaemon(SyncState.BACKUP, "lo", sync_id=254)
"""Takes this director's own messages while no other backup daemon runs."""
READ_TIME: Final = 0.5
"""Seconds for the kernel's thread to read the last of these messages."""
_BACKUP_ONLY: Final = "net/ipv4/vs/backup_only"
_AT_RISK: Final = "IPVS may end open connections"


@final
class IpvsSync(Component):
    """Starts and stops sync daemons; stops only daemons that an IPVS process started.

    Without an instance to follow, both directions run, as in keepalived. With an instance, the
    daemon sends while the instance is master, and receives otherwise.
    """

    def __init__(self, director: Director, role: Role) -> None:
        super().__init__(director)
        self._spec: SyncSpec | None = None
        self._role: Final = role
        self._sending = asyncio.Lock()
        self.revising: Final = {protocol: asyncio.Lock() for protocol in Protocol}
        """Keeps a renewal from reviving an entry that was ended after its reading of conntrack."""
        self._own: set[SyncState] = set()
        self._index = 0
        """The index of the device on which the daemons were started."""
        self._began = False
        """Whether the daemons have run under this configuration."""
        self._link: IpvsLink | None = None
        self._may_carry_nat = False
        self._expired_at = -inf
        self._file = SyncFile(director.run_dir)

    @property
    def has_daemons(self) -> bool:
        """Whether this or an earlier IPVS process has started daemons that may still run."""
        return bool(self._own or self._file.interface)

    @property
    def running(self) -> str:
        """The running daemons of the director: ``master``, ``backup``, ``both`` or ``none``."""
        names = [state.name.lower() for state in self._own] or ["none"]
        return "both" if len(names) > 1 else names[0]

    @property
    def lacking(self) -> bool:
        """Whether a configured daemon is not running."""
        return not self._directions() <= self._own

    @property
    def carries_nat(self) -> bool:
        """Whether only the sync daemon brings the connections through NAT to the peer."""
        return self._may_carry_nat and not read_number(COPIES.name)

    @property
    def reaches_peer(self) -> bool | None:
        """Whether the peer gets the connections of IPVS; ``None`` while unknown."""
        if self._link is None:
            return False if self._spec is None else None
        return self._link.works

    @property
    def way(self) -> str:
        """What the link must carry, in words."""
        if self._spec is None:
            return "no sync daemon is configured"
        group, port = target_of(self._spec.daemon)
        return f"{self._spec.daemon.interface} must carry multicast to {group}, UDP port {port}"

    def on_expiry(self) -> None:
        """Note that IPVS has dropped the connections of a server, which the peer may reach."""
        self._expired_at = time.monotonic()

    async def send_young(self, sent: set[tuple[DestKey, DestKey]]) -> None:
        """Send what the peer may lack after a move; see :meth:`IpvsLink.send_young`."""
        if self._link is None or self._director.client.traits.native_fullnat:
            return
        spec = self._director.spec
        timeouts = self._director.client.timeouts()
        await asyncio.to_thread(
            self._link.send_young, spec, timeouts, sent, carries_nat=self.carries_nat
        )

    def brings_entries(self) -> bool:
        """Return whether a sync daemon exchanges entries with a peer, whatever has started it."""
        return not all(map(_is_local, self._director.client.daemons()))

    async def send_to_own_kernel(
        self, connections: Iterable[OpenConnection], *, ended: bool = False
    ) -> None:
        """Renew or end entries by this machine's backup daemon; start one meanwhile if none runs.

        A thread takes each connection just before its message.
        """
        client = self._director.client
        async with self._sending:
            daemon = _backup_daemon(client) or _start_local(client)
            messages = encode_connections(daemon.sync_id, connections, ended=ended)
            try:
                with contextlib.closing(SyncSocket(daemon, local=True)) as sender:
                    sender.send(probe := encode_probe(daemon.sync_id))
                    await asyncio.to_thread(sender.send_slowly, messages)
                    await asyncio.sleep(READ_TIME)
                    has_arrived = probe in sender.receive()
            finally:
                _stop_local(client)
        if not has_arrived:
            group, port = target_of(daemon)
            raise OperatorError(
                f"{_AT_RISK}: a firewall drops this director's own messages to IPVS",
                status=ExitStatus.KERNEL,
                hint=f"Accept UDP to {group}, port {port}, on {daemon.interface} from the "
                "director's own address too.",
            )

    @override
    async def after_table(self, spec: DirectorSpec) -> None:
        """Start and stop daemons; a daemon that runs as configured stays, whatever started it."""
        if self._spec is not None and spec.sync != self._spec:
            # Daemons with the old settings must be stopped or replaced.
            self._own |= self._directions()
        self._spec, self._began = spec.sync, False
        self._may_carry_nat = leaves_nat_to_ipvs(spec)
        # If IPVS cannot be opened, skip the daemons so that a stop can continue.
        if (self._spec is not None or self.has_daemons) and self._director.is_open():
            self._start_and_stop(self._director.client)
        self._began = True

    @override
    async def remove(self) -> None:
        await self.close()
        await self.after_table(DirectorSpec())
        if self._director.is_open():  # a killed process may have left it
            _stop_local(self._director.client)

    @override
    async def close(self) -> None:
        self._drop_link()

    @override
    def jobs(self) -> Iterator[Job]:
        yield Job("sync daemons", self._restore_daemons, INTERVAL, when=self._director.is_steady)
        yield Job("beats of IPVS", self._exchange_beats, INTERVAL)
        yield Job("connections of IPVS", self._fill_peers, INTERVAL)

    @override
    async def describe(self, view: IpvsProcessView) -> IpvsProcessView:
        timeout = self._director.client.timeouts().tcp if self._director.is_open() else 0
        return replace(view, sync_daemons=self.running, tcp_timeout=timeout)

    @override
    def problems(self) -> Iterator[Problem]:
        if self._link is not None and self._link.is_partial:
            yield Problem.headed(
                ProblemKind.FEATURE_FAILS,
                "the peer may lack idle connections of IPVS: listing them took too long",
                "Each gets there with its next packet. Linux 6.14 lists them faster.",
                heading="state_sync",
            )
        if self._serves_without_sending():
            yield Problem.headed(
                ProblemKind.FEATURE_FAILS,
                "a move would cut the connections that only IPVS knows: the sync daemon follows an "
                "instance of which this director is not master",
                "Give `lvs_sync_daemon` its present `id` and no instance, so that it runs in both "
                "directions. net.ipv4.vs.backup_only must be 0 for that.",
                heading="state_sync",
            )

    def _serves_without_sending(self) -> bool:
        sync = self._director.spec.state_sync
        if not (sync and sync.may_split and (sync.direct or self.carries_nat)):
            return False
        return self._role.vrrp.others and self._directions() == {SyncState.BACKUP}

    async def _restore_daemons(self) -> None:
        """Start daemons that another program has stopped, or whose device was created again."""
        if self._spec is not None and self._began:  # a failed first start is retried as a step
            self._start_and_stop(self._director.client)

    async def _exchange_beats(self) -> None:
        sync = self._director.spec.state_sync
        daemon = None
        if self._spec and self._own and sync and (sync.direct or self._may_carry_nat):
            daemon = self._spec.daemon
        if self._link is not None and self._link.daemon != daemon:
            self._drop_link()
        if daemon is not None:
            self._link = self._link or IpvsLink(daemon)
            serves = sync and sync.by_vrrp and self._role.vrrp.serves
            self._link.exchange_beats(
                ready=not self.lacking, complete_since=self._expired_at if serves else inf
            )

    async def _fill_peers(self) -> None:
        spec, role = self._director.spec, self._role.vrrp
        if self._link is not None and spec.state_sync is not None:
            is_pair = spec.state_sync.by_vrrp
            await self._link.fill_peers(
                spec,
                self._director.client.timeouts(),
                serving=role.serves or not is_pair,
                carries_nat=self.carries_nat,
                split_since=self._role.changed_at if is_pair and not role.alone else inf,
            )

    def _drop_link(self) -> None:
        if self._link is not None:
            self._link.close()
            self._link = None

    def _directions(self) -> frozenset[SyncState]:
        if self._spec is None:
            return frozenset()
        if not self._spec.follows:
            return BOTH
        return frozenset({SyncState.MASTER if self._role.vrrp.master else SyncState.BACKUP})

    def _start_and_stop(self, client: IpvsClient) -> None:
        wanted = {
            state: replace(self._spec.daemon, state=state)
            for state in self._directions()
            if self._spec is not None
        }
        # The kernel's sync threads silently keep using a deleted device, so compare the device
        # index.
        interface = self._spec.daemon.interface if self._spec else ""
        index = index_of(interface) if interface else 0
        moved, self._index = self._index not in {0, index}, index
        # An unknown daemon on the configured or the saved interface belongs to an earlier IPVS
        # process.
        present = {daemon.state: daemon for daemon in client.daemons()}
        for state, daemon in present.items():
            own = state in self._own or daemon.interface in {interface, self._file.interface}
            if state in wanted and _is_like(daemon, wanted[state]) and not moved:
                self._own.add(state)
            elif _is_local(daemon):
                if state in wanted:
                    client.stop_daemon(state)
            elif own:
                client.stop_daemon(state)
                self._own.discard(state)
                self._report(state, "stopped", daemon.interface)
        self._file.save(interface)
        running = {daemon.state for daemon in client.daemons()}
        if moved or not self._own <= running:
            self._own &= running
            self._drop_link()  # a new link makes the peer resend what was missed
        for state, daemon in sorted(wanted.items()):
            if state not in running:
                client.start_daemon(daemon)
                self._own.add(state)
                self._report(state, "started", daemon.interface)
        self._own &= set(wanted)

    def _report(self, state: SyncState, change: str, interface: str) -> None:
        self._emit(events.SyncDaemonChanged(state.name.lower(), change, interface))


def _backup_daemon(client: IpvsClient) -> SyncDaemon | None:
    return next((found for found in client.daemons() if found.state is SyncState.BACKUP), None)


def _start_local(client: IpvsClient) -> SyncDaemon:
    if read_number(_BACKUP_ONLY):  # IPVS would forward nothing while the daemon runs
        raise OperatorError(
            f"{_AT_RISK}: `backup_only` forbids the sync daemon that renews them",
            status=ExitStatus.KERNEL,
            hint="Set net.ipv4.vs.backup_only to 0.",
        )
    client.start_daemon(LOCAL)
    return LOCAL


def _stop_local(client: IpvsClient) -> None:
    if (found := _backup_daemon(client)) and _is_local(found):
        client.stop_daemon(SyncState.BACKUP)


def _is_local(daemon: SyncDaemon) -> bool:
    return daemon.state is LOCAL.state and _is_like(daemon, LOCAL)


def _is_like(present: SyncDaemon, wanted: SyncDaemon) -> bool:
    """Return whether *present* has the settings of *wanted*; the kernel chooses missing ones."""
    return (present.interface, present.sync_id) == (wanted.interface, wanted.sync_id) and all(
        not requested or requested == there
        for requested, there in (
            (wanted.payload, present.payload),
            (wanted.group, present.group),
            (wanted.port, present.port),
            (wanted.ttl, present.ttl),
        )
    )
