"""Follows which services send SYN cookies, reports the changes, and lets XDP help in a flood.

The rules in the kernel decide on their own, so a flood gets cookies even while the daemon is down.
"""

import asyncio
from collections import Counter
from collections.abc import Iterator
from collections.abc import Set as AbstractSet
from typing import Final, final, override

from msgspec.structs import replace

from lvskeeper.core.fullnat.synproxy import Floods
from lvskeeper.core.ipvs.types import ServiceKey
from lvskeeper.daemon.director.base.component import Component, Director, Job
from lvskeeper.daemon.director.rules.forged_syns import ForgedSyns
from lvskeeper.daemon.director.rules.nft_ruleset import NftRuleset
from lvskeeper.daemon.director.rules.synproxy_counters import SynproxyCounters
from lvskeeper.daemon.director.rules.xdp_answers import XdpAnswers
from lvskeeper.daemon.specs.needed_programs import need_of
from lvskeeper.kernel.bpf.objects import SYN_COOKIES
from lvskeeper.kernel.bpf.syn_cookies import Answer
from lvskeeper.observe.events import syn_cookies as events
from lvskeeper.observe.problem import Problem
from lvskeeper.observe.views.director import CookiesView, IpvsProcessView
from lvskeeper.units import format_duration

POLL_INTERVAL: Final = 1.0
"""Seconds between two polls of the counters and the floods."""

XDP_DELAY: Final = 4.0
"""Seconds of cookies before XDP is attached; attaching restarts the link with some drivers."""

PASSING: Final = 2
"""XDP passes this multiple of the flood threshold on to nftables, so that it still sees a flood."""


@final
class ServiceCookies(Component):
    """The state of SYN cookies for each service, and their counters."""

    def __init__(self, director: Director, ruleset: NftRuleset) -> None:
        super().__init__(director)
        self._ruleset = ruleset
        self._xdp = XdpAnswers(self._emit, director.run_dir)
        self._counters = SynproxyCounters(self._emit)
        self._floods = Floods()
        self._forged = ForgedSyns()
        self._states: dict[ServiceKey, tuple[bool, float]] = {}
        """By service: whether it sends cookies, and since when."""
        self._offloaded: list[ServiceKey] = []
        """The services whose flood has lasted long enough for XDP."""

    @override
    def jobs(self) -> Iterator[Job]:
        yield Job("floods", self._poll_floods, POLL_INTERVAL)

    async def withdraw(self, keys: AbstractSet[ServiceKey]) -> None:
        """Send no more cookies for *keys*. Raises :class:`OperatorError`."""
        await self._ruleset.withdraw(keys)
        self._update_xdp()

    @override
    def on_network_change(self) -> None:
        self._update_xdp()

    @override
    def problems(self) -> Iterator[Problem]:
        return self._xdp.problems()

    @override
    def report(self) -> None:
        self._counters.report()

    def answered_in_xdp(self) -> int:
        """Return how many SYNs XDP has answered; the kernel's own counters miss them."""
        return sum(self._xdp.answered().values())

    async def _poll_floods(self) -> None:
        spec, now = self._director.spec, asyncio.get_running_loop().time()
        self._counters.poll(spec, now, self.answered_in_xdp())
        self._floods = await self._ruleset.follow_floods()
        cookies = self._ruleset.cookies
        states, self._offloaded = {}, []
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
            if (
                on
                and was
                and now - since >= XDP_DELAY
                and (options.above or self._counters.flooded)
            ):
                self._offloaded.append(key)
        self._states = states
        if self._offloaded and need_of(SYN_COOKIES, spec) is not None:
            await self._xdp.load(now)
        else:
            self._offloaded = []
            self._xdp.pause()
        self._update_xdp()
        await self._forged.poll(self._floods.flooded, self._xdp.answered(), now)

    def _update_xdp(self) -> None:
        """Drop lost servers and addresses from XDP's services. Raises :class:`OperatorError`."""
        cookies, spec = self._ruleset.cookies, self._director.spec
        services = {
            key: Answer(options, PASSING * (options.above or spec.syn_flood_rate))
            for key in self._offloaded
            if (options := cookies.proxied.get(key)) and key not in cookies.serverless
        }
        whole = {key.address for key in services if not key.port}
        cookie_keys = (*cookies.proxied, *cookies.direct) if whole else ()
        others = [key for key in cookie_keys if key.address in whole and key not in services]
        self._xdp.answer(services, others, self._floods.devices, spec.syn_proxy_xdp)

    @override
    async def describe(self, view: IpvsProcessView) -> IpvsProcessView:
        if (totals := self._counters.snapshot) is not None:
            view = replace(view, syn_cookies=dict(totals.values))
        if not self._states:
            return view
        answered = await self._ruleset.answered() + Counter(self._xdp.answered())
        now = asyncio.get_running_loop().time()
        found, proxied = {}, self._ruleset.cookies.proxied
        for virtual in self._director.spec.virtual_servers:
            keys = [key for key in virtual.keys if key in self._states and key in proxied]
            if virtual.syn_proxy is not None and keys:
                on, since = max(self._states[key] for key in keys)
                is_forged = any(key in self._forged for key in keys)
                found[virtual.name] = CookiesView(
                    on,
                    now - since,
                    sum(answered[key] for key in virtual.keys),
                    min(proxied[key].above for key in keys),
                    xdp=not self._xdp.services.isdisjoint(keys),
                    total=proxied[keys[0]].total,
                    is_busy=on and virtual.syn_proxy.above is None and not is_forged,
                )
        shown = (
            replace(virtual, cookies=found.get(virtual.name)) for virtual in view.virtual_servers
        )
        return replace(view, virtual_servers=tuple(shown))

    @override
    async def close(self) -> None:
        """Remove the XDP program; the nftables rules stay."""
        self._xdp.close()
