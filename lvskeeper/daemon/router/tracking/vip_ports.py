"""Finds out on a master whether the checked service answers at the VIP, and which ports closed.

This is the shell around :mod:`lvskeeper.core.vrrp.served_ports`. It reports, and moves nothing.
"""

from collections.abc import Collection, Iterator
from functools import partial
from ipaddress import ip_address
from itertools import product
from math import inf
from typing import Final, final, override

from msgspec import Struct, field
from msgspec.structs import replace

from lvskeeper.core.health.spec import CheckKind, CheckSpec, Source
from lvskeeper.core.vrrp.machine import effects as fx
from lvskeeper.core.vrrp.served_ports import Listener, Port, ServedPorts, listens_at, vip_to_probe
from lvskeeper.core.vrrp.states import State
from lvskeeper.core.vrrp.tracking.priority import TrackKind
from lvskeeper.daemon.ipc.checks import CheckVerdict
from lvskeeper.daemon.router.base.component import BeforeReload, Component, Shared
from lvskeeper.daemon.router.vrrp.instance import InstanceRuntime
from lvskeeper.daemon.specs.router import RouterSpec, TrackedCheck
from lvskeeper.kernel.network.listeners import listeners
from lvskeeper.kernel.system.sysctls import read_number
from lvskeeper.observe.events.vips import VipNotServed, VipPortGone
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problem_kinds import ProblemKind
from lvskeeper.observe.status.check_advice import vip_advice
from lvskeeper.units import Address, format_address, is_link_local, parse_address

READ_INTERVAL: Final = 15.0
"""Seconds between two readings of the listening sockets."""
MAX_AGE: Final = 1.0
"""Seconds after which ``status`` reads them again."""
PROBE_INTERVAL: Final = 30.0
FIRST_PROBE_DELAY: Final = 5.0
"""Seconds in which a program that follows the machine's addresses binds a new VIP."""
_LOOPBACK: Final = {4: parse_address("127.0.0.1"), 16: parse_address("::1")}
_DATAGRAMS: Final = frozenset({CheckKind.DNS, CheckKind.UDP})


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
    questions: list[_Question] = field(default_factory=list)
    """Those that need a probe, in the order in which they get one."""
    failures: dict[_Question, str] = field(default_factory=dict)


