"""Install addresses, routes and rules for instances, restore lost ones, and remove them.

The calls are synchronous, because the kernel needs only about ten microseconds for an address. The
file ``router.json`` in the runtime directory lists what a router may install, so that the next one
can remove what a killed router left.
"""

import contextlib
import time
from collections.abc import Collection, Iterable, Mapping, Sequence
from itertools import chain
from pathlib import Path
from typing import Final, final

import msgspec
from msgspec import Struct, field
from msgspec.structs import replace

from lvskeeper.core.vrrp.virtual_resources import HeldAddress, Route, Rule
from lvskeeper.daemon.router.addresses.own_addresses import ahead_of_own
from lvskeeper.daemon.router.base.link_table import LinkTable
from lvskeeper.daemon.runtime.saved_file import this_kernel, write_whole
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.netlink.rtnetlink import Refusal, RouteClient
from lvskeeper.kernel.netlink.rtnetlink_changes import (
    AddAddress,
    AddRoute,
    AddRule,
    Change,
    DeleteAddress,
    DeleteRoute,
    DeleteRule,
)
from lvskeeper.kernel.netlink.rtnetlink_codec import comparable
from lvskeeper.kernel.network.secondaries import keeps_secondaries, kept_secondaries
from lvskeeper.kernel.system.safe_paths import remove
from lvskeeper.sysctl_command import of_device, sysctl_command
from lvskeeper.units import Address

STATE_FILE: Final = "router.json"
VMAC_METRIC: Final = 32768
"""Of the route to a network on a virtual device. The route on the interface below it must win, or
the virtual address would be the source, and network managers give that one a metric too."""
type AddressName = tuple[Address, int, str]


@final
class Holdings(Struct, frozen=True):
    """What one instance holds while it is master."""

    addresses: tuple[HeldAddress, ...] = ()
    routes: tuple[Route, ...] = ()
    rules: tuple[Rule, ...] = ()

    def __bool__(self) -> bool:
        return bool(self.addresses or self.routes or self.rules)

    def __str__(self) -> str:
        return ", ".join(map(str, (*self.addresses, *self.routes, *self.rules)))


@final
class Result(Struct, frozen=True):
    """The result of a change."""

    seconds: float
    refusals: tuple[Refusal, ...] = ()


@final
class _Saved(Struct, frozen=True):
    kernel: str
    holdings: Holdings = field(default_factory=Holdings)
    devices: tuple[str, ...] = ()
    """VMACs and ipvlans."""


