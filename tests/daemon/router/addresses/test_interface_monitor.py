"""A router whose questions to the kernel get lost for a while: it goes on, and catches up."""

import asyncio
import errno
import os
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path

import pytest
from msgspec.structs import replace
from support.kernel import kernel_tables
from support.networks.fullnat_net import namespace
from support.vrrp.two_hosts import DEVICE, HERE4, two_hosts
from support.waiting import until

from lvskeeper.core.vrrp.announce import Announcement
from lvskeeper.core.vrrp.machine import effects as fx
from lvskeeper.core.vrrp.spec import InstanceSpec
from lvskeeper.core.vrrp.states import State
from lvskeeper.core.vrrp.tracking.priority import Track, TrackId, TrackKind
from lvskeeper.core.vrrp.types import InstanceKey
from lvskeeper.core.vrrp.virtual_resources import HeldAddress, Route
from lvskeeper.core.vrrp.wire.validate import Rules
from lvskeeper.daemon.router.addresses import interface_monitor as guard_module
from lvskeeper.daemon.router.addresses.interface_monitor import ADDRESS_LOSS_DELAY, InterfaceMonitor
from lvskeeper.daemon.router.addresses.vip_installer import noted_holdings
from lvskeeper.daemon.router.base.component import Shared
from lvskeeper.daemon.router.vrrp.garp_sender import GarpSender
from lvskeeper.daemon.router.vrrp.listener import Listener
from lvskeeper.daemon.specs.router import InstanceConfig, RouterSpec, VmacSpec
from lvskeeper.kernel.netlink.channel import NETLINK_ROUTE, KernelSocket
from lvskeeper.kernel.netlink.rtnetlink import RouteClient
from lvskeeper.kernel.netlink.rtnetlink_monitor import RouteMonitor
from lvskeeper.lab.netns import Namespace, set_sysctls
from lvskeeper.observe.events.catalogue import UpkeepFailed
from lvskeeper.observe.events.event import Event
from lvskeeper.observe.events.vips import VipRefused, VipsReordered
from lvskeeper.observe.events.vrrp import LinkChanged
from lvskeeper.units import parse_address

pytestmark = [
    pytest.mark.integration,
    pytest.mark.root,
    pytest.mark.asyncio,
    pytest.mark.steady_clock(skip=False),
]

VIP = parse_address("192.0.2.100")
VMAC = VmacSpec("vrrp.51", mac=bytes.fromhex("00005e000133"))
INTERVAL = 0.05


@dataclass
class Line:
    """The way to the kernel, which may be cut."""

    cut: bool = False

    def open(self) -> CutSocket:
        return CutSocket(self)


class CutSocket:
    """A socket to the real kernel that has no room for a request while its line is cut."""

    def __init__(self, line: Line) -> None:
        self._line = line
        self._socket = KernelSocket(protocol=NETLINK_ROUTE)

    def send(self, data: bytes, /) -> None:
        if self._line.cut:
            raise OSError(errno.ENOBUFS, os.strerror(errno.ENOBUFS))
        self._socket.send(data)

    def recv(self) -> bytes:
        return self._socket.recv()

    def close(self) -> None:
        self._socket.close()


