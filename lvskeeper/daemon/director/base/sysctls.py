"""Keeps the sysctls of the director: those needed by its services, and `ipvs_sysctls`."""

from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Final, final

from msgspec import Struct, field
from msgspec.structs import replace

from lvskeeper.core.fullnat.timeouts import keeps_flows
from lvskeeper.core.ipvs.dialect import Dialect, Traits
from lvskeeper.core.ipvs.kernel_info import Timeouts
from lvskeeper.core.ipvs.types import TRANSLATING, Family, Forward, ServiceFlag
from lvskeeper.daemon.director.base.conntrack_size import ConntrackSize
from lvskeeper.daemon.director.base.desired_ruleset import (
    copies_nat,
    leaves_nat_to_ipvs,
    needs_conntrack,
    returns_through_director,
)
from lvskeeper.daemon.director.base.liberal_file import LiberalFile
from lvskeeper.daemon.director.base.ping_range import PING_RANGE, allow_ping, pings
from lvskeeper.daemon.runtime.reported_problems import ReportedProblems
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.netlink.rtnetlink import RouteClient, index_of
from lvskeeper.kernel.system.sysctls import (
    ASYMMETRIC,
    CHECKSUMS,
    CONNTRACK,
    COPIES,
    EVENTS,
    LIBERAL,
    PICKS_UP,
    POLICIES,
    RESCHEDULES,
    RESETS,
    REUSED_PORTS,
    ROOT,
    SHORT_TAKEOVER,
    TEMPLATES,
    VISIBLE,
    Finding,
    Requirement,
    State,
    ensure,
    required_for_copies,
    required_for_datagrams,
    required_for_fullnat,
    required_for_missed_packets,
    required_for_replies,
    required_for_sync,
    strict_filter,
)
from lvskeeper.observe.events import catalogue as events
from lvskeeper.observe.events import fullnat as fullnat_events
from lvskeeper.observe.events.event import Event
from lvskeeper.observe.events.sysctls import sysctl_event
from lvskeeper.observe.logs.render import Emit
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problems.refusals import of_refusal
from lvskeeper.sysctl_command import of_device
from lvskeeper.units import Address

BELOW: Final = "net/ipv4/vs"
"""Folder of the names in `ipvs_sysctls`."""

MAX_WAYS: Final = 64
"""Real servers per LIP device whose route is checked; the others probably share these routes."""

TCP_TIMEOUT: Final = 900
"""Seconds for which IPVS keeps an idle connection, unless `lvs_timeouts` changes that."""

MAX_COPY_TIMEOUT: Final = 432_000
"""Seconds; conntrack's own default for a silent connection."""

UDP_TIMEOUT: Final = 300
"""Seconds for which IPVS keeps an idle UDP flow, unless `lvs_timeouts` changes that."""

DIFFERS_FROM_FILE: Final = "it differs from `ipvs_sysctls`"


@final
class _Needs(Struct, frozen=True):
    """The requirements of a configuration, without its `ipvs_sysctls`."""

    families: frozenset[Family] = frozenset()
    """Families of the services that need conntrack."""
    cookies: bool = False
    """Whether any service that needs conntrack has `syn_proxy`."""
    forwards: frozenset[Family] = frozenset()
    """Families of the other services with NAT, whose replies pass this machine."""
    servers: Mapping[str, tuple[Address, ...]] = field(default_factory=dict)
    """By LIP device on which reverse-path filtering matters: some of its real servers."""
    pings: bool = False
    shares: bool = False
    """Whether other nodes forward packets of the same connections."""
    syncs: bool = False
    """Whether IPVS sends connections to the peer for ``state_sync``."""
    resets: bool = False
    """Whether clients of failed servers are reset."""
    copies: bool = False
    """Whether ``state_sync`` copies connections through plain NAT."""
    delays: bool = False
    """Whether ``state_sync`` has ``copy_after``."""
    checksums: bool = False
    """Whether the kernel must compute checksums itself (FULLNAT kernels)."""
    fast_path: tuple[Requirement, ...] = ()
    datagrams: tuple[Requirement, ...] = ()
    """For flows that have no timeouts of their own."""
    redispatch: tuple[Requirement, ...] = ()
    untracked_nat: bool = False
    """Whether ``state_sync`` leaves the connections through NAT to IPVS's sync daemon."""
    native: bool = False
    """Whether the kernel is patched for FULLNAT."""


