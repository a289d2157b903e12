"""Monitor the interfaces and source addresses that instances need.

The kernel's notifications become faults and source addresses of instances. Notifications about the
addresses, routes and rules of instances go to :class:`VipManager`, and what a dead router has left
to :class:`CrashRecovery`.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import chain
from math import inf
from typing import Final, assert_never, final, override
lazy import asyncio

from msgspec.structs import replace

from lvskeeper.core.vrrp.machine import events as ev
from lvskeeper.core.vrrp.states import Fault, FaultKind, Occasion
from lvskeeper.core.vrrp.tracking.priority import FAILED, Status, Track, TrackId, TrackKind
from lvskeeper.core.vrrp.types import InstanceKey
from lvskeeper.core.vrrp.virtual_resources import PROTOCOL
from lvskeeper.daemon.router.addresses.crash_recovery import CrashRecovery
from lvskeeper.daemon.router.addresses.vip_installer import AddressName
from lvskeeper.daemon.router.addresses.vip_manager import VipManager
from lvskeeper.daemon.router.addresses.vmacs import VmacManager, advert_source
from lvskeeper.daemon.router.base.component import BeforeReload, Component, Shared
from lvskeeper.daemon.router.vrrp.instance import InstanceRuntime
from lvskeeper.daemon.specs.router import InstanceConfig, RouterSpec, VmacKind
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.netlink.monitor import Overrun
from lvskeeper.kernel.netlink.rtnetlink import RouteClient
from lvskeeper.kernel.netlink.rtnetlink_codec import Link
from lvskeeper.kernel.netlink.rtnetlink_monitor import (
    AddressNews,
    LinkNews,
    News,
    RouteMonitor,
    RouteNews,
    RuleNews,
)
from lvskeeper.kernel.network.ipv6 import has_ipv6
from lvskeeper.observe.events import vrrp as vrrp_events
from lvskeeper.observe.events.catalogue import UpkeepFailed
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.views.router import InstanceView
from lvskeeper.units import NO_ADDRESS, Address, format_address

_MONITORED: Final = frozenset({
    FaultKind.INTERFACE_DOWN, FaultKind.INTERFACE_MISSING, FaultKind.BASE_INTERFACE_DOWN,
    FaultKind.NO_PEER, FaultKind.NO_SOCKET, FaultKind.NO_IPV6, FaultKind.REFUSED,
    FaultKind.PARTLY_REFUSED,
})  # fmt: skip
"""Kinds of faults that this module detects."""

ADDRESS_LOSS_DELAY: Final = 0.1
"""Seconds to wait for a lost address: DHCP clients remove it briefly when the lease changes."""
MIN_SKEW_FOR_WARNING: Final = 2 * ADDRESS_LOSS_DELAY
"""Seconds. With a shorter skew time, a warned peer could take over before the address is back."""
SHORT_MASTER_DOWN: Final = 1.0
"""Seconds. Peers that notice a dead master so soon need no warning."""


@final
class InterfaceMonitor(Component):
    """Connects the instances to the kernel's interfaces, addresses, routes and rules."""

    def __init__(self, shared: Shared) -> None:
        super().__init__(shared)
        self._links: Final = shared.links
        self._sockets: Final = shared.sockets
        self._announcer: Final = shared.announcer
        self._client: Final = RouteClient()
        self._vips: Final = VipManager(shared, self._client)
        self._vmacs: Final = VmacManager(self._client, self._links, self._emit)
        self._recovery: Final = CrashRecovery(shared, self._client, self._vips, self._vmacs)
        self._monitor: RouteMonitor | None = None
        self._protocols: frozenset[int] = frozenset()
        self._spec = RouterSpec()
        self._virtual: frozenset[Address] = frozenset()
        """All virtual addresses. Only an address owner sends adverts from them."""
        self._named_sources: dict[InstanceKey, Address] = {}
        """The source addresses that the configuration names."""
        self._link_states: dict[str, str] = {}
        """The last reported state of each interface."""
        self._unusable: set[str] = set()
        self._macs: dict[str, bytes] = {}
        self._hold_timer: asyncio.TimerHandle | None = None
        self._loss_timer: asyncio.TimerHandle | None = None
        """Runs while an address that this machine has lost may still come back."""
        self._warned: Final[set[InstanceKey]] = set()
        """The masters that have sent priority 0 meanwhile."""
        self._has_missed_news = False
        """Whether notifications were lost or not handled; the next upkeep then reads everything
        again.
        """

    @override
    def before_instances(self, spec: RouterSpec) -> None:
        """Read the kernel's state for *spec*; the first time, remove what an earlier router left.

        Raises :class:`OperatorError` if the kernel does not respond.
        """
        first = self._monitor is None
        self._set_addresses(spec.instances)
        routes = chain(spec.static_routes, *(config.routes for config in spec.instances))
        self._listen(frozenset({PROTOCOL, *(route.protocol for route in routes)}))
        # Read the links before watching them. Otherwise an interface that is up at the start would
        # seem to have just come up, and its first failure would count as a flap.
        self._fill()
        self._links.watch(_interfaces(spec), dict(spec.link_delays))
        left_devices = self._vips.left_devices if first else ()
        if self._vmacs.prepare(spec, left=left_devices):
            self._fill()
        self._spec = spec
        if not first:
            self._vips.recover(self._driver.begin_turn(), spec)
        self._vips.prepare(spec, first=first)
        self._recovery.save(spec.instances)

    @override
    def after_instances(self, spec: RouterSpec, before: BeforeReload | None) -> None:
        if before is None:
            self._survey(self._driver.begin_turn())
            return
        self._vips.on_reload(before.configs, before.held)
        with self._driver.turn() as now:
            self._survey(now)
            self._vips.remove_strays({})

    @override
    def install(self, runtime: InstanceRuntime) -> Fault | None:
        return self._vips.install(runtime)

    @override
    def release(self, runtime: InstanceRuntime) -> None:
        self._vips.release(runtime)

    def on_addresses_changed(self, runtime: InstanceRuntime) -> None:
        """Install and announce the addresses that a master has now, and remove its others."""
        self._vips.on_addresses_changed(runtime)

    def _set_addresses(self, configs: Iterable[InstanceConfig]) -> None:
        self._virtual = frozenset(held.address for config in configs for held in config.addresses)
        self._named_sources = {config.spec.key: config.spec.source for config in configs}

    @override
    def problems(self) -> Iterator[Problem]:
        return chain(self._vips.problems, self._vmacs.problems)

    @override
    def recover(self) -> None:
        self._recovery.recover(self._set_addresses, self.resolve)

    def _listen(self, protocols: frozenset[int]) -> None:
        if self._monitor is not None:
            if protocols == self._protocols:
                return
            self._stop_listening()
        self._protocols = protocols
        self._monitor = RouteMonitor(protocols=protocols)
        self._loop.add_reader(self._monitor.fileno(), self._on_news)

    def _stop_listening(self) -> None:
        if self._monitor is not None:
            self._loop.remove_reader(self._monitor.fileno())
            self._monitor.close()
            self._monitor = None

    def _fill(self) -> None:
        """Read everything from dumps, and drop older notifications."""
        while self._monitor is not None and self._monitor.drain():
            pass
        self._links.fill(self._client.links(), self._client.addresses(), self._loop.time())

    @override
    def resolve(self, config: InstanceConfig) -> InstanceConfig:
        """Return *config* with its present source address, or without one."""
        return replace(config, spec=replace(config.spec, source=self._source(config)))

    @override
    def describe_instance(self, key: InstanceKey, view: InstanceView, now: float) -> InstanceView:
        named = self._named_sources.get(key)
        return replace(view, configured_source=format_address(named)) if named else view

    @override
    def initial_faults(self, config: InstanceConfig) -> Iterable[Fault]:
        return self._faults_of(config)

    @override
    def statuses(self) -> Mapping[TrackId, Status]:
        # A weight causes no FAULT, so it can last while its link flaps, and a master then yields.
        tracks = _tracks(self._spec)
        held = self._links.flapping(self._loop.time())
        held -= {track.id.name for track in tracks if not track.weight}
        return {
            track.id: FAILED if track.id.name in held else self._links.status(track.id.name)
            for track in tracks
        }

    # -- notifications of the kernel

    def _on_news(self) -> None:
        self._handle_news(self._monitor.drain() if self._monitor is not None else [])

    def _handle_news(self, news: Sequence[News]) -> None:
        if not news:
            return
        with self._driver.turn() as now:
            lost: dict[AddressName, int] = {}
            added: dict[AddressName, int] = {}
            may_affect_routes = False
            for item in news:
                if self._handle(item, lost, now):
                    may_affect_routes = True
                if isinstance(item, AddressNews) and item.present.address in self._virtual:
                    device = self._links.name(item.present.index)
                    added[item.present.address, item.present.prefix, device] = item.port
            if may_return := self._may_return(news):
                self._warn_peers(now)
            self._repair()
            if may_return:
                if self._loss_timer is None:
                    self._loss_timer = self._loop.call_later(
                        ADDRESS_LOSS_DELAY, self._on_loss_timer
                    )
            else:
                # Faults first: an instance that lost its interface has nothing to restore.
                self._survey(now)
            self._vips.on_gone(lost, now)
            if added:
                self._vips.remove_strays(added)
            self._vips.keep_own_first(self._with_new_address(news))
            if may_affect_routes:
                self._vips.check_routes_soon()

    def _with_new_address(self, news: Sequence[News]) -> set[str]:
        """Return the devices that may have got an IPv4 address of the machine."""
        if any(isinstance(item, Overrun) for item in news):
            return _interfaces(self._spec)
        added = (item.present for item in news if isinstance(item, AddressNews) and not item.gone)
        own = (present for present in added if present.address not in self._virtual)
        return {self._links.name(present.index) for present in own if len(present.address) == 4}

    def _may_return(self, news: Sequence[News]) -> bool:
        """Return whether to delay the survey, because a lost local address may come back."""
        for item in news:
            # Only a failed link or an overrun is urgent. News of a working link can wait, and the
            # kernel sends some of it up to a second late.
            is_failed_link = isinstance(item, LinkNews) and (item.gone or not item.link.running)
            if is_failed_link or isinstance(item, Overrun):
                return False
        return self._loss_timer is not None or any(
            isinstance(item, AddressNews)
            and item.gone
            and item.present.address not in self._virtual
            for item in news
        )

    def _warn_peers(self, now: float) -> None:
        """Send priority 0 for masters without a source address, and an advert when it is back.

        `ifdown` takes the link down right after the addresses, and a renewed lease is back within
        the peers' skew time. A weaker peer has a longer skew time than this master.
        """
        for runtime in [*self._instances.masters()]:
            key, is_lost = runtime.key, self._source(runtime.config) == NO_ADDRESS
            machine = self._instances.machines[key]
            if machine.spec.fast_failover or machine.master_down <= SHORT_MASTER_DOWN:
                continue
            if not is_lost:
                if key in self._warned:
                    self._survey_one(key, runtime, now)
            elif machine.skew < MIN_SKEW_FOR_WARNING:
                self._survey_one(key, runtime, now)  # FAULT at once, as in keepalived
            elif key not in self._warned:
                self._warned.add(key)
                self._driver.warn_peers(key, may_fail=True)

    def _on_loss_timer(self) -> None:
        self._loss_timer = None
        self._survey_now()

    def _handle(self, item: News, lost: dict[AddressName, int], now: float) -> bool:
        """Handle one notification; return whether it may have affected routes."""
        match item:
            case LinkNews(link, gone):
                self._handle_link(link, now, gone=gone)
                return self._vips.has_routes
            case AddressNews(present, gone, port):
                device = self._links.name(present.index)
                self._links.on_address(present, gone=gone)
                if present.address not in self._virtual:
                    self._vips.try_soon()
                if gone:
                    lost[present.address, present.prefix, device] = port
                return gone and self._vips.has_routes
            case RouteNews(_, gone, replaces):
                return gone or replaces
            case RuleNews(rule, gone):
                if gone:
                    self._vips.on_rule_gone(rule, now)
                return False
            case Overrun():
                self._catch_up(now)
                return False
            case _:
                assert_never(item)

    def _handle_link(self, link: Link, now: float, *, gone: bool) -> None:
        self._vips.try_soon()
        before = self._links.name(link.index)
        self._links.on_link(link, now, gone=gone)
        if gone:
            self._announcer.on_link_gone(link.name)
        elif before not in {"", link.name}:
            self._announcer.on_link_gone(before)
            self._announcer.on_link_gone(link.name)
            self._vips.on_renamed(before, link.name)
            self._resign_from(before, now)

    def _resign_from(self, renamed: str, now: float) -> None:
        """Let masters on a *renamed* interface resign while their sockets are still open."""
        fault = Fault(FaultKind.INTERFACE_MISSING, renamed)
        for key, runtime in self._instances.runtimes.items():
            if renamed in {key.interface, runtime.device} and key in self._instances.machines:
                self._driver.event(key, ev.Faulted(fault), now)

    def _repair(self) -> None:
        """Repair devices that other programs changed; if that fails, the next upkeep retries."""
        try:
            self._vmacs.repair()
        except OperatorError as error:
            self._has_missed_news = True
            self._emit(UpkeepFailed(error.message, error.hint))

    def _catch_up(self, now: float) -> None:
        """Read everything again after lost notifications; if that fails, the next upkeep does."""
        self._has_missed_news = True
        try:
            self._fill()
            self._vips.recover(now, self._spec)
        except OperatorError as error:
            self._emit(UpkeepFailed(error.message, error.hint))
            return
        self._has_missed_news = False

    # -- faults and sources

    def _survey(self, now: float) -> None:
        """Update the faults and source addresses of all instances."""
        self._links.on_timer(now)
        back = self._report_links(now)
        self._sockets.repair()
        occasions = ((back, Occasion.LINK), (self._with_new_mac() - back, Occasion.MAC))
        for key, runtime in self._instances.runtimes.items():
            self._survey_one(key, runtime, now)
            for names, occasion in occasions:
                if names and _uses_any(runtime, names) and self._instances.is_master(key):
                    self._driver.event(key, ev.AnnouncementDue(occasion), now)
        self._driver.on_statuses(self.statuses(), now)
        self._arm_holds(now)

    def _arm_holds(self, now: float) -> None:
        """Set the timer for the next link whose hold ends."""
        if self._hold_timer is not None:
            self._hold_timer.cancel()
            self._hold_timer = None
        due = self._links.deadline(now)
        if due < inf:
            self._hold_timer = self._loop.call_at(due, self._on_hold_over)

    def _on_hold_over(self) -> None:
        self._hold_timer = None
        self._survey_now()

    def _survey_now(self) -> None:
        with self._driver.turn() as now:
            self._survey(now)

    def _report_links(self, now: float) -> set[str]:
        """Report changes of interfaces; return the interfaces that came back."""
        back: set[str] = set()
        flapping = self._links.flapping(now)
        for name in _interfaces(self._spec):
            view = self._links.view(name)
            link = self._links.link(name)
            word = view.word
            is_back_but_delayed = word == "down" and link is not None and link.running
            if name in flapping or is_back_but_delayed:
                word = "held down"
            before = self._link_states.get(name)
            self._link_states[name] = word
            starts_up = before is None and word == "up"
            if before != word and not starts_up:
                self._emit(vrrp_events.LinkChanged(name, word, view.flaps))
            if not view.well:
                self._unusable.add(name)
            elif name in self._unusable:
                self._unusable.remove(name)
                back.add(name)
                self._announcer.on_link_up(name, now)
        return back

    def _with_new_mac(self) -> set[str]:
        """Return the interfaces whose MAC address has changed since the last call."""
        links = filter(None, map(self._links.link, self._link_states))
        before, self._macs = self._macs, {link.name: link.mac for link in links}
        return {name for name, mac in self._macs.items() if before.get(name, mac) != mac}

    def _survey_one(self, key: InstanceKey, runtime: InstanceRuntime, now: float) -> None:
        if key not in self._instances.machines:
            return
        wanted = self._faults_of(runtime.config)
        if runtime.socket_key in self._sockets.failures:
            # Without sockets the instance would receive no adverts, and wrongly become master.
            wanted.add(Fault(FaultKind.NO_SOCKET, runtime.device))
        present = {
            fault for fault in self._instances.machines[key].faults if fault.kind in _MONITORED
        }
        source = self._source(runtime.config)
        if source != self._instances.machines[key].source and source != NO_ADDRESS:
            self._driver.event(key, ev.SourceChanged(source), now)
        for fault in sorted(wanted - present, key=str):
            self._driver.event(key, ev.Faulted(fault), now)
        for fault in sorted(present - wanted, key=str):
            self._driver.event(key, ev.Healed(fault), now)
        if source != self._instances.machines[key].source:
            self._driver.event(key, ev.SourceChanged(source), now)
        if key in self._warned:
            self._warned.discard(key)
            self._driver.warn_peers(key, may_fail=False)

    def _faults_of(self, config: InstanceConfig) -> set[Fault]:
        faults: set[Fault] = set()
        base, vmac = config.spec.key.interface, config.vmac
        if config.no_peer_fault:
            faults.add(Fault(FaultKind.NO_PEER))
        if base:
            view = self._links.view(base)
            if not view.present:
                faults.add(Fault(FaultKind.INTERFACE_MISSING, base))
            elif not view.well and config.track_primary:
                kind = FaultKind.BASE_INTERFACE_DOWN if vmac else FaultKind.INTERFACE_DOWN
                faults.add(Fault(kind, base))
        if vmac and not self._has(vmac.name):
            faults.add(Fault(FaultKind.INTERFACE_MISSING, vmac.name))
        faults.update(self._faults_of_other_links(config))
        refused = self._vips.fault(config)
        if refused is not None:
            faults.add(refused)
        return faults

    def _has(self, device: str) -> bool:
        """Return whether *device* exists; a virtual one must also belong to its instance."""
        return self._links.view(device).present and device not in self._vmacs.failed

    def _faults_of_other_links(self, config: InstanceConfig) -> Iterator[Fault]:
        """Yield the faults of other interfaces that have addresses or routes of an instance."""
        for device, link in config.other_links.items():
            view = self._links.view(link)
            if not view.present or not self._has(device):
                yield Fault(FaultKind.INTERFACE_MISSING, device)
            elif not view.well:
                yield Fault(FaultKind.INTERFACE_DOWN, device)
        ipv6_devices = {
            held.device for held in config.addresses if held.watched and len(held.address) == 16
        }
        for device in ipv6_devices:
            if self._links.view(device).present and not has_ipv6(device):
                yield Fault(FaultKind.NO_IPV6, device)

    def _source(self, config: InstanceConfig) -> Address:
        """Return the present source address of an instance's adverts, or none."""
        named = self._named_sources.get(config.spec.key, NO_ADDRESS)
        if named != NO_ADDRESS:
            return named if self._links.has(named) else NO_ADDRESS
        key, vmac = config.spec.key, config.vmac
        device = key.interface
        own = advert_source(vmac, key.family, key.interface, self._links)
        if vmac and own != NO_ADDRESS:
            return own if has_ipv6(vmac.name) else NO_ADDRESS
        if vmac and not vmac.xmit_base and vmac.kind is VmacKind.IPVLAN:
            device = vmac.name
        found = self._links.source(device, key.family, self._virtual)
        if found == NO_ADDRESS and config.spec.owner:
            # The machine may have no other address than the virtual ones that it owns.
            others = self._virtual - {held.address for held in config.addresses}
            found = self._links.source(device, key.family, others)
        return found

    # -- upkeep and stop

    @override
    async def run(self) -> None:
        await self._vmacs.keep_sysctls()

    @override
    def upkeep(self, now: float) -> None:
        """Retry what failed: devices, sockets, and addresses whose device is back."""
        if self._has_missed_news:
            self._handle_news([Overrun()])
        else:
            self._on_news()
        failed = self._vmacs.failed
        self._repair()
        self._sockets.open_missing()
        if self._sockets.failures or self._vmacs.failed != failed:
            self._survey_now()
        self._recovery.save_new_checksums(self._spec.instances)
        self._vips.retry()
        self._vips.remove_strays({})
        with self._driver.turn() as later:
            if self._vips.try_refused(later) or self._lacks_ipv6():
                self._survey(later)

    def _lacks_ipv6(self) -> bool:
        """Return whether an interface had no IPv6; the kernel does not report when it gets it."""
        return any(
            fault.kind in {FaultKind.NO_IPV6, FaultKind.NO_SOURCE}
            for instance in self._instances.machines.values()
            for fault in instance.faults
        )

    @override
    def close(self) -> None:
        """Remove static addresses and virtual devices, and close the connections to the kernel."""
        if self._monitor is None:
            self._recovery.sweep()
        for timer in (self._hold_timer, self._loss_timer):
            if timer is not None:
                timer.cancel()
        self._stop_listening()
        self._recovery.forget()
        self._vips.close()
        self._vmacs.close()
        self._client.close()


def _uses_any(runtime: InstanceRuntime, names: set[str]) -> bool:
    return runtime.key.interface in names or any(
        place.interface in names for place in runtime.places
    )


def _interfaces(spec: RouterSpec) -> set[str]:
    """Return the interfaces that instances depend on, or have addresses on."""
    names = {config.spec.key.interface for config in spec.instances}
    names |= {config.vmac.name for config in spec.instances if config.vmac}
    names |= {held.device for config in spec.instances for held in config.addresses}
    names |= {route.device for config in spec.instances for route in config.routes}
    names |= {lower for config in spec.instances for lower, _ in config.address_vmacs}
    return (names | {track.id.name for track in _tracks(spec)}) - {""}


def _tracks(spec: RouterSpec) -> set[Track]:
    tracks = chain(
        *(config.spec.tracks for config in spec.instances),
        *(group.spec.tracks for group in spec.groups),
    )
    return {track for track in tracks if track.id.kind is TrackKind.INTERFACE}
