"""Tells a flood of forged SYNs from many real clients, for each service that sends cookies."""

import asyncio
from collections.abc import Collection, Mapping
from typing import final

from lvskeeper.core.fullnat.counters import growth
from lvskeeper.core.fullnat.flood import FloodWatch
from lvskeeper.core.ipvs.types import ServiceKey
from lvskeeper.kernel.nft.cookie_sets import read_handshakes


@final
class ForgedSyns:
    """Contains the services most of whose cookies have got no answer for some seconds."""

    def __init__(self) -> None:
        self._watches: dict[ServiceKey, FloodWatch] = {}
        self._counts: dict[ServiceKey, tuple[int, int, int]] = {}

    def __contains__(self, key: ServiceKey) -> bool:
        return key in self._watches and self._watches[key].flooded

    async def poll(
        self, keys: Collection[ServiceKey], in_xdp: Mapping[ServiceKey, int], now: float
    ) -> None:
        """Watch only *keys* from now on; *in_xdp* are the SYNs that XDP has answered.

        Raises :class:`OperatorError`.
        """
        found = await asyncio.to_thread(read_handshakes) if keys else {}
        counts = {key: (in_xdp.get(key, 0), *found.get(key, (0, 0))) for key in keys}
        self._watches = {key: self._watches.get(key) or FloodWatch(bound=1) for key in keys}
        for key, watch in self._watches.items():
            before = self._counts.get(key, counts[key])
            by_xdp, by_rules, valid = map(growth, before, counts[key], strict=True)
            watch.on_growth(now, by_xdp + by_rules, valid)
        self._counts = counts