@final
class WantedSysctls(Struct, frozen=True):
    """The sysctls of a configuration, for the daemon and for ``doctor``."""

    needed: tuple[Requirement, ...]
    """Something fails without them. The daemon sets them, if `lvs_manage_sysctls` allows it."""
    advised: tuple[Requirement, ...]
    """Other values only have a disadvantage; the daemon sets them in the same way."""
    recommended: tuple[Requirement, ...]
    """The daemon never sets them."""
    configured: tuple[Requirement, ...]
    """`ipvs_sysctls`, which each start and reload sets."""

    @property
    def tracks(self) -> bool:
        """Whether the connections of IPVS get entries in conntrack."""
        every = (*self.needed, *self.configured)
        return any(item.name == CONNTRACK.name and item.wanted for item in every)


@final
class ManagedSysctls:
    """Sets and checks sysctls; reports each finding once until it changes."""

    def __init__(self, emit: Emit, run_dir: Path, root: Path = ROOT) -> None:
        self._emit = emit
        self._liberal: Final = LiberalFile(run_dir)
        self._root: Final = root
        self._table_size: Final = ConntrackSize(emit, root)
        self._problems = ReportedProblems[Event]()
        self._advice = ReportedProblems[Event]()
        """Findings about values that work but have a disadvantage."""
        self._spec: DirectorSpec | None = None
        self._needs = _Needs()
        self.timeouts = Timeouts()
        """IPVS's present timeouts, which another program may have set."""
        self.firewalled = False
        """Whether a firewall on this machine drops replies unless conntrack knows them."""
        self.has_own_timeouts = True
        """Whether the kernel can give connections timeouts of their own."""

    def problems(self) -> Iterator[Problem]:
        """Yield the sysctls that have a wrong value, but not sysctls that this kernel lacks."""
        for event in self._problems.current:
            if isinstance(event, events.SysctlWrong):
                yield of_refusal(event)
        yield from self._table_size.problems()

    def apply(self, spec: DirectorSpec, traits: Traits, connections: int = 0) -> bool:
        """Set the sysctls that *spec* requires, as far as *spec* allows setting them.

        If the services need conntrack, its table must hold so many *connections*. Returns whether
        one of `ipvs_sysctls` was set, because that may change the kernel's defaults. Raises
        nothing. Costs some 20 microseconds per sysctl, and as much per route.
        """
        self._problems, self._advice = ReportedProblems[Event](), ReportedProblems[Event]()
        return self._keep(spec, traits, connections, may_write=True)

    def check(self, spec: DirectorSpec, traits: Traits, connections: int = 0) -> None:
        """Repair changed sysctls if `lvs_manage_sysctls` allows it, and report the others."""
        self._keep(spec, traits, connections, may_write=spec.manage_sysctls)

    def _keep(
        self, spec: DirectorSpec, traits: Traits, connections: int, *, may_write: bool
    ) -> bool:
        if spec is not self._spec:
            # This takes tens of milliseconds for thousands of virtual servers.
            self._spec, self._needs = spec, _needs_of(spec, traits)
        needs = self._needs
        if self.has_own_timeouts:
            needs = _with_own_timeouts(spec, needs)
        wanted = _wanted(spec, needs, self.timeouts, firewalled=self.firewalled)
        self._table_size.keep(spec, connections if wanted.tracks else 0)
        self._report_all(self._ensure(wanted.needed, set_allowed=spec.manage_sysctls))
        advised = self._ensure(wanted.advised, set_allowed=spec.manage_sysctls)
        self._report_all(advised, self._advice)
        if spec.manage_sysctls:
            self._follow_liberal(wanted.needed, advised)
        self._report_all(self._ensure(wanted.recommended, set_allowed=False), self._advice)
        if self._needs.families:
            self._check_routes(self._needs.servers)
        if self._needs.pings:
            ping = allow_ping(set_allowed=spec.manage_sysctls, root=self._root)
            self._report_once(PING_RANGE, ping.state, ping.event)
        found = self._ensure(wanted.configured, set_allowed=may_write)
        for finding in found:
            missing = finding.state is State.MISSING
            unknown = fullnat_events.SysctlUnknown(finding.requirement.dotted)
            self._report(finding, unknown if missing else sysctl_event(finding))
        if spec.virtual_servers:
            taken = {item.name for item in (*wanted.needed, *wanted.configured)}
            self._report_policies(item for item in POLICIES if item.name not in taken)
        return any(finding.state is State.SET for finding in found)

    def _follow_liberal(self, needed: Iterable[Requirement], advised: Iterable[Finding]) -> None:
        """Take ``be_liberal`` back for ``syn_proxy``, if it was set only for ``state_sync``."""
        if any(item.name == LIBERAL for item in needed):
            # Open connections depend on it even after their feature has left the file.
            self._liberal.save(is_set=False)
        elif any(it.requirement is SHORT_TAKEOVER and it.state is State.SET for it in advised):
            self._liberal.save(is_set=True)
        elif self._liberal.is_set and self._needs.cookies:
            self._report_all(self._ensure([REUSED_PORTS], set_allowed=True), self._advice)
            self._liberal.save(is_set=False)

    def _ensure(self, wanted: Iterable[Requirement], *, set_allowed: bool) -> list[Finding]:
        return ensure(wanted, set_allowed=set_allowed, root=self._root)

    def _report_all(
        self, findings: Iterable[Finding], problems: ReportedProblems[Event] | None = None
    ) -> None:
        for finding in findings:
            self._report(finding, sysctl_event(finding), problems)

    def _report(
        self, finding: Finding, event: Event | None, problems: ReportedProblems[Event] | None = None
    ) -> None:
        if finding.ok and event is not None:
            # Report each repair, because another program may keep changing the sysctl.
            self._emit(event)
        wrong = None if finding.ok else event
        self._report_once(finding.requirement.name, finding.state, wrong, problems)

    def _report_policies(self, policies: Iterable[Requirement]) -> None:
        for finding in self._ensure(policies, set_allowed=False):
            event = None
            if finding.state is State.WRONG:
                name, consequence = finding.requirement.dotted, finding.requirement.consequence
                event = fullnat_events.SysctlPolicy(name, finding.found, consequence)
            self._report_once(finding.requirement.name, finding.found, event, self._advice)

    def _check_routes(self, servers: Mapping[str, tuple[Address, ...]]) -> None:
        """Report LIP devices that drop replies because the real servers have another route."""
        strict = [device for device in servers if strict_filter(device, self._root)]
        try:
            asymmetric = set(_asymmetric(strict, servers)) if strict else set()
        except OperatorError:
            return  # the next check tries again
        for device in servers:
            name = of_device(device, "rp_filter")
            event = None
            if device in asymmetric:
                reason = (
                    "replies to its LIPs are dropped: real servers are behind another interface"
                )
                event = events.SysctlWrong(name, "1", "2", reason)
            self._report_once(name, State.WRONG, event)

    def _report_once(
        self,
        name: str,
        found: State | str,
        event: Event | None,
        problems: ReportedProblems[Event] | None = None,
    ) -> None:
        """Report *event* unless the sysctl *name* had the same finding the last time."""
        for new in (problems or self._problems).update(
            name, {} if event is None else {found: event}
        ):
            self._emit(new)


