"""Watches the firewalls of this machine, and reports the rules that stop services."""

import asyncio
import time
from collections.abc import Callable, Iterator
from typing import Final, final, override

from msgspec.structs import replace

from lvskeeper.core.firewall.blocking_rule import BlockingRule
from lvskeeper.daemon.director.base.component import Component, Director, Job
from lvskeeper.daemon.director.rules.nft_ruleset import NftRuleset
from lvskeeper.daemon.director.rules.service_paths import find_blocking, needs_tracking, read_ways
from lvskeeper.daemon.runtime.reported_problems import ReportedProblems
from lvskeeper.daemon.specs.director import DirectorSpec
from lvskeeper.errors import ExitStatus, OperatorError
from lvskeeper.kernel.nft.firewalls import read_firewalls
from lvskeeper.kernel.nft.generation import Generation
from lvskeeper.kernel.system.sysctls import CONNTRACK, read_number
from lvskeeper.observe.events import fullnat as events
from lvskeeper.observe.views.director import IpvsProcessView
lazy from lvskeeper.core.firewall.listing import FirewallTable

FIREWALL_INTERVAL: Final = 1.0
"""Seconds between two polls of the generation of nftables."""

MAX_POLLS_BEFORE_READ: Final = 4
"""After so many polls the rules are read although they still change.

Firewalls load their rules in several steps, and between these they may drop everything.
"""

SHARE: Final = 0.05
"""Largest share of time for reading the rules, which may have very many addresses."""

CREDIT_INTERVAL: Final = 600.0
"""Most idle seconds that count as credit toward SHARE.

So only constant changes are throttled: a single new rule is read at once, even if that takes long.
"""


@final
class Firewalls(Component):
    """Examines the rules of other programs after each change, and for each configuration."""

    def __init__(
        self, director: Director, ruleset: NftRuleset, track: Callable[[bool], None]
    ) -> None:
        """*track* is called with whether plain NAT needs ``net.ipv4.vs.conntrack`` set to 1."""
        super().__init__(director)
        self._ruleset = ruleset
        self._track = track
        self._problems = ReportedProblems[events.FirewallBlocks]()
        self._nftables: Generation | None = None
        self._tables: tuple[FirewallTable, ...] = ()
        self._read = self._seen = -1
        """The nftables generation at the last read of the rules, and at the last poll."""
        self._steps = 0
        self._next_reading = -CREDIT_INTERVAL
        self._spec: DirectorSpec | None = None
        """The configuration that was last examined; ``_tracked`` is the conntrack sysctl then."""
        self._tracked = False
        self.blocking: tuple[BlockingRule, ...] = ()
        """The rules that stop all clients of a service."""

    @override
    async def after_table(self, spec: DirectorSpec) -> None:
        if spec.virtual_servers:
            await self._examine_changes(spec, at_once=True)
        await self._inform_ruleset(spec)

    @override
    def jobs(self) -> Iterator[Job]:
        yield Job("firewalls", self._poll, FIREWALL_INTERVAL, when=self._director.is_steady)

    @override
    async def describe(self, view: IpvsProcessView) -> IpvsProcessView:
        return replace(view, blocking=self.blocking)

    @override
    async def close(self) -> None:
        if self._nftables is not None:
            self._nftables.close()
            self._nftables = None

    @property
    def _may_filter_ipvs(self) -> bool:
        """Whether other programs have rules, and conntrack tracks the connections of IPVS."""
        native = self._director.client.traits.native_fullnat
        return self._tracked and bool(self._tables) and not native

    async def _poll(self) -> None:
        if self._director.spec.virtual_servers:
            await self._examine_changes(self._director.spec)
        if self._ruleset.tracked is not self._may_filter_ipvs:
            async with self._director.changing:
                await self._inform_ruleset(self._director.spec)

    async def _inform_ruleset(self, spec: DirectorSpec) -> None:
        """Exempt DR and TUN services from conntrack while firewalls may filter by its state."""
        if self._ruleset.tracked is not self._may_filter_ipvs:
            await self._ruleset.follow_firewalls(spec, tracked=self._may_filter_ipvs)

    async def _examine_changes(self, spec: DirectorSpec, *, at_once: bool = False) -> None:
        """Examine the rules if they or *spec* changed; unless *at_once*, wait for stable rules."""
        if self._is_due(at_once=at_once):
            await self._read_rules()
        if spec is self._spec and _is_tracked() == self._tracked:
            return
        self._report(await self._examine(spec, self._tables))
        self._spec = spec

    async def _examine(
        self, spec: DirectorSpec, tables: tuple[FirewallTable, ...]
    ) -> tuple[BlockingRule, ...]:
        if not tables:
            self._tracked = _is_tracked()
            return ()
        ways = await asyncio.to_thread(read_ways, spec)
        self._track(await asyncio.to_thread(needs_tracking, spec, tables, ways))
        self._tracked = _is_tracked()
        return await asyncio.to_thread(find_blocking, spec, tables, ways, tracked=self._tracked)

    def _is_due(self, *, at_once: bool) -> bool:
        """Return whether there are changed rules to read now."""
        try:
            self._nftables = self._nftables or Generation()
            generation = self._nftables.read()
        except OperatorError:
            return False  # this kernel has no nftables
        self._steps = 0 if generation == self._seen else self._steps + 1
        self._seen = generation
        settled = at_once or not self._steps or self._steps >= MAX_POLLS_BEFORE_READ
        return generation != self._read and settled and time.monotonic() >= self._next_reading

    async def _read_rules(self) -> None:
        generation, started = self._seen, time.monotonic()
        try:
            tables = await read_firewalls()
        except OperatorError as error:
            if error.status is not ExitStatus.UNSUPPORTED:
                raise
            tables = ()  # `doctor` reports that nft is missing
        finally:
            now = time.monotonic()
            earliest = max(self._next_reading, now - CREDIT_INTERVAL)
            self._next_reading = earliest + (now - started) / SHARE
        self._read = generation
        if tables != self._tables:
            self._tables, self._spec = tables, None

    def _report(self, found: tuple[BlockingRule, ...]) -> None:
        now = {rule.place: events.FirewallBlocks(str(rule), rule.advice) for rule in found}
        for event in self._problems.update("rules", now):
            self._emit(event)
        for rule in self.blocking:
            if rule.place not in now:
                self._emit(events.FirewallPasses(str(rule)))
        self.blocking = found


def _is_tracked() -> bool:
    return read_number(CONNTRACK.name) == 1