@dataclass
class Router(Listener):
    """A shell and a guard with one instance, and what became of them."""

    host: Namespace
    run_dir: Path
    line: Line = field(default_factory=Line)
    events: list[Event] = field(default_factory=list)
    changes: list[fx.StateChanged] = field(default_factory=list)
    broken: list[str] = field(default_factory=list)
    """What ended a callback, and so would end the role."""

    def __post_init__(self) -> None:
        asyncio.get_running_loop().set_exception_handler(
            lambda _, context: self.broken.append(str(context.get("exception")))
        )
        self.shared = Shared(self.events.append, print, self.run_dir)
        self.driver, self.instances = self.shared.driver, self.shared.instances
        self.guard = InterfaceMonitor(self.shared)
        self.driver.set_listeners([self.guard, self])

    def begin(self, config: InstanceConfig) -> None:
        spec = RouterSpec(instances=(config,))
        self.guard.before_instances(spec)
        faults = {config.spec.key: self.guard.initial_faults(config)}
        self.driver.begin(spec, [self.guard.resolve(config)], self.guard.statuses(), faults)
        self.guard.after_instances(spec, None)
        self.driver.start()

    def has_reported(self, kind: type[Event]) -> bool:
        return any(isinstance(event, kind) for event in self.events)

    def record_announcements(self, monkeypatch: pytest.MonkeyPatch) -> list[Announcement]:
        announced: list[Announcement] = []
        monkeypatch.setattr(GarpSender, "announce", lambda _, sent: announced.extend(sent))
        return announced

    def has_announcements_due(self) -> bool:
        """Return whether some wait for the next turn: an advert that is due comes first."""
        return self.shared.announcer.deadline() <= time.monotonic()

    def shows(self, text: str) -> bool:
        return text in self.host.run(["ip", "address", "show", "dev", VMAC.name]).stdout

    def on_effect(self, _runtime, effect):
        if isinstance(effect, fx.StateChanged):
            self.changes.append(effect)


def config() -> InstanceConfig:
    key = InstanceKey(DEVICE, 4, 51)
    spec = InstanceSpec(
        key, "one", HERE4, version=3, priority=100, interval=INTERVAL, addresses=(VIP,)
    )
    held = (HeldAddress(VIP, 32, VMAC.name),)
    rules = Rules(3, 51, INTERVAL, addresses=(VIP,))
    return InstanceConfig(spec, rules, addresses=held, vmac=VMAC)


@asynccontextmanager
async def router(folder: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Router]:
    with two_hosts() as (here, _), namespace(here.name):
        line = Line()
        monkeypatch.setattr(guard_module, "RouteClient", lambda: RouteClient(line.open))
        made = Router(here, folder, line)
        try:
            yield made
            assert made.broken == []
        finally:
            line.cut = False
            made.driver.stop()
            made.guard.close()


async def test_a_vmac_that_cannot_be_mended_at_once_is_mended_at_the_next_upkeep(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with router(tmp_path, monkeypatch) as it:
        it.begin(config())
        await until(lambda: it.shows("192.0.2.100/32"))
        it.line.cut = True
        it.host.ip(f"link set {VMAC.name} down")
        await until(lambda: it.has_reported(UpkeepFailed) or it.broken)
        assert it.broken == []
        assert not it.shows(",UP")
        it.line.cut = False
        it.guard.upkeep(time.monotonic())
        assert it.shows(",UP")
        assert it.shows("192.0.2.100/32")


@pytest.mark.parametrize("stall", [0, 2 * INTERVAL], ids=["in time", "an advert is due"])
async def test_what_cannot_be_held_at_a_take_over_is_held_at_the_next_upkeep(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, stall: float
) -> None:
    async with router(tmp_path, monkeypatch) as it:
        one = config()
        it.begin(one)
        it.line.cut = True
        await until(lambda: it.has_reported(VipRefused) or it.broken)
        assert it.broken == []
        assert it.instances.state(one.spec.key) is State.MASTER
        assert not it.shows("192.0.2.100/32")
        await until(lambda: not it.has_announcements_due())
        it.line.cut = False
        announced = it.record_announcements(monkeypatch)
        time.sleep(stall)  # noqa: ASYNC251 - this is the stall
        it.guard.upkeep(time.monotonic())
        assert it.shows("192.0.2.100/32")
        assert announced or it.has_announcements_due()
        await until(lambda: announced)


async def test_an_upkeep_before_the_notification_of_a_take_over_announces_nothing_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with router(tmp_path, monkeypatch) as it:
        one = config()
        it.begin(one)
        # The kernel reports a new IPv6 address a moment after it has accepted it.
        monkeypatch.setattr(RouteMonitor, "drain", lambda _: [])
        await until(lambda: it.instances.state(one.spec.key) is State.MASTER)
        await until(lambda: not it.has_announcements_due())
        announced = it.record_announcements(monkeypatch)
        it.guard.upkeep(time.monotonic())
        assert announced == []
        assert not it.has_announcements_due()


def slow_config(priority: int = 100) -> InstanceConfig:
    """Return an instance whose peers would need more than a second to miss its adverts."""
    quick = config()
    spec = replace(quick.spec, interval=0.4, priority=priority)
    return replace(quick, spec=spec, rules=Rules(3, 51, spec.interval, addresses=(VIP,)))


@pytest.mark.parametrize(("one", "warnings"), [(config(), 0), (slow_config(), 3)])
async def test_an_address_that_a_dhcp_client_renews_moves_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, one: InstanceConfig, warnings: int
) -> None:
    async with router(tmp_path, monkeypatch) as it:
        it.begin(one)
        await until(lambda: it.instances.state(one.spec.key) is State.MASTER)
        own, before = f"192.0.2.1/24 dev {DEVICE}", len(it.changes)
        for meanwhile in ((), (), (f"link set {DEVICE} mtu 1400",)):
            it.host.ip(f"address delete {own}", *meanwhile)
            await asyncio.sleep(0.002)
            it.host.ip(f"address add {own}")
            await asyncio.sleep(2 * ADDRESS_LOSS_DELAY)
        assert it.changes[before:] == []
        assert it.instances.runtimes[one.spec.key].counters.zero_sent == warnings
        it.host.ip(f"address delete {own}")
        await until(lambda: it.instances.state(one.spec.key) is State.FAULT)