@final
class VipPorts(Component):
    """Finds what clients of a master's VIPs meet, although the *trackers* pass."""

    def __init__(self, shared: Shared, trackers: Component) -> None:
        super().__init__(shared)
        self._client = shared.checks
        self._links = shared.links
        self._trackers = trackers
        self._ports: Final = ServedPorts()
        self._watched: list[InstanceRuntime] = []
        """The instances whose VIPs are meant for the programs of this machine."""
        self._dropping: list[InstanceRuntime] = []
        """The others, with ``no_accept`` or ``vrrp_strict``."""
        self._dropped: list[VipNotServed] = []
        self._checked: dict[str, _Checked] = {}
        self._vips: dict[Address, InstanceRuntime] = {}
        """The VIPs of their masters."""
        self._well: set[Address] = set()
        """The VIPs of the masters whose trackers all pass."""
        self._gone: dict[Port, Address] = {}
        self._read_at = self._read_due = self._probes_due = -inf
        self._seen: set[VipNotServed | VipPortGone] = set()
        self._logged: set[VipNotServed | VipPortGone] = set()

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
                checked.failures = old[name].failures
        for runtime in self._watched:
            for track, _ in self._instances.tracks(runtime.key):
                if track.id.kind is TrackKind.CHECK and not track.reverse:
                    self._checked[track.id.name].users.append(runtime)
        self._ports.restart(is_takeover=False)
        self._read_at = self._read_due = -inf

    @override
    def on_effect(self, runtime: InstanceRuntime, effect: fx.Effect) -> None:
        if not isinstance(effect, fx.StateChanged) or State.MASTER not in {effect.old, effect.new}:
            return
        self._read_at = self._read_due = -inf
        if effect.new is State.MASTER:
            self._probes_due = max(self._probes_due, self._loop.time() + FIRST_PROBE_DELAY)
        # A script may stop programs now. A further master keeps what the others know.
        if effect.old is State.MASTER or not self._vips:
            self._ports.restart(is_takeover=effect.new is State.MASTER)

    @override
    def upkeep(self, now: float) -> None:
        is_probe_due = now >= self._probes_due and bool(self._checked and self._vips)
        if now >= self._read_due or is_probe_due:
            self._read_due = now + READ_INTERVAL
            self._read(now)
            self._log()
        if is_probe_due:
            self._probes_due = now + PROBE_INTERVAL
            for checked in self._checked.values():
                self._probe(checked)

    @override
    def problems(self) -> Iterator[Problem]:
        if (now := self._loop.time()) - self._read_at > MAX_AGE:
            self._read(now)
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

    def _read(self, now: float) -> None:
        """Read the listening sockets, and find what they leave open."""
        self._read_at = now
        masters = [runtime for runtime in self._watched if self._instances.is_master(runtime.key)]
        self._vips = {vip: runtime for runtime in masters for vip in _vips_of(runtime)}
        self._well = {
            vip for runtime in filter(self._is_well, masters) for vip in _vips_of(runtime)
        }
        dropping = [runtime for runtime in self._dropping if self._instances.is_master(runtime.key)]
        present = listeners() if self._vips or dropping else set()
        self._dropped = [*filter(None, (_dropped(runtime, present) for runtime in dropping))]
        self._gone = self._ports.gone(present, self._vips, now)
        for checked in self._checked.values():
            questions = dict.fromkeys(self._questions(checked, present))
            waiting = [question for question in checked.questions if question in questions]
            checked.questions = [*(new for new in questions if new not in waiting), *waiting]
            checked.failures = {
                key: why for key, why in checked.failures.items() if key in questions
            }

    def _questions(self, checked: _Checked, present: Collection[Listener]) -> Iterator[_Question]:
        every_vip = [vip for runtime in checked.users for vip in _vips_of(runtime)]
        for size, probe in product(_LOOPBACK, checked.spec.probes):
            vips = [vip for vip in every_vip if len(vip) == size]
            held = [vip for vip in vips if vip in self._well]
            if held and probe.kind is not CheckKind.PING and ip_address(probe.address).is_loopback:
                port = _port_of(probe)
                vip = vip_to_probe(port, held, vips, present)
                is_listening = vip is not None and listens_at(port, vip, present)
                if vip is not None and (is_listening or not self._is_gateway(vip)):
                    yield _Question(probe, vip, is_listening)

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

    def _probe(self, checked: _Checked) -> None:
        if checked.questions:
            question = checked.questions.pop(0)
            checked.questions.append(question)
            # It has no name, so that its result is not taken for that of the check.
            order = TrackedCheck("", (_at_vip(question),), checked.spec.spec)
            self._client.run(order, partial(self._on_verdict, checked, question))

    def _on_verdict(self, checked: _Checked, question: _Question, verdict: CheckVerdict) -> None:
        if verdict.well is False:
            checked.failures[question] = verdict.reason
        elif verdict.well:
            checked.failures.pop(question, None)
        self._read_at = -inf  # the check itself may have failed meanwhile

    def _findings(self) -> Iterator[VipNotServed | VipPortGone]:
        yield from self._dropped
        explained = set()
        for name, checked in self._checked.items():
            for question, reason in checked.failures.items():
                port, address = _port_of(question.probe), format_address(question.vip)
                explained.add(port.number)
                hint = vip_advice(port, address, is_listening=question.is_listening)
                text = f"check {name} passes on this machine, but not at the VIP: {reason}"
                yield VipNotServed(self._vips[question.vip].name, text, hint)
        for port, vip in self._gone.items():
            if port.number not in explained and vip in self._well:
                yield VipPortGone(self._vips[vip].name, str(port), format_address(vip))

    def _log(self) -> None:
        """Log what two readings in a row have found, because a restart closes ports too."""
        before, self._seen = self._seen, set(self._findings())
        for event in (self._seen & before) - self._logged:
            self._emit(event)
        self._logged = self._seen & before


def _vips_of(runtime: InstanceRuntime) -> Iterator[Address]:
    return (held.address for held in runtime.config.addresses if not is_link_local(held.address))


def _forwards(vip: Address) -> bool:
    name = "net/ipv4/ip_forward" if len(vip) == 4 else "net/ipv6/conf/all/forwarding"
    return bool(read_number(name))


def _dropped(master: InstanceRuntime, present: Collection[Listener]) -> VipNotServed | None:
    """Return a program at a VIP that neither accepts packets nor is a gateway, so has no use."""
    for vip in _vips_of(master):
        ports = [found.port for found in present if found.covers(vip)]
        port = min((port for port in ports if port.may_serve_clients), default=None)
        if port is not None and not _forwards(vip):
            text = f"vrrp_strict or no_accept drops the clients of {port} at {format_address(vip)}"
            return VipNotServed(master.name, text, "Remove that keyword, and reload.")
    return None


def _port_of(probe: CheckSpec) -> Port:
    return Port(probe.port, probe.kind in _DATAGRAMS)


def _at_vip(question: _Question) -> CheckSpec:
    """Return the probe for *question*.

    For TCP it only connects, because a page for checks may be meant for this machine alone. A
    datagram comes from the loopback address: the kernel would answer one from the VIP at the VIP,
    even if the program leaves the source of its replies to it.
    """
    probe, vip = question.probe, question.vip
    if probe.kind not in _DATAGRAMS:
        return CheckSpec(CheckKind.TCP, vip, probe.port, probe.connect_timeout)
    return replace(probe, address=vip, source=Source(_LOOPBACK[len(vip)]), fallback=None)
