"""Keeps the IPVS process's part of the kernel as configured: applies, updates and removes it.

The IPVS table, health, orders, addresses and the ruleset depend on each other, and this module
decides in which order they change. Each other feature is a :class:`Component` in one list.
"""

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from collections.abc import Set as AbstractSet
from functools import partial
from pathlib import Path
from typing import Final, final

from lvskeeper.core.health.pool_effects import PoolEffect
from lvskeeper.core.ipvs.kernel_info import Timeouts
from lvskeeper.core.ipvs.types import DestKey, Protocol, ServiceKey
from lvskeeper.core.redispatch.weights import Doubt
from lvskeeper.core.sync.exchange import Exchange
from lvskeeper.core.sync.role import SyncRole
from lvskeeper.core.sync.transfer.conntrackd import Mode
from lvskeeper.daemon.director.access.client_access import ClientAccess
from lvskeeper.daemon.director.addresses.handover import Handover
from lvskeeper.daemon.director.addresses.host_addresses import HostAddresses
from lvskeeper.daemon.director.addresses.lip_usage import LipUsageMonitor
from lvskeeper.daemon.director.addresses.local_addresses import LocalAddresses
from lvskeeper.daemon.director.addresses.vip_placement import VipPlacement
from lvskeeper.daemon.director.base.component import Component
from lvskeeper.daemon.director.base.conntrack_size import expected_entries, wanted_entries
from lvskeeper.daemon.director.base.emptied_pools import with_emptied
from lvskeeper.daemon.director.base.idle_timeout import with_idle_timeout
from lvskeeper.daemon.director.base.shared_machine import own_entries, own_servers
from lvskeeper.daemon.director.base.state_file import OwnedState, StateFile, needs_ipvs
from lvskeeper.daemon.director.base.steps import Steps
from lvskeeper.daemon.director.base.sysctls import ManagedSysctls
from lvskeeper.daemon.director.checks.agent_file import AgentFile
from lvskeeper.daemon.director.checks.health_loop import HealthLoop
from lvskeeper.daemon.director.leftovers import find_leftovers, remove_leftovers
from lvskeeper.daemon.director.ownership import Ownership
from lvskeeper.daemon.director.programs.fast_path import FastPath
from lvskeeper.daemon.director.programs.proxy_headers import ProxyHeaders
from lvskeeper.daemon.director.programs.toa_programs import ToaPrograms
from lvskeeper.daemon.director.programs.vip_checks import VipChecks
from lvskeeper.daemon.director.redispatch.handshakes import Handshakes
from lvskeeper.daemon.director.redispatch.refused_lips import RefusedLips
from lvskeeper.daemon.director.redispatch.vip_probing import VipProbing
from lvskeeper.daemon.director.rules.connection_timeouts import ConnectionTimeouts
from lvskeeper.daemon.director.rules.direct_hold import DirectHold
from lvskeeper.daemon.director.rules.firewalls import Firewalls
from lvskeeper.daemon.director.rules.hold_hooks import HoldHooks
from lvskeeper.daemon.director.rules.nft_ruleset import NftRuleset
from lvskeeper.daemon.director.rules.reused_ports import ReusedPorts
from lvskeeper.daemon.director.rules.server_tcp_options import ServerTcpOptions
from lvskeeper.daemon.director.rules.service_cookies import ServiceCookies
from lvskeeper.daemon.director.services.client_resets import ClientResets
from lvskeeper.daemon.director.services.config_warnings import (
    address_gaps,
    config_warnings,
    online_cpus,
)
from lvskeeper.daemon.director.services.ipvs_table import IpvsTable, Outcome
from lvskeeper.daemon.director.services.leaving_servers import LeavingServers
from lvskeeper.daemon.director.services.notifications import DirectorNotifier
from lvskeeper.daemon.director.services.overrides import Overrides
from lvskeeper.daemon.director.services.reply_watch import ReplyWatch
from lvskeeper.daemon.director.services.sticky_clients import StickyClients
from lvskeeper.daemon.director.services.virtual_servers import (
    VirtualServers,
    VirtualServerState,
    served,
)
from lvskeeper.daemon.director.sync.blocked_ports import BlockedPorts
from lvskeeper.daemon.director.sync.conntrack_sync import ConntrackSync
from lvskeeper.daemon.director.sync.conntrackd_process import ConntrackdProcess
from lvskeeper.daemon.director.sync.crossed_replies import CrossedReplies
from lvskeeper.daemon.director.sync.ipvs_renewal import IpvsRenewal
from lvskeeper.daemon.director.sync.ipvs_sync import IpvsSync
from lvskeeper.daemon.director.sync.missed_ends import MissedEnds
from lvskeeper.daemon.director.sync.removed_servers import RemovedServers
from lvskeeper.daemon.director.sync.split import SplitClaims
from lvskeeper.daemon.director.sync.sync_status import SyncStatus
from lvskeeper.daemon.director.sync.young_connections import YoungConnections
from lvskeeper.daemon.director.sync.young_entries import YoungEntries
from lvskeeper.daemon.ipc.channel import Mail
from lvskeeper.daemon.runtime.retry import Retrying
from lvskeeper.daemon.runtime.saved_file import unreadable_states
from lvskeeper.daemon.runtime.time_slice import TimeSlice
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.errors import OperatorError, for_operator
from lvskeeper.kernel.ipvs.client import IpvsClient
from lvskeeper.kernel.netlink.rtnetlink import machine_addresses
from lvskeeper.kernel.nft import vip_firewall
from lvskeeper.kernel.nft.reject_filter import RejectFilter
from lvskeeper.kernel.system.sysctls import TIME_WAIT, read_number
from lvskeeper.observe.events import catalogue as events
from lvskeeper.observe.events.health import HealthApplied
from lvskeeper.observe.logs.render import Emit
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problem_kinds import ProblemKind
from lvskeeper.probes.dns import load_reader
from lvskeeper.units import Address, format_duration
lazy from lvskeeper.observe.events.event import Event