def wanted_sysctls(spec: DirectorSpec, traits: Traits) -> WantedSysctls:
    """Return the sysctls for *spec* at a start."""
    needs = _with_own_timeouts(spec, _needs_of(spec, traits))
    return _wanted(spec, needs, Timeouts(), firewalled=False)


def _with_own_timeouts(spec: DirectorSpec, needs: _Needs) -> _Needs:
    """Return *needs* without what the timeouts of connections replace; copies cannot have any."""
    has_copies = spec.state_sync is not None and spec.state_sync.tracks
    return needs if has_copies or not spec.manage_sysctls else replace(needs, datagrams=())


def _wanted(
    spec: DirectorSpec, needs: _Needs, timeouts: Timeouts, *, firewalled: bool
) -> WantedSysctls:
    needed = _required_by_services(spec, needs, timeouts, firewalled=firewalled)
    # Sysctls that a service requires have priority over `ipvs_sysctls`.
    taken = {item.name for item in needed}
    configured = tuple(item for item in _configured(spec) if item.name not in taken)
    if firewalled and VISIBLE.name not in {*taken, *(item.name for item in configured)}:
        needed += (VISIBLE,)
    advised: tuple[Requirement, ...] = ()
    if not needs.native:
        advised = _required_by_copies(spec, timeouts.tcp)
        if spec.state_sync and spec.state_sync.is_pair and not needs.cookies:
            advised += (SHORT_TAKEOVER,)
    recommended = (PICKS_UP,) if needs.families else ()
    return WantedSysctls(needed, advised, recommended, configured)


