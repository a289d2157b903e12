"""Finds the real servers with DR or TUN that pass their checks, but do not answer at the VIP.

They are in doubt only while another server answers there. Otherwise the probes may be at fault,
as behind a firewall that admits only clients.
"""

import asyncio
import time
from collections.abc import Iterator, Sequence
from itertools import chain, islice
from math import inf
from typing import Final, NamedTuple, final, override

from lvskeeper.core.health.pool import Pool
from lvskeeper.core.health.pool_effects import PoolEffect, ServerDown
from lvskeeper.core.health.spec import CheckKind, CheckSpec
from lvskeeper.core.ipvs.types import TRANSLATING, DestKey, Forward, Protocol, ServiceKey
from lvskeeper.core.redispatch.budget import is_frequent
from lvskeeper.core.redispatch.vip_state import LASTING_FAILURES, VipState
from lvskeeper.core.redispatch.weights import Doubt, ProbeFailure, joined
from lvskeeper.daemon.director.base.component import Component, Director, Job
from lvskeeper.daemon.director.base.desired_ipvs import server_key
from lvskeeper.daemon.director.redispatch.handshakes import Handshakes
from lvskeeper.daemon.director.services.virtual_servers import VirtualServers
from lvskeeper.daemon.specs.director import DirectorSpec, RealServerSpec, VirtualServerSpec
from lvskeeper.daemon.specs.director_message import MAX_CHECKED_VIPS
from lvskeeper.kernel.netlink.rtnetlink import machine_addresses
from lvskeeper.probes.at_vip import MAX_PROBES, VipProbe, probe_at_vips
from lvskeeper.probes.datagram import question_of

ROUND_INTERVAL: Final = 1.0
MAX_EXAMINED: Final = 256
"""Servers of which one round asks whether they are due."""
ANSWER_TIMEOUT: Final = 1.0
"""Seconds to wait for the answer to a SYN."""
MAX_REPLY_TIMEOUT: Final = 5.0
"""Seconds. A datagram has the timeout of its check, up to this."""
_ON_CHANGE: Final = frozenset({CheckKind.FILE, CheckKind.BFD, CheckKind.AGENT})
"""Checks that need not give regular results."""

type _States = dict[tuple[DestKey, ServiceKey], VipState]


class _Place(NamedTuple):
    """A real server at one service."""

    name: str
    server: RealServerSpec
    service: ServiceKey