@pytest.mark.parametrize(("priority", "state"), [(100, State.MASTER), (250, State.FAULT)])
async def test_a_master_sends_priority_0_before_ifdown_takes_the_link(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, priority: int, state: State
) -> None:
    """It stays master only if no peer can take over before a renewed address is back."""
    async with router(tmp_path, monkeypatch) as it:
        monkeypatch.setattr(guard_module, "ADDRESS_LOSS_DELAY", 3600)
        one = replace(slow_config(priority), addresses=(HeldAddress(VIP, 32, DEVICE),), vmac=None)
        it.begin(one)
        await until(lambda: it.instances.is_master(one.spec.key))
        it.host.ip(f"address flush dev {DEVICE}")
        await until(lambda: it.instances.runtimes[one.spec.key].counters.zero_sent == 1)
        assert it.instances.state(one.spec.key) is state


async def test_a_flapping_link_counts_as_up_when_its_wait_is_over(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with router(tmp_path, monkeypatch) as it:

        async def reported(change: str, flaps: int) -> float:
            await until(lambda: LinkChanged(DEVICE, change, flaps) in it.events)
            return time.monotonic()

        one = config()
        it.begin(one)
        await until(lambda: it.instances.state(one.spec.key) is State.MASTER)
        for flaps, hold in enumerate((0.0, 1.0, 2.0)):
            it.host.ip(f"link set {DEVICE} down")
            await reported("down", flaps)
            it.host.ip(f"link set {DEVICE} up")
            if hold:
                began = await reported("held down", flaps)
                assert it.instances.state(one.spec.key) is not State.FAULT
                assert await reported("up", flaps) - began == pytest.approx(hold, abs=0.2)
            await reported("up", flaps)


def in_order(it: Router, device: str = DEVICE) -> list[str]:
    return it.host.run(["ip", "-4", "-br", "address", "show", "dev", device]).stdout.split()[2:]


@pytest.mark.parametrize("promotes", "01")
@pytest.mark.parametrize("prefixes", [(24, 24), (32, 32), (24, 32)])
async def test_an_own_address_that_returns_is_the_first_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, prefixes: tuple[int, int], promotes: str
) -> None:
    async with router(tmp_path, monkeypatch) as it:
        monkeypatch.setattr(guard_module, "ADDRESS_LOSS_DELAY", 3600)
        settings = (f"ipv4/conf/{name}/promote_secondaries" for name in ("all", DEVICE))
        set_sysctls(it.host.name, dict.fromkeys(settings, promotes))
        held = tuple(
            map(
                HeldAddress,
                (VIP, parse_address("192.0.2.101")),
                prefixes,
                [DEVICE] * 2,
                strict=False,
            )
        )
        route = Route(parse_address("198.51.100.0"), 24, device=DEVICE, source=VIP)
        it.begin(replace(config(), addresses=held, routes=(route,), vmac=None))
        await until(lambda: len(in_order(it)) == 3)
        before = len(it.changes)
        it.host.ip(f"address delete 192.0.2.1/24 dev {DEVICE}")
        await until(lambda: len(in_order(it)) == 2)
        default = f"default via 192.0.2.254 dev {DEVICE} src 192.0.2.1"
        it.host.ip(f"address add 192.0.2.1/24 dev {DEVICE}", f"route add {default}")
        await until(lambda: it.has_reported(VipsReordered))
        first, *others = in_order(it)
        assert (first, len(others), it.changes[before:]) == ("192.0.2.1/24", 2, [])
        assert " src 192.0.2.1 " in it.host.run(["ip", "route", "get", "192.0.2.2"]).stdout
        routes = it.host.run(["ip", "route"]).stdout
        assert default in routes
        assert "198.51.100.0/24" in routes