SCRIPT_TIMEOUT: Final = 5.0
"""Seconds that running scripts get to finish at shutdown."""


@final
class Reconciler:
    """Services, LIPs, virtual addresses, rulesets, sysctls and components of one director."""

    def __init__(
        self,
        emit: Emit,
        run_dir: Path,
        *,
        client: Callable[[], IpvsClient],
        post: Callable[[Mail], None],
        state_dir: Path,
    ) -> None:
        """*client* creates the IPVS client when it is first needed, *post* sends a mail."""
        self.emit = emit
        self.run_dir = run_dir
        self.spec = DirectorSpec()
        self.changing = asyncio.Lock()
        self.flush_wanted = asyncio.Event()
        self.retrying = Retrying(emit)
        self.steps = Steps(self.retrying)
        self.table: IpvsTable | None = None
        """None while nothing in the kernel is needed."""
        self._make_client = client
        self._flushing = asyncio.Lock()
        self._adopted = False
        """Whether :attr:`spec` is a real configuration: not before the first one, or in a stop."""
        self._is_reload = False
        self._wanted_entries = 0
        self._own_servers: frozenset[Address] = frozenset()
        """The real servers that were this machine when :attr:`spec` was applied."""
        self._blocked: dict[str, dict[DestKey, str]] = {}

        self._unread = _report_unreadable(emit, run_dir, state_dir)
        left = _left_behind(state_file := StateFile(run_dir))

        self._sysctls = ManagedSysctls(emit, run_dir)
        self._notifier = DirectorNotifier(emit, post)
        self._warnings: list[Event] = []
        self.nft_ruleset = NftRuleset(emit)
        self.replies = ReplyWatch(emit)
        self.server_tcp_options = ServerTcpOptions(emit)
        agents = AgentFile(self, state_dir)
        self.health = HealthLoop(self._on_health, self.server_tcp_options.note, emit, agents.states)
        self.host = HostAddresses()
        self.addresses = LocalAddresses(emit, self.host, left.addresses, self._note_addresses)
        self.vips = VipPlacement(
            emit, self.host, left.vips, self.health.pause, self._note_addresses
        )
        self.overrides = Overrides(emit, run_dir, state_dir)
        self.virtual_servers = VirtualServers(
            emit, self._notifier, self.overrides.book, agents.states
        )
        self.ownership = Ownership(
            state_file,
            left,
            addresses=self.addresses,
            vips=self.vips,
            virtual_servers=self.virtual_servers,
            retrying=self.retrying,
        )

        # A component has its own attribute only if a message or a table change addresses it
        # directly.
        self.access = ClientAccess(self, state_dir, own=lambda: self.nft_ruleset.own)
        self.handover = Handover(self, self.vips, self.virtual_servers)
        self._fast_path = FastPath(self)
        self._cookies = ServiceCookies(self, self.nft_ruleset)
        self._templates = StickyClients(self, self.virtual_servers)
        self.leaving = LeavingServers(self, self.virtual_servers, self._templates, self.flush)
        self._client_resets = ClientResets(
            self, self.virtual_servers, self.open_table, self.leaving.to_reset, self._is_backup
        )
        self.overrides.counts.has_others = self.leaving.drains_one_way
        handshakes = Handshakes(self, self.virtual_servers, self.health, self.flush)
        lips = RefusedLips(self, self.virtual_servers, partial(handshakes.on_doubts, Doubt.FAILS))
        handshakes.on_failed_client = lips.on_failed_client
        self.health.certificates.report = partial(handshakes.on_doubts, Doubt.CERTIFICATE)
        self.components: Final[tuple[Component, ...]] = (
            self.access,
            ToaPrograms(self),
            VipChecks(self, handshakes.use_marks),
            ProxyHeaders(self, self._blocked, self.leaving.draining_servers),
            self._fast_path,
            self._cookies,
            self.leaving,
            self._client_resets,
            handshakes,
            lips,
            VipProbing(self, self.virtual_servers, handshakes),
            self._templates,
            agents,
            LipUsageMonitor(self, self._frees_local_ports),
            ConnectionTimeouts(self, self._note_own_timeouts),
            self.handover,
            *self._make_state_sync(state_dir),
            CrossedReplies(self, lambda: self.nft_ruleset.shares_ports, self._ipvs_sync),
            ReusedPorts(self, self.nft_ruleset),
            Firewalls(self, self.nft_ruleset, self._track_connections),
        )

    def _make_state_sync(self, state_dir: Path) -> tuple[Component, ...]:
        """Return the components of ``state_sync``."""
        self.exchange = exchange = Exchange()
        self._ipvs_sync = ipvs = IpvsSync(self, exchange.role)
        self._young_entries = YoungEntries(self, exchange.role, ipvs)
        self.young = young = YoungConnections(
            self,
            lambda: exchange.sends and not self.vips.withheld,
            lambda: exchange.allows_hiding(time.monotonic()),
        )
        process = ConntrackdProcess(self.emit, self.run_dir, state_dir)
        direct_hold = DirectHold(self, self.nft_ruleset)
        self.sync_status = SyncStatus(
            self, exchange, process, ipvs, is_late=lambda: young.is_late, held=direct_hold.held
        )
        self._state_sync = sync = ConntrackSync(self, process, young, self.sync_status)
        self._hold_hooks = HoldHooks(self, self.nft_ruleset)
        return (
            ipvs,
            self._young_entries,
            *(IpvsRenewal(self, exchange, ipvs, protocol) for protocol in Protocol),
            sync,
            self.sync_status,
            young,
            self._hold_hooks,
            direct_hold,
            BlockedPorts(self, sync),
            MissedEnds(self, sync, ipvs),
            SplitClaims(self, sync),
            RemovedServers(self, exchange.role),
        )

    @property
    def client(self) -> IpvsClient:
        """The IPVS client; available once :meth:`is_open` returns true."""
        assert self.table is not None
        return self.table.client

    def is_open(self) -> bool:
        """Return whether a configuration has needed IPVS."""
        return self.table is not None

    def is_steady(self) -> bool:
        """Return whether :attr:`spec` is in the kernel, and nothing changes it now."""
        return self._adopted and not self.changing.locked()

    async def completed(self, spec: DirectorSpec) -> DirectorSpec:
        """Return *spec* with what depends on the running services. Raises ``OperatorError``."""
        spec = with_emptied(spec, self.spec.virtual_servers)
        if not self._needs_table(spec):
            return spec
        table = await self.open_table()
        if table.traits.native_fullnat:  # each service has its own timeout there
            return spec
        own = {key for virtual in spec.virtual_servers for key in virtual.keys}
        others = await table.foreign() - own - set(self.ownership.state.services)
        return with_idle_timeout(spec, table.client.timeouts().tcp, is_shared=bool(others))

    @contextlib.asynccontextmanager
    async def prepared(self, spec: DirectorSpec, *, reload: bool) -> AsyncIterator[None]:
        """Run the steps that may reject *spec*; call :meth:`apply` inside the block.

        Raises :class:`OperatorError`; clients are then served as before.
        """
        self._is_reload = reload
        table = await self.open_table() if self._needs_table(spec) else None
        with contextlib.ExitStack() as release:
            if reload:  # at startup, a missing feature must not reject the configuration
                for component in self._taking_part():
                    await component.reserve(spec, release)
            if table is not None and not table.traits.native_fullnat:
                await self._prepare_ruleset(spec)
            for component in self._taking_part():
                if component.REQUIRED:
                    await component.before_table(spec)
            yield
        if reload:
            self._unread = []

    async def apply(self, spec: DirectorSpec) -> Outcome:
        """Apply *spec* to the kernel. Raises :class:`OperatorError`."""
        self.steps.failed.clear()
        if self.table is None:
            await self._run_before_table(spec)
            await self._run_after_table(spec)
            return Outcome(0, 0)
        try:
            return await self._apply(spec, self.table)
        finally:
            self._notifier.release()

    async def _apply(self, spec: DirectorSpec, table: IpvsTable) -> Outcome:
        # After validation, so that a refused file leaves no LIPs and programs behind.
        traits = table.traits
        await self._add_before_table(spec, table)

        # At startup, fill the table before any probe runs, because many probes would delay it.
        async with contextlib.nullcontext() if self._adopted else self.health.postpone():
            # After LIPs and programs, because checks and changes of health use them.
            keys = await self._adopt(spec, table, new_traits=table.traits != traits)

            # After the adoption, which shows the services that will have no real server.
            ready = await self._withdraw_unserved()

            # Now new services have their LIPs and rules, and old ones attract no clients.
            outcome = await table.sync()

            # After the table sync, so that new services attract clients only once they exist, and
            # old ones keep their LIPs and rules until they are gone.
            await self._finish_after_table(spec, table, keys=keys, ready=ready)

            # Last, so that the file has the virtual addresses that were just added.
            await self.ownership.note_changes(table)
        self._own_servers = own_servers(spec, self.nft_ruleset.own)
        return outcome

    async def follow_own_addresses(self) -> None:
        """Apply :attr:`spec` again if this machine has got or lost the address of a real server.

        DHCP may bring that address after the start. Raises :class:`OperatorError`.
        """
        if self.table is None or self.table.traits.native_fullnat:
            return
        spec = self.spec
        found = await asyncio.to_thread(lambda: own_servers(spec, machine_addresses()))
        if found != self._own_servers:
            async with self.changing:
                if spec is self.spec:  # a reload or a stop may have waited for the lock
                    async with self.prepared(spec, reload=False):
                        await self.apply(spec)

    async def _prepare_ruleset(self, spec: DirectorSpec) -> None:
        self.nft_ruleset.own = await asyncio.to_thread(machine_addresses)
        if any(virtual.syn_proxy for virtual in spec.virtual_servers):
            self.nft_ruleset.entries = await asyncio.to_thread(expected_entries, spec)
        await self.nft_ruleset.prepare(spec)

    async def _add_before_table(self, spec: DirectorSpec, table: IpvsTable) -> None:
        """Add what the new services need, and remove nothing that the old ones need."""
        self._wanted_entries = await asyncio.to_thread(wanted_entries, spec)
        await asyncio.to_thread(_import_readers, spec)
        traits = table.traits
        if spec.sync or spec.state_sync:
            self._sysctls.timeouts = table.client.timeouts()
        if self._sysctls.apply(spec, traits, self._wanted_entries) and traits.established_timeout:
            table.client.open()  # reread the default service timeout, which is a sysctl
        await self.steps.run(self._set_timeouts, spec)
        await self.addresses.add(spec.pools)
        await self.vips.prepare(spec)
        await self._run_before_table(spec)

    async def _adopt(
        self, spec: DirectorSpec, table: IpvsTable, *, new_traits: bool
    ) -> frozenset[ServiceKey]:
        """Make *spec* the desired state, and start its checks; return the keys of its services."""
        self._notifier.hold()
        self.replies.follow(spec)
        time_slice = TimeSlice()
        async with self.health.hold():
            leaving, changed = await self.virtual_servers.adopt(
                spec, table, self.ownership.state.past, is_reload=self._adopted or self._is_reload
            )
            before, self.spec, self._adopted = self.spec, spec, True
            self.overrides.follow(spec, asyncio.get_running_loop().time())
            await self.retrying.guarded("overrides", self.overrides.save)
            self.server_tcp_options.follow(spec)
            self.health.read_tcp_options(wanted=self.server_tcp_options.wanted)
            await time_slice.yield_if_used()
            # If the reload ends a pause of checks, it must end for the new pools, not the old ones.
            follow = partial(self.vips.follow, spec, self.virtual_servers)
            await self.health.replace(self.virtual_servers.pools, follow)

        own = own_entries(spec, self.nft_ruleset.own)
        table.want(own)
        keys = frozenset(own).union(*(virtual.keys for virtual in spec.virtual_servers))
        await time_slice.yield_if_used()
        await self.virtual_servers.want(self.virtual_servers if new_traits else changed, table)
        await self._spare_clients(changed)
        # What an earlier IPVS process left is owned, too.
        if removed := (table.owned | set(self.ownership.state.services)) - keys:
            self.leaving.on_removed(await table.read(removed), before)
            table.forget(removed)
        await time_slice.yield_if_used()

        # Save before IPVS changes, so that the next IPVS process knows what it owns if this one is
        # killed.
        await self.ownership.note(table)
        for virtual in leaving:
            self._notifier.leaving(virtual.spec, virtual.pool)
        await time_slice.yield_if_used()
        return keys

    async def _withdraw_unserved(self) -> set[ServiceKey]:
        """Withdraw SYN cookies and VIPs from services without a server.

        Returns the services that use SYN cookies and have a server.
        """
        ready = await served(self.virtual_servers)
        await self._withdraw_cookies(self.nft_ruleset.serving - ready)
        await self.retrying.guarded("virtual addresses", self.vips.withdraw)
        await asyncio.sleep(0)
        return ready

    async def _finish_after_table(
        self,
        spec: DirectorSpec,
        table: IpvsTable,
        *,
        keys: AbstractSet[ServiceKey],
        ready: AbstractSet[ServiceKey],
    ) -> None:
        """Let the new services attract clients, and remove what only the old ones needed."""
        self._notifier.release()
        self.vips.hold(self.virtual_servers, table.unserved(keys))
        await self.retrying.guarded("virtual addresses", self.vips.reconcile)
        self._warnings = config_warnings(spec, table.traits.dialect, online_cpus())
        for warning in self._warnings:
            self.emit(warning)

        if not table.traits.native_fullnat:
            self.nft_ruleset.measured = self.server_tcp_options.measured(spec)
            # Services whose server came up meanwhile get their cookies in the next flush, once IPVS
            # has the server.
            ready = (ready & await served(self.virtual_servers)) - table.unserved(keys)
            await self.nft_ruleset.prune(spec, ready)
        await self._run_after_table(spec)
        await self.addresses.release_others(spec.pools, countable=not table.traits.native_fullnat)

    def _taking_part(self) -> Iterator[Component]:
        kernel = self.table.traits if self.table is not None else None
        return (component for component in self.components if component.works_with(kernel))

    async def _run_before_table(self, spec: DirectorSpec) -> None:
        for component in self._taking_part():
            if not component.REQUIRED:  # required components have run in prepared()
                await self.steps.run(component.before_table, spec)

    async def _run_after_table(self, spec: DirectorSpec) -> None:
        for component in self._taking_part():
            await self.steps.run(component.after_table, spec)

    async def _set_timeouts(self, spec: DirectorSpec) -> None:
        if spec.timeouts != Timeouts():
            self.client.set_timeouts(spec.timeouts)

    def problems(self) -> tuple[Problem, ...]:
        """Return where the kernel differs from the configuration, apart from the IPVS table."""
        found = (
            *self._sysctls.problems(),
            *self.addresses.problems(self.spec.pools),
            *self.vips.problems(),
            *(problem for component in self.components for problem in component.problems()),
            *self.retrying.failures,
            *self.health.problems(),
            *self.server_tcp_options.problems(),
            *self._notifier.problems(),
            *address_gaps(self._warnings),
            *(
                Problem.headed(ProblemKind.FILE_UNUSABLE, event.message, event.hint)
                for event in self._unread
            ),
        )
        return tuple(dict.fromkeys(found))  # one cause may stop several jobs

    def _needs_table(self, spec: DirectorSpec) -> bool:
        """Return whether anything in the kernel is needed: a pure VRRP router needs no ip_vs."""
        return self.table is not None or self._has_entries(spec)

    def _has_entries(self, spec: DirectorSpec) -> bool:
        """Return whether *spec* has entries for the kernel, or earlier ones are still there."""
        return needs_ipvs(spec, self.ownership.state) or self._ipvs_sync.has_daemons

    def is_idle(self, spec: DirectorSpec) -> bool:
        """Return whether *spec* leaves the IPVS process idle, as on a pure VRRP router."""
        orders = self.overrides.book.entries or self.handover.in_force
        # Stopping the idle process would kill the scripts of removed services after a few seconds.
        scripts = self._notifier.busy
        return not (self._has_entries(spec) or spec.state_sync or orders or scripts)

    async def open_table(self) -> IpvsTable:
        """Return the table, and open it the first time. Raises :class:`OperatorError`."""
        if self.table is None:
            client = self._make_client()
            # Loading the module may take long, and the heartbeats must continue.
            await asyncio.to_thread(client.open)
            self.table = IpvsTable(client, self.emit, RejectFilter())
            self.table.blocked = self._blocked
            self.table.replies = self.replies
            self.table.on_change = self._fast_path.invalidate
            self.table.on_added = self.nft_ruleset.on_services_added
            self.table.awaited = self.leaving.awaited
            self.table.on_expiry = self._ipvs_sync.on_expiry
            fullnat = "native" if client.traits.native_fullnat else "nftables"
            self.emit(events.KernelReady(client.traits.dialect.value, fullnat))
        return self.table

    def _note_addresses(self) -> None:
        self.ownership.note_addresses()

    def _on_health(self, name: str, effects: list[PoolEffect[DestKey]]) -> None:
        if self.virtual_servers.on_effects(name, effects):
            self.flush_wanted.set()
        pool = self.virtual_servers.pool(name)
        for component in self.components:
            component.on_health(name, pool, effects)

    async def flush(self) -> None:
        """Apply pending health changes to the kernel. Raises :class:`OperatorError`.

        Calls take turns, so when one returns, the kernel has all changes from before the call.
        """
        async with self._flushing:
            if self.table is None:
                return
            changed, since = self.virtual_servers.take_changed()
            if not changed:
                return
            try:
                await self._flush(changed, since, self.table)
            except OperatorError, OSError:
                # The steps after the table, such as SYN cookies, must be repeated, too.
                self.virtual_servers.return_changed(changed)
                raise

    async def _flush(
        self, changed: list[VirtualServerState], since: float, table: IpvsTable
    ) -> None:
        await self.virtual_servers.want(changed, table)
        await self._spare_clients(changed)
        keys = {key for virtual in changed for key in virtual.spec.keys}
        self.vips.hold(changed, table.unserved(keys))
        await self.retrying.guarded("virtual addresses", self.vips.withdraw)
        ready = await served(changed)
        await self._withdraw_cookies(keys - ready)
        move_flows = partial(self.overrides.move_flows, self.virtual_servers, table)
        await self.retrying.guarded("UDP flows of drains", move_flows)

        outcome = await table.sync(keys)
        self._templates.follow(changed)

        self.vips.hold(changed, table.unserved(keys))
        await self.retrying.guarded("virtual addresses", self.vips.reconcile)
        ready = (ready & await served(changed)) - table.unserved(keys)
        await self.retrying.guarded("SYN cookies", partial(self.nft_ruleset.admit, ready))
        if outcome.operations:
            took = format_duration(time.monotonic() - since)
            names = ", ".join(virtual.spec.name for virtual in changed)
            self.emit(HealthApplied(names, outcome.operations, outcome.refused, took))
        await self.ownership.note_health(changed)

    async def _spare_clients(self, changed: Iterable[VirtualServerState]) -> None:
        await self.retrying.guarded(
            "resets of clients", partial(self._client_resets.spare, changed)
        )

    async def _withdraw_cookies(self, keys: AbstractSet[ServiceKey]) -> None:
        await self.retrying.guarded("SYN cookies", partial(self._cookies.withdraw, keys))

    async def follow_role(self, role: SyncRole) -> None:
        """Send connections to the peer as a master, and receive them otherwise."""
        self._hold_hooks.follow_role(role)
        self._state_sync.follow_role(role)
        self._young_entries.follow_role()
        if self._adopted:
            await self.steps.run(self._ipvs_sync.after_table, self.spec)

    def _is_backup(self) -> bool:
        role = self.exchange.role
        return role.is_known and not role.vrrp.serves

    def _frees_local_ports(self) -> bool:
        """Return whether IPVS may still count connections that state sync has deleted."""
        until = self.exchange.local_ports.freed_as_master_at + (read_number(TIME_WAIT) or 0)
        return self.exchange.mode is Mode.BACKUP or time.monotonic() < until

    def _track_connections(self, needed: bool) -> None:
        """Set the sysctl that plain NAT needs behind some firewalls."""
        if self._sysctls.firewalled is not needed:
            self._sysctls.firewalled = needed
            self.check_sysctls()

    def _note_own_timeouts(self, works: bool) -> None:
        """Let the next check set sysctls if connections cannot have timeouts of their own."""
        self._sysctls.has_own_timeouts = works

    def check_sysctls(self) -> None:
        """Compare the sysctls with what the configuration needs."""
        if self.spec.sync or self.spec.state_sync:
            self._sysctls.timeouts = self.client.timeouts()
        self._sysctls.check(self.spec, self.client.traits, self._wanted_entries)

    async def remove_all(self) -> tuple[str, ...]:
        """Remove everything owned from the kernel; return what could not be removed."""
        # Stop the state sync first, or the peer would be notified of the end of connections that it
        # now serves.
        await self._state_sync.remove()
        await self._young_entries.send()
        if not self._needs_table(DirectorSpec()):
            return ()

        self._adopted = False
        self.steps.failed.clear()
        for virtual in self.virtual_servers.clear():
            self._notifier.leaving(virtual.spec, virtual.pool, stopping=True)
        await self.health.replace({})
        self.spec = DirectorSpec()

        left: list[str] = []
        for remove in (
            self.vips.release,
            self._remove_services,
            *(component.remove for component in self.components),
            self.nft_ruleset.remove,
            self._remove_leftovers,
            self._remove_addresses,
        ):
            try:
                await remove()
            except (OperatorError, OSError) as error:
                left.append(for_operator(error).message)
        if self.table is not None and self.table.owned:
            left.append(f"services: {', '.join(map(str, sorted(self.table.owned)))}")
        return tuple(left)

    async def _remove_services(self) -> None:
        table = await self.open_table()
        table.forget(table.owned | set(self.ownership.state.services))
        await table.sync()
        await self.ownership.note(table)
        await self._set_timeouts(await self.completed(self.spec))

    async def _remove_leftovers(self) -> None:
        # The router removes its own table.
        found = await asyncio.to_thread(find_leftovers, vip_firewall.own_tables())
        await remove_leftovers(found)

    async def _remove_addresses(self) -> None:
        await self.addresses.remove_all()
        if self.table is not None:
            await self.ownership.note(self.table)

    async def close(self) -> None:
        """Close all connections, and leave the kernel as it is."""
        for component in self.components:
            await self.retrying.guarded(component.close, component.close)
        await self.health.close()
        self.host.close()
        await self._notifier.close(SCRIPT_TIMEOUT)
        self.nft_ruleset.close()
        self.overrides.close()


def _report_unreadable(emit: Emit, *folders: Path) -> list[events.UpkeepFailed]:
    found = [
        events.UpkeepFailed(error.message, error.hint)
        for folder in dict.fromkeys(folders)
        for error in unreadable_states(folder)
    ]
    for event in found:
        emit(event)
    return found


def _left_behind(state_file: StateFile) -> OwnedState:
    with contextlib.suppress(OperatorError):  # _report_unreadable() reports it
        return state_file.load()
    return OwnedState()


def _import_readers(spec: DirectorSpec) -> None:
    """Preload modules that only some checks need; an import in a probe would block the loop."""
    checks = (
        check
        for virtual in spec.virtual_servers
        for server in virtual.real_servers
        for check in server.checks
    )
    if any(check.dns and check.dns.wanted is not None for check in checks):
        load_reader()
