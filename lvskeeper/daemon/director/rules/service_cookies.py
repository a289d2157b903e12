"""Follows which services send SYN cookies, reports the changes, and lets XDP help in a flood.

The rules in the kernel decide alone, so a flood gets cookies also while the daemon is down.
"""

import asyncio
from collections import Counter
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Final, final

from lvskeeper.daemon.director.rules.nft_ruleset import NftRuleset
from lvskeeper.daemon.director.rules.xdp_answers import XdpAnswers
from lvskeeper.daemon.specs.director import DirectorSpec, VirtualServerSpec
from lvskeeper.daemon.specs.needed_programs import need_of
from lvskeeper.fullnat.synproxy import Floods
from lvskeeper.kernel.bpf.objects import SYN_COOKIES
from lvskeeper.kernel.bpf.syn_cookies import Answer
from lvskeeper.observe.events import syn_cookies as events
from lvskeeper.observe.logs.render import Emit
from lvskeeper.observe.status.views import CookiesView
from lvskeeper.units import format_duration

if TYPE_CHECKING:
    from lvskeeper.ipvs.types import ServiceKey

XDP_AFTER: Final = 4.0
"""Seconds of cookies until XDP helps; some drivers restart their link when they get a program."""

PASSING: Final = 2
"""XDP leaves this many times the rate of a flood to nftables, so that the flood goes on there."""


@final
class ServiceCookies:
    """The state of SYN cookies for each service, on a stock kernel."""

    def __init__(self, emit: Emit, run_dir: Path, ruleset: NftRuleset) -> None:
        self._emit = emit
        self._ruleset = ruleset
        self._xdp = XdpAnswers(emit, run_dir)
        self._spec = DirectorSpec()
        self._floods = Floods()
        self._states: dict[ServiceKey, tuple[bool, float]] = {}
        """By service: whether it sends cookies, and since when."""
        self._helped: list[ServiceKey] = []
        """The services whose flood has lasted long enough for XDP."""

    @property
    def problems(self) -> Iterator[object]:
        """The events of what keeps XDP from helping."""
        return self._xdp.problems

    def answered_in_xdp(self) -> int:
        """Return the SYNs that the kernel's own counters lack."""
        return sum(self._xdp.answered().values())

    async def look(self, spec: DirectorSpec, now: float, *, flooded: bool) -> None:
        """Read the floods; *flooded* is whether all services together have one.

        Raises :class:`OperatorError`.
        """
        self._spec, self._floods = spec, await self._ruleset.follow_floods()
        cookies = self._ruleset.cookies
        states, self._helped = {}, []
        for key, options in cookies.proxied.items():
            on = key not in cookies.serverless and (
                not options.above or key in self._floods.flooded
            )
            was, since = self._states.get(key, (False, now))
            states[key] = on, since if on is was else now
            if options.above and on and not was:
                self._emit(events.SynCookiesOn(str(key), options.above))
            elif options.above and was and not on:
                self._emit(events.SynCookiesOff(str(key), format_duration(now - since)))
            if on and was and now - since >= XDP_AFTER and (options.above or flooded):
                self._helped.append(key)
        self._states = states
        if self._helped and need_of(SYN_COOKIES, spec) is not None:
            await self._xdp.load(now)
        else:
            self._helped = []
            self._xdp.rest()
        self.update_xdp()

    def update_xdp(self) -> None:
        """Follow servers and addresses that have gone. Raises :class:`OperatorError`."""
        cookies, spec = self._ruleset.cookies, self._spec
        services = {
            key: Answer(options, PASSING * (options.above or spec.syn_flood_rate))
            for key in self._helped
            if (options := cookies.proxied.get(key)) and key not in cookies.serverless
        }
        whole = {key.address for key in services if not key.port}
        others = [
            key
            for key in ((*cookies.proxied, *cookies.direct) if whole else ())
            if key.address in whole and key not in services
        ]
        self._xdp.answer(services, others, self._floods.devices, spec.syn_proxy_xdp)

    async def view(self, virtual_servers: Iterable[VirtualServerSpec]) -> dict[str, CookiesView]:
        """Return by name the state of the *virtual_servers* that have SYN cookies."""
        if not self._states:
            return {}
        answered = await self._ruleset.answered() + Counter(self._xdp.answered())
        now = asyncio.get_running_loop().time()
        views = {}
        for virtual in virtual_servers:
            states = [self._states[key] for key in virtual.keys if key in self._states]
            if virtual.syn_proxy is not None and states:
                on, since = max(states)
                views[virtual.name] = CookiesView(
                    on, now - since, sum(answered[key] for key in virtual.keys),
                    virtual.syn_proxy.above, not self._xdp.services.isdisjoint(virtual.keys),
                )  # fmt: skip
        return views

    def close(self) -> None:
        """Remove the program of XDP; the rules stay."""
        self._xdp.close()