@final
class VipProbing(Component):
    """Probes these servers in turns, within their budgets. It is silent where it cannot work."""

    def __init__(
        self, director: Director, virtual_servers: VirtualServers, handshakes: Handshakes
    ) -> None:
        super().__init__(director)
        self._virtual_servers: Final = virtual_servers
        self._handshakes: Final = handshakes
        self._specs: dict[str, VirtualServerSpec] = {}
        self._states: dict[str, _States] = {}
        self._turns: Iterator[_Place] = iter(())
        self._urgent: dict[_Place, None] = {}
        """Those that need not wait for their turn: they have just failed, or are in doubt."""
        self._doubts: dict[str, dict[DestKey, ProbeFailure]] = {}
        self._is_wanted: Final = asyncio.Event()

    @override
    async def after_table(self, spec: DirectorSpec) -> None:
        before, self._specs = self._specs, await asyncio.to_thread(_probed, spec)
        self._turns = iter(())
        self._urgent = {
            place: None
            for place in self._urgent
            if self._specs.get(place.name) is before.get(place.name)
        }
        states, self._states = self._states, {}
        for name, virtual in self._specs.items():
            kept = states.get(name, {})
            if kept and virtual is not before.get(name):
                places = {(server_key(it.server), it.service) for it in _places(virtual)}
                kept = {place: state for place, state in kept.items() if place in places}
            self._states[name] = kept
        self._judge(*self._doubts)
        if self._specs:
            self._is_wanted.set()
        else:
            self._is_wanted.clear()

    @override
    def jobs(self) -> Iterator[Job]:
        wait, when = self._is_wanted.wait, self._director.is_steady
        yield Job("probes at the VIPs", self._run_round, ROUND_INTERVAL, wait=wait, when=when)

    @override
    def on_health(
        self, name: str, pool: Pool[DestKey], effects: Sequence[PoolEffect[DestKey]]
    ) -> None:
        """Forget a server that goes down: a reboot may bring its VIP, or lose it."""
        for effect in effects if name in self._specs else ():
            if isinstance(effect, ServerDown):
                for service in self._specs[name].keys[:MAX_CHECKED_VIPS]:
                    self._states[name].pop((effect.key, service), None)
                if name in self._doubts:
                    self._judge(name)

    async def _run_round(self) -> None:
        now = time.monotonic()
        urgent = [*islice(self._urgent, MAX_PROBES // 2)]
        due: dict[_Place, VipState] = {}
        for place in chain(urgent, self._next_turns()):
            self._urgent.pop(place, None)
            if place not in due and (state := self._take_if_due(place, now)):
                due[place] = state
                if len(due) == MAX_PROBES:
                    break
        if due:
            checks = [_datagram_check(it.server, it.service) for it in due]
            timeout = max([ANSWER_TIMEOUT, *(it.connect_timeout for it in checks if it)])
            probes = list(map(_probe, due, checks, strict=True))
            results = await asyncio.to_thread(
                probe_at_vips, probes, min(timeout, MAX_REPLY_TIMEOUT)
            )
            now = time.monotonic()
            for state, failure in zip(due.values(), results, strict=True):
                state.on_result(failure, now)
            self._judge(*{place.name for place in due})
        for place in chain(urgent, due):
            state = self._states.get(place.name, {}).get((server_key(place.server), place.service))
            if state and state.failures and (not state.fails or place.name in self._doubts):
                self._urgent[place] = None

    def _next_turns(self) -> Iterator[_Place]:
        if (first := next(self._turns, None)) is None:
            self._turns = chain.from_iterable(map(_places, self._specs.values()))
        else:
            yield first
        yield from islice(self._turns, MAX_EXAMINED)

    def _take_if_due(self, place: _Place, now: float) -> VipState | None:
        """Return the state of *place* if it is due, and its budget has paid for the probe."""
        key, virtual = server_key(place.server), self._virtual_servers.get(place.name)
        server = virtual.pool.servers.get(key) if virtual else None
        if server is None or not server.up or place.name not in self._states:
            return None
        checkers = [checker for checker in server.checkers if checker.spec.kind not in _ON_CHANGE]
        passed = min(
            (it.last_at if it.last and it.last.ok else -inf for it in checkers), default=now
        )
        is_rare = not any(is_frequent(checker.spec.delay_loop) for checker in checkers)
        is_suspect = key in self._doubts.get(place.name, ())
        state = self._states[place.name].setdefault((key, place.service), VipState())
        if not state.is_due(now, passed, is_rare=is_rare, is_suspect=is_suspect and state.fails):
            return None
        budget = self._handshakes.budget(DestKey(key.address, place.service.port))
        return state if state.spend(budget, now) else None

    def _judge(self, *names: str) -> None:
        """Find the servers in doubt of the virtual servers *names*, and report all."""
        doubts = {name: found for name, found in self._doubts.items() if name not in names}
        for name in self._specs.keys() & set(names):
            states = self._states[name]
            answered = {service for (_, service), state in states.items() if state.answers}
            has_ports = len({key.port for key in self._specs[name].keys}) > 1
            for (key, service), state in states.items():
                if state.fails and service in answered:
                    is_lasting = state.failures >= LASTING_FAILURES
                    failure = ProbeFailure(
                        state.since, state.reason, is_lasting=is_lasting, doubt=Doubt.NOT_AT_VIP
                    )
                    found = doubts.setdefault(name, {})
                    found[key] = joined(found.get(key), failure, service.port * has_ports)
        self._doubts = doubts
        self._handshakes.on_doubts(Doubt.NOT_AT_VIP, doubts)


def _probed(spec: DirectorSpec) -> dict[str, VirtualServerSpec]:
    """Return the virtual servers to probe, by name. It blocks."""
    found = [virtual for virtual in spec.virtual_servers if any(_places(virtual))]
    own = machine_addresses() if found else ()
    # Where directors are real servers too, the master's IPVS would pass a backup's probe on.
    return {
        virtual.name: virtual
        for virtual in found
        if not any(server.address in own for server in virtual.real_servers)
    }


def _places(virtual: VirtualServerSpec) -> Iterator[_Place]:
    if virtual.check_vip is False or len(virtual.real_servers) < 2:
        return
    services = [key for key in virtual.keys[:MAX_CHECKED_VIPS] if key.address and key.port]
    for server in virtual.real_servers:
        for service in services if server.forward not in TRANSLATING else ():
            # With `check_vip`, the checks go there. But they accept a datagram from any address.
            is_tcp = service.protocol is Protocol.TCP and not virtual.check_vip
            if len(service.address) == len(server.address) and (
                is_tcp or _datagram_check(server, service)
            ):
                yield _Place(virtual.name, server, service)


def _datagram_check(server: RealServerSpec, service: ServiceKey) -> CheckSpec | None:
    """Return a check of *server* whose datagram must get a reply from *service*, too."""
    for check in server.checks if service.protocol is Protocol.UDP else ():
        has_reply = check.kind is CheckKind.DNS or (check.udp and check.udp.require_reply)
        if has_reply and (check.address, check.port) == (server.address, service.port):
            return check
    return None


def _probe(place: _Place, check: CheckSpec | None) -> VipProbe:
    server, tunnel = place.server, place.server.tunnel
    sources = (it.source.address for it in server.checks if it.address == server.address)
    return VipProbe(
        server.address,
        DestKey(place.service.address, place.service.port),
        (tunnel.kind, tunnel.port, tunnel.flags) if server.forward is Forward.TUN else None,
        question_of(check).query() if check else None,
        next(filter(None, sources), None),
    )
