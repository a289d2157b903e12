"""The TCP options of real servers behind SYN cookies, and the options offered to their clients.

A cookie offers a segment size and a window scale before a real server is chosen. Both should match
the server's. Every check that connects reports the server's options.
"""

from collections.abc import Iterable, Iterator
from typing import Final, final

from lvskeeper.core.fullnat.synproxy import MSS_LIMITS
from lvskeeper.core.health.spec import TcpOffer
from lvskeeper.core.ipvs.types import DestKey, ServiceKey
from lvskeeper.daemon.director.base.desired_ipvs import server_key
from lvskeeper.daemon.director.base.desired_ruleset import Measured
from lvskeeper.daemon.runtime.reported_problems import ReportedProblems
from lvskeeper.daemon.specs.director import DirectorSpec, VirtualServerSpec
from lvskeeper.observe.events.syn_cookies import SynProxyMismatch
from lvskeeper.observe.logs.render import Emit
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.problem_kinds import ProblemKind

_TOO_HIGH: Final = "clients may send more than the server has room for"
_TOO_LOW: Final = "windows look smaller to clients than they are, which limits throughput"
_TOO_LONG: Final = "clients may send segments that the server did not agree to"
_TOO_SHORT: Final = "clients send shorter segments than the server takes"


@final
class ServerTcpOptions:
    """Stores the last options of each real server; clients get the smallest of a virtual server."""

    def __init__(self, emit: Emit) -> None:
        self._emit = emit
        self._offers: dict[str, dict[DestKey, TcpOffer]] = {}
        self._least: dict[str, tuple[int, int]] = {}
        """The smallest options by virtual server, at the last :meth:`measured`."""
        self._fresh: set[str] = set()
        """Virtual servers that have changed since the last :meth:`measured`."""
        self._mismatches = ReportedProblems[SynProxyMismatch]()
        self._harms = ReportedProblems[Problem]()
        self.changed = False
        """Whether any options have changed since the last :meth:`measured`."""

    def problems(self) -> Iterator[Problem]:
        """Yield the options that promise clients more than a server offers; less only slows."""
        return self._harms.current

    def follow(self, spec: DirectorSpec) -> None:
        """Store the options only of the servers in *spec* from now on."""
        kept: dict[str, dict[DestKey, TcpOffer]] = {}
        for virtual in spec.virtual_servers:
            if virtual.syn_proxy is not None:
                known = self._offers.get(virtual.name, {})
                servers = {server_key(server) for server in virtual.real_servers}
                kept[virtual.name] = {key: known[key] for key in servers & known.keys()}
        self.changed = self.changed or kept != self._offers
        for gone in self._offers.keys() - kept:
            self._mismatches.update(gone, {})
            self._harms.update(gone, {})
        self._offers = kept
        self._least.clear()
        self._fresh = set(kept)

    @property
    def wanted(self) -> bool:
        """Whether any virtual server needs the options of its real servers."""
        return bool(self._offers)

    def note(self, name: str, server: DestKey, offer: TcpOffer) -> None:
        """Store the options of *server* in the virtual server *name*."""
        offers = self._offers.get(name)
        if offers is not None and offers.get(server) != offer:
            offers[server] = offer
            self._fresh.add(name)
            self.changed = True

    def measured(self, spec: DirectorSpec) -> Measured:
        """Return the smallest options by service; report options that do not fit all servers."""
        self.changed = False
        found: dict[ServiceKey, tuple[int, int]] = {}
        for virtual in spec.virtual_servers:
            if virtual.name in self._fresh:
                self._measure(virtual)
            if virtual.name in self._least:
                found.update(dict.fromkeys(virtual.keys, self._least[virtual.name]))
        self._fresh.clear()
        return found

    def _measure(self, virtual: VirtualServerSpec) -> None:
        offers = self._offers[virtual.name].values()
        if offers:
            sizes = _distinct(offer.mss for offer in offers)
            scales = _distinct(offer.wscale or 0 for offer in offers)
            low, high = MSS_LIMITS
            self._least[virtual.name] = min(max(sizes[0], low), high), scales[0]
            self._compare(virtual, sizes, scales)

    def _compare(
        self, virtual: VirtualServerSpec, sizes: tuple[int, ...], scales: tuple[int, ...]
    ) -> None:
        configured = virtual.syn_proxy
        assert configured is not None
        mss = sizes[0] if configured.mss is None else configured.mss
        wscale = scales[0] if configured.wscale is None else configured.wscale
        options = [("mss", mss, sizes, _TOO_LONG, _TOO_SHORT)]
        if configured.timestamp:  # without timestamps no window scale is offered
            options.append(("wscale", wscale, scales, _TOO_HIGH, _TOO_LOW))
        found: dict[tuple[str, int, tuple[int, ...]], SynProxyMismatch] = {}
        for option, promised, offered, above, below in options:
            if offered != (promised,):
                consequence = above if promised > offered[0] else below
                values = ", ".join(map(str, offered))
                found[option, promised, offered] = SynProxyMismatch(
                    virtual.name, option, promised, values, consequence
                )
        harms = {
            option: _as_problem(event)
            for (option, promised, offered), event in found.items()
            if promised > offered[0]
        }
        self._harms.update(virtual.name, harms)
        for event in self._mismatches.update(virtual.name, found):
            self._emit(event)


def _as_problem(event: SynProxyMismatch) -> Problem:
    name = event.virtual_server
    text = (
        f"{name} promises {event.option} {event.promised}, and its servers offer {event.offered}: "
        f"{event.consequence}"
    )
    return Problem.headed(ProblemKind.SERVICE_IN_DOUBT, text, event.CURE, name, heading="syn_proxy")


def _distinct(values: Iterable[int]) -> tuple[int, ...]:
    return tuple(sorted(set(values)))