@final
class VipInstaller:
    """Installs and removes all that instances hold; ``fence`` is in seconds, 0 for none."""

    def __init__(self, client: RouteClient, links: LinkTable, run_dir: Path) -> None:
        self._client = client
        self._links = links
        self._path = run_dir / STATE_FILE
        self._held: dict[str, Holdings] = {}
        self._foreign: set[AddressName] = set()
        """Held addresses that the machine had before: lvskeeper neither changes nor removes them.
        """
        self._absent: set[AddressName | Route | Rule] = set()
        """Addresses, routes and rules that the kernel refused."""
        self._indices: dict[AddressName, int] = {}
        """The device index of each address, as the device may be renamed before the removal."""
        self.fence = 0.0
        self._virtual_devices: frozenset[str] = frozenset()
        self._is_unanswered = False

    @property
    def held(self) -> Mapping[str, Holdings]:
        """The holdings of each owner, by its name."""
        return self._held

    @property
    def addresses(self) -> set[Address]:
        """All addresses that are held."""
        return {address.address for held in self._held.values() for address in held.addresses}

    def hold(self, owner: str, wanted: Holdings, *, own: bool = False) -> Result:
        """Install *wanted*, and remove everything else that *owner* held.

        With *own*, these are the machine's own addresses: lvskeeper never changes or removes any
        that already exist. Without *own*, lvskeeper takes over existing addresses from any program.
        """
        before = self._held.get(owner, Holdings())
        if own:
            known = self._names()
            self._foreign |= {
                address.name
                for address in wanted.addresses
                if address.name not in known and self._links.stands(*address.name)
            }
        self._held[owner] = wanted
        return self._apply([*self._removals(before, wanted), *self._additions(wanted)])

    def try_out(self, wanted: Holdings) -> tuple[Refusal, ...]:
        """Install *wanted* and remove it at once; return what the kernel refused to add.

        Both are one request, which takes about ten microseconds. The addresses respond during that
        time.
        """
        absent = tuple(
            address for address in wanted.addresses if not self._links.stands(*address.name)
        )
        wanted = replace(wanted, addresses=absent)
        changes = [*self._additions(wanted), *self._removals(wanted, Holdings())]
        refusals = self._apply(changes).refusals
        return tuple(refusal for refusal in refusals if _added(refusal.change) is not None)

    def may_change(self) -> bool:
        """Return whether the kernel allows this process to change addresses."""
        return self._client.may_change()

    def release(self, owner: str) -> Result:
        """Remove what *owner* holds, if anything."""
        before = self._held.pop(owner, Holdings())
        return self._apply(self._removals(before, Holdings()))

    def leave(self, device: str, renamed: str) -> Result:
        """Remove the addresses held on *device*, which is now called *renamed*."""
        addresses = dict.fromkeys(
            address
            for held in self._held.values()
            for address in held.addresses
            if address.device == device and address.name not in self._foreign
        )
        return self._apply(DeleteAddress(replace(address, device=renamed)) for address in addresses)

    def move_behind_own(self, device: str, others: Collection[str]) -> Holdings:
        """Add the addresses on *device* again that precede the machine's own; return them.

        The addresses of the owners *others* count as the machine's. One request does it all, so
        connections stay open. Raises :class:`OperatorError`.
        """
        holdings = [held for owner, held in self._held.items() if owner not in others]
        virtual = {
            (held.address, held.prefix): held
            for held in chain(*(held.addresses for held in holdings))
            if held.device == device and len(held.address) == 4 and held.name not in self._foreign
        }
        present = [
            found
            for found in (self._client.addresses() if virtual else ())
            if len(found.address) == 4 and self._links.name(found.index) == device
        ]
        ahead = tuple(virtual[name] for name in ahead_of_own(present, virtual))
        if not ahead:
            return Holdings()
        routes = tuple(chain(*(held.routes for held in self._held.values())))
        with kept_secondaries([device]):
            if not keeps_secondaries(device):
                command = sysctl_command({of_device(device, "promote_secondaries"): 1})
                raise OperatorError(
                    f"{ahead[0]} comes before the machine's own address, and cannot be moved",
                    status=ExitStatus.KERNEL,
                    hint=f"Run `{command}`, and restart.",
                )
            removals = map(DeleteAddress, reversed(ahead))
            self._client.apply([*removals, *self._additions(Holdings(ahead, routes))])
        return Holdings(ahead)

    def remove_strays(self, strays: Sequence[HeldAddress]) -> tuple[HeldAddress, ...]:
        """Remove *strays*, which no instance holds; return the ones that existed."""
        if not strays:
            return ()
        with kept_secondaries(self._endangered(map(DeleteAddress, strays))):
            gone = self._client.remove_addresses(strays)
        for stray in strays:
            self._links.forget(*stray.name)
        return gone

    def take_unanswered(self) -> bool:
        """Return whether the kernel has left additions unanswered since the last call."""
        was_unanswered, self._is_unanswered = self._is_unanswered, False
        return was_unanswered

    def set_fence(self, fence: float) -> None:
        """Give the addresses a lifetime of *fence* seconds from now on; 0 for none."""
        before, self.fence = self.fence, fence
        if before != fence and self._held:
            self.refresh()

    def refresh(self) -> Result:
        """Renew the lifetime of fenced addresses."""
        return self._apply(
            change
            for held in self._held.values()
            for change in self._additions(Holdings(held.addresses))
        )

    def _names(self) -> set[AddressName]:
        return {address.name for held in self._held.values() for address in held.addresses}

    def restore(self, owner: str) -> Result:
        """Install again what *owner* holds."""
        return self._apply(self._additions(self._held.get(owner, Holdings())))

    def remove_leftovers(self, configured: Holdings, owned: set[Address]) -> tuple[str, Result]:
        """Remove what an earlier router left; return its names and the result.

        This includes everything in the earlier router's state file. It also includes the
        *configured* addresses that exist, because a killed keepalived leaves them too. The machine
        may have the addresses in *owned* from another source, so they are removed only if the file
        lists them.
        """
        noted = self._load().holdings
        addresses = dict.fromkeys(
            (*noted.addresses, *(a for a in configured.addresses if a.address not in owned))
        )
        there = [address for address in addresses if self._links.stands(*address.name)]
        left = Holdings(tuple(there), noted.routes, noted.rules)
        result = self._apply(self._removals(left, Holdings()))
        return ", ".join(map(str, there)), result

    @property
    def noted(self) -> bool:
        """Whether the state file exists: a router is running, or did not stop cleanly."""
        return self._path.exists()

    @property
    def left_devices(self) -> tuple[str, ...]:
        """The virtual devices in the state file of an earlier router."""
        return self._load().devices

    def note(self, possible: Holdings, owned: set[Address], devices: tuple[str, ...] = ()) -> None:
        """Save what may be held, before it is installed; a failure raises ``OSError``.

        Addresses in *owned* that the machine has by itself are left out, so that no router removes
        them.
        """
        self._virtual_devices = frozenset(devices)
        known = self._names() - self._foreign
        addresses = tuple(
            address
            for address in possible.addresses
            if address.name in known
            or address.address not in owned
            or not self._links.stands(*address.name)
        )
        possible = replace(possible, addresses=addresses)
        # No fsync is needed, because a crash of the machine also removes all that the file lists.
        write_whole(self._path, msgspec.json.encode(_Saved(this_kernel(), possible, devices)))

    def forget(self) -> None:
        """Remove the state file, because nothing is held any more."""
        with contextlib.suppress(OSError):
            remove(self._path)

    def _load(self) -> _Saved:
        return _load(self._path)

    def _additions(self, wanted: Holdings) -> list[Change]:
        lifetime = self.fence or None
        indices = {
            name: self._client.index_of(name)
            for name in {address.device for address in wanted.addresses}
        }
        for address in wanted.addresses:
            if index := indices[address.device]:
                self._indices[address.name] = index
        return [
            *(
                AddAddress(address, lifetime, metric=self._metric(address))
                for address in wanted.addresses
                if address.name not in self._foreign or not self._links.stands(*address.name)
            ),
            *map(AddRoute, wanted.routes),
            *map(AddRule, wanted.rules),
        ]

    def _metric(self, held: HeldAddress) -> int:
        has_network = len(held.address) == 4 and held.prefix < 32
        return VMAC_METRIC if has_network and held.device in self._virtual_devices else 0

    def _removals(self, before: Holdings, wanted: Holdings) -> list[Change]:
        """Return the changes that remove *before*, except *wanted* and what other owners hold."""
        addresses = {address.name for address in wanted.addresses}
        routes, rules = set(wanted.routes), set(wanted.rules)
        for held in self._held.values():
            addresses |= {address.name for address in held.addresses}
            routes |= set(held.routes)
            rules |= set(held.rules)
        gone = [address for address in before.addresses if address.name not in addresses]
        names = {address.name for address in gone}
        kept, self._foreign = self._foreign, self._foreign - names
        indices = {name: self._indices.pop(name, 0) for name in names}
        self._absent -= names
        self._absent -= {route for route in before.routes if route not in routes}
        self._absent -= {rule for rule in before.rules if rule not in rules}
        return [
            *(DeleteRule(rule) for rule in reversed(before.rules) if rule not in rules),
            *(DeleteRoute(route) for route in reversed(before.routes) if route not in routes),
            *(
                DeleteAddress(address, indices[address.name])
                for address in reversed(gone)
                if address.name not in kept
            ),
        ]

    def _apply(self, changes: Iterable[Change]) -> Result:
        changes = [*changes]
        started = time.monotonic()
        with kept_secondaries(self._endangered(changes)):
            refusals = self._made(changes)
        refused = {refusal.change for refusal in refusals}
        for change in changes:
            # Update the link table now, because the kernel's notification arrives later.
            if isinstance(change, DeleteAddress) and change not in refused:
                self._links.forget(*change.held.name)
            elif (what := _added(change)) is not None:
                if change in refused:
                    self._absent.add(what)
                else:
                    self._absent.discard(what)
        return Result(time.monotonic() - started, refusals)

    def _endangered(self, changes: Iterable[Change]) -> set[str]:
        """Return the devices where *changes* may remove an address that others depend on."""
        devices = {
            self._links.name(change.index) or change.held.device
            for change in changes
            if isinstance(change, DeleteAddress) and len(change.held.address) == 4
        }
        return {device for device in devices if self._links.has_secondaries(device)}

    def _made(self, changes: list[Change]) -> tuple[Refusal, ...]:
        """Apply *changes*; if the kernel does not respond, additions count as refused."""
        try:
            return self._client.apply(changes)
        except OperatorError as error:
            if any(
                isinstance(change, DeleteAddress | DeleteRoute | DeleteRule) for change in changes
            ):
                # Do not ignore failed removals: a peer may hold these addresses by now. The next
                # router on this machine starts by removing them.
                raise
            self._is_unanswered = True
            return tuple(Refusal(change, error.message, error.hint) for change in changes)

    def accepted(self, wanted: Holdings) -> Holdings:
        """Return *wanted* without what the kernel refused at the last attempt."""
        return Holdings(
            tuple(address for address in wanted.addresses if address.name not in self._absent),
            tuple(route for route in wanted.routes if route not in self._absent),
            tuple(rule for rule in wanted.rules if rule not in self._absent),
        )

    def was_refused(self, held: HeldAddress | Route) -> bool:
        """Return whether the kernel refused *held* at the last attempt."""
        return (held if isinstance(held, Route) else held.name) in self._absent

    def owners_of_address(self, address: Address, prefix: int, device: str) -> list[str]:
        """Return the owners that hold this address and want it restored when it is lost."""
        return [
            owner
            for owner, held in self._held.items()
            for vip in held.addresses
            if vip.name == (address, prefix, device) and vip.watched
        ]

    def owners_of_rule(self, rule: Rule) -> list[str]:
        """Return the owners that hold *rule*, in its comparable form, and want it restored."""
        return [
            owner
            for owner, held in self._held.items()
            for held_rule in held.rules
            if held_rule.watched and comparable(held_rule) == rule
        ]

    def missing_rules(self) -> dict[str, list[Rule]]:
        """Return the watched rules that the kernel does not have and did not refuse, by owner."""
        watched = {
            owner: [rule for rule in held.rules if rule.watched and rule not in self._absent]
            for owner, held in self._held.items()
        }
        present = set(self._client.rules()) if any(watched.values()) else set()
        missing = {
            owner: [rule for rule in rules if comparable(rule) not in present]
            for owner, rules in watched.items()
        }
        return {owner: rules for owner, rules in missing.items() if rules}

    def missing_routes(self) -> dict[str, list[Route]]:
        """Return the watched routes that the kernel does not have, by owner."""
        watched = {
            owner: [route for route in held.routes if route.watched]
            for owner, held in self._held.items()
        }
        places = {(route.table, route.protocol) for routes in watched.values() for route in routes}
        present = [route for place in places for route in self._client.routes(*place)]
        missing: dict[str, list[Route]] = {}
        for owner, routes in watched.items():
            for route in routes:
                link = self._links.link(route.device) if route.device else None
                index = link.index if link else 0
                if not any(found.is_like(route, index) for found in present):
                    missing.setdefault(owner, []).append(route)
        return missing


def _added(change: Change) -> AddressName | Route | Rule | None:
    """Return what *change* installs, or ``None``."""
    match change:
        case AddAddress(held):
            return held.name
        case AddRoute(route):
            return route
        case AddRule(rule):
            return rule
        case _:
            return None


def noted_holdings(run_dir: Path) -> Holdings | None:
    """Return what a running or crashed router may hold, or ``None`` if there is no such router."""
    path = run_dir / STATE_FILE
    return _load(path).holdings if path.exists() else None


def _load(path: Path) -> _Saved:
    here = this_kernel()
    try:
        saved = msgspec.json.decode(path.read_bytes(), type=_Saved)
    except OSError, msgspec.DecodeError:
        return _Saved(here)
    return saved if saved.kernel == here else _Saved(here)
