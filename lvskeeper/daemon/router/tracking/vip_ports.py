"""Finds out on a master whether the checked service answers at the VIP, and which ports closed.

This is the shell around :mod:`lvskeeper.core.vrrp.served_ports` and
:mod:`lvskeeper.core.vrrp.vip_probes`. It reports, and moves nothing.
"""

import asyncio
import threading
from collections.abc import Collection, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from ipaddress import ip_address
from itertools import filterfalse, product
from math import inf
from typing import Final, final, override

from msgspec import Struct, field
from msgspec.structs import replace

from lvskeeper.core.health.spec import CheckKind, CheckSpec, Source
from lvskeeper.core.vrrp.machine import effects as fx
from lvskeeper.core.vrrp.served_ports import (
    Listener,
    Port,
    ServedPorts,
    VipSockets,
    listens_at,
    vip_to_probe,
)
from lvskeeper.core.vrrp.states import State
from lvskeeper.core.vrrp.tracking.priority import TrackKind
from lvskeeper.core.vrrp.vip_probes import VipProbes
from lvskeeper.daemon.ipc.checks import CheckVerdict
from lvskeeper.daemon.router.base.component import BeforeReload, Component, Shared
from lvskeeper.daemon.router.vrrp.instance import InstanceRuntime
from lvskeeper.daemon.specs.router import RouterSpec, TrackedCheck
from lvskeeper.kernel.network.vip_sockets import read_vip_sockets, reply_source
from lvskeeper.kernel.system.sysctls import read_number
from lvskeeper.observe.events.vips import VipNotServed, VipPortGone
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problem_kinds import ProblemKind
from lvskeeper.observe.status.check_advice import vip_advice
from lvskeeper.units import Address, format_address, is_link_local, parse_address

READ_INTERVAL: Final = 15.0
"""Seconds between two readings of the listening sockets."""
CONFIRM_DELAY: Final = 5.0
"""Seconds until a second reading confirms what the first has found."""
FIRST_PROBE_DELAY: Final = 5.0
"""Seconds in which a program that follows the machine's addresses binds a new VIP."""
STACK_SIZE: Final = 512 * 1024
"""Bytes for the thread that reads. ``vrrp_no_swap`` would lock all of the default 8 MiB."""
_LOOPBACK: Final = {4: parse_address("127.0.0.1"), 16: parse_address("::1")}
_DATAGRAMS: Final = frozenset({CheckKind.DNS, CheckKind.UDP})

type _Finding = VipNotServed | VipPortGone


@final
class _Question(Struct, frozen=True):
    """Whether the port of a probe that passes at a loopback address answers at *vip*."""

    probe: CheckSpec
    vip: Address
    is_listening: bool


@final
class _Checked(Struct):
    """What is known about the service of one ``vrrp_check``."""

    spec: TrackedCheck
    users: list[InstanceRuntime] = field(default_factory=list)
    probes: VipProbes[_Question] = field(default_factory=VipProbes)

    def local_probes(self) -> Iterator[CheckSpec]:
        """Yield the probes that ask a port of this machine, if an instance depends on them."""
        for probe in self.spec.probes if self.users else ():
            if probe.kind is not CheckKind.PING and ip_address(probe.address).is_loopback:
                yield probe


