"""Monitor the interfaces and source addresses that instances need.

The kernel's notifications become faults and source addresses of instances. Notifications about the
addresses, routes and rules of instances go to :class:`VipManager`.
"""

import asyncio
import contextlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import chain
from math import inf
from pathlib import Path
from typing import TYPE_CHECKING, Final, assert_never, final

from msgspec.structs import replace

from lvskeeper.core.vrrp.machine import events as ev
from lvskeeper.core.vrrp.states import Fault, FaultKind, Occasion, State
from lvskeeper.core.vrrp.tracking.priority import Status, TrackId, TrackKind
from lvskeeper.core.vrrp.types import InstanceKey
from lvskeeper.core.vrrp.virtual_resources import PROTOCOL
from lvskeeper.daemon.router.addresses.vip_installer import AddressName
from lvskeeper.daemon.router.addresses.vip_manager import VipManager
from lvskeeper.daemon.router.addresses.vmacs import VIRTUAL_MAC, VmacManager, advert_source
from lvskeeper.daemon.router.driver import VrrpDriver
from lvskeeper.daemon.router.instance import InstanceRuntime
from lvskeeper.daemon.router.resignation import SavedInstances, resign
from lvskeeper.daemon.router.tracking.link_table import LinkTable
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
from lvskeeper.observe.status.problems import ProblemEvent
from lvskeeper.units import NO_ADDRESS, Address

if TYPE_CHECKING:
    from lvskeeper.core.vrrp.wire.packet import ChecksumKind

_MONITORED: Final = frozenset({
    FaultKind.INTERFACE_DOWN, FaultKind.INTERFACE_MISSING, FaultKind.BASE_INTERFACE_DOWN,
    FaultKind.NO_PEER, FaultKind.NO_SOCKET, FaultKind.NO_IPV6, FaultKind.REFUSED,
    FaultKind.PARTLY_REFUSED,
})  # fmt: skip
"""Kinds of faults that this module detects."""

ADDRESS_LOSS_DELAY: Final = 0.1
"""Seconds to wait for a lost address: DHCP clients remove it briefly when the lease changes."""


