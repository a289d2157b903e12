"""Manage what instances hold: install it, restore what other programs remove, and remove it."""

import asyncio
from collections.abc import Hashable, Iterable, Iterator, Mapping
from itertools import chain
from math import inf
from pathlib import Path
from typing import Final, final

from lvskeeper.core.vrrp.machine import events as ev
from lvskeeper.core.vrrp.states import Fault, FaultKind, Occasion
from lvskeeper.core.vrrp.types import InstanceKey
from lvskeeper.core.vrrp.virtual_resources import HeldAddress, Rule
from lvskeeper.daemon.router.addresses.own_addresses import VirtualAddresses, devices_of, why_kept
from lvskeeper.daemon.router.addresses.vip_installer import (
    AddressName,
    Holdings,
    Result,
    VipInstaller,
)
from lvskeeper.daemon.router.addresses.vip_refusals import VipRefusals
from lvskeeper.daemon.router.addresses.vmacs import master_address
from lvskeeper.daemon.router.base.component import Shared
from lvskeeper.daemon.router.vrrp.instance import InstanceRuntime
from lvskeeper.daemon.runtime.reported_problems import ReportedProblems
from lvskeeper.daemon.specs.router import InstanceConfig, RouterSpec
from lvskeeper.errors import OperatorError
from lvskeeper.kernel.netlink.rtnetlink import Refusal, RouteClient, forbidden
from lvskeeper.observe.events import vips as vip_events
from lvskeeper.observe.events.catalogue import UpkeepFailed
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problem_kinds import ProblemKind
from lvskeeper.observe.problems.refusals import of_refusal
from lvskeeper.units import Address, format_duration

STATIC: Final = "static"
"""Owner of static addresses, routes and rules."""
MIN_RESTORE_INTERVAL: Final = 0.2
"""Seconds. Shortest time between two restorations for one instance, because another program may
remove the addresses again and again.
"""
ROUTE_CHECK_DELAY: Final = 0.1
"""Seconds from a notification that may have affected routes to the check of the routes."""
FENCE_SHARE: Final = 3
"""How often a fenced address is refreshed in its lifetime."""

type Changed = Mapping[AddressName, int]
"""Addresses that were added or removed, with the netlink port of the program that did it."""