@final
class VipPorts(Component):
    """Finds what clients of a master's VIPs meet, although the *trackers* pass."""

    def __init__(self, shared: Shared, trackers: Component) -> None:
        super().__init__(shared)
        self._client = shared.checks
        self._links = shared.links
        self._trackers = trackers
        self._ports = ServedPorts()
        self._watched: list[InstanceRuntime] = []
        """The instances whose VIPs are meant for the programs of this machine."""
        self._dropping: list[InstanceRuntime] = []
        """The others, with ``no_accept`` or ``vrrp_strict``."""
        self._checked: dict[str, _Checked] = {}
        self._vips: dict[Address, InstanceRuntime] = {}
        """The VIPs of their masters."""
        self._thread: ThreadPoolExecutor | None = None
        self._reading: asyncio.Future[VipSockets | None] | None = None
        self._read_due = self._first_probe_due = -inf
        self._suspected: dict[_Finding, Address] = {}
        """What the last reading has found, and at which VIP."""
        self._confirmed: dict[_Finding, Address] = {}
        """What the reading before it has found too."""
        self._logged: set[_Finding] = set()

    @override
    def after_instances(self, spec: RouterSpec, before: BeforeReload | None) -> None:
        runtimes: list[InstanceRuntime] = []
        if not spec.has_virtual_servers:
            runtimes += self._instances.runtimes.values()
        self._watched = [runtime for runtime in runtimes if not runtime.config.drops_packets]
        self._dropping = [runtime for runtime in runtimes if runtime.config.drops_packets]
        old = self._checked
        self._checked = {check.name: _Checked(check) for check in spec.checks}
        for name, checked in self._checked.items():
            if name in old:
                checked.probes = old[name].probes
        for runtime in self._watched:
            for track, _ in self._instances.tracks(runtime.key):
                if track.id.kind is TrackKind.CHECK and not track.reverse:
                    self._checked[track.id.name].users.append(runtime)
        if runtimes and self._thread is None:
            self._thread = _start_thread()  # now, because a start waits on a busy machine
        self._ports = ServedPorts()
        self._find_vips()
        # A reload accepts closed ports, but dropped clients stay a problem.
        self._suspected = self._confirmed = {
            found: vip
            for found, vip in self._confirmed.items()
            if isinstance(found, VipNotServed)
            and self._is_held(vip)
            and self._vips[vip].config.drops_packets
        }
        self._read_again()

    @override
    def on_effect(self, runtime: InstanceRuntime, effect: fx.Effect) -> None:
        if not isinstance(effect, fx.StateChanged) or State.MASTER not in {effect.old, effect.new}:
            return
        self._read_again()
        if effect.new is State.MASTER:
            self._first_probe_due = self._loop.time() + FIRST_PROBE_DELAY

    @override
    def upkeep(self, now: float) -> None:
        if now >= self._read_due and self._reading is None:
            self._read_due = now + READ_INTERVAL
            self._start_reading()
        for checked in self._checked.values() if now >= self._first_probe_due else ():
            if (question := checked.probes.take_due(now)) is not None:
                probe = _at_vip(question, checked.probes.failures(question))
                # It has no name, so that its result is not taken for that of the check.
                order = TrackedCheck("", (probe,), checked.spec.spec)
                self._client.run(order, partial(self._on_verdict, checked.probes, question))

    @override
    def problems(self) -> Iterator[Problem]:
        for event in self._findings():
            name = event.instance
            if isinstance(event, VipNotServed):
                kind = ProblemKind.VIP_NOT_SERVED
                text, hint = event.reason, event.hint
            else:
                kind = ProblemKind.VIP_PORT_GONE
                text = f"nothing listens on {event.port} at {event.address} any more"
                hint = ""
            yield Problem.headed(kind, text, hint, name, heading=f"instance {name}")

    @override
    def close(self) -> None:
        self._read_again()
        if self._thread is not None:
            self._thread.shutdown(wait=False)

    def _read_again(self) -> None:
        """Discard a reading in progress, because it is about other VIPs or ports."""
        if self._reading is not None:
            self._reading.cancel()
        self._reading, self._read_due = None, -inf

    def _find_vips(self) -> None:
        runtimes = (*self._watched, *self._dropping)
        masters = (runtime for runtime in runtimes if self._instances.is_master(runtime.key))
        self._vips = {vip: master for master in masters for vip in _vips_of(master)}

    def _start_reading(self) -> None:
        """Read in the thread: the kernel walks all sockets of the machine for it."""
        self._find_vips()
        if not self._vips:
            self._on_sockets(None)
            return
        probes = [probe for checked in self._checked.values() for probe in checked.local_probes()]
        others = {vip for runtime in self._watched for vip in _vips_of(runtime)}
        others.update(probe.address for probe in probes)
        read = partial(read_vip_sockets, {*self._vips}, others, {*map(_port_of, probes)})
        self._reading = self._loop.run_in_executor(self._thread, read, {*self._ports.served})
        self._reading.add_done_callback(self._on_read)

    def _on_read(self, reading: asyncio.Future[VipSockets | None]) -> None:
        if reading is self._reading:
            self._reading = None
            self._on_sockets(reading.result())

    def _on_sockets(self, sockets: VipSockets | None) -> None:
        """Judge a reading. Without one, all that earlier readings have found is forgotten."""
        now = self._loop.time()
        present = sockets.listeners if sockets else set()
        for checked in self._checked.values():
            checked.probes.keep(self._questions(checked, present))
        if sockets is None:
            self._ports = ServedPorts()
        before, self._suspected = self._suspected, dict(self._suspect(sockets) if sockets else ())
        self._confirmed = {found: vip for found, vip in self._suspected.items() if found in before}
        if self._confirmed != self._suspected:
            self._read_due = now + CONFIRM_DELAY
        self._log()

    def _suspect(self, sockets: VipSockets) -> Iterator[tuple[_Finding, Address]]:
        for runtime in self._dropping:
            if self._instances.is_master(runtime.key):
                yield from _dropped(runtime, sockets.listeners)
        vips = {vip: it.name for vip, it in self._vips.items() if not it.config.drops_packets}
        named = {_port_of(probe) for it in self._checked.values() for probe in it.local_probes()}
        for port, vip in self._ports.gone(sockets, vips, named, self._loop.time()).items():
            if self._is_well_at(vip):
                yield VipPortGone(vips[vip], str(port), format_address(vip)), vip

    def _questions(self, checked: _Checked, present: Collection[Listener]) -> Iterator[_Question]:
        every_vip = [vip for runtime in checked.users for vip in _vips_of(runtime)]
        for size, probe in product(_LOOPBACK, checked.local_probes()):
            vips = [vip for vip in every_vip if len(vip) == size]
            if held := [*filter(self._is_well_at, vips)]:
                port = _port_of(probe)
                vip = vip_to_probe(port, held, vips, present)
                is_listening = vip is not None and listens_at(port, vip, present)
                if vip is not None and (is_listening or not self._is_gateway(vip)):
                    yield _Question(probe, vip, is_listening)

    def _is_held(self, vip: Address) -> bool:
        return vip in self._vips and self._instances.is_master(self._vips[vip].key)

    def _is_well_at(self, vip: Address) -> bool:
        return self._is_held(vip) and self._is_well(self._vips[vip])

    def _is_well(self, master: InstanceRuntime) -> bool:
        """Return whether all its trackers pass; otherwise they have a problem of their own."""
        tracking = self._instances.machines[master.key].tracking
        now = self._loop.time()
        tracks = (track.id for track, _ in self._instances.tracks(master.key))
        is_doubted = any(self._trackers.is_doubted(track, now) for track in tracks)
        return not (tracking.impairments or tracking.losses or tracking.waiting or is_doubted)

    def _is_gateway(self, vip: Address) -> bool:
        """Return whether this machine routes between networks, so that no program needs *vip*."""
        used = {runtime.key.interface for runtime in self._instances.runtimes.values()}
        return _forwards(vip) and len(used | self._links.networks()) > 1

    def _on_verdict(
        self, probes: VipProbes[_Question], question: _Question, verdict: CheckVerdict
    ) -> None:
        # A failure says nothing about the VIP if the check itself has failed meanwhile.
        if verdict.well or not self._is_well_at(question.vip):
            probes.reset(question)
        elif verdict.well is False:
            probes.on_failure(question, verdict.reason, self._loop.time())
        self._log()

    def _findings(self) -> Iterator[_Finding]:
        """Yield what earlier readings and probes have confirmed, unless it no longer applies."""
        explained = set()
        for name, checked in self._checked.items():
            for question, reason in checked.probes.failed():
                if self._is_well_at(question.vip):
                    port, address = _port_of(question.probe), format_address(question.vip)
                    explained |= {str(Port(port.number, is_udp)) for is_udp in (False, True)}
                    hint = vip_advice(port, address, is_listening=question.is_listening)
                    text = f"check {name} passes on this machine, but not at the VIP: {reason}"
                    yield VipNotServed(self._vips[question.vip].name, text, hint)
        for found, vip in self._confirmed.items():
            if isinstance(found, VipNotServed):
                if self._is_held(vip):
                    yield found
            elif found.port not in explained and self._is_well_at(vip):
                yield found

    def _log(self) -> None:
        before, self._logged = self._logged, set(self._findings())
        for event in self._logged - before:
            self._emit(event)