@final
class InterfaceMonitor:
    """Connects the instances to the kernel's interfaces, addresses, routes and rules."""

    def __init__(self, driver: VrrpDriver, run_dir: Path) -> None:
        self._driver = driver
        self._loop = asyncio.get_running_loop()
        self._client = RouteClient()
        self.links: Final = LinkTable()
        self.vips: Final = VipManager(driver, self._client, self.links, run_dir)
        self._vmacs = VmacManager(self._client, self.links, driver.emit)
        self._saved = SavedInstances(run_dir)
        self._checksums: dict[InstanceKey, ChecksumKind] = {}
        """The kinds of checksum that peers use, as last saved."""
        self._monitor: RouteMonitor | None = None
        self._protocols: frozenset[int] = frozenset()
        self._spec = RouterSpec()
        self._virtual: frozenset[Address] = frozenset()
        """All virtual addresses. Only an address owner sends adverts from them."""
        self._named_sources: dict[InstanceKey, Address] = {}
        """The source addresses that the configuration names."""
        self._words: dict[str, str] = {}
        """The last reported state of each interface."""
        self._macs: dict[str, bytes] = {}
        self._hold_timer: asyncio.TimerHandle | None = None
        self._loss_timer: asyncio.TimerHandle | None = None
        """Runs while an address that this machine has lost may still come back."""
        self._behind = False
        """Whether notifications were lost or not handled; the next upkeep then reads everything
        again.
        """

    def prepare(self, spec: RouterSpec) -> None:
        """Read the kernel's state for *spec*; the first time, remove what an earlier router left.

        Raises :class:`OperatorError` if the kernel does not respond.
        """
        first = self._monitor is None
        self._know_addresses(spec.instances)
        routes = chain(spec.static_routes, *(config.routes for config in spec.instances))
        self._listen(frozenset({PROTOCOL, *(route.protocol for route in routes)}))
        # Read the links before watching them. Otherwise an interface that is up at the start would
        # seem to have just come up, and its first failure would count as a flap.
        self._fill()
        self.links.watch(_interfaces(spec), dict(spec.link_delays))
        if self._vmacs.prepare(spec, left=self.vips.left_devices if first else ()):
            self._fill()
        self._spec = spec
        if not first:
            self.vips.recover(self._driver.begin_turn(), spec)
        self.vips.prepare(spec, first=first)
        self._save()

    def _save(self) -> None:
        """Store the instances, so that a later router can resign for this one."""
        configs = (
            replace(config, rules=replace(config.rules, checksum=self._checksums[config.spec.key]))
            if config.spec.key in self._checksums
            else config
            for config in self._spec.instances
        )
        with contextlib.suppress(OSError):  # a full disk is reported for ``router.json``
            self._saved.save(configs)

    def _save_checksums(self) -> None:
        """Save the kinds of checksum again if peers use other ones now."""
        found: dict[InstanceKey, ChecksumKind] = {
            key: runtime.checksum
            for key, runtime in self._driver.runtimes.items()
            if runtime.checksum is not runtime.config.rules.checksum
        }
        if found != self._checksums:
            self._checksums = found
            self._save()

    def _know_addresses(self, configs: Iterable[InstanceConfig]) -> None:
        self._virtual = frozenset(held.address for config in configs for held in config.addresses)
        self._named_sources = {config.spec.key: config.spec.source for config in configs}

    @property
    def problems(self) -> Iterator[ProblemEvent]:
        """The events for everything that the kernel currently refuses."""
        return chain(self.vips.problems, self._vmacs.problems)

    @property
    def left_behind(self) -> bool:
        """Whether an earlier router did not stop cleanly; valid before :meth:`prepare`."""
        return self.vips.left_behind

    def drop_leftovers(self) -> None:
        """Resign for an earlier router and remove its addresses; its devices may be reused."""
        if not self.left_behind:
            return
        try:
            self.links.fill(self._client.links(), self._client.addresses(), self._loop.time())
            self._resign()
            self.vips.sweep()
        except OperatorError as error:
            self._driver.emit(UpkeepFailed(error.message, error.hint))

    def _resign(self) -> None:
        """Resign for an earlier router if its addresses are still installed: it was master."""
        configs = self._saved.load()
        self._know_addresses(configs)
        resign(
            self.resolve(config)
            for config in configs
            if any(self.links.stands(*held.name) for held in config.addresses)
        )

    def sweep(self) -> None:
        """Remove what an earlier router left, if there is no configuration."""
        try:
            self.links.fill(self._client.links(), self._client.addresses(), self._loop.time())
            self._vmacs.sweep(self.vips.left_devices)
            self.vips.sweep()
        except OperatorError as error:
            self._driver.emit(UpkeepFailed(error.message, error.hint))

    def _listen(self, protocols: frozenset[int]) -> None:
        if self._monitor is not None:
            if protocols == self._protocols:
                return
            self._deafen()
        self._protocols = protocols
        self._monitor = RouteMonitor(protocols=protocols)
        self._loop.add_reader(self._monitor.fileno(), self._on_news)

    def _deafen(self) -> None:
        if self._monitor is not None:
            self._loop.remove_reader(self._monitor.fileno())
            self._monitor.close()
            self._monitor = None

    def _fill(self) -> None:
        """Read everything from dumps, and drop older notifications."""
        while self._monitor is not None and self._monitor.drain():
            pass
        self.links.fill(self._client.links(), self._client.addresses(), self._loop.time())

    def resolve(self, config: InstanceConfig) -> InstanceConfig:
        """Return *config* with its present source address, or without one."""
        return replace(config, spec=replace(config.spec, source=self._source(config)))

    def faults(self, configs: Iterable[InstanceConfig]) -> Mapping[InstanceKey, frozenset[Fault]]:
        """Return the faults of *configs* that follow from the kernel's state."""
        return {config.spec.key: frozenset(self._faults_of(config)) for config in configs}

    def statuses(self) -> Iterator[tuple[TrackId, Status]]:
        """Yield the statuses of the tracked interfaces."""
        for name in _tracked(self._spec):
            yield TrackId(TrackKind.INTERFACE, name), self.links.status(name)

    # -- notifications of the kernel

    def _on_news(self) -> None:
        self._go_by(self._monitor.drain() if self._monitor is not None else [])

    def _go_by(self, news: Sequence[News]) -> None:
        if not news:
            return
        with self._driver.turn() as now:
            lost: dict[AddressName, int] = {}
            added: dict[AddressName, int] = {}
            touched = False
            for item in news:
                touched = self._take(item, lost, now) or touched
                if isinstance(item, AddressNews) and item.present.address in self._virtual:
                    device = self.links.name(item.present.index)
                    added[item.present.address, item.present.prefix, device] = item.port
            self._repair()
            if self._may_return(news):
                if self._loss_timer is None:
                    self._loss_timer = self._loop.call_later(ADDRESS_LOSS_DELAY, self._on_settled)
            else:
                # Faults first: an instance that lost its interface has nothing to restore.
                self.survey(now)
            self.vips.on_gone(lost, now)
            if added:
                self.vips.remove_strays(added)
            if touched:
                self.vips.check_routes_soon()

    def _may_return(self, news: Sequence[News]) -> bool:
        """Return whether to delay the survey, because a lost local address may come back."""
        for item in news:
            # Only a failed link or an overrun is urgent. News of a working link can wait, and the
            # kernel sends some of it up to a second late.
            if isinstance(item, Overrun) or (
                isinstance(item, LinkNews) and (item.gone or not item.link.running)
            ):
                return False
        return self._loss_timer is not None or any(
            isinstance(item, AddressNews)
            and item.gone
            and item.present.address not in self._virtual
            for item in news
        )

    def _on_settled(self) -> None:
        self._loss_timer = None
        self._survey_now()

    def _take(self, item: News, lost: dict[AddressName, int], now: float) -> bool:
        """Handle one notification; return whether it may have affected routes."""
        match item:
            case LinkNews(link, gone):
                self._take_link(link, now, gone=gone)
                return self.vips.has_routes
            case AddressNews(present, gone, port):
                device = self.links.name(present.index)
                self.links.on_address(present, gone=gone)
                if present.address not in self._virtual:
                    self.vips.try_soon()
                if gone:
                    lost[present.address, present.prefix, device] = port
                return gone and self.vips.has_routes
            case RouteNews(_, gone, replaces):
                return gone or replaces
            case RuleNews(rule, gone):
                if gone:
                    self.vips.on_rule_gone(rule, now)
                return False
            case Overrun():
                self._catch_up(now)
                return False
            case _:
                assert_never(item)

    def _take_link(self, link: Link, now: float, *, gone: bool) -> None:
        self.vips.try_soon()
        before = self.links.name(link.index)
        self.links.on_link(link, now, gone=gone)
        if gone:
            self._driver.garp_sender.forget(link.name)
        elif before not in {"", link.name}:
            self._driver.garp_sender.forget(before)
            self._driver.garp_sender.forget(link.name)
            self.vips.on_renamed(before, link.name)
            self._resign_from(before, now)

    def _resign_from(self, renamed: str, now: float) -> None:
        """Let masters on a *renamed* interface resign while their sockets are still open."""
        fault = Fault(FaultKind.INTERFACE_MISSING, renamed)
        for key, runtime in self._driver.runtimes.items():
            if renamed in {key.interface, runtime.device} and key in self._driver.core.instances:
                self._driver.event(key, ev.Faulted(fault), now)

    def _repair(self) -> None:
        """Repair devices that other programs changed; if that fails, the next upkeep retries."""
        try:
            self._vmacs.repair()
        except OperatorError as error:
            self._behind = True
            self._driver.emit(UpkeepFailed(error.message, error.hint))

    def _catch_up(self, now: float) -> None:
        """Read everything again after lost notifications; if that fails, the next upkeep does."""
        self._behind = True
        try:
            self._fill()
            self.vips.recover(now, self._spec)
        except OperatorError as error:
            self._driver.emit(UpkeepFailed(error.message, error.hint))
            return
        self._behind = False

    # -- faults and sources

    def survey(self, now: float) -> None:
        """Update the faults and source addresses of all instances."""
        self.links.on_timer(now)
        back = self._report_links(now)
        self._driver.advert_sockets.repair()
        occasions = ((back, Occasion.LINK), (self._with_new_mac() - back, Occasion.MAC))
        for key, runtime in self._driver.runtimes.items():
            self._survey_one(key, runtime, now)
            for names, occasion in occasions:
                if names and _stands_on(runtime, names) and self._driver.state(key) is State.MASTER:
                    self._driver.event(key, ev.AnnouncementDue(occasion), now)
        for track, status in self.statuses():
            self._driver.apply(self._driver.core.on_status(track, status, now), now)
        self._driver.election.on_tracking()
        self._arm_holds()

    def _arm_holds(self) -> None:
        """Set the timer for the next flapping link that may count as up again."""
        if self._hold_timer is not None:
            self._hold_timer.cancel()
            self._hold_timer = None
        due = self.links.deadline()
        if due < inf:
            self._hold_timer = self._loop.call_at(due, self._on_hold_over)

    def _on_hold_over(self) -> None:
        self._hold_timer = None
        self._survey_now()

    def _survey_now(self) -> None:
        with self._driver.turn() as now:
            self.survey(now)

    def _report_links(self, now: float) -> set[str]:
        """Report changes of interfaces; return the interfaces that came back."""
        back: set[str] = set()
        for name in _interfaces(self._spec):
            view = self.links.view(name)
            link = self.links.link(name)
            word = view.word
            if word == "down" and link is not None and link.running:
                word = "held down"
            before = self._words.get(name)
            self._words[name] = word
            if before != word and (before is not None or word != "up"):
                self._driver.emit(vrrp_events.LinkChanged(name, word, view.flaps))
                if word == "up":
                    back.add(name)
                    self._driver.planner.on_link(name, now)
        return back

    def _with_new_mac(self) -> set[str]:
        """Return the interfaces whose MAC address has changed since the last call."""
        links = filter(None, map(self.links.link, self._words))
        before, self._macs = self._macs, {link.name: link.mac for link in links}
        return {name for name, mac in self._macs.items() if before.get(name, mac) != mac}

    def _survey_one(self, key: InstanceKey, runtime: InstanceRuntime, now: float) -> None:
        if key not in self._driver.core.instances:
            return
        wanted = self._faults_of(runtime.config)
        if runtime.wire in self._driver.advert_sockets.failures:
            # Without sockets the instance would receive no adverts, and wrongly become master.
            wanted.add(Fault(FaultKind.NO_SOCKET, runtime.device))
        present = {
            fault for fault in self._driver.core.instances[key].faults if fault.kind in _MONITORED
        }
        source = self._source(runtime.config)
        if source != self._driver.core.instances[key].source and source != NO_ADDRESS:
            self._driver.event(key, ev.SourceChanged(source), now)
        for fault in sorted(wanted - present, key=str):
            self._driver.event(key, ev.Faulted(fault), now)
        for fault in sorted(present - wanted, key=str):
            self._driver.event(key, ev.Healed(fault), now)
        if source != self._driver.core.instances[key].source:
            self._driver.event(key, ev.SourceChanged(source), now)

    def _faults_of(self, config: InstanceConfig) -> set[Fault]:
        faults: set[Fault] = set()
        base, vmac = config.spec.key.interface, config.vmac
        if config.no_peer_fault:
            faults.add(Fault(FaultKind.NO_PEER))
        if base:
            view = self.links.view(base)
            if not view.present:
                faults.add(Fault(FaultKind.INTERFACE_MISSING, base))
            elif not view.well and config.track_primary:
                kind = FaultKind.BASE_INTERFACE_DOWN if vmac else FaultKind.INTERFACE_DOWN
                faults.add(Fault(kind, base))
        if vmac and not self._has(vmac.name):
            faults.add(Fault(FaultKind.INTERFACE_MISSING, vmac.name))
        faults.update(self._faults_beside(config))
        refused = self.vips.fault(config)
        if refused is not None:
            faults.add(refused)
        return faults

    def _has(self, device: str) -> bool:
        """Return whether *device* exists; a virtual one must also belong to its instance."""
        return self.links.view(device).present and device not in self._vmacs.failed

    def _faults_beside(self, config: InstanceConfig) -> Iterator[Fault]:
        """Yield the faults of other interfaces that have addresses or routes of an instance."""
        for device, link in config.other_links.items():
            view = self.links.view(link)
            if not view.present or not self._has(device):
                yield Fault(FaultKind.INTERFACE_MISSING, device)
            elif not view.well:
                yield Fault(FaultKind.INTERFACE_DOWN, device)
        ipv6_devices = {
            held.device for held in config.addresses if held.watched and len(held.address) == 16
        }
        for device in ipv6_devices:
            if self.links.view(device).present and not has_ipv6(device):
                yield Fault(FaultKind.NO_IPV6, device)

    def _source(self, config: InstanceConfig) -> Address:
        """Return the present source address of an instance's adverts, or none."""
        named = self._named_sources.get(config.spec.key, NO_ADDRESS)
        if named != NO_ADDRESS:
            return named if self.links.has(named) else NO_ADDRESS
        key, vmac = config.spec.key, config.vmac
        device = key.interface
        own = advert_source(vmac, key.family, key.interface, self.links)
        if vmac and own != NO_ADDRESS:
            return own if has_ipv6(vmac.name) else NO_ADDRESS
        if vmac and not vmac.xmit_base and vmac.kind is VmacKind.IPVLAN:
            device = vmac.name
        found = self.links.source(device, key.family, self._virtual)
        if found == NO_ADDRESS and config.spec.owner:
            # The machine may have no other address than the virtual ones that it owns.
            others = self._virtual - {held.address for held in config.addresses}
            found = self.links.source(device, key.family, others)
        return found

    def source_device(self, key: InstanceKey) -> str:
        """Return the device that has the source address of an instance while it is master."""
        vmac, source = (
            self._driver.runtimes[key].config.vmac,
            self._driver.core.instances[key].source,
        )
        if vmac is None or vmac.xmit_base or self.links.has(source, key.interface):
            return key.interface
        return vmac.name if key.family == 6 or vmac.address != NO_ADDRESS else key.interface

    def vrf_of(self, device: str) -> int:
        """Return the index of the VRF of *device*; 0 for none."""
        link = self.links.link(device)
        return link.vrf if link else 0

    def is_local(self, mac: bytes) -> bool:
        """Return whether only this machine has *mac*: directors share virtual MAC addresses."""
        return mac[:4] != VIRTUAL_MAC and self.links.has_mac(mac)

    # -- upkeep and stop

    def upkeep(self) -> None:
        """Retry what failed: devices, sockets, and addresses whose device is back."""
        if self._behind:
            self._go_by([Overrun()])
        else:
            self._on_news()
        failed = self._vmacs.failed
        self._repair()
        self._driver.advert_sockets.repair()
        if self._driver.advert_sockets.failures or self._vmacs.failed != failed:
            with self._driver.turn() as now:
                self.survey(now)
        self._save_checksums()
        self.vips.retry()
        self.vips.remove_strays({})
        with self._driver.turn() as now:
            if self.vips.try_refused(now) or self._lacks_ipv6():
                self.survey(now)

    def _lacks_ipv6(self) -> bool:
        """Return whether an interface had no IPv6; the kernel does not report when it gets it."""
        return any(
            fault.kind in {FaultKind.NO_IPV6, FaultKind.NO_SOURCE}
            for instance in self._driver.core.instances.values()
            for fault in instance.faults
        )

    def close(self) -> None:
        """Remove static addresses and virtual devices, and close the connections to the kernel."""
        for timer in (self._hold_timer, self._loss_timer):
            if timer is not None:
                timer.cancel()
        self._deafen()
        self._saved.forget()
        self.vips.close()
        self._vmacs.close()
        self._client.close()


def _stands_on(runtime: InstanceRuntime, names: set[str]) -> bool:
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
    return (names | set(_tracked(spec))) - {""}


def _tracked(spec: RouterSpec) -> set[str]:
    tracks = chain(
        *(config.spec.tracks for config in spec.instances),
        *(group.spec.tracks for group in spec.groups),
    )
    return {track.id.name for track in tracks if track.id.kind is TrackKind.INTERFACE}