def _required_by_services(
    spec: DirectorSpec, needs: _Needs, timeouts: Timeouts, *, firewalled: bool
) -> tuple[Requirement, ...]:
    needed = list(required_for_fullnat(needs.families, cookies=needs.cookies))
    needed += required_for_replies(needs.forwards)
    if needs.shares:
        needed.append(ASYMMETRIC)
    if needs.resets:
        needed.append(RESETS)
    if needs.copies:
        needed.append(COPIES)
    if needs.delays:
        needed.append(EVENTS)
    needed += _required_by_sync(spec, needs, timeouts, firewalled=firewalled)
    if needs.checksums:
        needed.append(CHECKSUMS)
    if spec.expires_templates:
        needed.append(TEMPLATES)
    needed += needs.datagrams + needs.redispatch
    names = {item.name for item in needed}
    needed += (item for item in needs.fast_path if item.name not in names)
    return tuple(needed)


def _required_by_sync(
    spec: DirectorSpec, needs: _Needs, present: Timeouts, *, firewalled: bool
) -> tuple[Requirement, ...]:
    shortest = min(spec.timeouts.tcp or present.tcp, spec.timeouts.udp or present.udp)
    # The fast path stays off with any other period than its own.
    needed = required_for_sync(0 if needs.fast_path else shortest)
    if needs.syncs:
        return needed
    if needs.untracked_nat and not firewalled:
        return _unconfigured(needed, spec)
    return ()


def _configured(spec: DirectorSpec) -> Iterator[Requirement]:
    return (
        Requirement(f"{BELOW}/{name}", value, DIFFERS_FROM_FILE) for name, value in spec.sysctls
    )


def _needs_of(spec: DirectorSpec, traits: Traits) -> _Needs:
    if traits.native_fullnat:
        ipv6 = any(
            key.family is Family.INET6
            for virtual in spec.virtual_servers
            if returns_through_director(virtual)
            for key in virtual.keys
        )
        checksums = ipv6 and traits.dialect is Dialect.FORK_V3
        return _Needs(pings=pings(spec), checksums=checksums, native=True)
    translated = list(filter(needs_conntrack, spec.virtual_servers))
    families = {key.family for virtual in translated for key in virtual.keys}
    cookies = any(virtual.syn_proxy for virtual in translated)
    forwards = {
        key.family
        for virtual in spec.virtual_servers
        if any(server.forward is Forward.NAT for server in virtual.servers)
        for key in virtual.keys
    }
    shares = spec.state_sync is not None and any(
        virtual.announce for virtual in spec.virtual_servers
    )
    servers = servers_behind(spec) if families else {}
    syncs = spec.sync is not None and spec.sync.implied
    resets = any(
        server.reset_after is not None and server.forward in TRANSLATING
        for virtual in spec.virtual_servers
        for server in virtual.real_servers
    )
    delays = bool(spec.state_sync and spec.state_sync.tracks and spec.state_sync.copy_after)
    return _Needs(
        frozenset(families), cookies, frozenset(forwards - families), servers, pings(spec), shares,
        syncs, resets, copies_nat(spec), delays, fast_path=required_by_fast_path(spec),
        datagrams=_required_by_udp(spec), redispatch=_required_by_redispatch(spec),
        untracked_nat=leaves_nat_to_ipvs(spec),
    )  # fmt: skip