def _start_thread() -> ThreadPoolExecutor:
    thread = ThreadPoolExecutor(1, "vip_sockets")
    usual = threading.stack_size(STACK_SIZE)
    try:
        thread.submit(int)
    finally:
        threading.stack_size(usual)
    return thread


def _vips_of(runtime: InstanceRuntime) -> Iterator[Address]:
    return (held.address for held in runtime.config.addresses if not is_link_local(held.address))


def _forwards(vip: Address) -> bool:
    name = "net/ipv4/ip_forward" if len(vip) == 4 else "net/ipv6/conf/all/forwarding"
    return bool(read_number(name))


def _dropped(
    master: InstanceRuntime, present: Collection[Listener]
) -> Iterator[tuple[VipNotServed, Address]]:
    """Yield the first program at a VIP that neither accepts packets nor is a gateway."""
    for vip in filterfalse(_forwards, _vips_of(master)):
        ports = [found.port for found in present if found.covers(vip)]
        port = min((port for port in ports if port.may_serve_clients), default=None)
        if port is not None:
            text = f"vrrp_strict or no_accept drops the clients of {port} at {format_address(vip)}"
            yield VipNotServed(master.name, text, "Remove that keyword, and reload."), vip
            return


def _port_of(probe: CheckSpec) -> Port:
    return Port(probe.port, probe.kind in _DATAGRAMS)


def _at_vip(question: _Question, failures: int) -> CheckSpec:
    """Return the probe for *question*, after so many *failures* in a row.

    For TCP it only connects, because a page for checks may be meant for this machine alone.

    A program may leave the source of its datagrams to the kernel, which answers an address of this
    machine from that same address. So a probe from the address that the kernel chooses for clients
    gets the reply that they get. Every second try comes from loopback, like the check itself,
    because the program's access list may lack this machine.
    """
    probe, vip = question.probe, question.vip
    if probe.kind not in _DATAGRAMS:
        return CheckSpec(CheckKind.TCP, vip, probe.port, probe.connect_timeout)
    source = _LOOPBACK[len(vip)] if failures % 2 else reply_source(vip)
    return replace(probe, address=vip, source=Source(source), fallback=None)