async def test_an_address_on_a_virtual_device_is_no_source(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with router(tmp_path, monkeypatch) as it:
        it.host.ip(f"address change 192.0.2.1/24 dev {DEVICE} metric 1024")
        it.begin(replace(config(), addresses=(HeldAddress(VIP, 24, VMAC.name),)))
        await until(lambda: it.shows("192.0.2.100/24"))
        assert " src 192.0.2.1 " in it.host.run(["ip", "route", "get", "192.0.2.2"]).stdout


async def test_the_weight_of_a_link_counts_while_it_flaps(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with router(tmp_path, monkeypatch) as it:
        it.host.ip("link add back up type veth peer name far", "link set far up")
        spec = replace(config().spec, tracks=(Track(TrackId(TrackKind.INTERFACE, "back"), -60),))
        it.begin(replace(config(), spec=spec))
        machine = it.instances.machines[spec.key]
        while not any(getattr(event, "change", "") == "held down" for event in it.events):
            await until(lambda: machine.priority == 100)
            it.host.ip("link set back down")
            await until(lambda: machine.priority == 40)
            it.host.ip("link set back up")
            await until(lambda: it.shared.links.view("back").well)
        assert machine.priority == 40
        await until(lambda: machine.priority == 100)


async def test_an_only_address_that_comes_after_the_start_is_a_stray(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with router(tmp_path, monkeypatch) as it:
        it.host.ip("link add back type veth peer name far")
        spec = replace(config().spec, interval=40.0)
        it.begin(replace(config(), spec=spec, addresses=(HeldAddress(VIP, 24, "back"),)))
        it.host.ip("address add 192.0.2.100/24 dev back")
        await until(lambda: in_order(it, "back") == [])


async def test_a_start_leaves_an_interface_its_only_address(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with router(tmp_path, monkeypatch) as it:
        own = HeldAddress(HERE4, 24, DEVICE)
        it.host.ip(f"address add 192.0.2.100/24 dev {DEVICE}")
        spec = replace(config().spec, source=b"")
        it.begin(
            replace(config(), spec=spec, addresses=(own, replace(own, address=VIP)), vmac=None)
        )
        it.guard.upkeep(time.monotonic())
        assert in_order(it) == ["192.0.2.1/24"]
        (problem,) = it.guard.problems()
        assert f"192.0.2.1/24 is the only address of {DEVICE}" in problem.text
        assert own not in noted_holdings(tmp_path).addresses, "a cleanup would remove it"


async def test_an_address_leaves_a_device_whose_new_name_is_not_known_yet(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with router(tmp_path, monkeypatch) as it:
        it.begin(replace(config(), addresses=(HeldAddress(VIP, 32, DEVICE),), vmac=None))
        await until(lambda: VIP in kernel_tables.addresses(it.host))
        # The loop does not run, so the router has read no notification when it gives up
        it.host.ip(f"link set {DEVICE} down", f"link set {DEVICE} name other")
        it.driver.stop()
        assert VIP not in kernel_tables.addresses(it.host)
        assert HERE4 in kernel_tables.addresses(it.host)