def _required_by_redispatch(spec: DirectorSpec) -> tuple[Requirement, ...]:
    """Return the sysctls for ``redispatch`` on a stock kernel."""
    return (RESCHEDULES,) if any(virtual.redispatch for virtual in spec.virtual_servers) else ()


def copy_timeouts(spec: DirectorSpec, present: int = 0) -> tuple[Requirement, ...]:
    """Return the timeouts with which conntrack outlasts IPVS, whose timeout may be *present*."""
    return required_for_copies(min(max(spec.timeouts.tcp, present, TCP_TIMEOUT), MAX_COPY_TIMEOUT))


def _required_by_copies(spec: DirectorSpec, present: int) -> tuple[Requirement, ...]:
    """Return the sysctls for ``state_sync``; another program may have set a *present* timeout."""
    if not (spec.state_sync and spec.state_sync.tracks):
        return ()
    if spec.state_sync.copy_after:  # it even needs the events, so they are no mere advice
        return copy_timeouts(spec, present)
    return (*copy_timeouts(spec, present), EVENTS)


def _required_by_udp(spec: DirectorSpec) -> tuple[Requirement, ...]:
    """Return the sysctls for UDP with FULLNAT, or with copies of NAT, on a stock kernel.

    With NAT, a gateway would masquerade the server's side of a flow that conntrack has forgotten.
    """
    tracked = TRANSLATING if copies_nat(spec) else {Forward.FULLNAT}
    needed = any(
        any(server.forward in tracked for server in virtual.servers)
        and not virtual.flags & ServiceFlag.ONE_PACKET
        for virtual in spec.virtual_servers
        for key in virtual.keys
        if keeps_flows(key)
    )
    return required_for_datagrams(spec.timeouts.udp or UDP_TIMEOUT) if needed else ()


def required_by_fast_path(spec: DirectorSpec) -> tuple[Requirement, ...]:
    """Return the sysctls that the fast path of *spec* needs in order to affect only speed."""
    if not any(virtual.fast_path for virtual in spec.virtual_servers):
        return ()
    needed = required_for_missed_packets(max(spec.timeouts.tcp, TCP_TIMEOUT))
    if spec.sync is None:
        return needed
    # The sync daemon usually waits for a number of packets, which IPVS may never see.
    late = "`fast_path` stays off, because connections would reach the peer late"
    synced = _unconfigured(required_for_sync(), spec)
    return (*needed, *(replace(sysctl, consequence=late) for sysctl in synced))


def _unconfigured(needed: Iterable[Requirement], spec: DirectorSpec) -> tuple[Requirement, ...]:
    configured = {item.name for item in _configured(spec)}
    return tuple(sysctl for sysctl in needed if sysctl.name not in configured)


def servers_behind(spec: DirectorSpec) -> dict[str, tuple[Address, ...]]:
    """Return by LIP device some of the IPv4 real servers that reply to its LIPs."""
    by_pool: dict[str, dict[Address, None]] = {}
    for virtual in filter(needs_conntrack, spec.virtual_servers):
        behind = by_pool.setdefault(virtual.pool, {})
        if len(behind) < MAX_WAYS:
            for server in virtual.real_servers:
                if Family.of(server.address) is Family.INET:
                    behind[server.address] = None
    by_device: dict[str, dict[Address, None]] = {}
    for pool in spec.pools:
        if pool.name in by_pool:
            for item in pool.addresses:
                # For a LIP on lo, replies may arrive on any interface.
                if item.device not in {"", "lo"} and Family.of(item.address) is Family.INET:
                    by_device.setdefault(item.device, {}).update(by_pool[pool.name])
    return {device: tuple(found)[:MAX_WAYS] for device, found in by_device.items()}


def _asymmetric(
    devices: Iterable[str], servers: Mapping[str, tuple[Address, ...]]
) -> Iterator[str]:
    with RouteClient() as client:
        for device in devices:
            interfaces = {client.way_out(address) for address in servers[device]}
            if interfaces - {0, index_of(device), index_of("lo")}:
                yield device
