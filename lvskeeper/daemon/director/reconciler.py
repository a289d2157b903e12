"""Keeps the director's part of the kernel as configured: applies, updates and removes it.

Each component manages one thing. This module decides in which order they act. When each checks its
part is in :mod:`lvskeeper.daemon.director.upkeep`.
"""

import asyncio
import contextlib
import time
from collections.abc import Callable
from collections.abc import Set as AbstractSet
from functools import partial
from pathlib import Path
from typing import Final, final

from lvskeeper.daemon.director.access.client_access import ClientAccess
from lvskeeper.daemon.director.addresses.announced_addresses import AnnouncedAddresses
from lvskeeper.daemon.director.addresses.host_addresses import HostAddresses
from lvskeeper.daemon.director.addresses.lip_usage import LipUsageMonitor, wanted_entries
from lvskeeper.daemon.director.addresses.local_addresses import LocalAddresses
from lvskeeper.daemon.director.addresses.vip_placement import VipPlacement
from lvskeeper.daemon.director.base.shared_machine import own_entries
from lvskeeper.daemon.director.base.state_file import OwnedState, StateFile
from lvskeeper.daemon.director.base.sysctls import ManagedSysctls
from lvskeeper.daemon.director.checks.early_checks import RefusalReports
from lvskeeper.daemon.director.checks.health_loop import HealthLoop
from lvskeeper.daemon.director.leftovers import find_leftovers, remove_leftovers
from lvskeeper.daemon.director.ownership import Ownership
from lvskeeper.daemon.director.programs.device_features import DeviceFeatures
from lvskeeper.daemon.director.programs.fast_path import FastPath
from lvskeeper.daemon.director.programs.proxy_headers import ProxyHeaders
from lvskeeper.daemon.director.programs.toa_programs import ToaPrograms
from lvskeeper.daemon.director.programs.vip_checks import VipChecks
from lvskeeper.daemon.director.rules.firewalls import Firewalls
from lvskeeper.daemon.director.rules.nft_ruleset import NftRuleset
from lvskeeper.daemon.director.rules.server_tcp_options import ServerTcpOptions
from lvskeeper.daemon.director.rules.service_cookies import ServiceCookies
from lvskeeper.daemon.director.rules.synproxy_counters import SynproxyCounters
from lvskeeper.daemon.director.services.client_resets import ClientResets
from lvskeeper.daemon.director.services.config_warnings import config_warnings, online_cpus
from lvskeeper.daemon.director.services.ipvs_table import IpvsTable, Outcome
from lvskeeper.daemon.director.services.notifications import DirectorNotifier
from lvskeeper.daemon.director.services.overrides import Overrides
from lvskeeper.daemon.director.services.reply_watch import ReplyWatch
from lvskeeper.daemon.director.services.virtual_servers import (
    VirtualServers,
    VirtualServerState,
    served,
)
from lvskeeper.daemon.director.sync.conntrack_sync import ConntrackSync
from lvskeeper.daemon.director.sync.ipvs_sync import IpvsSync
from lvskeeper.daemon.ipc.channel import Mail
from lvskeeper.daemon.runtime.retry import Retrying
from lvskeeper.daemon.runtime.saved_file import unreadable_states
from lvskeeper.daemon.runtime.time_slice import TimeSlice
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.errors import OperatorError, for_operator
from lvskeeper.health.pool import PoolEffect
from lvskeeper.ipvs.kernel_info import Timeouts
from lvskeeper.ipvs.types import DestKey, Forward, ServiceKey
from lvskeeper.kernel.bpf.objects import FAST_PATH, PROXY_PROTOCOL, TOA, VIP_CHECK
from lvskeeper.kernel.ipvs.client import IpvsClient
from lvskeeper.kernel.nft import vip_firewall
from lvskeeper.kernel.nft.reject_filter import RejectFilter
from lvskeeper.observe.events import catalogue as events
from lvskeeper.observe.events.health import HealthApplied
from lvskeeper.observe.logs.render import Emit
from lvskeeper.observe.status.problems import view_refusals
from lvskeeper.observe.status.views import RefusalView
from lvskeeper.probes.dns import load_reader
from lvskeeper.units import format_address, format_duration

SCRIPT_PATIENCE: Final = 5.0
"""Seconds that scripts have to end at a stop."""