@final
class VipManager:
    """What instances hold, and the static addresses, routes and rules that are always held."""

    def __init__(self, shared: Shared, client: RouteClient) -> None:
        self._driver: Final = shared.driver
        self._instances: Final = shared.instances
        self._emit: Final = shared.emit
        self._links: Final = shared.links
        self._loop: Final = asyncio.get_running_loop()
        self._installer = VipInstaller(client, shared.links, shared.run_dir)
        self._names: dict[str, str] = {}
        """Names of the owners in log events."""
        self._addresses: dict[str, tuple[HeldAddress, ...]] = {}
        """The addresses of each instance."""
        self._problems = ReportedProblems[vip_events.VipRefused]()
        self._refusals = VipRefusals()
        self._in_place: set[str] = set()
        """Owners whose addresses, routes and rules are installed and were reported."""
        self._spec = RouterSpec()
        self._virtual = VirtualAddresses(self._spec)
        self._not_stored: tuple[Problem, ...] = ()
        self._kept = ReportedProblems[Problem]()
        self._unnoted: set[Address] = set()
        """The kept strays, which the state file must list only once an instance holds them."""
        self._restored: dict[str, float] = {}
        self._waiting: dict[str, asyncio.TimerHandle] = {}
        """Timers of delayed restorations."""
        self._tried: dict[str, set[AddressName]] = {}
        """The addresses that the kernel accepted for each owner at the last attempt."""
        self._route_check: asyncio.TimerHandle | None = None
        self._fence: asyncio.TimerHandle | None = None

    @property
    def problems(self) -> Iterator[Problem]:
        """Everything that the kernel currently refuses, the strays that stay, and a full disk."""
        return chain(map(of_refusal, self._problems.current), self._kept.current, self._not_stored)

    def prepare(self, spec: RouterSpec, *, first: bool) -> None:
        """Apply *spec*; the *first* time, remove what an earlier router left."""
        self._spec, self._virtual = spec, VirtualAddresses(spec)
        if first:
            self._clear(self._possible(spec), self._virtual.owned | self._only_addresses())
        self._note()
        self._set_fence(spec.fence)
        self._names = {STATIC: STATIC} | {
            str(config.spec.key): config.spec.name for config in spec.instances
        }
        self._addresses = {str(config.spec.key): config.addresses for config in spec.instances}
        static = Holdings(spec.static_addresses, spec.static_routes, spec.static_policies)
        if static or STATIC in self._installer.held:
            result = self._installer.hold(STATIC, static, own=True)
            self._report_held(STATIC, static, result.seconds)
            self._report_refused(STATIC, result.refusals)
        self._refusals.keep(self._names)
        self._refusals.try_soon()
        if not self._installer.may_change():
            for config in spec.instances:
                self._update_fault(str(config.spec.key), tuple(map(forbidden, config.addresses)))

    def _possible(self, spec: RouterSpec) -> Holdings:
        """Return all that may be held."""
        held = [self._wanted(config, config.addresses) for config in spec.instances]
        return Holdings(
            (
                *spec.static_addresses,
                *(address for holdings in held for address in holdings.addresses),
            ),
            (*spec.static_routes, *(route for holdings in held for route in holdings.routes)),
            (*spec.static_policies, *(rule for holdings in held for rule in holdings.rules)),
        )

    def _only_addresses(self) -> set[Address]:
        _, kept = self._virtual.strays(self._links, self._installer.addresses)
        return {held.address for held in kept}

    def _note(self) -> None:
        spec, self._unnoted = self._spec, self._only_addresses()
        owned = self._virtual.owned | self._unnoted
        try:
            self._installer.note(self._possible(spec), owned, devices_of(spec))
        except OSError as error:
            # Continue, because the state file only helps a later router to clean up.
            text = f"the runtime directory cannot be written: {error.strerror}"
            remedy = "It must be writable and have room; /run is usual."
            if not self._not_stored:
                self._emit(UpkeepFailed(text, remedy))
            self._not_stored = (Problem.headed(ProblemKind.FILE_UNUSABLE, text, remedy),)
        else:
            self._not_stored = ()

    @property
    def left_behind(self) -> bool:
        """Whether an earlier router did not stop cleanly; valid before :meth:`prepare`."""
        return self._installer.noted

    @property
    def left_devices(self) -> tuple[str, ...]:
        """Virtual devices that an earlier router left; valid before :meth:`prepare`."""
        return self._installer.left_devices

    def sweep(self) -> None:
        """Remove what the state file of an earlier router lists."""
        self._clear(Holdings(), set())

    def _clear(self, possible: Holdings, owned: set[Address]) -> None:
        names, result = self._installer.remove_leftovers(possible, owned)
        if names:
            took = format_duration(result.seconds)
            self._emit(vip_events.VipsReleased("earlier run", names, took))

    def on_reload(
        self,
        before: Mapping[InstanceKey, InstanceConfig],
        held: Mapping[InstanceKey, tuple[HeldAddress, ...]],
    ) -> None:
        """Update what masters hold; *before* and *held* are their old configs and addresses."""
        for key, runtime in self._instances.runtimes.items():
            old = before.get(key)
            if old is None or not self._instances.is_master(key):
                continue
            config = runtime.config
            if old.addresses != config.addresses or runtime.addresses != held.get(key):
                self.on_addresses_changed(runtime)
                continue
            if _holdings(old) != _holdings(config):
                self._driver.on_refusal(key, self.install(runtime), self._driver.begin_turn())
            if old.spec.announce != config.spec.announce:
                self._announce(key)

    def on_addresses_changed(self, runtime: InstanceRuntime) -> None:
        """Install and announce the addresses that a master has now, and remove its others."""
        self._driver.on_refusal(runtime.key, self.install(runtime), self._driver.begin_turn())
        self._announce(runtime.key)

    def _announce(self, key: InstanceKey) -> None:
        self._driver.event(key, ev.AnnouncementDue(Occasion.RESTORED), self._driver.begin_turn())

    def install(self, runtime: InstanceRuntime) -> Fault | None:
        """Install what *runtime* holds as master; return the fault if the kernel refuses it."""
        owner, wanted = str(runtime.key), self._wanted(runtime.config, runtime.addresses)
        if not wanted and owner not in self._installer.held:
            return None
        result = self._installer.hold(owner, wanted, own=runtime.config.spec.owner)
        if any(held.address in self._unnoted for held in wanted.addresses):
            self._note()
        # The kernel reports a new IPv6 address late. Record the addresses, so that retry() does not
        # announce them again while they seem missing.
        self._tried[owner] = (
            set() if result.refusals else {address.name for address in wanted.addresses}
        )
        fault = self._update_fault(owner, result.refusals)
        if fault is None or fault.kind is not FaultKind.REFUSED:
            self._in_place.add(owner)
            self._report_held(owner, self._installer.accepted(wanted), result.seconds)
        return fault

    def _wanted(self, config: InstanceConfig, addresses: tuple[HeldAddress, ...]) -> Holdings:
        """Return what a master with *addresses* holds, with the link-local address of its VMAC."""
        key = config.spec.key
        own = master_address(config.vmac, key.family, key.interface, self._links)
        return Holdings((own, *addresses) if own else addresses, config.routes, config.policies)

    def fault(self, config: InstanceConfig) -> Fault | None:
        """Return the fault of an instance whose addresses, routes or rules the kernel refused."""
        return self._refusals.fault(str(config.spec.key))

    def _update_fault(self, owner: str, refusals: tuple[Refusal, ...]) -> Fault | None:
        self._report_refused(owner, refusals)
        addresses = frozenset(self._addresses.get(owner, ()))
        return self._refusals.fault_of(owner, refusals, self._loop.time(), addresses=addresses)

    def release(self, runtime: InstanceRuntime) -> None:
        """Remove what *runtime* holds."""
        owner = str(runtime.key)
        waiting = self._waiting.pop(owner, None)
        if waiting is not None:
            waiting.cancel()
        held = self._installer.held.get(owner)
        if held is None:
            return
        result = self._installer.release(owner)
        if owner in self._in_place:
            self._in_place.discard(owner)
            took = format_duration(result.seconds)
            self._emit(vip_events.VipsReleased(runtime.name, str(held), took))
        self._report_kept(owner, result)

    def _report_held(self, owner: str, held: Holdings, seconds: float) -> None:
        self._emit(
            vip_events.VipsHeld(
                self._names.get(owner, owner),
                ", ".join(map(str, held.addresses)),
                len(held.routes),
                len(held.rules),
                format_duration(seconds),
            )
        )

    def _report_refused(self, owner: str, refusals: tuple[Refusal, ...]) -> None:
        self._report_once(owner, owner, refusals)

    def _report_kept(self, owner: str, result: Result) -> None:
        """Report what the kernel did not remove for *owner*."""
        self._report_once((owner, "removal"), owner, result.refusals)

    def _report_once(self, what: Hashable, owner: str, refusals: tuple[Refusal, ...]) -> None:
        name = self._names.get(owner, owner)
        problems = {
            str(refusal): vip_events.VipRefused(
                name, str(refusal.change), refusal.reason, refusal.hint
            )
            for refusal in refusals
        }
        for event in self._problems.update(what, problems):
            self._emit(event)

    def _set_fence(self, fence: float) -> None:
        if self._fence is not None:
            self._fence.cancel()
            self._fence = None
        self._installer.set_fence(fence)
        if fence:
            self._fence = self._loop.call_later(fence / FENCE_SHARE, self._refresh)

    def _refresh(self) -> None:
        fence = self._installer.fence
        self._fence = self._loop.call_later(fence / FENCE_SHARE, self._refresh)
        if self._installer.held:
            self._installer.refresh()

    # -- strays

    def remove_strays(self, added: Changed) -> None:
        """Remove virtual addresses that are installed here although no instance holds them.

        *added* has the netlink ports of the programs that added addresses recently.
        """
        strays, kept = self._virtual.strays(self._links, self._installer.addresses, self._unnoted)
        for problem in self._kept.update(None, {str(held): why_kept(held) for held in kept}):
            self._emit(UpkeepFailed(problem.text, problem.remedy))
        try:
            gone = self._installer.remove_strays(strays)
        except OperatorError as error:
            self._emit(UpkeepFailed(error.message, error.hint))
            return
        for stray in gone:
            by = _who(added[stray.name]) if stray.name in added else ""
            instances = ", ".join(
                runtime.name
                for runtime in self._instances.runtimes.values()
                if any(held.address == stray.address for held in runtime.config.addresses)
            )
            self._emit(vip_events.VipStray(instances, str(stray), by))

    def keep_own_first(self, devices: Iterable[str]) -> None:
        """Put the virtual addresses on *devices* behind the machine's own."""
        for device in devices:
            try:
                if moved := self._installer.move_behind_own(device, {STATIC}):
                    self._emit(vip_events.VipsReordered(str(moved)))
            except OperatorError as error:
                self._emit(UpkeepFailed(error.message, error.hint))

    # -- losses

    def on_renamed(self, old: str, new: str) -> None:
        """Remove held addresses from the device that was renamed from *old* to *new*."""
        self._report_kept(f"{old}, now {new}", self._installer.leave(old, new))

    @property
    def has_routes(self) -> bool:
        """Whether any route is held; the kernel may remove routes without a notification."""
        return any(held.routes for held in self._installer.held.values())

    def check_routes_soon(self) -> None:
        """Check soon which routes still exist."""
        if self._route_check is None:
            self._route_check = self._loop.call_later(ROUTE_CHECK_DELAY, self._check_routes)

    def _check_routes(self) -> None:
        self._route_check = None
        try:
            missing = self._installer.missing_routes()
        except OperatorError as error:
            self._emit(UpkeepFailed(error.message, error.hint))
            self.check_routes_soon()
            return
        with self._driver.turn() as now:
            for owner, routes in missing.items():
                gone = [route for route in routes if not self._installer.was_refused(route)]
                if gone:
                    self._lost(owner, ", ".join(f"route {route}" for route in gone), "", now)
                else:
                    # These routes were refused, not removed, so the addresses need no announcement.
                    self._put_back(owner, now)

    def on_gone(self, lost: Changed, now: float) -> None:
        """Restore the *lost* addresses that are held."""
        for name, port in lost.items():
            if self._links.stands(*name):
                continue
            for owner in self._installer.owners_of_address(*name):
                held = self._installer.held[owner].addresses
                what = next(str(address) for address in held if address.name == name)
                self._lost(owner, what, _who(port), now)

    def on_rule_gone(self, rule: Rule, now: float) -> None:
        """Restore *rule* if it is held."""
        for owner in self._installer.owners_of_rule(rule):
            self._lost(owner, f"rule {rule}", "", now)

    def recover(self, now: float, wanted: RouterSpec) -> None:
        """Restore what was lost while notifications were missing, unless *wanted* no longer has it.

        Raises :class:`OperatorError` if the kernel does not respond.
        """
        possible = self._possible(wanted)
        names, rules = {address.name for address in possible.addresses}, set(possible.rules)
        missing = self._installer.missing_rules()
        for owner, held in [*self._installer.held.items()]:
            addresses = [
                str(address)
                for address in held.addresses
                if address.name in names and not self._links.stands(*address.name)
            ]
            gone = [f"rule {rule}" for rule in missing.get(owner, ()) if rule in rules]
            if addresses or gone:
                self._lost(owner, ", ".join((*addresses, *gone)), "", now)
        if self.has_routes:
            self.check_routes_soon()

    def _lost(self, owner: str, what: str, by: str, now: float) -> None:
        """Restore what *owner* lost, at once or after a pause."""
        runtime = self._runtime(owner)
        count = 0 if runtime is None else runtime.count_loss()
        self._emit(vip_events.VipLost(self._names.get(owner, owner), what, by, count))
        if owner in self._waiting:
            return
        pause = self._restored.get(owner, -inf) + MIN_RESTORE_INTERVAL - now
        if pause > 0:
            self._waiting[owner] = self._loop.call_later(pause, self._restore_later, owner)
        else:
            self._restore(owner, now)

    def _restore_later(self, owner: str) -> None:
        self._waiting.pop(owner, None)
        with self._driver.turn() as now:
            self._restore(owner, now)

    def _restore(self, owner: str, now: float) -> None:
        self._restored[owner] = now
        runtime = self._runtime(owner)
        if runtime is not None:
            self._driver.event(runtime.key, ev.AddressesLost(), now)
        else:
            self._put_back(owner, now)

    def _put_back(self, owner: str, now: float) -> None:
        """Install again what *owner* holds, without an announcement."""
        if owner not in self._installer.held:
            return
        refusals = self._installer.restore(owner).refusals
        runtime = self._runtime(owner)
        if runtime is None:
            self._report_refused(owner, refusals)
        else:
            self._driver.on_refusal(runtime.key, self._update_fault(owner, refusals), now)

    def _runtime(self, owner: str) -> InstanceRuntime | None:
        return next(
            (runtime for runtime in self._instances.runtimes.values() if str(runtime.key) == owner),
            None,
        )

    def retry(self) -> None:
        """Retry what could not be installed: the device was missing, or the kernel did not respond.

        An address is announced only when the kernel newly accepts it. Some addresses are always
        refused. An IPv6 address that exists with another prefix length is accepted each time, but
        does not change.
        """
        if self._not_stored:
            self._note()
        before, self._tried = self._tried, {}
        unsure = self._installer.take_unanswered()
        for owner, held in [*self._installer.held.items()]:
            missing = [
                address
                for address in held.addresses
                if self._links.link(address.device)
                and not self._links.stands(*address.name)
                and (address.watched or self._installer.was_refused(address))
            ]
            if not missing and not unsure:
                continue
            with self._driver.turn() as now:
                self._put_back(owner, now)
                taken = {
                    address.name for address in missing if not self._installer.was_refused(address)
                }
                self._tried[owner] = taken
                runtime = self._runtime(owner)
                if runtime is not None and taken - before.get(owner, set()):
                    self._driver.event(runtime.key, ev.AnnouncementDue(Occasion.RESTORED), now)

    def try_soon(self) -> None:
        """Retry soon what the kernel refused, because interfaces or addresses changed."""
        self._refusals.try_soon()

    def try_refused(self, now: float) -> bool:
        """Check whether the kernel now accepts what it refused; return whether a fault changed."""
        changed = False
        for owner in self._refusals.due(now):
            runtime = self._runtime(owner)
            if runtime is None:
                continue
            before = self._refusals.fault(owner)
            if owner in self._installer.held:
                after = self._update_fault(owner, self._installer.restore(owner).refusals)
            else:
                wanted = self._wanted(runtime.config, runtime.addresses)
                to_try = self._refusals.to_try(owner, wanted)
                after = self._update_fault(owner, self._installer.try_out(to_try))
            if after != before:
                changed = True
        return changed

    def close(self) -> None:
        """Remove all that is still held."""
        for handle in (self._fence, self._route_check, *self._waiting.values()):
            if handle is not None:
                handle.cancel()
        self._waiting.clear()
        for owner in [*self._installer.held]:
            self._report_kept(owner, self._installer.release(owner))
        self._installer.forget()


def _holdings(config: InstanceConfig) -> Holdings:
    return Holdings(config.addresses, config.routes, config.policies)


def _who(port: int) -> str:
    """Return the process that has a netlink port, which is its process id by default."""
    if not port:
        return "the kernel itself"
    try:
        name = Path("/proc", str(port), "comm").read_text(encoding="utf-8").strip()
    except OSError:
        return f"process {port}, which has ended"
    if (port, name) == (1, "systemd"):
        return "process 1 (systemd), which opens the socket of systemd-networkd"
    return f"process {port} ({name})"