@final
class Reconciler:
    """Services, LIPs, virtual addresses, rulesets and sysctls of one director process."""

    def __init__(
        self,
        emit: Emit,
        run_dir: Path,
        client: Callable[[], IpvsClient],
        post: Callable[[Mail], None],
        state_dir: Path,
    ) -> None:
        """*client* creates the IPVS client when it is first needed, *post* sends a mail."""
        self._emit = emit
        self._run_dir = run_dir
        self._make_client = client
        state_file = StateFile(run_dir)
        self._unread = [
            events.UpkeepFailed(error.message, error.hint)
            for folder in dict.fromkeys((run_dir, state_dir))
            for error in unreadable_states(folder)
        ]
        for event in self._unread:
            emit(event)
        left = OwnedState()
        with contextlib.suppress(OperatorError):  # reported above
            left = state_file.load()
        self.spec = DirectorSpec()
        self.table: IpvsTable | None = None
        """None while nothing in the kernel is needed."""
        self.nft_ruleset = NftRuleset(emit)
        self.access = ClientAccess(emit, state_dir)
        self.toa = ToaPrograms(emit, run_dir)
        self.host = HostAddresses()
        self.addresses = LocalAddresses(emit, self.host, left.addresses, self._note_addresses)
        self._notifier = DirectorNotifier(emit, post)
        self.sync = IpvsSync(emit)
        self.state_sync = ConntrackSync(emit, run_dir, held=self.nft_ruleset.held, ipvs=self.sync)
        self._sysctls = ManagedSysctls(emit)
        self.firewalls = Firewalls(emit, self._track_connections)
        self.counters = SynproxyCounters(emit)
        self.cookies = ServiceCookies(emit, run_dir, self.nft_ruleset)
        self.lip_usage = LipUsageMonitor(emit)
        self.replies = ReplyWatch(emit)
        self._wanted_entries = 0
        self.server_tcp_options = ServerTcpOptions(emit)
        self.health = HealthLoop(self._on_effects, self.server_tcp_options.note, emit)
        self.refusal_reports = RefusalReports(self.health.on_refusal)
        self.vip_checks = VipChecks(emit, run_dir, self.health.use_marks)
        self.proxy_headers = ProxyHeaders(emit, run_dir)
        self.fast_path = FastPath(emit, run_dir)
        self.at_devices = DeviceFeatures({
            TOA: self.toa, VIP_CHECK: self.vip_checks, PROXY_PROTOCOL: self.proxy_headers,
            FAST_PATH: self.fast_path,
        })  # fmt: skip
        self.vips = VipPlacement(emit, self.host, left.vips, self.health.rest, self._note_addresses)
        self.overrides = Overrides(emit, run_dir)
        self.virtual_servers = VirtualServers(emit, self._notifier, self.overrides.book)
        self.client_resets = ClientResets(emit, self.virtual_servers)
        self.announced = AnnouncedAddresses(emit, run_dir, self.vips, self.virtual_servers)
        self.flush_wanted = asyncio.Event()
        self.changing = asyncio.Lock()
        """Held while a new configuration or an order is applied."""
        self.retrying = Retrying(emit)
        self.ownership = Ownership(
            state_file, left, addresses=self.addresses, vips=self.vips,
            virtual_servers=self.virtual_servers, retrying=self.retrying,
        )  # fmt: skip

    async def close(self) -> None:
        """Close all connections, and leave the kernel as it is."""
        if self.table is not None:
            await self.retrying.guarded(
                "fast path", partial(self.fast_path.stop, self.table.client)
            )
        await self.client_resets.close()
        await self.health.close()
        self.host.close()
        await self._notifier.close(SCRIPT_PATIENCE)
        self.cookies.close()
        self.nft_ruleset.close()
        self.access.close()
        for programs in self.at_devices:
            programs.close()
        self.refusal_reports.close()
        self.lip_usage.close()
        self.firewalls.close()
        self.overrides.close()

    def forget_unread(self) -> None:
        """End the report of state files that could not be read at the start."""
        self._unread = []

    async def prepare(self, spec: DirectorSpec, table: IpvsTable) -> None:
        """Prepare nftables for *spec*; :meth:`apply` follows. Raises :class:`OperatorError`."""
        if not table.traits.native_fullnat:
            await self._prepare_ruleset(spec)
        await self.access.prepare(spec, self.nft_ruleset.own)

    async def _prepare_ruleset(self, spec: DirectorSpec) -> None:
        direct = {
            server.address
            for virtual in spec.virtual_servers
            for server in virtual.servers
            if server.forward is Forward.DR
        }
        if direct:
            await self.host.refresh()
        self.nft_ruleset.own = frozenset(filter(self.host.has, direct))
        await self.nft_ruleset.prepare(spec)

    async def apply(self, spec: DirectorSpec, table: IpvsTable) -> Outcome:
        """Apply *spec* to the kernel: sysctls and LIPs, then the table, then the removals."""
        self.replies.follow(spec)
        self.client_resets.configure(spec)
        await self.retrying.guarded("check_vip", partial(self.vip_checks.apply, spec))
        await self.refusal_reports.follow(spec)
        try:
            return await self._apply(spec, table)
        finally:
            self._notifier.release()

    async def _apply(self, spec: DirectorSpec, table: IpvsTable) -> Outcome:
        self._wanted_entries = await asyncio.to_thread(wanted_entries, spec)
        await asyncio.to_thread(_get_ready, spec)
        traits = table.traits
        await self._set_kernel_options(spec, table)
        await self.addresses.add(spec.pools)
        await self.vips.prepare(spec)
        self._notifier.hold()
        time_slice = TimeSlice()
        async with self.health.hold():
            leaving, changed = await self.virtual_servers.adopt(
                spec, table, self.ownership.state.past
            )
            self.spec = spec
            self.overrides.follow(spec, asyncio.get_running_loop().time())
            await self.retrying.guarded("overrides", self.overrides.save)
            self.server_tcp_options.follow(spec)
            self.health.read_offers(wanted=self.server_tcp_options.wanted)
            await time_slice.yield_if_used()
            # If the reload ends a pause of checks, it must end for the new pools, not for the old
            # ones.
            follow = partial(self.vips.follow, spec, self.virtual_servers)
            await self.health.replace(self.virtual_servers.pools, follow)
        keys = self._want_own(spec, table).union(*(item.keys for item in spec.virtual_servers))
        await time_slice.yield_if_used()
        await self.virtual_servers.want(
            changed if table.traits == traits else self.virtual_servers, table
        )
        # What an earlier director left is owned, too. Remove nothing before the desired state is
        # known.
        table.forget((table.owned | set(self.ownership.state.services)) - keys)
        await time_slice.yield_if_used()
        await self.ownership.note(table)
        for item in leaving:
            self._notifier.leaving(item.spec, item.pool)
        await time_slice.yield_if_used()
        ready = await served(self.virtual_servers)
        await self._withdraw_cookies(self.nft_ruleset.serving - ready)
        await self.retrying.guarded("virtual addresses", self.vips.withdraw)
        if not table.traits.native_fullnat:
            await self.retrying.guarded("TOA", partial(self.toa.apply, spec))
        await self.retrying.guarded("PROXY protocol", partial(self.proxy_headers.add, spec))
        await time_slice.yield_if_used()
        outcome = await table.sync()
        await self.retrying.guarded("PROXY protocol", partial(self.proxy_headers.settle, spec))
        self._notifier.release()
        await self.retrying.guarded("access rules", self.access.settle)
        self.vips.hold(self.virtual_servers, table.unserved(keys))
        await self.retrying.guarded("virtual addresses", self.vips.settle)
        for warning in config_warnings(spec, table.traits.dialect, online_cpus()):
            self._emit(warning)
        if not table.traits.native_fullnat:
            self.nft_ruleset.measured = self.server_tcp_options.measured(spec)
            # Servers that came up meanwhile follow with the next results, after the table.
            ready = (ready & await served(self.virtual_servers)) - table.unserved(keys)
            await self.nft_ruleset.settle(spec, ready)
            await self.retrying.guarded("fast path", partial(self.fast_path.apply, spec))
        await self.addresses.release_others(spec.pools, countable=not table.traits.native_fullnat)
        self.sync.configure(spec.sync)
        # If the kernel refuses the sync daemon, the services still work.
        await self.retrying.guarded("sync daemon", self.follow)
        await self.ownership.note_changes(table)
        await self.retrying.guarded("firewalls", partial(self.examine_firewalls, at_once=True))
        return outcome

    async def _set_kernel_options(self, spec: DirectorSpec, table: IpvsTable) -> None:
        traits = table.traits
        if self._sysctls.apply(spec, traits, self._wanted_entries) and traits.established_timeout:
            # The default timeout of services is one of the sysctls, and open() has read the old
            # value.
            table.client.open()
        if spec.timeouts != Timeouts():
            set_timeouts = partial(self._set_timeouts, table, spec.timeouts)
            await self.retrying.guarded("timeouts of connections", set_timeouts)

    def _want_own(self, spec: DirectorSpec, table: IpvsTable) -> frozenset[ServiceKey]:
        """Have the services that this machine needs as its own real server; return their keys."""
        entries = own_entries(spec, self.nft_ruleset.own)
        table.want(entries)
        return frozenset(entries)

    async def _set_timeouts(self, table: IpvsTable, timeouts: Timeouts) -> None:
        table.client.set_timeouts(timeouts)

    @property
    def refusals(self) -> tuple[RefusalView, ...]:
        """What the kernel does not have as asked, besides the IPVS table."""
        events = (
            *self._sysctls.refusals, *self.addresses.refusals, *self.vips.refusals,
            *(one for programs in self.at_devices for one in programs.refusals()),
            *self.cookies.problems, *self.retrying.failures, *self._unread,
        )  # fmt: skip
        if not events:
            return ()
        groups = {
            format_address(item.address): pool.name
            for pool in self.spec.pools
            for item in pool.addresses
        }
        return tuple(view_refusals(events, groups))

    def needs_table(self, spec: DirectorSpec) -> bool:
        """Return whether anything in the kernel is needed: a pure VRRP router needs no ip_vs."""
        return self.table is not None or self._has_entries(spec)

    def _has_entries(self, spec: DirectorSpec) -> bool:
        """Return whether *spec* has entries for the kernel, or earlier ones are still there."""
        left = self.ownership.state
        owned = left.services or left.addresses or left.vips
        return bool(spec.virtual_servers or spec.pools or spec.sync or owned)

    def is_idle(self, spec: DirectorSpec) -> bool:
        """Return whether *spec* leaves this director nothing to do, as on a pure VRRP router."""
        orders = self.overrides.book.entries or self.announced.handed_over
        # A stop would end the scripts of removed services after a few seconds.
        scripts = self._notifier.busy
        return not (self._has_entries(spec) or spec.state_sync or orders or scripts)

    async def open_table(self) -> IpvsTable:
        """Return the table, and open it the first time. Raises :class:`OperatorError`."""
        if self.table is None:
            client = self._make_client()
            # Loading the module may take long, and the heartbeats must continue.
            await asyncio.to_thread(client.open)
            self.table = IpvsTable(client, self._emit, RejectFilter())
            self.table.replies = self.replies
            self.table.on_change = self.fast_path.invalidate
            native = self.table.traits.native_fullnat
            self._emit(
                events.KernelReady(
                    self.table.traits.dialect.value, "native" if native else "nftables"
                )
            )
        return self.table

    def _note_addresses(self) -> None:
        self.ownership.note_addresses()

    def _on_effects(self, name: str, effects: list[PoolEffect[DestKey]]) -> None:
        if self.virtual_servers.on_effects(name, effects):
            self.flush_wanted.set()
        self.vip_checks.on_effects(name, self.virtual_servers.pool(name), effects)
        self.proxy_headers.on_effects(effects)

    async def flush(self) -> None:
        """Apply the changes by health to the kernel. Raises :class:`OperatorError`."""
        if self.table is None:
            return
        changed, since = self.virtual_servers.take_changed()
        if not changed:
            return
        try:
            await self._flush(changed, since, self.table)
        except (OperatorError, OSError):
            # The steps after the table, such as SYN cookies, must be repeated, too.
            self.virtual_servers.return_changed(changed)
            raise

    async def _flush(
        self, changed: list[VirtualServerState], since: float, table: IpvsTable
    ) -> None:
        await self.retrying.guarded("resets of clients", self.client_resets.spare)
        await self.virtual_servers.want(changed, table)
        keys = {key for item in changed for key in item.spec.keys}
        self.vips.hold(changed, table.unserved(keys))
        await self.retrying.guarded("virtual addresses", self.vips.withdraw)
        ready = await served(changed)
        await self._withdraw_cookies(keys - ready)
        outcome = await table.sync(keys)
        self.vips.hold(changed, table.unserved(keys))
        await self.retrying.guarded("virtual addresses", self.vips.settle)
        ready = (ready & await served(changed)) - table.unserved(keys)
        await self.retrying.guarded("SYN cookies", partial(self.nft_ruleset.admit, ready))
        if outcome.operations:
            took = format_duration(time.monotonic() - since)
            names = ", ".join(item.spec.name for item in changed)
            self._emit(HealthApplied(names, outcome.operations, outcome.refused, took))
        await self.ownership.note_health(changed)

    async def follow(self) -> None:
        """Adjust the kernel's sync daemons to the configuration. Raises :class:`OperatorError`."""
        if self.table is not None:
            self.sync.settle(self.table.client)

    async def withdraw_announced(self) -> int:
        """Remove the virtual addresses before a stop; return how many were announced."""
        announced = len(self.announced.here)
        await self.retrying.guarded("virtual addresses", self.announced.withdraw)
        return announced

    async def remove_all(self) -> tuple[str, ...]:
        """Remove everything owned from the kernel; return what could not be removed."""
        for item in self.virtual_servers.clear():
            self._notifier.leaving(item.spec, item.pool, stopping=True)
        await self.health.replace({})
        self.spec = DirectorSpec()
        self.cookies.close()
        left: list[str] = []
        self.sync.configure(None)
        for work in (
            self.vips.release, self.follow, self._remove_services,
            *(programs.remove for programs in self.at_devices), self.nft_ruleset.remove,
            self.access.remove, self._remove_leftovers, self._remove_addresses,
        ):  # fmt: skip
            try:
                await work()
            except (OperatorError, OSError) as error:
                left.append(for_operator(error).message)
        if self.table is not None and self.table.owned:
            left.append(f"services: {', '.join(map(str, sorted(self.table.owned)))}")
        return tuple(left)

    async def _remove_services(self) -> None:
        table = await self.open_table()
        table.forget(table.owned | set(self.ownership.state.services))
        await table.sync()
        await self.ownership.save(table)

    async def _remove_leftovers(self) -> None:
        # The router removes its own table, and may belong to another daemon.
        found = await asyncio.to_thread(find_leftovers, {vip_firewall.TABLE})
        await remove_leftovers(found, self._run_dir)

    async def _remove_addresses(self) -> None:
        await self.addresses.remove_all()
        if self.table is not None:
            await self.ownership.save(self.table)

    async def _withdraw_cookies(self, keys: AbstractSet[ServiceKey]) -> None:
        async def withdraw() -> None:
            await self.nft_ruleset.withdraw(keys)
            self.cookies.update_xdp()

        await self.retrying.guarded("SYN cookies", withdraw)

    async def exempt_from_tracking(self) -> None:
        """Let connection tracking skip DR and TUN services while firewalls may judge by it."""
        tracked, table = self.firewalls.tracked, self.table
        if self.nft_ruleset.tracked is tracked or table is None or table.traits.native_fullnat:
            return
        await self.nft_ruleset.follow_firewalls(self.spec, tracked=tracked)

    async def examine_firewalls(self, *, at_once: bool = False) -> None:
        """Find the rules that stop clients."""
        if self.table is None or not self.virtual_servers:
            return
        await self.firewalls.look(self.spec, at_once=at_once)
        if at_once:
            await self.exempt_from_tracking()

    def _track_connections(self, needed: bool) -> None:
        """Set the sysctl that plain NAT needs behind some firewalls."""
        if self._sysctls.firewalled is not needed and self.table is not None:
            self._sysctls.firewalled = needed
            self.check_sysctls()

    def check_sysctls(self) -> None:
        """Compare the sysctls with what the configuration needs."""
        if self.table is not None:
            self._sysctls.check(self.spec, self.table.traits, self._wanted_entries)


def _get_ready(spec: DirectorSpec) -> None:
    """Import modules that only some checks need; during a reply that would block the loop."""
    checks = (
        check
        for virtual in spec.virtual_servers
        for server in virtual.real_servers
        for check in server.checks
    )
    if any(check.dns and check.dns.wanted is not None for check in checks):
        load_reader()
